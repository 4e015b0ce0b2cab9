//! Runs the MQTT measurements once, at a small size.

use crate::figures::run;

#[test]
#[ignore = "a benchmark scenario: `.ci/run long` runs it"]
fn mqtt_benchmark_measures_memory_rate_and_cpu() {
    let (stdout, report) = run(&["mqtt", "--devices", "20", "--seconds", "2"]);
    let figures = report["figures"].as_array().unwrap();
    for name in ["node: memory of a connected device", "node: reports with a PUBACK", "node: CPU for a report"] {
        let figure =
            figures.iter().find(|figure| figure["name"] == name).unwrap_or_else(|| panic!("no {name}: {stdout}"));
        assert!(figure["median"].as_f64() >= Some(0.0), "{figure}");
    }
}
