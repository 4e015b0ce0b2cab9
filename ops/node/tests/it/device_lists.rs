//! Tests that a long device list for a site is validated as a whole, so that a refused list changes nothing.

use std::ops::Range;
use std::time::Duration;

use serde_json::json;

use crate::http::{Client, Response, tcp};
use crate::temp_node::TempNode;

const DEVICES: &str = "sites/default/devices";

/// Returns NDJSON lines that add or remove the devices whose ids are `numbers`. `member` is `add` or `remove`.
fn lines(member: &str, numbers: Range<u32>) -> String {
    let line = |from: u32| {
        let ids: Vec<String> = (from..numbers.end.min(from + 10_000)).map(|n| n.to_string()).collect();
        format!("{{\"{member}\":[\"{}\"]}}\n", ids.join("\",\""))
    };
    numbers.clone().step_by(10_000).map(line).collect()
}

/// Sends the lines, and waits for the response with the same timeout as `twinctl`.
fn send(client: &Client, lines: &str) -> Response {
    let stream = tcp(client.addr, Duration::from_secs(600)).unwrap();
    client.request("POST", DEVICES).typed_body("application/x-ndjson", lines).send(stream).unwrap()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn long_device_list_is_applied_whole_and_a_refused_list_changes_nothing() {
    let world = TempNode::start().await;
    let client = world.client();
    let changed = send(&client, &lines("add", 0..66_000)).expect(200).json();
    assert_eq!(changed, json!({"added": 66_000, "removed": 0, "total": 66_000}));

    let good = lines("remove", 0..10) + &lines("add", 60_000..80_000);
    let refused = send(&client, &format!("{good}{{\"add\":[\"a\",\"a b\"]}}\n{good}"));
    assert_eq!((refused.problem(400).as_str(), &refused.json()["pointer"]), ("bad-id", &json!("/3/add/1")));
    assert_eq!(send(&client, &format!("{good}{{\"add\":[\"7\"]}}")).problem(400), "invalid");
    assert_eq!(send(&client, &format!("{good}{{\"add\":[")).problem(400), "malformed-json");
    assert_eq!(send(&client, &lines("add", 66_000..1_000_001)).problem(400), "invalid", "one more than a million");
    assert_eq!(client.post(DEVICES, json!({})).expect(200).json()["total"], 66_000);

    let changed = send(&client, &(lines("remove", 0..2000) + &lines("add", 65_000..68_000))).expect(200).json();
    assert_eq!(changed, json!({"added": 2000, "removed": 2000, "total": 66_000}));
    assert_eq!(client.post(DEVICES, json!({"add": ["67999", "0"]})).expect(200).json()["added"], 1);
    world.node.shutdown().await;
}
