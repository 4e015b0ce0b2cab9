//! Mistakes with prices, against a real node: each is refused or held, and changes no price.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use crate::live_node::LiveNode;

/// Starts a node with the labels `l1` to `l4`, which cost 1.99. Only `l4` is in the site `south`.
fn shop() -> LiveNode {
    let node = LiveNode::start();
    node.succeed("site put north");
    node.succeed("site put south");
    for (number, site) in (1..).zip(["north", "north", "north", "south"]) {
        let label = json!({"tags": {"sku": format!("471{number}")}, "desired": {"price": 1.99, "name": "Milk"}});
        node.succeed(&format!("twin put l{number} --site {site} {label}"));
    }
    node
}

fn price(node: &LiveNode, id: &str) -> Value {
    node.read(&format!("twins/{id}/desired/price"))
}

/// Writes a list, and returns the command that starts it.
fn list(node: &LiveNode, id: &str, text: &str) -> String {
    let file = node.operator.path("list.csv");
    std::fs::write(&file, text).unwrap();
    format!("change start {id} --from {} --settle 0s", file.display())
}

fn finish(node: &LiveNode, command: &str, id: &str) {
    node.succeed(command);
    node.succeed(&format!("change watch {id}"));
}

#[test]
fn a_put_replaces_only_the_sections_that_it_names() {
    let node = shop();
    node.succeed(r#"twin put l1 {"desired":{"price":1.49}}"#);
    node.succeed(r#"twin put l2 {"tags":{"sku":"1"},"desired":null}"#);
    node.succeed(r#"twin put l3 {"tags":{}}"#);

    assert_eq!(node.read("twins/l1")["tags"], json!({"sku": "4711"}));
    assert_eq!(node.read("twins/l1")["properties"]["desired"].get("name"), None);
    assert_eq!([price(&node, "l2"), price(&node, "l3")], [1.99, 1.99]);
    assert_eq!(node.read("twins/l3")["tags"], json!({}));
}

#[test]
fn an_outdated_export_undoes_no_later_write_but_can_be_imported_twice() {
    let node = shop();
    let file = node.operator.path("twins.ndjson");
    node.succeed(&format!("twin export --out {}", file.display()));
    let import = format!("twin import {}", file.display());
    let export = std::fs::read_to_string(&file).unwrap();

    std::fs::write(&file, export.replace("Milk", "Tea")).unwrap();
    node.succeed(&import);
    node.succeed(&import);

    node.succeed(r#"twin patch l1 {"desired":{"price":2.49}}"#);
    node.fail(&import, 1, "has changed since it was exported");
    node.fail(&import.replacen("import", "apply", 1), 1, "has changed since it was exported");
    let line = export.lines().find(|line| line.contains(r#""l1""#)).unwrap();
    node.fail(&format!("twin patch l1 {line}"), 1, "has changed since it was exported");
    assert_eq!(price(&node, "l1"), 2.49);
}

#[test]
fn a_list_in_cents_is_paused_until_it_is_corrected_or_resumed() {
    let node = shop();
    let cents = list(&node, "monday", "tags.sku,price\n4711,199\n4712,249\n4713,2.09\n");
    node.fail(&format!("{cents} --dry-run"), 1, "would pause: 2 of 3 changed prices move by a factor of 8");
    node.fail(&cents, 1, "/price of l1 from 1.99 to 199");
    assert_eq!((node.read("changes/monday")["state"].clone(), price(&node, "l3")), (json!("paused"), json!(1.99)));

    finish(&node, &list(&node, "monday", "tags.sku,price\n4711,0.59\n4712,2.49\n"), "monday");
    assert_eq!(price(&node, "l1"), 0.59);

    // Skipping an invalid line does not accept the prices.
    node.fail(&list(&node, "tuesday", "id,price\nl1,59\nnobody,1\n"), 1, "cannot be applied");
    node.fail("change resume tuesday", 1, "factor of 8");
    assert_eq!(price(&node, "l1"), 0.59);
    finish(&node, "change resume tuesday", "tuesday");
    assert_eq!(price(&node, "l1"), 59);
}

#[test]
fn a_single_price_in_cents_pauses_a_list_unless_its_label_gets_another_product() {
    let node = shop();
    let lines = |name| format!("id,price,name\nl1,199,{name}\nl2,2.09,Milk\nl3,2.09,Milk\n");
    node.fail(&list(&node, "monday", &lines("Milk")), 1, "a price moves by a factor of 50");
    finish(&node, &list(&node, "monday", &lines("Kettle")), "monday");
}

#[test]
fn jumps_are_found_in_every_kind_of_change_and_in_every_kind_of_price() {
    let node = shop();
    node.succeed(r#"template put label {"id":"l*","desired":{"deposit":999},"properties":{"deposit":{"unit":"EUR"}}}"#);
    node.succeed(r#"twin patch l1 {"desired":{"deposit":0.25,"unitPrice":"1,99"}}"#);
    node.succeed(r#"twin patch l2 {"desired":{"deposit":999,"price":0}}"#);
    let start = |id: &str, twin: &str, desired: &str| {
        format!("change start {id} --where deviceId='{twin}' --desired {desired} --settle 0s")
    };

    for (id, desired) in [("a", r#"{"price":0}"#), ("b", r#"{"unitPrice":"199"}"#), ("c", r#"{"deposit":25}"#)] {
        node.fail(&format!("{} --at 2099-01-01T00:00:00Z", start(id, "l1", desired)), 1, "paused");
    }
    node.succeed(&start("placeholders", "l2", r#"{"deposit":0.25,"price":1.99}"#));

    node.client().post("changes", json!({"id": "lines", "list": true})).expect(201);
    let line = br#"{"id":"l3","desired":{"price":199}}"#;
    let listed =
        node.client().send("PUT", "changes/lines/twins", &[("Content-Type", "application/x-ndjson")], Some(line));
    assert_eq!(listed.expect(200).json()["change"]["state"], "paused");
}

#[test]
fn a_new_numeric_column_is_held_unless_the_list_sets_the_price_or_consents() {
    let node = shop();
    let renamed = list(&node, "a", "tags.sku,new_price\n4711,2.49\n");
    node.fail(&renamed, 1, "resolve with --column 'new_price=desired.price' or --column 'new_price=number'");
    finish(&node, &format!("{renamed} --column new_price=desired.price"), "a");
    assert_eq!(price(&node, "l1"), 2.49);

    node.succeed(&format!("{} --column stock=number", list(&node, "b", "id,stock\nl1,3\n")));
    node.succeed(&list(&node, "c", "id,price,weight\nl1,2.59,3\n"));
}

#[test]
fn a_line_whose_site_is_not_its_twins_is_invalid() {
    let node = shop();
    let start = list(&node, "a", "id,site,price\nl1,north,2.49\nl2,Kassel Nord,2.49\nl4,north,2.49\n");
    node.fail(&start, 1, "line 4: the line names site north, but the twin is in site south");
    finish(&node, "change resume a", "a");
    assert_eq!(["l1", "l2", "l4"].map(|id| price(&node, id)), [2.49, 2.49, 1.99]);
}

#[test]
fn a_list_that_finds_no_twin_says_so() {
    let node = shop();
    let ran = node.run(&list(&node, "a", "tags.sku,price\n0004711,2.49\n"));
    assert!(ran.stderr.contains("no line of the list finds a twin") && !ran.stderr.contains("new property"), "{ran:?}");
}

#[test]
fn a_start_time_without_a_zone_or_long_past_and_an_empty_file_are_refused() {
    let node = shop();
    let start = |at: &str| format!(r#"change start a --where true --desired {{"price":0.99}} --at {at}"#);
    let ago = |hours: u64| (Timestamp::now() - Duration::from_hours(hours)).to_string();
    node.fail(&start("2099-01-01T00:00:00"), 1, "needs a time and a zone");
    node.fail(&start(&ago(25)), 1, "over a day ago");
    node.succeed(&start(&ago(23)));

    let file = node.operator.path("empty.bin");
    std::fs::write(&file, "").unwrap();
    let uploaded = node.succeed(&format!("content put {}", file.display()));
    let name = uploaded.split_whitespace().last().unwrap();
    node.fail(&format!(r#"change start b --where true --desired {{"firmware":"{name}"}}"#), 1, "is an empty file");
}

#[test]
fn the_id_of_a_reverted_or_cancelled_change_starts_nothing() {
    let node = shop();
    let start = r#"change start offer --where true --desired {"price":0.99} --settle 0s"#;
    finish(&node, start, "offer");
    node.succeed(start);

    let plan = json!({"id": "offer", "where": "true", "desired": {"price": 0.99}, "settle": "PT0S"});
    node.client().json("POST", "changes", &[("If-None-Match", "*")], plan).expect(412);

    finish(&node, "change revert offer", "offer-revert");
    node.fail(start, 1, "has already ended");

    let later = format!("{} --at 2099-01-01T00:00:00Z", start.replace("offer", "later"));
    node.succeed(&later);
    node.succeed("change cancel later");
    node.fail(&later, 1, "has already ended");
}

#[test]
fn a_further_wave_needs_devices_that_applied_the_change_unless_next_is_0_or_it_writes_only_tags() {
    let node = shop();
    let start = |id: &str, rest: &str| format!("change start {id} --where true --wave north --settle 0s {rest}");
    node.succeed(&start("a", r#"--desired {"price":2.49}"#));
    node.fail("change watch a", 1, "0 of 3 devices responded");
    assert_eq!(price(&node, "l4"), 1.99);

    finish(&node, &start("b", r#"--desired {"price":2.59} --next 0"#), "b");
    finish(&node, &start("c", r#"--tags {"aisle":3}"#), "c");
    assert_eq!(price(&node, "l4"), 2.59);
}

#[test]
fn a_revert_reaches_replacements_and_spares_what_others_have_written() {
    let node = shop();
    finish(
        &node,
        r#"change start offer --where true --desired {"price":0.99,"sale":{"red":true}} --settle 0s"#,
        "offer",
    );
    node.succeed(r#"twin patch l2 {"desired":{"price":1.29,"sale":{"until":"Friday"}}}"#);
    for swap in ["l1 l8", "l8 l9", "l2 l7"] {
        node.succeed(&format!("device replace {swap}"));
    }
    let counts =
        wait_for("the counts", || node.read("changes/offer")["counts"].clone(), |counts| counts["pending"] == 4);
    assert_eq!(counts["gone"], 0);

    finish(&node, "change revert offer", "offer-revert");
    assert_eq!(["l9", "l7", "l3"].map(|id| price(&node, id)), [1.99, 1.29, 1.99]);
    assert_eq!(node.read("twins/l9")["properties"]["desired"].get("sale"), None);
    assert_eq!(node.read("twins/l7/desired/sale"), json!({"until": "Friday"}));
}

#[test]
fn a_moved_label_keeps_its_history_also_under_a_new_id() {
    let node = shop();
    node.succeed(r#"twin put l1 {"tags":{},"desired":{"price":2.37}}"#);
    let prices = |id: &str| -> Value {
        let history = node.read(&format!("twins/{id}/history"))["history"].clone();
        history.as_array().unwrap().iter().map(|entry| entry["desired"]["patch"]["price"].clone()).collect()
    };

    node.succeed("device move l1 --site south --desired {}");
    assert_eq!(prices("l1"), json!([1.99, 2.37, null]));
    node.succeed(r#"device move l1 --site north --as l5 --desired {"price":2.19}"#);
    assert_eq!(prices("l5"), json!([1.99, 2.37, null, null, 2.19]));
}
