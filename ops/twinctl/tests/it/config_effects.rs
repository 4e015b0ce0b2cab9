//! The effects that `twinctl config apply` previews, and that `twinctl coverage` shows afterwards.

use serde_json::json;

use crate::config::{APPLY, edit, with_example, write};
use crate::live_node::LiveNode;

const DRY_RUN: &str = "config apply chain --dry-run";

/// Starts a node with the example chain, plus a cold fridge in the north and a very warm fridge in the south. Both post
/// their readings.
fn with_fridges() -> LiveNode {
    let node = with_example();
    write(&node, "probes.toml", "[template.probe]\nmessages = { twin = '{/id}', reported.temperature = '/t' }\n");
    assert_eq!(
        node.run(APPLY).stderr,
        "warning: in 3 sites, such as store-1, for a device {site}-fridge-* of template fridge, \
         no rule opens an alarm just beyond the minimum of temperature: add `watch = true`\n"
    );
    for (site, celsius) in [("store-1", 4), ("store-3", 14)] {
        node.succeed(&format!("twin put {site}-fridge-1 --site {site}"));
        assert_eq!(
            node.post("templates/probe/messages", json!({"id": format!("{site}-fridge-1"), "t": celsius}))["taken"],
            1
        );
    }
    assert!(node.succeed("coverage").ends_with("alarms\nwatched: 2 of 2 twins with an alarm rule\n"));
    node
}

#[test]
fn each_loss_is_previewed_and_a_rename_is_not_a_loss() {
    let node = with_fridges();
    let very_warm = "[rule.very-warm]\nwhere = \"tags.kind = 'fridge'";
    let in_the_north = format!("{very_warm} AND site.tags.region = 'north'");
    let four_series =
        ["a", "b", "c", "d"].map(|name| format!("[series.{name}]\npath = 'properties.reported.x'\n")).concat()
            + "[rule.warm]";
    for (file, old, new, warning) in [
        (
            "devices.toml",
            "> 12",
            "> tags.limit",
            "2 twins would lose rule very-warm (unreadable: tags.limit is missing)",
        ),
        ("devices.toml", "temperature > 12", "temprature > 12", "warning: rule very-warm would judge no twin"),
        ("devices.toml", very_warm, &in_the_north, "such as store-3-fridge-1; 1 open alarm would end"),
        ("devices.toml", "\"critical\"", "'major'", "very-warm (its severity is lower)"),
        ("devices.toml", "[rule.warm]", &four_series, "2 twins would lose series temperature (unrecorded"),
        (
            "people.toml",
            "[policy.alarms]",
            "[policy.alarms]\nalarms = ['warm', 'very-wram']",
            "very-warm (unrouted: no policy",
        ),
        ("probes.toml", "reported.temperature", "reported.temp", "warm (unserved: the template's `messages` lacks"),
        ("probes.toml", "messages", "id = 'probe-*'\nmessages", "2 twins would lose rule warm (unserved"),
    ] {
        edit(&node, file, old, new);
        let ran = node.run(APPLY);
        assert!(ran.code == 1 && ran.stderr.contains(warning) && ran.stderr.contains("--discard coverage"), "{ran:?}");
        edit(&node, file, new, old);
    }
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
    edit(&node, "devices.toml", "[rule.very-warm]", "[rule.hot]");
    let renamed = node.run(&format!("{DRY_RUN} --prune"));
    assert_eq!((renamed.code, renamed.stderr.as_str()), (0, ""));
}

#[test]
fn a_loss_needs_its_flag_and_then_shows_in_its_site() {
    let node = with_fridges();
    edit(&node, "devices.toml", "> 12", "> tags.limit");
    node.fail(DRY_RUN, 1, "twins could go unwatched");
    node.succeed(&format!("{APPLY} --discard coverage"));
    let listed = node.succeed("coverage --site store-1");
    assert!(
        listed.contains("store-1-fridge-1  rule very-warm  unreadable  tags.limit is missing\nwatched: 0 of 1"),
        "{listed}"
    );
    assert_eq!(node.json("coverage")["cause"], "unreadable");
}

#[test]
fn a_sites_new_tags_are_previewed() {
    let node = with_fridges();
    edit(
        &node,
        "people.toml",
        "[policy.alarms]",
        "[policy.alarms]\nwhere = \"site.tags.region IN ['north', 'south']\"",
    );
    assert_eq!(node.run(APPLY).stderr, "");
    edit(&node, "sites.csv", "south", "sooth");
    node.fail(DRY_RUN, 1, "1 twin would lose rule warm (unrouted");
}

