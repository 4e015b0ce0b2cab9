use std::process::Command;

/// Runs a short soak. Returns whether it succeeded, its standard output and its JSON.
fn soak(args: &[&str]) -> (bool, String, serde_json::Value) {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("soak.json");
    let output = Command::new(env!("CARGO_BIN_EXE_twin-load-tests"))
        .args(["soak", "--gateways", "2", "--devices", "20", "--registered", "1000"])
        .args(args)
        .arg("--dir")
        .arg(dir.path())
        .arg("--json")
        .arg(&json)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let written = std::fs::read_to_string(json)
        .unwrap_or_else(|error| panic!("{error}: {stdout}{}", String::from_utf8_lossy(&output.stderr)));
    (output.status.success(), stdout, serde_json::from_str(&written).unwrap())
}

fn figure<'a>(report: &'a serde_json::Value, name: &str) -> &'a serde_json::Value {
    let figures = report["figures"].as_array().unwrap();
    let named = figures.iter().find(|figure| figure["name"] == name);
    named.unwrap_or_else(|| panic!("no figure {name:?} in {report}"))
}

#[test]
#[ignore = "a soak: `.ci/run long` runs it"]
fn clients_of_every_kind_come_and_go_and_leave_nothing_behind() {
    // The run is too short for memory to be flat, so this checks only that everything else works. If some kind of
    // client was never active, as on a busy machine, a longer run is tried.
    let happened = [
        "reports that it can take, before",
        "reports acked",
        "reporting gateways came",
        "gateways passed by",
        "REST clients",
        "event streams",
        "items of batches",
        "activations",
        "twins made",
    ];
    let run = |minutes| {
        let (_, table, report) = soak(&["--minutes", minutes]);
        let missing = happened.into_iter().filter(|name| figure(&report, name)["median"].as_f64() <= Some(0.0));
        (missing.collect::<Vec<_>>(), table, report)
    };
    let mut runs = ["0.15", "1", "5"].into_iter().map(run);
    let is_whole = |(missing, ..): &(Vec<_>, _, _)| missing.is_empty();
    let (_, table, report) = runs.find(is_whole).expect("every kind of client was active within five minutes");
    assert_eq!(figure(&report, "unexpected answers")["reached"], true, "{table}");
    assert_eq!(figure(&report, "sessions, connections and observers left behind")["reached"], true, "{table}");
    let last = |of: &str| {
        let curve = report["curves"].as_array().unwrap().iter().find(|curve| curve["of"] == of).unwrap();
        curve["points"].as_array().unwrap().last().unwrap()[1].as_f64().unwrap()
    };
    assert!(last("resident bytes") > 0.0, "{report}");
    // The tables hold at least a thousand twins of 300 bytes each.
    assert!((300_000.0..last("state file bytes")).contains(&last("state table bytes")), "{report}");
}

#[test]
#[ignore = "a soak: `.ci/run long` runs it"]
fn a_node_that_leaks_is_found() {
    let (is_flat, table, report) = soak(&["--minutes", "0.1", "--rate", "200", "--leak-bytes-per-s", "50000000"]);
    assert!(!is_flat, "{table}");
    assert_eq!(report["flat"], false);
    // A six-second run has no flat curve even without a leak, so also check the size of the rise: only the leak adds
    // 200 MB between the second and the last sixth of the run.
    let curves = report["curves"].as_array().unwrap();
    let resident = curves.iter().find(|curve| curve["of"] == "resident bytes").unwrap();
    let trend = |name: &str| resident["trend"][name].as_f64().unwrap();
    assert!(trend("late") - trend("early") > 1e8, "{resident}");
    assert!(trend("rise") > 1e8, "{resident}");
}
