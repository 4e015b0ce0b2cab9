//! Tests encryption at rest. With a state key, a node seals its secrets on disk; with `--encrypt-state`, also all twin
//! values.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::process::{Twind, start_error};
use crate::restored::{back_up, restore};

const VALUE: &str = "a price that appears nowhere else";

pub fn key_file(folder: &Path, name: &str, digit: &str) -> PathBuf {
    let file = folder.join(name);
    std::fs::write(&file, format!("{}\n", digit.repeat(64))).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    file
}

fn shows_a_value(dir: &Path) -> bool {
    // A restored directory has no journal until its first start.
    let files = ["log.redb", "log.journal", "state.redb"].map(|file| std::fs::read(dir.join(file)));
    assert!(files[0].is_ok() && files[2].is_ok());
    files.into_iter().flatten().any(|bytes| contains(&bytes, VALUE))
}

fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

fn value_of(node: &Twind) -> serde_json::Value {
    node.request("GET", "twins/label", None).1["properties"]["desired"]["price"].clone()
}

#[test]
fn encrypted_state_and_backup_need_the_state_key() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, backup) = (folder.path().join("node"), folder.path().join("a.twinbackup"));
    let (key, other) = (key_file(folder.path(), "key", "3"), key_file(folder.path(), "other", "4"));
    let with =
        |key: &Path| ["--encrypt-state".to_owned(), "--state-key-file".to_owned(), key.to_str().unwrap().to_owned()];
    let with_key = with(&key);
    let with_key: Vec<&str> = with_key.iter().map(String::as_str).collect();

    let node = Twind::start_with(&dir, &with_key);
    node.expect(201, "PUT", "twins/label", Some(json!({"desired": {"price": VALUE}})));
    let bytes = back_up(&node, &backup);
    node.kill();
    assert!(!shows_a_value(&dir) && !contains(&bytes, VALUE) && !contains(&bytes, "PRIVATE KEY"));
    // After the kill, the value is recovered from the log. A clean stop leaves no plaintext either.
    let node = Twind::start_with(&dir, &with_key);
    assert_eq!(value_of(&node), VALUE);
    node.signal("-TERM");
    assert!(node.wait().0.success());
    assert!(!shows_a_value(&dir));

    assert!(start_error(&dir, &[]).contains("without its state key: provide the key with --state-key-file FILE"));
    assert!(start_error(&dir, &["--encrypt-state"]).contains("needs a key"));
    let wrong = with(&other);
    assert!(start_error(&dir, &wrong.each_ref().map(String::as_str)).contains("a different key"));
    std::fs::set_permissions(&other, std::fs::Permissions::from_mode(0o644)).unwrap();
    assert!(start_error(&dir, &wrong.each_ref().map(String::as_str)).contains("chmod 600"));
    std::fs::set_permissions(&other, std::fs::Permissions::from_mode(0o600)).unwrap();
    // An encrypted directory stays encrypted when the node starts without `--encrypt-state`.
    let node = Twind::start_with(&dir, &with_key[1..]);
    node.expect(201, "PUT", "twins/another", Some(json!({"desired": {"price": VALUE}})));
    assert!(!contains(&back_up(&node, &backup), VALUE));
    node.kill();
    assert!(!shows_a_value(&dir));

    // Restoring needs the right key. The restored state is encrypted, even without `--encrypt-state`.
    let [sealed, unsaid, plain] = ["sealed", "unsaid", "plain"].map(|name| folder.path().join(name));
    let message = restore(&backup, &sealed, &[]).unwrap_err();
    assert!(message.contains("is sealed (encrypted): provide the state key"), "{message}");
    let message = restore(&backup, &sealed, &wrong.each_ref().map(String::as_str)).unwrap_err();
    assert!(message.contains("cannot be decrypted"), "{message}");
    assert!(!sealed.exists(), "a failed restore must leave no directory");
    restore(&backup, &sealed, &with_key).unwrap();
    assert!(!shows_a_value(&sealed));
    let node = Twind::start_with(&sealed, &with_key);
    assert_eq!(value_of(&node), VALUE);
    node.kill();
    restore(&backup, &unsaid, &with_key[1..]).unwrap();
    assert!(!shows_a_value(&unsaid));
    assert!(start_error(&unsaid, &[]).contains("without its state key: provide the key"));
    let node = Twind::start(&plain);
    node.expect(201, "PUT", "twins/label", Some(json!({"desired": {"price": VALUE}})));
    // To encrypt an existing node, restore its backup with a key and `--encrypt-state`.
    let (plain_backup, moved) = (folder.path().join("b.twinbackup"), folder.path().join("moved"));
    assert!(contains(&back_up(&node, &plain_backup), VALUE));
    node.kill();
    assert!(start_error(&plain, &with_key).contains("twind restore --encrypt-state"));
    restore(&plain_backup, &moved, &with_key).unwrap();
    assert!(!shows_a_value(&moved));
    let node = Twind::start_with(&moved, &with_key);
    assert_eq!(value_of(&node), VALUE);
    node.kill();
}

