use crate::figures::attempt;

/// Runs a short soak. Returns whether it succeeded, its standard output and its JSON.
fn soak(args: &[&str]) -> (bool, String, serde_json::Value) {
    let (output, json) =
        attempt(&[&["soak", "--gateways", "2", "--devices", "20", "--registered", "1000"], args].concat());
    assert!(!json.is_null());
    (output.status.success(), String::from_utf8(output.stdout).unwrap(), json)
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
