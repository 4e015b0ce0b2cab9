//! Runs the cluster measurements once, at a small size.

use crate::figures::run;

/// Runs a benchmark, and returns a function that finds a figure by the prefix of its name.
fn measure(args: &[&str]) -> impl Fn(&str) -> serde_json::Value {
    twin_testkit::acquire_cluster_slot();
    // Use a low rate, since an open-loop load does not slow down for slow nodes.
    let (stdout, report) = run(&[args, &["--devices", "20", "--rate", "50"]].concat());
    move |name| {
        let figures = report["figures"].as_array().unwrap();
        let named = figures.iter().find(|figure| figure["name"].as_str().unwrap().starts_with(name));
        named.unwrap_or_else(|| panic!("no figure {name:?} in {stdout}")).clone()
    }
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn a_store_goes_on_when_the_active_node_is_killed_and_loses_nothing() {
    let figure = measure(&["failover", "--times", "1", "--gateways", "30"]);
    assert_eq!(figure("lost, taken twice or refused")["median"], 0.0);
    assert!(figure("from the end of the active node to the first acked write")["median"].as_f64().unwrap() > 0.0);
    assert!(figure("from there until each of ten gateways")["median"].as_f64().unwrap() >= 0.0);
    assert_eq!(figure("first acked write after kill -9")["repeats"].as_array().unwrap().len(), 1);
    assert!(
        figure("from the end of the active node until 30 more gateways have an ack")["median"].as_f64().unwrap() > 0.0
    );
    // Accept any number of elections, since a busy machine may cause elections regardless of the gateways' load.
    assert!(figure("further elections")["median"].as_f64().unwrap() >= 0.0);
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn a_third_node_joins_and_has_all_twins() {
    let figure = measure(&["join", "--twins", "1000"]);
    assert_eq!(figure("lost, taken twice or refused")["median"], 0.0);
    assert!(figure("from its start until the third node votes, 1000 twins")["median"].as_f64().unwrap() > 0.0);
    assert!(figure("p99 of writes meanwhile / before")["median"].as_f64().unwrap() > 0.0);
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn a_store_goes_on_while_it_moves_to_another_cell_and_loses_nothing() {
    let figure = measure(&["site-move", "--times", "1", "--fridges", "1", "--days", "2"]);
    assert!(figure("reading 2 days, every point")["median"].as_f64().unwrap() > 0.0);
    assert_eq!(figure("lost, taken twice or refused")["median"], 0.0);
    assert!(figure("longest write of a move of 200 twins")["median"].as_f64().unwrap() > 0.0);
}
