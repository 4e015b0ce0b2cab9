//! Tests that a node that cannot start prints the reason in one line.

use std::os::unix::fs::PermissionsExt as _;

use crate::process::{Twind, twind};

/// Starts a node, expects it to fail, and returns its one-line error message.
fn start_error(args: &[&str]) -> String {
    let output = twind(&[&["dev", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--log", "error"], args].concat())
        .output()
        .unwrap();
    assert!(!output.status.success());
    assert!(output.stdout.is_empty());
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(message.lines().count(), 1, "{message}");
    assert!(message.starts_with("twind: "), "{message}");
    message
}

#[test]
fn start_fails_if_data_directory_is_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    assert!(start_error(&["--data-dir", dir.path().to_str().unwrap()]).contains("in use"));
    node.kill();
}

#[test]
fn start_fails_if_data_directory_is_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "x").unwrap();
    assert!(start_error(&["--data-dir", file.to_str().unwrap()]).contains("data directory"));
}

#[test]
fn address_in_use_is_reported_once() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap().to_string();
    let output = twind(&["dev", "--data-dir", dir.path().to_str().unwrap(), "--http", "127.0.0.1:0", "--log", "error"])
        .args(["--quic", &addr])
        .output()
        .unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    for text in ["cannot bind UDP", "in use", "--quic"] {
        assert_eq!(message.matches(text).count(), 1, "{message}");
    }
}

#[test]
fn start_fails_if_ca_key_does_not_match_certificate() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for dir in [&dir, &other] {
        Twind::start(dir.path()).kill();
    }
    std::fs::copy(other.path().join("ca.key"), dir.path().join("ca.key")).unwrap();
    let message = start_error(&["--data-dir", dir.path().to_str().unwrap()]);
    assert!(message.contains("ca.key") && message.contains("ca.pem") && message.contains("restore"), "{message}");
}

#[test]
fn start_fails_if_admin_token_is_world_readable() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    std::fs::set_permissions(dir.path().join("admin.token"), std::fs::Permissions::from_mode(0o644)).unwrap();
    assert!(start_error(&["--data-dir", dir.path().to_str().unwrap()]).contains("chmod 600"));
}

#[test]
fn start_fails_on_invalid_log_filter() {
    let dir = tempfile::tempdir().unwrap();
    let output = twind(&["dev", "--data-dir", dir.path().to_str().unwrap(), "--log", "a=b=c"]).output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8(output.stderr).unwrap().contains("is not a valid log filter"));
}

#[test]
fn start_fails_on_corrupt_log_or_journal() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    let log = dir.path().join("log.redb");
    let whole = std::fs::read(&log).unwrap();
    // Corrupts the file's header. Redb checks some of its structures with assertions, and a failed assertion must not
    // be printed as a panic.
    for at in (0..320).step_by(8) {
        let mut bytes = whole.clone();
        bytes[at] ^= 0xff;
        std::fs::write(&log, &bytes[..at.max(4096).min(bytes.len())]).unwrap();
        assert!(start_error(&["--data-dir", dir.path().to_str().unwrap()]).contains("log.redb"));
    }
    std::fs::write(&log, &whole).unwrap();
    // Corrupts the journal: flips a byte in both copies of its header, or truncates the file.
    let journal = dir.path().join("log.journal");
    let whole = std::fs::read(&journal).unwrap();
    let flipped = (0..96).step_by(8).map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 0xff;
        bytes[4096 + at] ^= 0xff;
        bytes
    });
    let cut = [4096, 8192, whole.len() - 4096].map(|len| whole[..len].to_vec());
    for bytes in flipped.chain(cut) {
        std::fs::write(&journal, bytes).unwrap();
        assert!(start_error(&["--data-dir", dir.path().to_str().unwrap()]).contains("log.journal"));
    }
}

#[test]
fn start_fails_if_log_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    for file in ["log.redb", "log.journal"] {
        std::fs::remove_file(dir.path().join(file)).unwrap();
    }
    let message = start_error(&["--data-dir", dir.path().to_str().unwrap()]);
    assert!(message.contains("log.redb is missing") && message.contains("node.json"), "{message}");
}

/// A node reads all of `log.redb` when it starts, and none of it when it stops.
#[test]
fn corrupt_log_redb_prevents_start_but_not_clean_stop() {
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    let log = dir.path().join("log.redb");
    let mut bytes = std::fs::read(&log).unwrap();
    for page in bytes.chunks_mut(4096).skip(1).filter(|page| page.iter().any(|byte| *byte != 0)) {
        page[2..64].iter_mut().for_each(|byte| *byte ^= 0xa5);
    }
    std::fs::write(&log, bytes).unwrap();
    node.signal("-TERM");
    assert!(node.wait().0.success(), "stopping does not need the file");
    let message = start_error(&["--data-dir", dir.path().to_str().unwrap()]);
    assert!(message.contains("log.redb is corrupt") && message.contains("twind restore --from FILE"), "{message}");
}

#[test]
fn start_fails_if_journal_is_older_than_state() {
    let dir = tempfile::tempdir().unwrap();
    let journal = dir.path().join("log.journal");
    let node = Twind::start(dir.path());
    let put = |node: &Twind, twin: &str| {
        node.expect(201, "PUT", &format!("twins/{twin}"), Some(serde_json::json!({})));
    };
    put(&node, "one");
    let older = std::fs::read(&journal).unwrap();
    put(&node, "two");
    node.signal("-TERM");
    assert!(node.wait().0.success());
    let newest = std::fs::read(&journal).unwrap();
    std::fs::write(&journal, older).unwrap();
    let message = start_error(&["--data-dir", dir.path().to_str().unwrap()]);
    for text in ["log.journal ends with log frame", "state.redb records", "older copy", "twind restore --from FILE"] {
        assert!(message.contains(text), "{message}");
    }
    std::fs::write(&journal, newest).unwrap();
    let node = Twind::start(dir.path());
    node.expect(200, "GET", "twins/two", None);
    node.kill();
}
