//! Tests firmware rollouts, which succeed on a device only once it reports the new firmware.

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::content::ContentId;
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;

use crate::gateway::LiveSite;

/// Uploads a firmware image, and returns its reference, `content/ID`.
pub fn upload(store: &LiveSite, image: &str) -> String {
    let name = format!("content/{}", ContentId::from_slice(digest(&SHA256, image.as_bytes()).as_ref()).unwrap());
    let headers = [("Content-Type", "application/octet-stream")];
    store.client.send("PUT", &name, &headers, Some(image.as_bytes())).expect(201);
    name
}

fn plan(id: &str, firmware: &str, settle: &str) -> Value {
    json!({
        "id": id, "where": "tags.model = 'esl'", "desired": {"firmware": firmware}, "prefetch": "PT1S", "settle": settle,
        "waves": [{"sites": ["store"]}, {"percent": 100}], "halt": {"rejectedPercent": 2},
        "failedIf": format!("properties.reported.failed = '{id}'"),
    })
}

fn starting_in(mut plan: Value, delay_ms: i64) -> Value {
    plan["startAt"] = rfc3339(WallTime::new(SystemClock::new().wall().get() + delay_ms)).into();
    plan
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_firmware_that_fails_its_self_test_or_silences_its_device_stays_in_the_first_wave() {
    let store = LiveSite::open().await;
    let (client, label) = (&store.client, TwinId::new("label").unwrap());
    let report = async |patch: Value| {
        store.gateway.report(&label, &patch).await.unwrap().acked().await.unwrap();
    };
    let steer = |what: &str| client.send("POST", &format!("changes/{what}"), &[("Content-Length", "0")], None);
    let far_firmware = || client.get("twins/far").expect(200).json()["properties"]["desired"]["firmware"].clone();
    // A desired value counts as delivered only once the gateway's application has received it, so keep receiving.
    let changes = store.gateway.desired();
    tokio::spawn(async move { while changes.recv().await.is_some() {} });
    report(json!({"battery": 90})).await;
    client.patch("twins/label", json!({"tags": {"model": "esl"}})).expect(200);
    client.put("sites/far", json!({})).expect(201);
    client.put("twins/far", json!({"site": "far", "tags": {"model": "esl"}})).expect(201);
    let unknown = client.post("changes", plan("unknown", &format!("content/{}", "0".repeat(64)), "PT1H")).json();
    assert!(unknown["detail"].as_str().unwrap().contains("upload it first"), "{unknown}");

    // Before its start time, a change prefetches the firmware to the sites of its first wave, but selects no twins yet.
    client.post("changes", starting_in(plan("later", &upload(&store, "later"), "PT1H"), 86_400_000)).expect(201);
    let later = store.client.wait_for("changes/later?by=site", |change| change["prefetched"].is_array());
    assert_eq!(
        json!([later["state"], later["twins"], later["prefetched"][0]["site"]]),
        json!(["scheduled", 0, "store"])
    );
    assert!(later["prefetched"][1].is_null(), "{later}");
    steer("later/cancel").expect(200);

    // The device's acknowledgement does not count as applying the firmware. The device then reports a failed self-test.
    client.post("changes", plan("fails", &upload(&store, "fails"), "PT1H")).expect(201);
    store.client.wait_for("changes/fails", |change| change["counts"]["delivered"] == 1);
    let version = client.get("twins/label").expect(200).json()["convergence"]["/firmware"]["version"].as_u64();
    let version = twin_core::numbers::Version::new(version.unwrap());
    store.gateway.ack_desired(&label, version).await.unwrap().acked().await.unwrap();
    store.client.wait_for("twins/label", |twin| twin["convergence"]["/firmware"]["state"] == "applied");
    let acked = steer("fails/pause").expect(200).json();
    assert_eq!(acked["wave"], 1, "{acked}");
    assert_eq!(client.get("changes/fails").expect(200).json()["counts"]["applied"], 0);
    steer("fails/resume").expect(200);
    report(json!({"failed": "fails"})).await;
    let failed = store.client.wait_for("changes/fails?by=site", |change| change["state"] == "paused");
    assert_eq!(json!([failed["wave"], failed["counts"]["rejected"], failed["counts"]["waiting"]]), json!([1, 1, 1]));
    let prefetched: Vec<_> = failed["prefetched"].as_array().unwrap().iter().map(|site| &site["site"]).collect();
    assert_eq!(prefetched, ["store"]);
    assert_eq!(steer("fails/revert").expect(201).json()["withoutPrevious"], 1);
    store.client.wait_for("twins/label", |twin| twin["properties"]["desired"]["firmware"].is_null());

    // The start time arrives before the prefetch period is over, and the device never confirms the firmware.
    let firmware = upload(&store, "silences");
    client.post("changes", starting_in(plan("silences", &firmware, "PT1S"), 500)).expect(201);
    let is_overdue = |change: &Value| change["state"] == "paused" && change["counts"]["rejected"] == 1;
    let silent = store.client.wait_for("changes/silences", is_overdue);
    assert_eq!(json!([silent["wave"], silent["late"][0]["reason"]]), json!([1, "not confirmed within 1 s"]));
    assert_eq!(far_firmware(), Value::Null);

    // A late report still counts.
    report(json!({"firmware": firmware})).await;
    store.client.wait_for("changes/silences", |change| change["counts"]["applied"] == 1);
    steer("silences/resume").expect(200);
    store.client.wait_for("changes/silences", |change| change["state"] == "completed");
    assert_eq!(far_firmware(), firmware);
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}