#[test]
fn dry_run_refuses_exactly_what_the_real_run_would() {
    let node = with_example();
    write(&node, "b.js", "function turn() {}");
    let behaviours: Vec<_> =
        (10..27).map(|n| format!("[behaviour.b{n}]\nfile = 'b.js'\nwhere = 'tags.x = {n}'\n")).collect();
    write(&node, "extra.toml", &behaviours.concat());
    node.fail(DRY_RUN, 1, "behaviour b26: there would be 17 definitions");
    write(&node, "extra.toml", "[filter.all]\ndesired.required = ['mode']\n");
    for run in [DRY_RUN, APPLY] {
        node.fail(run, 1, "in 3 sites, such as store-1, a new box would get no maps");
    }
}

#[test]
fn edits_that_affect_only_future_devices_and_messages_are_named() {
    let node = with_fridges();
    edit(&node, "devices.toml", "kind = \"fridge\"", "kind = 'frige'");
    node.fail(DRY_RUN, 0, "a new device {site}-fridge-* would no longer get rule very-warm");
    edit(&node, "probes.toml", "{/id}", "{/ID}");
    node.fail(DRY_RUN, 0, "posted to template probe would go to other twin ids");
    edit(&node, "probes.toml", "template.probe", "template.lora");
    node.fail(&format!("{DRY_RUN} --prune"), 0, "posted to template probe would be refused");
}

#[test]
fn suspicious_values_and_those_that_stay_are_named() {
    let node = with_example();
    let hook = "[sink.hook]\nformat = 'webhook'\nurl = 'http://127.0.0.1:2525/'\n";
    write(&node, "hook.toml", &format!("{hook}token = 'old'\n"));
    edit(&node, "devices.toml", "400d", "6m");
    node.fail(APPLY, 1, "write 186d for months");
    edit(&node, "devices.toml", "\"6m\"", "\"186d\"");
    edit(&node, "boxes.toml", "buses.cold", "# buses.cold");
    let bus = "[template.bus]\nid = '*@{site}'\nwhere = \"site.tags.region = 'north'\"\ndesired.modbus.buses.cold = 'tcp://127.0.0.1:5020'\n";
    write(
        &node,
        "bus.toml",
        &format!("{bus}[filter.door]\nwhere = \"tags.kind = 'door'\"\ndesired.required = ['mode']\n"),
    );
    let ran = node.run(APPLY);
    for warning in ["in 1 site, such as store-3, a box would reject", "{site}-door-* would get no values"] {
        assert!(ran.code == 1 && ran.stderr.contains(warning), "{ran:?}");
    }
    edit(&node, "boxes.toml", "# buses.cold", "buses.cold");
    write(&node, "bus.toml", "");
    node.succeed(APPLY);
    write(&node, "hook.toml", hook);
    node.succeed("site put by-hand");
    let ran = node.run(APPLY);
    assert!(
        ran.stderr.contains("sink hook keeps its stored token") && ran.stderr.contains("lacks 1 site, such as by-hand"),
        "{ran:?}"
    );
    assert_eq!(ran.stdout, "no changes to apply\n");
}

#[test]
fn single_commands_are_refused_for_their_losses() {
    let node = with_fridges();
    node.succeed("rule delete very-warm");
    node.fail("rule delete warm", 1, "would lose the guard of a limit");
    let rule = |when: &str| {
        json!({"name": "hot", "where": "site.tags.region = 'north'", "when": when, "alarm": {"severity": "critical"}})
            .to_string()
    };
    write(&node, "hot.json", &rule("properties.reported.temperature > 12"));
    write(&node, "blind.json", &rule("properties.reported.temperature > tags.limit"));
    assert_eq!(node.run("rule put hot @chain/hot.json").stderr, "");
    node.fail("rule put hot @chain/blind.json", 1, "1 twin would lose rule hot (unreadable: tags.limit is missing)");
    node.fail("site put store-1 --tag region=nord", 1, "1 twin would lose rule hot");
    node.fail("template delete fridge", 1, "add --discard coverage");
    node.fail("series delete temperature", 1, "add --discard readings");
}
