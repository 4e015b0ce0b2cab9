//! Tests of a run under bad conditions: unwritable files, a failing standard output, and signals.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout for a run to start working or to exit, long enough for a debug build on a busy machine.
const WAIT: Duration = Duration::from_secs(60);

fn program(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_twin-load-tests"));
    command.args(args);
    command
}

fn entries(dir: &Path) -> usize {
    std::fs::read_dir(dir).unwrap().count()
}

#[test]
fn unwritable_output_files_fail_before_measuring() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("missing/figures.json");
    for command in [&["all", "--tiny", "--only", "X1"][..], &["idle"], &["soak"]] {
        let output = program(command).arg("--json").arg(&missing).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains("cannot write"), "{command:?}: {said}");
        assert!(output.stdout.is_empty(), "{command:?} began");
    }
}

#[test]
fn json_is_written_even_if_stdout_fails() {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("figures.json");
    let full = File::options().write(true).open("/dev/full").unwrap();
    let mut command = program(&["all", "--tiny", "--no-peers", "--only", "X1", "--json"]);
    let output = command.arg(&json).stdout(full).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let figures: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(json).unwrap()).unwrap();
    assert!(!figures["figures"].as_array().unwrap().is_empty());
}

#[test]
fn terminated_run_removes_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = program(&["audit", "--kills", "1000000", "--dir"]);
    let mut run = command.arg(dir.path()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let deadline = Instant::now() + WAIT;
    let begun = || std::fs::read_dir(dir.path()).unwrap().any(|run| entries(&run.unwrap().path()) > 0);
    while !begun() {
        assert!(Instant::now() < deadline, "the run did not start");
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(Command::new("kill").args(["-TERM", &run.id().to_string()]).status().unwrap().success());
    let status = loop {
        if let Some(status) = run.try_wait().unwrap() {
            break status;
        }
        if Instant::now() > deadline {
            run.kill().unwrap();
            panic!("the run did not exit after SIGTERM");
        }
        std::thread::sleep(Duration::from_millis(5));
    };
    assert_eq!(status.code(), Some(128 + 15));
    assert_eq!(entries(dir.path()), 0);
}

#[test]
fn a_node_that_ends_at_once_is_not_waited_for() {
    let output = program(&["idle", "--starts", "1", "--twind", "/bin/true"]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("ended before it was ready"), "{said}");
}
