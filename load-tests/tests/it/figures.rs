use std::process::{Command, Output};

/// Runs a command, and returns its output and its JSON, which is null if it wrote none.
pub(crate) fn attempt(args: &[&str]) -> (Output, serde_json::Value) {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("figures.json");
    let mut command = Command::new(env!("CARGO_BIN_EXE_twin-load-tests"));
    let output = command.args(args).arg("--dir").arg(dir.path()).arg("--json").arg(&json).output().unwrap();
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    (output, std::fs::read(json).map_or_default(|json| serde_json::from_slice(&json).unwrap()))
}

/// Runs a command that must succeed, and returns its standard output and its JSON.
pub(crate) fn run(args: &[&str]) -> (String, serde_json::Value) {
    let (output, json) = attempt(args);
    assert!(output.status.success() && !json.is_null());
    (String::from_utf8(output.stdout).unwrap(), json)
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn idle_measures_startup_time_and_resource_use_of_node_and_standby() {
    let (_, figures) = run(&["idle", "--starts", "1", "--twins", "50"]);
    assert!(figures["ready_after_kill_ms"]["median"].as_f64().unwrap() > 0.0, "{figures}");
    assert!(figures["idle_after_kill_bytes"].as_f64().unwrap() > 1e6, "{figures}");
    assert!(figures["standby_bytes"]["min"].as_f64().unwrap() > 1e6, "{figures}");
    assert!(figures["stood_still_ms"].as_f64().unwrap() >= 0.0, "{figures}");
    assert!(figures["standby_core"]["min"].as_f64().unwrap() < 1.0, "{figures}");
}
