//! Runs the uplink failover benchmark once, at a small size.

use crate::figures::run;

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn a_store_goes_on_when_the_holder_of_its_uplink_is_killed_or_paused_and_loses_nothing() {
    let (stdout, report) = run(&["uplink", "--times", "2", "--gateways", "3"]);
    let figure = |name: &str| {
        let figures = report["figures"].as_array().unwrap();
        figures.iter().find(|figure| figure["name"].as_str().unwrap().starts_with(name)).unwrap()["median"].as_f64()
    };
    assert_eq!(figure("lost, taken twice or refused"), Some(0.0));
    assert!(figure("the same after kill -9") > Some(0.0) && figure("the same after SIGSTOP") > Some(0.0), "{stdout}");
}
