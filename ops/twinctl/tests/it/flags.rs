//! Tests the command-line flags that no other test covers.

use std::fs;
use std::net::TcpListener;

use serde_json::json;
use twin_testkit::blocking::wait_for;

use crate::live_node::LiveNode;
use crate::server::{self, Server};
use crate::twinctl::Operator;

#[test]
fn site_put_stores_the_edit_policy_and_the_content_rate() {
    let node = LiveNode::start();
    node.succeed("site put s --editable /fan,/price --edit-guards /shelf --offline-for 2h --content-rate 2Mbit/s");
    let policy = node.read("sites/s/edit-policy");
    assert_eq!(policy["editable"], json!(["/fan", "/price"]));
    assert_eq!(policy["guards"], json!(["/shelf"]));
    assert_eq!(policy["offlineFor"], "PT2H");
    assert_eq!(node.json("site content s")["bytesPerSecond"], 250_000);
    node.succeed("site put s --content-rate auto");
    assert_eq!(node.json("site content s")["bytesPerSecond"], json!(null));
}

#[test]
fn a_device_is_disabled_and_returns_from_a_certificate_to_its_derived_key() {
    let node = LiveNode::start();
    let key = node.json("device put lamp")["key"].take();
    assert!(key.is_string());
    node.succeed("device put lamp --status disabled");
    assert_eq!(node.json("device put lamp")["status"], "disabled");
    assert_eq!(node.json("device put lamp --status enabled")["status"], "enabled");

    let certificate = rcgen::generate_simple_self_signed(["lamp".to_owned()]).unwrap().cert;
    fs::write(node.operator.path("lamp.pem"), certificate.pem()).unwrap();
    node.succeed("device put lamp --x509 lamp.pem");
    assert_eq!(node.json("device put lamp")["key"], json!(null));
    assert_eq!(node.json("device put lamp --derived-key")["key"], key);
}

#[test]
fn a_forced_replacement_of_the_same_model_gets_the_firmware() {
    let node = LiveNode::start();
    let firmware = format!("content/{}", "ab".repeat(32));
    node.succeed(&format!("twin put old {}", json!({"desired": {"firmware": firmware}})));
    node.succeed(r#"twin put new {"desired":{"price":1}}"#);
    node.fail("device replace old new --same-model", 1, "device-in-use");
    node.succeed("device replace old new --same-model --force");
    assert_eq!(node.json("twin get new --at desired/firmware"), firmware);
}

#[test]
fn a_change_sets_tags_and_counts_by_its_condition_and_an_export_has_its_history() {
    let node = LiveNode::start();
    node.succeed("twin put label");
    // No device reports the price, so only the `--applied-if` condition can make the change count as applied.
    node.succeed(
        r#"change start sale --where deviceId='label' --desired {"price":2} --tags {"sale":1} --applied-if tags.sale=1"#,
    );
    wait_for("the change is applied", || node.json("change get sale"), |change| change["counts"]["applied"] == 1);
    let exported = node.json("export");
    assert_eq!(exported["tags"], json!({"sale": 1}));
    assert_eq!(exported.get("history"), None);
    let history = node.json("export --history")["history"].take();
    assert_eq!(history.as_array().unwrap().last().unwrap()["by"]["change"], "sale");
}

#[test]
fn a_price_list_is_read_in_the_given_encoding_and_its_marker_removes_a_property() {
    let node = LiveNode::start();
    node.succeed(r#"twin put label {"desired":{"name":"tea","offer":"2for1"}}"#);
    fs::write(node.operator.path("list.csv"), b"id,name,offer\nlabel,\xe8aj,DELETE\n").unwrap();
    node.succeed("change start list --from list.csv --encoding windows-1250 --remove-marker DELETE");
    let desired =
        wait_for("the patch", || node.json("twin get label --at desired"), |desired| desired["name"] != "tea");
    assert_eq!(desired["name"], "čaj");
    assert_eq!(desired.get("offer"), None);
}

#[test]
fn a_tunnel_listens_on_the_given_address() {
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupied.local_addr().unwrap().to_string();
    let forward = ["gateway", "forward", "ssh", "--site", "s", "--name", "g", "--listen", &address];
    let ran = Operator::new().run(&format!("http://{address}"), &forward);
    assert!(ran.code == 2 && ran.stderr.contains(&format!("can't listen on {address}")), "{ran:?}");
}

/// Uses a scripted server, because a real node hides a content only after a week, and overrules an edit only after a
/// box's outage.
#[test]
fn hidden_contents_and_overruled_edits_are_requested_only_with_their_flags() {
    for (words, path) in [
        ("content list", "content"),
        ("content list --hidden", "content?hidden=true"),
        ("site edits s", "sites/s/edits"),
        ("site edits s --overruled", "sites/s/edits?overruled=true"),
    ] {
        let server = Server::start([server::json("200 OK", r#"{"contents":[],"items":[]}"#)]);
        let ran = Operator::new().run(&server.url(), &words.split(' ').collect::<Vec<_>>());
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(server.asked().line, format!("GET /api/v1/{path}"));
    }
}