#[test]
fn ca_key_is_sealed_with_the_state_and_survives_restore() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, backup) = (folder.path().join("node"), folder.path().join("a.twinbackup"));
    let (key, other) = (key_file(folder.path(), "key", "3"), key_file(folder.path(), "other", "4"));
    let with = |key: &'static str| ["--encrypt-state", "--state-key-file", key];
    let (with_key, with_other) = (with(leaked(&key)), with(leaked(&other)));
    let ca_key = |dir: &Path| std::fs::read_to_string(dir.join("ca.key")).unwrap();
    let ca = |dir: &Path| std::fs::read(dir.join("ca.pem")).unwrap();

    let node = Twind::start_with(&dir, &with_key);
    assert!(ca_key(&dir).starts_with("twinmesh-sealed-key 1 "));
    let mode = std::fs::metadata(dir.join("ca.key")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let (sealed, before) = (ca_key(&dir), ca(&dir));
    back_up(&node, &backup);
    node.kill();
    Twind::start_with(&dir, &with_key).kill();
    assert_eq!(ca_key(&dir), sealed, "the key is sealed only once");

    // A restore keeps the CA, and seals its key again.
    let restored = folder.path().join("restored");
    restore(&backup, &restored, &with_key).unwrap();
    assert!(ca_key(&restored).starts_with("twinmesh-sealed-key 1 ") && ca_key(&restored) != sealed);
    Twind::start_with(&restored, &with_key).kill();
    assert_eq!(ca(&restored), before);

    // The node refuses a `ca.key` that is sealed with another state key, is corrupt, or has a newer format.
    let strange = folder.path().join("strange");
    Twind::start_with(&strange, &with_other).kill();
    std::fs::copy(dir.join("ca.pem"), strange.join("ca.pem")).unwrap();
    let damaged = format!("{}AAAA\n", &sealed[..sealed.len() - 9]);
    for (text, told) in [
        (sealed.as_str(), "encrypted with a different state key: provide"),
        (&damaged, "encrypted with a different state key"),
        ("twinmesh-sealed-key 1 AAAA", "encrypted and corrupt"),
        ("twinmesh-sealed-key 2 AAAA", "encrypted in format \"2\", but this release reads format 1"),
    ] {
        std::fs::write(strange.join("ca.key"), text).unwrap();
        let message = start_error(&strange, &with_other);
        assert!(message.contains("ca.key is ") && message.contains(told), "{told}: {message}");
    }
    std::fs::write(dir.join("ca.key"), damaged).unwrap();
    assert!(start_error(&dir, &with_key).contains("encrypted and corrupt: restore it from a backup"));
}

