//! Tests the example folder's watches, with `config apply` and with individual commands.

use std::fs;

use serde_json::{Value, json};

use crate::config::{APPLY, edit, with_folder, write};
use crate::live_node::LiveNode;

const EXAMPLE: &str = "../../examples/chain";
const PRUNE: &str = "config apply chain --yes --prune";

/// Starts a node, applies a folder, and posts this temperature for its dairy fridge.
fn applied(folder: &str, celsius: i64) -> LiveNode {
    let node = with_folder(folder);
    write(&node, "probes.toml", "[template.probe]\nmessages = { twin = '{/id}', reported.temperature = '/t' }\n");
    node.succeed(APPLY);
    assert_eq!(node.post("templates/probe/messages", json!({"id": "store-1-fridge-1", "t": celsius}))["taken"], 1);
    node
}

#[test]
fn a_folder_with_limits_in_tags_changes_to_watches_without_a_loss_and_keeps_its_record() {
    let node = applied("tests/chain-0.3.0", 4);
    let record = || node.read("twins/store-1-fridge-1/series/temperature")["points"].clone();
    let before = record();

    for file in ["boxes.toml", "devices.toml", "people.toml"] {
        write(&node, file, &fs::read_to_string(format!("{}/{EXAMPLE}/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap());
    }
    let ran = node.run(PRUNE);
    assert!(ran.code == 0 && !ran.stderr.contains("warning"), "{ran:?}");
    assert_eq!((before[0][1].as_f64(), record()), (Some(4.0), before.clone()));
    assert_eq!(node.succeed(PRUNE), "the cluster matches the folder\n");
    assert_eq!(node.read("twins/store-2-fridge-1/description")["properties"]["temperature"]["max"], 5);
}

#[test]
fn a_careless_edit_of_a_watch_changes_nothing() {
    let node = applied(EXAMPLE, 13);
    for (file, old, new, message) in [
        ("devices.toml", ", watch.critical = 4", "", "would lose rule fridge.temperature.high"),
        ("devices.toml", "watch.critical = 4", "watch = true", "add --discard coverage"),
        ("devices.toml", "watch.critical", "watch.critcal", "critcal"),
        ("devices.toml", "-fridge-*", "-frigde-*", "add --discard coverage"),
        ("devices.toml", "\"limit\"", "'limt'", "its own limit in tags.limit would be ignored"),
        (
            "people.toml",
            r#"["critical", "major"]"#,
            r#"["critical"]"#,
            "3 twins would lose the guard of a limit in template fridge",
        ),
        ("people.toml", r#"["critical", "major"]"#, r#"["critical"]"#, "unrouted"),
        ("devices.csv", "Dairy fridge,,cold,3,fridge,,", "Dairy fridge,,cold,3,fridge,-4,", "add --discard coverage"),
    ] {
        let original = fs::read_to_string(node.operator.path("chain").join(file)).unwrap();
        edit(&node, file, old, new);
        node.fail(APPLY, 1, message);
        write(&node, file, &original);
    }
    assert_eq!(node.succeed(PRUNE), "the cluster matches the folder\n");

    node.fail("template delete fridge", 1, "add --discard coverage");
    node.succeed("template delete fridge --discard coverage");
}

#[test]
fn a_confirmed_loss_of_a_watch_is_applied() {
    let node = applied(EXAMPLE, 4);
    edit(&node, "devices.toml", "watch.critical = 4", "watch = false");
    node.succeed(&format!("{APPLY} --discard coverage"));
    assert!(!node.succeed("coverage --all").contains("fridge.temperature"));
}

#[test]
fn a_limit_outside_its_range_is_refused_by_each_command_that_writes_it() {
    let node = applied(EXAMPLE, 4);
    node.succeed(r#"twin patch store-1-fridge-1 {"tags":{"limit":6}}"#);

    node.fail("twin patch store-1-freezer-1 --at tags/limit 18", 1, "18 is outside its limitRange of -25 to -12");
    node.fail("device replace store-1-fridge-1 store-1-freezer-2", 1, "add --discard coverage");

    let change = r#"--where deviceId='store-2-fridge-1' --tags {"limit":80}"#;
    let preview = node.run(&format!("change start up {change} --dry-run"));
    assert!(
        format!("{preview:?}")
            .contains("80 is outside its limitRange of 2 to 10; to allow that, add --discard coverage\\n"),
        "{preview:?}"
    );
    node.succeed(&format!("change start up {change} --discard coverage"));
    twin_testkit::blocking::wait_for(
        "the limit",
        || node.read("twins/store-2-fridge-1/tags/limit"),
        |limit| limit == 80,
    );
}

#[test]
fn a_table_of_devices_converges_the_maps_without_a_setting() {
    let node = applied(EXAMPLE, 4);
    edit(&node, "boxes.toml", "holding 0", "holding 7");
    node.succeed(APPLY);
    let map = node.read("twins/bs-1@store-1/desired/modbus");
    assert!(map.to_string().contains("holding 7") && map["units"]["fridge-1"] != Value::Null, "{map}");
}

#[test]
fn alarm_test_names_each_step_and_doctor_a_missing_heartbeat() {
    let node = applied(EXAMPLE, 4);
    let shown = node.succeed("alarm test store-1-fridge-1");
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(
        shown.lines().skip(1).take(3).map(words).collect::<Vec<_>>(),
        [
            "fridge.temperature.high major at once alarms store-1@chain.example (role store-manager)",
            "after 15 min alarms area-north@chain.example (role area-manager)",
            "as fallback alarms office@chain.example"
        ]
    );

    node.succeed("twin put store-1-frigde-2 --site store-1");
    assert!(node.succeed("alarm test store-1-frigde-2").contains("no watch or alarm rule selects this twin"));

    assert!(!node.run("doctor").stdout.contains("has no heartbeat"));
    node.succeed("sink delete heartbeat");
    node.succeed("policy delete alarms --discard coverage");
    let findings = node.run("doctor").stdout;
    assert!(findings.contains("has no heartbeat") && findings.contains("no policy tells anybody"), "{findings}");
}
