//! Tests that startup fails at once, instead of blocking, if a data file is a pipe, a directory or a device.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::process::{Twind, twind};

/// A timeout far longer than startup takes, whether it succeeds or fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `twind` with these arguments, expects it to fail, and returns its one-line error message.
fn error_of(what: &str, args: &[&str]) -> String {
    let mut child = twind(args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let began = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if began.elapsed() > TIMEOUT {
            child.kill().unwrap();
            panic!("{what}: twind hangs: {}", String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    let output = child.wait_with_output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success(), "{what}: twind succeeded: {message}");
    assert_eq!(message.lines().count(), 1, "{what}: {message}");
    message
}

fn make(kind: &str, at: &Path) {
    match kind {
        "pipe" => assert!(Command::new("mkfifo").arg(at).status().unwrap().success()),
        "directory" => std::fs::create_dir(at).unwrap(),
        _ => symlink("/dev/zero", at).unwrap(),
    }
}

fn unmake(at: &Path) {
    if std::fs::symlink_metadata(at).unwrap().is_dir() {
        std::fs::remove_dir(at).unwrap();
    } else {
        std::fs::remove_file(at).unwrap();
    }
}

#[test]
fn non_regular_data_file_fails_start_without_hanging() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    let path = dir.path().to_str().unwrap();
    let start = ["dev", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--log", "error", "--data-dir", path];
    let audit =
        ["audit/changes-0000000001.jsonl", "audit/steering-0000000001.jsonl", "audit/security-0000000001.jsonl"];
    let files = ["node.json", "admin.token", "ca.pem", "ca.key", "log.redb", "log.journal", "state.redb"];
    for name in files.into_iter().chain(audit) {
        let file = dir.path().join(name);
        let aside = dir.path().join("aside");
        std::fs::rename(&file, &aside).unwrap_or_else(|error| panic!("{name}: {error}"));
        for kind in ["pipe", "directory", "device"] {
            make(kind, &file);
            let message = error_of(&format!("{name} is a {kind}"), &start);
            assert!(message.contains(name.rsplit('/').next().unwrap()), "{name}: {message}");
            // Opening a directory for writing fails with the operating system's own message.
            assert!(
                message.contains(&format!("is a {kind}")) || message.contains("Is a directory"),
                "{name}: {message}"
            );
            unmake(&file);
        }
        std::fs::rename(&aside, &file).unwrap();
    }
    Twind::start(dir.path()).kill();
}

/// Tests named pipes at the temporary `.new` paths, where the node writes a file before renaming it.
#[test]
fn pipe_at_temporary_file_name_does_not_hang_start() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["node.json.new", "admin.token.new", "ca.key.new"] {
        make("pipe", &dir.path().join(name));
    }
    Twind::start(dir.path()).kill();
    let other = tempfile::tempdir().unwrap();
    let path = other.path().to_str().unwrap();
    for name in ["log.redb.new", "log.journal.new", "state.redb.new"] {
        let file = other.path().join(name);
        make("pipe", &file);
        let start = ["dev", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--log", "error", "--data-dir", path];
        let message = error_of(name, &start);
        assert!(message.contains("is a pipe"), "{message}");
        unmake(&file);
    }
}

#[test]
fn state_key_and_backup_must_be_regular_files() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    let odd = dir.path().join("odd");
    for kind in ["pipe", "directory", "device"] {
        make(kind, &odd);
        let (path, odd_path) = (path.to_str().unwrap(), odd.to_str().unwrap());
        let sealed = ["dev", "--data-dir", path, "--log", "error", "--encrypt-state", "--state-key-file", odd_path];
        let restored = ["restore", "--data-dir", path, "--from", odd_path];
        for args in [&sealed[..], &restored] {
            let message = error_of(&format!("{} with a {kind}", args[0]), args);
            assert!(message.contains(odd_path) && message.contains(&format!("is a {kind}")), "{message}");
        }
        unmake(&odd);
    }
}
