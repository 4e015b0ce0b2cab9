//! `twinctl config apply` with `[converge]`, against a real node.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use serde_json::{Value, json};

use crate::config::{APPLY, edit, with_folder, write};
use crate::live_node::LiveNode;

const APPLY_ALL: &str = "config apply chain --yes --prune --discard devices,keys,queues";
const FISH: &str = "store-2,fridge-1,Fish fridge,5,cold,3,fridge,,";

/// Starts a node and applies a folder that has rules, and limits in tags. Then posts a reading for its fish fridge.
fn applied() -> LiveNode {
    let node = with_folder("tests/chain-0.3.0");
    write(&node, "probes.toml", "[template.probe]\nmessages = { twin = '{/id}', reported.temperature = '/t' }\n");
    node.succeed(APPLY);
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
    assert_eq!(node.post("templates/probe/messages", json!({"id": "store-2-fridge-1", "t": 4}))["taken"], 1);
    node
}

fn limit(node: &LiveNode, twin: &str) -> Value {
    node.read(&format!("twins/{twin}/description"))["properties"]["temperature"]["max"].clone()
}

#[test]
fn an_edit_reaches_all_twins_but_a_value_set_by_hand_stays_or_conflicts() {
    let node = applied();
    node.succeed("twin put store-1-fridge-7 --site store-1");
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
    node.patch("twins/store-3-fridge-1", json!({"tags": {"limit": 9}}));
    edit(&node, "devices.toml", "limit = 8", "limit = 7");
    let plan = node.succeed(APPLY);
    assert!(plan.contains("~ 2 twins, such as store-1-fridge-1: tags.limit: 8 -> 7\n"), "{plan}");
    assert!(
        plan.contains("= twin store-3-fridge-1: keeps tags.limit 9, set by hand and looser than the folder's 7"),
        "{plan}"
    );
    assert_eq!(["store-1-fridge-7", "store-2-fridge-1", "store-3-fridge-1"].map(|twin| limit(&node, twin)), [7, 5, 9]);

    edit(&node, "devices.csv", "Cheese fridge,,", "Cheese fridge,6,");
    node.fail(APPLY, 1, "devices.csv:5: conflict: tags.limit of twin store-3-fridge-1");
    assert_eq!(limit(&node, "store-3-fridge-1"), 9);
    node.succeed(&format!("{APPLY} --overwrite store-3-*"));
    assert_eq!(limit(&node, "store-3-fridge-1"), 6);
}

