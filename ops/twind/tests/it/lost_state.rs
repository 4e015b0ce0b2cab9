//! Tests starting a node whose data directory has lost its log and state files.

use std::path::Path;

use serde_json::json;

use crate::process::{Twind, start_error};

fn lose_state(dir: &Path) {
    for file in ["log.redb", "log.journal", "state.redb"] {
        std::fs::remove_file(dir.join(file)).unwrap();
    }
}

#[test]
fn missing_state_fails_start_unless_begin_empty_is_set() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    node.expect(201, "PUT", "twins/t", Some(json!({})));
    let token = node.token.clone();
    node.kill();
    let identity = || std::fs::read_to_string(dir.path().join("node.json")).unwrap();
    let before = identity();
    lose_state(dir.path());
    for round in 0..2 {
        let message = start_error(dir.path(), &[]);
        assert_eq!(message.lines().count(), 1, "{message}");
        for text in ["log.redb", "state.redb", "are missing", "restore all files from one backup", "--begin-empty"] {
            assert!(message.contains(text), "{text} in {message}");
        }
        assert!(!dir.path().join("log.redb").exists(), "round {round}: no log may be created");
        // Without `node.json`, the CA files still show that the directory belonged to a node.
        if round == 0 {
            std::fs::remove_file(dir.path().join("node.json")).unwrap();
        }
    }
    // Empty files, as left by a copy to a full disk.
    let files = ["log.redb", "state.redb", "log.journal"].map(|name| dir.path().join(name));
    for file in &files {
        std::fs::write(file, "").unwrap();
    }
    let message = start_error(dir.path(), &[]);
    assert!(message.contains("the contents of") && message.contains("--begin-empty"), "{message}");
    for file in &files {
        std::fs::remove_file(file).unwrap();
    }
    let node = Twind::start_with(dir.path(), &["--begin-empty"]);
    node.expect(404, "GET", "twins/t", None);
    assert_eq!(node.token, token);
    node.kill();
    assert_ne!(identity(), before, "the node must have a new identity");
    // `--begin-empty` is for one start only. If it could stay in the configuration, it would hide a later loss of
    // state.
    let message = start_error(dir.path(), &["--begin-empty"]);
    assert!(message.contains("log.redb") && message.contains("start without the flag"), "{message}");
    Twind::start(dir.path()).kill();
}

#[test]
fn a_directory_without_an_identity_gets_one_and_keeps_it() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    std::fs::remove_file(dir.path().join("node.json")).unwrap();
    Twind::start(dir.path()).kill();
    let made = std::fs::read_to_string(dir.path().join("node.json")).unwrap();
    Twind::start(dir.path()).kill();
    assert_eq!(std::fs::read_to_string(dir.path().join("node.json")).unwrap(), made);
}

#[test]
fn directory_with_only_an_admin_token_starts_as_new_node() {
    let dir = tempfile::tempdir().unwrap();
    let token = dir.path().join("admin.token");
    std::fs::write(&token, "0123456789012345678901234567890123456789012\n").unwrap();
    std::fs::set_permissions(&token, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    Twind::start(dir.path()).kill();
}
