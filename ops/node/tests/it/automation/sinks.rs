//! Tests how sinks handle failing receivers and their own secrets.

use serde_json::json;
use twin_core::ids::TwinId;
use twin_node::NodeOptions;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::{client_of, start_node};
use twin_wires::receiver::Receiver;

use super::{allowing, messages, report, store_sending_to, summary, webhook};
use crate::polling::until;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_sink_follows_no_redirect_is_paused_by_410_and_loses_nothing() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    let client = &store.client;
    let elsewhere = client.put("sinks/ops", json!({"format": "chat", "url": "http://127.0.0.1:1/"})).expect(422).json();
    assert!(
        elsewhere["detail"].as_str().unwrap().contains("127.0.0.1:1 is not allowed; add it to --sink-hosts"),
        "{elsewhere}"
    );
    client.put("sinks/ops", webhook(&receiver)).expect(201);

    receiver.answer_with(307);
    let test = client.send("POST", "sinks/ops/test", &[], None).expect(200).json();
    assert_eq!(json!([test["delivered"], test["status"]]), json!([false, 307]));
    report(&store.gateway, "fridge", 9.0).await;
    store.client.wait_for("sinks/ops", |sink| {
        sink["cells"]["first"]["queue"]["error"] == "the receiver answered with status 307"
    });
    receiver.answer_with(410);
    store.client.wait_for("sinks/ops", |sink| sink["paused"].is_string());
    receiver.answer_with(200);
    report(&store.gateway, "fridge", 4.0).await;
    store.client.wait_for("sinks/ops", |sink| sink["cells"]["first"]["queue"]["items"] == 2);
    assert!(receiver.received().is_empty());
    client.send("POST", "sinks/ops/resume", &[], None).expect(204);
    assert_eq!(
        messages(&receiver, 2).iter().map(summary).collect::<Vec<_>>(),
        ["fridge alarm warm opened", "fridge alarm warm cleared"]
    );
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_full_queue_drops_its_oldest_events_keeps_the_alarm_and_reports_the_gap() {
    const EVENTS: usize = 600;
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    store.client.put("sinks/ops", webhook(&receiver)).expect(201);
    receiver.answer_with(410);
    report(&store.gateway, "fridge", 9.0).await;
    store.client.wait_for("sinks/ops", |sink| sink["paused"].is_string());
    let fridge = TwinId::new("fridge").unwrap();
    for number in 0..EVENTS {
        store.gateway.event(&fridge, &number.to_string(), &json!("x".repeat(8000))).await.unwrap();
    }
    store.gateway.drained().await.unwrap();
    let queue =
        store.client.wait_for("sinks/ops", |sink| sink["cells"]["first"]["queue"]["bytes"].as_u64() <= Some(4 << 20));
    let queue = &queue["cells"]["first"]["queue"];
    let (kept, dropped) = (queue["items"].as_u64().unwrap() as usize, queue["dropped"].as_u64().unwrap() as usize);
    assert!(dropped > 0 && kept + dropped == EVENTS + 1, "{queue}");

    receiver.answer_with(200);
    store.client.send("POST", "sinks/ops/resume", &[], None).expect(204);
    let messages = messages(&receiver, kept + 1);
    assert_eq!(messages[0]["data"]["dropped"], dropped);
    let expected = ["gap".to_owned(), "fridge alarm warm opened".to_owned()];
    let expected: Vec<String> =
        expected.into_iter().chain((dropped..EVENTS).map(|number| format!("fridge event {number}"))).collect();
    assert_eq!(messages.iter().map(summary).collect::<Vec<_>>(), expected);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_deleted_site_leaves_only_its_alarm_messages_in_a_paused_sink() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    store.client.put("sinks/ops", webhook(&receiver)).expect(201);
    receiver.answer_with(410);
    report(&store.gateway, "fridge", 9.0).await;
    store
        .client
        .wait_for("sinks/ops", |sink| sink["paused"].is_string() && sink["cells"]["first"]["queue"]["items"] == 1);
    store.gateway.event(&TwinId::new("fridge").unwrap(), "door", &json!(null)).await.unwrap();
    store.gateway.drained().await.unwrap();
    assert!(store.client.delete("sites/store?cascade=true").status < 300);
    until(|| store.client.get("sites/store").status, |status| *status == 404);
    assert_eq!(store.client.get("sinks/ops").json()["cells"]["first"]["queue"]["items"], 2);
    assert_eq!(store.client.get("alarms").json()["items"], json!([]));
    receiver.answer_with(200);
    store.client.send("POST", "sinks/ops/resume", &[], None).expect(204);
    assert_eq!(
        messages(&receiver, 2).iter().map(summary).collect::<Vec<_>>(),
        ["fridge alarm warm opened", "fridge alarm warm cleared"]
    );
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn secrets_are_shown_once_and_a_restored_sink_is_paused_with_its_queue() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    let client = &store.client;
    let secret = client.put("sinks/ops", webhook(&receiver)).expect(201).json()["secret"].as_str().unwrap().to_owned();
    receiver.answer_with(503);
    report(&store.gateway, "fridge", 9.0).await;
    client.put("twins/fridge/reminders/clean", json!({"in": "P1D"})).expect(201);
    let backup = |path| client.send("POST", path, &[], None).expect(200).body;
    let has_secret = |bytes: &[u8]| [&secret, "s3cret"].map(|text| String::from_utf8_lossy(bytes).contains(text));
    let (whole, keyless) = (backup("backup"), backup("backup?keys=false"));
    assert_eq!((has_secret(&whole), has_secret(&keyless)), ([true; 2], [false; 2]));
    for shown in
        [client.get("sinks"), client.put("sinks/ops", webhook(&receiver)), client.get("audit"), client.get("/metrics")]
    {
        assert_eq!(has_secret(&shown.expect(200).body), [false; 2]);
    }
    store.world.node.shutdown().await;
    receiver.answer_with(200);

    let folder = tempfile::tempdir().unwrap();
    let (from, data_dir) = (folder.path().join("all.twinbackup"), folder.path().join("restored"));
    std::fs::write(&from, whole).unwrap();
    let options = RestoreOptions::new(from, &data_dir);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
    let node = start_node(allowing(receiver.addr, NodeOptions::local(data_dir))).await;
    let client = client_of(&node);
    until(
        || client.get("sinks/ops").json(),
        |sink| sink["paused"].is_string() && sink["cells"]["first"]["queue"]["items"] == 1,
    );
    client.get("twins/fridge/reminders/clean").expect(200);
    client.send("POST", "twins/fridge/alarms/warm/acknowledge", &[], None).expect(200);
    assert!(receiver.received().is_empty());
    client.send("POST", "sinks/ops/resume", &[], None).expect(204);
    assert_eq!(
        messages(&receiver, 2).iter().map(summary).collect::<Vec<_>>(),
        ["fridge alarm warm opened", "fridge alarm warm acknowledged"]
    );
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn chat_message_escapes_mentions_from_a_device() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    store
        .client
        .put("sinks/chat", json!({"format": "chat", "url": format!("http://{}/", receiver.addr), "send": ["event"]}))
        .expect(201);
    report(&store.gateway, "fridge", 4.0).await;
    store.gateway.event(&TwinId::new("fridge").unwrap(), "<!channel>", &json!(null)).await.unwrap();
    let requests = until(|| receiver.received(), |requests| !requests.is_empty());
    assert!(
        requests[0].body.starts_with(r#"{"text":"Event `&lt;!channel&gt;` from `fridge` in `store` (20"#),
        "{requests:?}"
    );
    store.world.node.shutdown().await;
}