#[test]
fn the_table_of_sites_sets_the_uplink() {
    let node = with_folder("../../examples/chain");
    node.succeed(APPLY);
    let modes = || ["store-1", "store-3"].map(|site| node.read(&format!("sites/{site}"))["uplink"]["mode"].clone());
    assert_eq!(modes(), ["each", "one"]);

    edit(&node, "sites.csv", "0013,bs-2,,,,", "0013,bs-2,,,,each");
    node.fail(APPLY, 1, r#"sites.csv:5: uplink is "each", but "one" in an earlier row"#);
    edit(&node, "sites.csv", ",each", ",yes");
    node.fail(APPLY, 1, "sites.csv:5: uplink must be one, each or empty");

    edit(&node, "sites.csv", ",yes", ",");
    edit(&node, "sites.csv", ",one", ",");
    edit(&node, "sites.csv", "0001,bs-1,,,,", "0001,bs-1,,,,One");
    assert!(node.succeed(APPLY).contains("uplink: "));
    assert_eq!(modes(), ["one", "each"]);

    edit(&node, "sites.csv", ",uplink", ",#uplink");
    assert!(node.run(APPLY).stderr.contains("the folder lacks the uplink of 1 site, such as store-1"));
    assert_eq!(modes(), ["one", "each"]);
}

#[test]
fn careless_edits_change_nothing() {
    let node = applied();
    let moved = |was: &str| format!("store-3,fridge-2,Fish,5,cold,4,fridge,,{was}");
    for (file, old, new, message) in [
        (
            "boxes.toml",
            "\"mqtt\"]",
            "\"mqtt\", 'unitPrice']",
            "desired.unitPrice cannot converge, because it holds a price",
        ),
        ("boxes.toml", "\"mqtt\"]", "\"mqtt\", 'tag']\n[template.a]\ndesired.tag.PRICE = 1", "it holds a price"),
        (
            "boxes.toml",
            "\"mqtt\"]",
            "\"mqtt\", 'fee']\n[template.a]\nproperties.fee.unit = '€/kg'",
            "its unit is a currency",
        ),
        ("sites.csv", "tcp://127.0.0.1:5021,SN", ",SN", "sites.csv:3: site store-2 lacks tags.bus"),
        ("sites.csv", "0002,bs-1,,,", "0002,bs-1,2099-01-01..2099-01-14,all,", "add --discard coverage"),
        ("sites.csv", "0002,bs-1,,,", "0002,bs-1,,,true", "add --discard devices"),
        ("devices.csv", "freezer,,cold,4", "freezer,,cold,3", "has the same bus and unit address"),
        ("devices.csv", "freezer,,cold", "freezer,18,cold", "add --discard coverage"),
        ("devices.csv", "4,fridge,,", "4,fridge,-40,", "add --discard coverage"),
        ("devices.csv", "store-3,", "store-9,", "devices.csv:5: there is no site"),
        ("devices.csv", FISH, &moved("store-1-fridge-1"), "which is still listed"),
        ("devices.csv", FISH, "store-2,frige-2,Fish,5,cold,3,fridge,,store-2-fridge-1", "add --discard coverage"),
        ("devices.csv", FISH, &moved("fridge-1"), "`was` takes a whole id"),
        ("devices.toml", "kind = \"fridge\"", "kind = 'frige'", "would lose rule warm"),
    ] {
        let original = fs::read_to_string(node.operator.path("chain").join(file)).unwrap();
        edit(&node, file, old, new);
        node.fail(APPLY, 1, message);
        write(&node, file, &original);
    }
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
    // A rule may read a tag that the same run sets.
    edit(&node, "devices.toml", "limit = ", "margin = 4, limit = ");
    edit(&node, "devices.toml", "+ 4", "+ tags.margin");
    node.succeed(APPLY);
}

#[test]
fn the_record_keeps_each_limit_and_names_a_move_in_both_sites() {
    let node = applied();
    node.patch("twins/store-2-fridge-1", json!({"tags": {"limit": 6}}));
    edit(&node, "devices.csv", FISH, "store-3,fridge-2,Fish fridge,5,cold,4,fridge,-0.4,store-2-fridge-1");
    node.succeed(APPLY);
    assert_eq!(limit(&node, "store-3-fridge-2"), 6);
    node.fail("twin get store-2-fridge-1", 1, "twin-not-found");
    edit(&node, "sites.csv", "0002,bs-1,,,", "0002,bs-1,,,true");
    node.succeed(APPLY_ALL);
    assert_eq!(node.read("twins?site=store-2")["twins"], json!([]));

    let report = node.read("sites/store-2/reports/temperature");
    assert_eq!(
        [0, 1].map(|at| &report["devices"][0]["limits"][at]["max"]),
        [5, 6].map(|max| json!(f64::from(max))).each_ref()
    );
    let old = node.succeed("site report store-2 temperature");
    assert!(
        old.contains("admin,the upper limit of temperature changed from 5 to 6")
            && old.contains("moved to store-3-fridge-2"),
        "{old}"
    );
    let new = node.succeed("site report store-3 temperature");
    assert!(new.contains("moved from store-2-fridge-1; the offset changed from none to temperature -0.4"), "{new}");
}

#[test]
fn an_offset_is_kept_for_its_probe_but_not_for_a_new_one() {
    let node = applied();
    let calibrated = "store-2,fridge-1,Fish fridge,5,cold,3,fridge,-0.4,";
    edit(&node, "devices.csv", FISH, calibrated);
    node.succeed(APPLY);
    edit(&node, "devices.csv", calibrated, FISH);
    node.fail(APPLY, 1, "would lose its calibration offset");

    node.succeed("twin put store-2-fridge-2 --site store-2");
    node.post("templates/probe/messages", json!({"id": "store-2-fridge-2", "t": 4}));
    edit(&node, "devices.csv", FISH, "store-2,fridge-2,Fish fridge,5,cold,3,fridge,,store-2-fridge-1");
    node.succeed(APPLY);
}

#[test]
fn a_row_follows_a_replacement_and_a_closure_by_hand_stays() {
    let node = applied();
    node.succeed("device replace store-2-fridge-1 store-2-fridge-9");
    node.succeed("site put store-2 --closed 2099-01-01 --off all");
    node.fail(APPLY, 0, "it has replaced store-2-fridge-1: update chain/devices.csv:4");
    assert_eq!(node.read("twins/bs-1@store-2/desired/modbus/units/fridge-1/twin"), "store-2-fridge-9");
    assert_eq!(node.read("sites/store-2")["calendar"]["off"], "all");
    assert!(node.succeed(APPLY).contains(r#"= site store-2: keeps closed "2099-01-01", off "all", set by hand"#));
    node.succeed(r#"twin put store-1-door-1 --site store-1 {"tags":{"title":"Back"}}"#);
    for _ in 0..2 {
        node.succeed("device move store-1-door-1 --site store-3 --as store-3-door-1 --keep-desired");
    }
    let door = node.read("twins/store-3-door-1");
    assert_eq!([&door["site"], &door["tags"]["title"]], ["store-3", "Back"]);
}

#[test]
fn a_twin_that_its_box_recreates_during_a_reverted_replacement_is_deleted() {
    let node = applied();
    let replaced = "store-2,fridge-2,Fish fridge,5,cold,5,fridge,,store-2-fridge-1";
    for (old, new) in [(FISH, replaced), (replaced, FISH)] {
        edit(&node, "devices.csv", old, new);
        node.succeed(APPLY_ALL);
    }

    // Recreate the state just before the run's last stage, assuming that the box has attached the replaced device once
    // more.
    node.succeed(r#"twin patch store-2-fridge-1 {"tags":{"lastApplied":{"isMoving":true}}}"#);
    node.succeed("twin put store-2-fridge-2 --site store-2 {}");

    node.succeed(APPLY);
    assert!(!node.succeed("twin list").contains("store-2-fridge-2"));
}

/// Returns the URL of a proxy that refuses writes once `budget` is used up. The proxy refuses all batch requests, so
/// that a run can be interrupted after any single twin.
fn interrupting_proxy(node: &LiveNode, budget: Arc<AtomicI64>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let address = node.url().replace("http://", "");
    let relay = move |mut client: TcpStream| -> std::io::Result<()> {
        let mut upstream = TcpStream::connect(&address)?;
        [&client, &upstream].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
        let [mut from, mut to] = [upstream.try_clone()?, client.try_clone()?];
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        let mut buffer = [0; 8192];
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            let writes = ["PUT /", "PATCH /", "DELETE /", "POST /api/v1/twins", "POST /api/v1/gateways"];
            let starts_with = |start: &&str| buffer[..length].starts_with(start.as_bytes());
            let is_batch = ["POST /api/v1/imports", "POST /api/v1/twins:batchUpdate"].iter().any(starts_with);
            if is_batch || writes.iter().any(starts_with) && budget.fetch_sub(1, Ordering::SeqCst) <= 0 {
                client.write_all(b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")?;
                std::io::copy(&mut client, &mut std::io::sink())?;
                break;
            }
            upstream.write_all(&buffer[..length])?;
        }
        upstream.shutdown(Shutdown::Both)
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let relay = relay.clone();
            std::thread::spawn(move || relay(client));
        }
    });
    url
}

/// Returns all twins' tags and desired values, without bookkeeping members such as `lastApplied`, and the `$version` of
/// the label's desired section, which holds its price.
fn state(node: &LiveNode) -> Value {
    let mut all = json!({"price": node.read("twins/store-1-label-1")["properties"]["desired"]["$version"]});
    for mut twin in node.read("twins")["twins"].as_array().unwrap().clone() {
        twin["tags"].as_object_mut().unwrap().retain(|name, _| name != "lastApplied" && !name.starts_with("replaces"));
        twin["properties"]["desired"].as_object_mut().unwrap().retain(|name, _| !name.starts_with('$'));
        all[twin["deviceId"].as_str().unwrap()] = json!([twin["tags"], twin["properties"]["desired"]]);
    }
    all
}

#[test]
fn reverting_restores_all_values_wherever_either_run_is_interrupted() {
    let node = applied();
    for unused in ["people.toml", "probes.toml"] {
        write(&node, unused, "");
    }
    edit(&node, "boxes.toml", "\"mqtt\"]", "\"mqtt\", 'setpoint']");
    node.succeed(&format!("{APPLY_ALL},coverage"));
    node.succeed(r#"twin put store-1-label-1 --site store-1 {"desired":{"price":1.99}}"#);
    node.patch("twins/store-1-freezer-1", json!({"tags": {"limit": -15, "asset": "A7"}, "desired": {"setpoint": -21}}));
    node.patch("twins/store-3-fridge-1", json!({"tags": {"limit": null}}));
    let edits = [
        ("devices.toml", "limit = 8 }", "limit = 7, door = 'glass' }\ndesired.setpoint = 4"),
        ("devices.toml", "limit = -18", "limit = -19"),
        ("devices.toml", "tags = { kind = \"label\" }", "desired.price = 5"),
        ("sites.csv", ":5021", ":5029"),
        (
            "devices.csv",
            "store-1,freezer-1,Pizza freezer,,cold,4,fridge,,",
            "store-2,freezer-5,Ice,,cold,4,fridge,,store-1-freezer-1",
        ),
        (
            "devices.csv",
            "store-1,fridge-1,Dairy fridge,,cold,3,fridge,,",
            "store-1,fridge-2,Milk,3,cold,8,fridge,0.5,store-1-fridge-1\nstore-1,door-1,Back,,,,,,",
        ),
    ];
    let budget = Arc::new(AtomicI64::new(0));
    let proxy = interrupting_proxy(&node, Arc::clone(&budget));
    let apply = |writes: i64| {
        budget.store(writes, Ordering::SeqCst);
        let ran = node.operator.run(&proxy, &APPLY_ALL.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code == 0, budget.load(Ordering::SeqCst) >= 0, "after {writes} writes: {ran:?}");
        ran.code == 0
    };
    let mut second = None;
    let stride = twin_testkit::test_size(4, 1);
    for writes in (1..100).filter(|writes| writes % stride == 0) {
        // Recreate this twin, so that it has no last-applied hashes, like a newly admitted device.
        node.run("twin delete store-2-fridge-7");
        node.succeed("twin put store-2-fridge-7 --site store-2");
        let first = state(&node);
        for (file, old, new) in edits {
            edit(&node, file, old, new);
        }
        let is_whole = apply(writes);
        if is_whole || writes % 3 == 0 {
            node.succeed(APPLY_ALL);
            let now = state(&node);
            assert_eq!([&now["store-2-freezer-5"][0]["limit"], &now["store-2-fridge-7"][1]["setpoint"]], [-15, 4]);
            assert_eq!(*second.get_or_insert(now.clone()), now, "after {writes} writes");
        }
        for (file, old, new) in edits {
            edit(&node, file, new, old);
        }
        apply(writes * 7 % 23);
        node.succeed(APPLY_ALL);
        assert_eq!(state(&node), first, "after {writes} writes");
        if is_whole {
            return assert!(writes > 20, "{writes}");
        }
    }
    panic!("no run has ended");
}

#[test]
fn twins_are_created_and_patched_in_batches() {
    let node = applied();
    let rows: Vec<_> = (10..30).map(|number| format!("store-1,fridge-{number}\n")).collect();
    write(&node, "more.csv", &format!("site,device\n{}", rows.concat()));
    node.succeed(APPLY_ALL);
    edit(&node, "devices.toml", "limit = 8 }", "limit = 7 }");
    node.succeed(APPLY_ALL);

    assert_eq!(node.read("twins/store-1-fridge-29")["tags"]["limit"], 7);
    let audit = node.succeed("audit --json --limit 1000");
    assert!(
        audit.contains("/imports") && audit.contains("batchUpdate") && !audit.contains("store-1-fridge-29"),
        "{audit}"
    );
}

#[test]
fn a_new_twin_gets_its_templates_desired_values_although_they_do_not_converge() {
    let node = applied();
    write(&node, "lamps.toml", "[template.lamp]\nid = '{site}-lamp-*'\ndesired = { level = 40 }\n");
    write(&node, "more.csv", "site,device\nstore-1,lamp-1\n");

    node.succeed(APPLY_ALL);

    assert_eq!(node.read("twins/store-1-lamp-1/desired/level"), 40);
    assert_eq!(node.succeed(APPLY), "the cluster matches the folder\n");
}

#[test]
fn a_plan_that_outgrows_one_request_is_previewed_whole() {
    let node = applied();
    let rows: Vec<_> = (10..99).map(|number| format!("store-1,fridge-{number}\n")).collect();
    write(&node, "more.csv", &format!("site,device\n{}", rows.concat()));
    node.succeed(APPLY);
    // The plan is previewed in two requests, and the only fridge with a reading is in the second.
    edit(&node, "devices.toml", "limit = ", &format!("note = '{}', margin = 4, limit = ", "x".repeat(7000)));
    edit(&node, "devices.toml", "+ 4", "+ tags.margin");
    assert_eq!(node.run("config apply chain --dry-run").stderr, "");
    edit(&node, "devices.toml", "margin = 4", "margin = 'four'");
    node.fail(APPLY, 1, "1 twin would lose rule very-warm");
}