#[test]
fn state_key_without_encrypt_state_seals_ca_key_but_not_twin_values() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, backup) = (folder.path().join("node"), folder.path().join("a.twinbackup"));
    let (key, other) = (key_file(folder.path(), "key", "3"), key_file(folder.path(), "other", "4"));
    let (with_key, with_other) = (["--state-key-file", leaked(&key)], ["--state-key-file", leaked(&other)]);
    let all = ["--encrypt-state", "--state-key-file", leaked(&key)];
    let ca_key = |dir: &Path| std::fs::read_to_string(dir.join("ca.key")).unwrap();
    let is_sealed = |dir: &Path| ca_key(dir).starts_with("twinmesh-sealed-key 1 ") && !ca_key(dir).contains("PRIVATE");

    // A node starts without a state key, and is given one later.
    let node = Twind::start(&dir);
    node.expect(201, "PUT", "twins/label", Some(json!({"desired": {"price": VALUE}})));
    let plain_backup = folder.path().join("plain.twinbackup");
    assert!(contains(&back_up(&node, &plain_backup), "PRIVATE KEY"));
    node.kill();
    let ca = std::fs::read(dir.join("ca.pem")).unwrap();
    assert!(!is_sealed(&dir));
    for _ in 0..2 {
        let node = Twind::start_with(&dir, &with_key);
        assert!(is_sealed(&dir));
        assert_eq!(value_of(&node), VALUE);
        let bytes = back_up(&node, &backup);
        assert!(contains(&bytes, VALUE) && !contains(&bytes, "PRIVATE KEY"));
        node.kill();
    }
    assert!(shows_a_value(&dir));
    assert_eq!(std::fs::read(dir.join("ca.pem")).unwrap(), ca, "the CA certificate is unchanged");

    let message = start_error(&dir, &[]);
    for text in
        ["ca.key is sealed (encrypted), but no state key was given", "--state-key-file", "TWIND_STATE_KEY", "--new-ca"]
    {
        assert!(message.contains(text), "{text}: {message}");
    }
    assert!(!message.contains("--encrypt-state"), "the message suggests a flag that would not help: {message}");
    assert!(start_error(&dir, &with_other).contains("ca.key is encrypted with a different state key: provide"));
    assert!(start_error(&dir, &all).contains("twind restore --encrypt-state"));

    // A restore without a state key leaves a sealed CA key sealed. A restore with a state key always seals it.
    let restored = |backup: &Path, name: &str, more: &[&str]| {
        let to = folder.path().join(name);
        restore(backup, &to, more).map(|_| to)
    };
    for (name, backup, more) in [
        ("kept", &backup, &[][..]),
        ("anew", &backup, &with_key),
        ("first", &plain_backup, &with_key),
        ("all", &backup, &all),
    ] {
        let to = restored(backup, name, more).unwrap();
        assert!(is_sealed(&to), "{name}");
        assert_eq!(shows_a_value(&to), name != "all", "{name}");
        assert!(start_error(&to, &[]).contains("is sealed"), "{name}");
        let node = Twind::start_with(&to, &with_key);
        assert_eq!(value_of(&node), VALUE, "{name}");
        node.kill();
        assert_eq!(std::fs::read(to.join("ca.pem")).unwrap(), ca, "{name}");
    }
    let message = restored(&backup, "wrong", &with_other).unwrap_err();
    assert!(message.contains("a.twinbackup the CA's key is encrypted with a different state key"), "{message}");
}

/// Leaks the path as a `'static` string, for use in argument arrays.
fn leaked(path: &Path) -> &'static str {
    path.to_str().unwrap().to_owned().leak()
}

#[test]
fn state_key_can_come_from_environment_or_systemd_credential() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("node");
    let credentials = folder.path().join("credentials");
    std::fs::create_dir(&credentials).unwrap();
    let key = "5".repeat(64);
    std::fs::write(credentials.join("state.key"), &key).unwrap();
    for (name, value) in [("TWIND_STATE_KEY", key.as_ref()), ("CREDENTIALS_DIRECTORY", credentials.as_os_str())] {
        let node = Twind::start_with_key_in_env(&dir, name, value);
        assert!(node.request("PUT", "twins/label", Some(json!({"desired": {"price": VALUE}}))).0 < 300);
        node.kill();
        assert!(!shows_a_value(&dir));
    }
}
