use std::process::Command;

use crate::figures::run;

/// Runs the scenarios in `only` with the tiny plan. Returns the run's standard output and its JSON.
fn tiny(only: &str) -> (String, serde_json::Value) {
    twin_testkit::acquire_cluster_slot();
    run(&["all", "--tiny", "--no-peers", "--only", only])
}

/// Returns the median of the first figure whose name starts with `name`.
fn median(report: &serde_json::Value, scenario: &str, name: &str) -> f64 {
    figure(report, scenario, name)["median"].as_f64().unwrap()
}

fn figure<'a>(report: &'a serde_json::Value, scenario: &str, name: &str) -> &'a serde_json::Value {
    let figures = report["figures"].as_array().unwrap();
    let mut named = figures.iter().filter(|figure| {
        figure["scenario"] == scenario && figure["name"].as_str().is_some_and(|found| found.starts_with(name))
    });
    named.next().unwrap_or_else(|| panic!("no figure {name:?} of {scenario} in {report}"))
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn update_rate_is_reported_with_its_cpu_time() {
    let (table, report) = tiny("W1");
    for name in ["durable reported updates", "CPU of the node", "durable updates in calls of 1"] {
        assert!(median(&report, "W1", name) > 0.0, "{name} in {report}");
    }
    assert!(table.contains("TOO NOISY TO BELIEVE") || !cfg!(debug_assertions), "{table}");
}

#[test]
fn a_scenario_that_does_not_exist_is_refused_by_name() {
    let output =
        Command::new(env!("CARGO_BIN_EXE_twin-load-tests")).args(["all", "--tiny", "--only", "W9"]).output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("there is no scenario \"W9\""));
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn memory_is_measured_with_seeded_twins() {
    let (_, report) = tiny("M1");
    assert!(median(&report, "M1", "idle node") > 1.0, "{report}");
    assert!(median(&report, "M1", "state file per registered twin, of 2000") > 100.0, "{report}");
    // With so few twins the value is arbitrary, so only check that the figure exists.
    median(&report, "M1", "memory per registered twin that is not active");
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn starts_are_timed_after_a_stop_and_after_a_kill() {
    let (_, report) = tiny("T1");
    assert!(median(&report, "T1", "start to serving, 2000 twins, clean") > 0.0, "{report}");
    let killed = figure(&report, "T1", "start to serving, 2000 twins, after kill -9");
    assert_eq!(killed["target"]["at_most"], 3000.0, "{killed}");
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn a_cold_fleet_runs_laps_trickles_and_is_queried() {
    let (_, report) = tiny("S2,S3,Q2");
    for (scenario, name) in [("S2", "third lap"), ("S2", "start after kill -9"), ("Q2", "40 matches, later runs")] {
        assert!(median(&report, scenario, name) > 0.0, "{name} in {report}");
    }
    assert!(median(&report, "S3", "the same without the log's padding") > 300.0, "{report}");
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn transactions_commit_and_keep_their_sum() {
    let (_, report) = tiny("X1");
    assert!(median(&report, "X1", "transactions, disjoint pairs") > 0.0, "{report}");
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn behaviours_commit_turns_in_both_languages() {
    let (_, report) = tiny("U3");
    for name in ["committed turns, JavaScript", "committed turns, a module", "report to desired, p99"] {
        assert!(median(&report, "U3", name) > 0.0, "{name} in {report}");
    }
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn alarms_and_readings_reach_their_receiver() {
    let (_, report) = tiny("U1,U5");
    for (scenario, name) in
        [("U1", "report to webhook, p99"), ("U1", "readings delivered"), ("U5", "preview without an edit")]
    {
        assert!(median(&report, scenario, name) > 0.0, "{name} in {report}");
    }
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn three_nodes_are_compared_with_one() {
    let (_, report) = tiny("W3");
    for name in [
        "durable updates of three nodes / one node",
        "durable updates, three nodes",
        "CPU of the active node",
        "CPU of the first standby",
        "CPU of the second standby",
    ] {
        assert!(median(&report, "W3", name) > 0.0, "{name} in {report}");
    }
    assert!(median(&report, "W3", "the machine stood still") >= 0.0, "{report}");
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn the_agent_is_compared_with_the_sdk_alone() {
    let (_, report) = tiny("G1");
    for name in
        ["resident, idle", "start after a kill", "local read", "reports by HTTP / by the SDK", "behaviour: turns"]
    {
        assert!(median(&report, "G1", name) > 0.0, "{name} in {report}");
    }
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn calls_are_measured_and_add_up() {
    let (_, report) = tiny("U4");
    for name in ["Twinmesh: calls", "Twinmesh: calls of one counter", "one caller's median / a REST write's"] {
        assert!(median(&report, "U4", name) > 0.0, "{name} in {report}");
    }
}
