//! Tests the program `twin-simulate`.

use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

fn simulate(folder: &std::path::Path, arguments: &[&str]) -> (Option<i32>, String) {
    let output =
        Command::new(env!("CARGO_BIN_EXE_twin-simulate")).args(arguments).current_dir(folder).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn a_failure_prints_its_timeline_and_a_command_that_replays_it() {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--seeds=20", "--fail-fast", "--workloads=register", "--faults=blackout", "--plant=lying-disk"];
    let (status, output) = simulate(folder.path(), &flags);
    assert_eq!(status, Some(1), "{output}");
    let (failure, rest) = output.split_once("to replay: ").unwrap();
    assert!(failure.contains(" s  blackout of n1") && failure.contains("panicked"), "{failure}");
    assert!(["FAULT", "CHECK", "RARE EVENT", "failed seeds"].iter().all(|title| rest.contains(title)), "{rest}");

    let arguments: Vec<&str> =
        rest.lines().next().unwrap().split(' ').skip_while(|word| !word.starts_with("--")).collect();
    let (_, replayed) = simulate(folder.path(), &arguments);
    assert!(replayed.starts_with(failure) || !twin_sim_kernel::can_replay(), "{failure}\n{replayed}");
    assert_eq!(std::fs::read_dir(folder.path().join("target")).unwrap().count(), 1, "the seed's log");
}

#[test]
fn an_interrupted_search_prints_its_table_and_leaves_no_files() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_twin-simulate"));
    command.args(["--minutes=10", "--seconds=0", "--workloads=register", "--faults=kill"]).env("TMPDIR", folder.path());
    let search = command.stdout(Stdio::piped()).spawn().unwrap();
    let files = || std::fs::read_dir(folder.path()).unwrap().count();
    while files() == 0 {
        std::thread::sleep(Duration::from_millis(10));
    }
    kill_process(Pid::from_child(&search), Signal::INT).unwrap();
    let output = search.wait_with_output().unwrap();
    assert_eq!((output.status.code(), files()), (Some(130), 0));
    assert!(String::from_utf8(output.stdout).unwrap().contains(", 0 failed"));
}
