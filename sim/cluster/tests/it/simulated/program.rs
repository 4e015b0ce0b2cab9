//! The program `twin-simulate`.

use std::process::Command;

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
