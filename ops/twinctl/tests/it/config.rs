//! `twinctl config apply` and `change start --template`, against a real node.

use std::fs;

use serde_json::json;
use twin_node::{NodeOptions, RunnerCommand};
use twin_testkit::blocking::wait_for;

use crate::live_node::LiveNode;

pub(crate) const APPLY: &str = "config apply chain --yes";

/// Starts a node, with a copy of a folder that has no `[converge]`.
pub(crate) fn with_example() -> LiveNode {
    with_folder("tests/chain-without-convergence")
}

/// Starts a node that allows the example's mail server and monitor as sink hosts, and copies a folder for it. No test
/// here sends an e-mail.
pub(crate) fn with_folder(folder: &str) -> LiveNode {
    let sink_hosts = ["127.0.0.1:2525", "127.0.0.1:9099"].map(|host| host.parse().unwrap()).into();
    let node =
        LiveNode::start_with(|options| NodeOptions { sink_hosts, runner: RunnerCommand::on_thread(), ..options });
    fs::create_dir(node.operator.path("chain")).unwrap();
    for file in fs::read_dir(format!("{}/{folder}", env!("CARGO_MANIFEST_DIR"))).unwrap().flatten() {
        fs::copy(file.path(), node.operator.path("chain").join(file.file_name())).unwrap();
    }
    node
}

pub(crate) fn write(node: &LiveNode, name: &str, text: &str) {
    fs::write(node.operator.path("chain").join(name), text).unwrap();
}

pub(crate) fn edit(node: &LiveNode, name: &str, old: &str, new: &str) {
    let text = fs::read_to_string(node.operator.path("chain").join(name)).unwrap();
    assert!(text.contains(old), "{old}");
    write(node, name, &text.replace(old, new));
}

#[test]
fn every_mistake_is_named_with_its_line_and_nothing_is_changed() {
    let node = with_example();
    let rules = "[rule.a]\nwhen = \"tags.x = 1\"\nalarm = {}\nfor = \"5 min\"\n\n[sink.b]\nformat = \"chat\"\nurl = \"https://chat.example/secret\"\n\
                 token = \"t\"\n[sink.c]\nformat = \"chat\"\nurl = \"${TWINMESH_TEST_UNSET}\"\n[rule.warm]\nsilentFor = \"1h\"\nalarm = {}\n";
    write(&node, "extra.toml", rules);
    write(&node, "broken.toml", "# A comment\n[rule.a\n");
    write(&node, "code.toml", "[behaviour.fan]\nwhere = \"tags.x = 1\"\nfile = \"fan.js\"\n");
    write(&node, "fan.js", "function turn( {");
    write(
        &node,
        "west.csv",
        "site;timeZone;serial;gateway\nstore-4;Europe/Kassel;;\nstore-5;;SN-0001;bs-1\nstore-1;Asia/Tokyo;;\nstore-6;;SN-6;\n",
    );
    edit(&node, "boxes.toml", "holding 0 i16", "holdng 0 i16");
    write(&node, "typo.csv", "site,titel\nstore-7,x\n");
    let ran = node.run(APPLY);
    for line in [
        "boxes.toml:9: template box: modbus.models.fridge.temperature: expected coil",
        "broken.toml:2: ",
        "code.toml:1: behaviour fan: ",
        "extra.toml:4: rule a: for must be a duration",
        "extra.toml:8: sink b: host chat.example is not allowed; add it to --sink-hosts",
        "extra.toml:12: the environment variable TWINMESH_TEST_UNSET is not set",
        "extra.toml:13: rule warm is also defined in chain/devices.toml:",
        "typo.csv:1: unknown column \"titel\"",
        "west.csv:2: unknown time zone",
        "west.csv:3: box SN-0001 is also listed in chain/sites.csv:2",
        "west.csv:4: timeZone is \"Asia/Tokyo\", but \"Europe/Berlin\"",
        "west.csv:5: a box needs the name of its gateway",
        "the folder has 12 problems",
    ] {
        assert!(ran.stderr.contains(line), "{line}:\n{}", ran.stderr);
    }
    assert!(ran.code == 1 && !ran.stderr.contains("/secret"), "{ran:?}");
    assert_eq!((&node.read("rules")["items"], node.read("sites")["sites"].as_array().unwrap().len()), (&json!([]), 1));
}

