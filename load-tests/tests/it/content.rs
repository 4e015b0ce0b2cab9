//! Runs the cases of `content` once, at a tiny size.

use serde_json::Value;

use crate::figures::run;

const SIZES: &str =
    "--gateways 3 --file-bytes 300000 --fault site-moved --fault-bytes 600000 --kills 1 --upload-bytes 10000";

fn measure(cases: &str) -> Vec<Value> {
    let args: Vec<&str> = ["content", "--case", cases].into_iter().chain(SIZES.split_whitespace()).collect();
    let (_, report) = run(&args);
    report["figures"].as_array().unwrap().clone()
}

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn every_content_case_delivers_intact_files_and_loses_none() {
    twin_testkit::acquire_cluster_slot();
    // The cases mostly wait, so they run concurrently.
    let figures: Vec<Value> = std::thread::scope(|scope| {
        let runs = ["one-file", "faults", "uploads"];
        let threads = runs.map(|cases| scope.spawn(move || measure(cases)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    let median = |case: &str, name: &str| {
        let figure = figures.iter().find(|figure| figure["scenario"] == case && figure["name"] == name);
        figure.unwrap_or_else(|| panic!("no figure {name:?} of {case} in {figures:?}"))["median"].as_f64().unwrap()
    };
    for (case, name) in [
        ("one-file", "wrong bytes delivered"),
        ("faults", "site moved: wrong bytes delivered"),
        ("uploads", "acknowledged files lost with one disk wiped"),
        ("uploads", "acknowledged files that the replacement node lacks"),
    ] {
        assert!(median(case, name) < 1.0, "{case}: {name}");
    }
    assert!(median("one-file", "copies over the line") >= 1.0);
    assert!(median("one-file", "download rate of the slowest device") > 0.0);
}