#[test]
fn a_second_run_changes_nothing_and_a_loss_needs_its_flag() {
    let node = with_example();
    write(&node, "code.toml", "[behaviour.fan]\nwhere = \"tags.x = 1\"\nfile = \"fan.js\"\n");
    write(&node, "fan.js", "function turn() {}");
    node.fail("config apply chain", 1, "not confirmed");
    // Create the site with partial settings, as an interrupted run might have left it.
    node.succeed("site put store-1 --title Kassel");
    let first = node.succeed(APPLY);
    assert!(first.contains("~ site store-1\n") && first.contains("title: \"Kassel\" -> \"Kassel Harbour\""), "{first}");
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
    assert_eq!(node.read("policies/alarms")["steps"][1]["after"], "PT15M");

    edit(&node, "people.toml", "smtp://", "smtp://user:new-password@");
    edit(&node, "devices.toml", "400d", "30d");
    edit(&node, "sites.csv", "SN-0002", "SN-0009");
    node.fail(APPLY, 1, "add --discard keys,readings");
    assert_eq!(node.read("series/temperature")["keep"], "P400D");
    let edited = node.succeed(&format!("{APPLY} --discard keys,readings"));
    assert!(
        edited.contains("~ sink mail\n    its URL or a secret changes\n") && !edited.contains("new-password"),
        "{edited}"
    );
    assert!(edited.ends_with("3 changes applied\n"), "{edited}");

    fs::remove_file(node.operator.path("chain/code.toml")).unwrap();
    edit(&node, "sites.csv", "store-3,Lyon Centre,Europe/Paris,south,SN-0003,bs-1\n", "");
    node.fail(APPLY, 1, "behaviour fan was removed from the folder");
    node.fail(&format!("{APPLY} --prune"), 1, "add --discard keys,state");
    assert!(node.succeed(&format!("{APPLY} --prune --discard keys,state")).ends_with("2 changes applied\n"));
    assert_eq!(
        (&node.read("sites/store-3")["gateways"], &node.read("twins/bs-1@store-3")["site"]),
        (&json!([]), &json!("store-3"))
    );
    assert_eq!(node.succeed(&format!("{APPLY} --prune")), "the cluster matches the folder\n");

    edit(&node, "people.toml", "[role.area-manager]", "[role.area]");
    node.fail(&format!("{APPLY} --prune"), 1, "policy alarms: there is no role area-manager");
}

#[test]
fn an_edited_template_reaches_existing_twins_by_a_change_unless_an_earlier_one_sets_the_value() {
    let node = with_example();
    write(
        &node,
        "lyon.toml",
        "[template.a-lyon]\nid = \"*@{site}\"\nwhere = \"site = 'store-3'\"\ndesired.modbus.units.fridge-1.unit = 9\n",
    );
    node.succeed(APPLY);
    let unit = |site: &str| node.read(&format!("twins/bs-1@{site}/desired/modbus/units/fridge-1/unit"));
    edit(&node, "boxes.toml", "unit = 3", "unit = 4");
    assert!(node.succeed(APPLY).contains("existing twins stay as they are"));
    let preview = node.succeed("change start maps-2 --template box --dry-run");
    let words: Vec<_> = preview.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(words, ["desired.modbus.units.fridge-1.unit", "3", "4", "2", "bs-1@store-1"], "{preview}");
    assert_eq!(unit("store-1"), 3);
    node.succeed("change start maps-2 --template box --settle PT1S");
    wait_for("the new maps", || ["store-1", "store-2", "store-3"].map(unit), |units| *units == [4, 4, 9]);
    node.fail("change start maps-3 --template box", 0, "no twin differs");
}
