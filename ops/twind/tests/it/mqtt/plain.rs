//! Tests the plain dialect, with topics below `twins/{id}/`.

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::Node;
use super::client::Client;
use crate::full_disk::Disk;

#[test]
fn plain_client_reports_and_receives_desired_state_on_subscribing() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let key = node.register("lamp-7");
    node.desire("lamp-7", json!({ "price": 3 }));
    let mut client = Client::signed_in(&node, "lamp-7", &key, false);
    client.publish("twins/lamp-7/reported", r#"{"t":21}"#);
    assert_eq!(node.reported("lamp-7")["t"], 21, "the PUBACK came after the commit");
    assert_eq!(client.subscribe("twins/lamp-7/desired"), 1);
    let desired = |price, retained| ("twins/lamp-7/desired".to_owned(), json!({ "price": price }), retained);
    assert_eq!(client.receive_publish(), desired(3, true));
    node.desire("lamp-7", json!({ "price": 4 }));
    assert_eq!(client.receive_publish(), desired(4, false));
    // The client has acknowledged these changes, so a later connection of the same session gets only newer ones.
    let delivered = |node: &Node| node.twin("lamp-7")["convergence"]["/price"]["state"] == "delivered";
    while !delivered(&node) {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    drop(client);
    node.desire("lamp-7", json!({ "price": 5 }));
    let mut client = Client::connect(&node);
    assert_eq!(client.sign_in("lamp-7", &key, false), [1, 0], "the session is present");
    assert_eq!(client.receive_publish(), desired(5, false));
    client.unsubscribe("twins/lamp-7/desired");
    assert_eq!(client.subscribe("twins/lamp-7/desired"), 1);
    assert_eq!(client.receive_publish(), desired(5, true));
}

#[test]
fn invalid_report_gets_a_refusal_and_forbidden_publish_disconnects() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let mut client = Client::signed_in(&node, "lamp-7", &key, true);
    assert_eq!((client.subscribe("twins/lamp-7/refused"), client.subscribe("twins/#")), (1, 128));
    let topic = [&[0, 21][..], b"twins/lamp-7/reported", &[0, 9]].concat();
    for bad in ["{", "3", r#"{"a":{"$b":1}}"#] {
        client.send(0x32, &[&topic, bad.as_bytes()].concat());
        let (heard, why, _) = client.receive_publish();
        assert_eq!((&*heard, &why["topic"]), ("twins/lamp-7/refused", &json!("twins/lamp-7/reported")), "{bad}");
        assert_eq!(client.read(), Some((0x40, vec![0, 9])), "without a PUBACK, the client would resend forever");
    }
    client.publish("twins/lamp-7/reported", r#"{"a":1}"#);
    assert_eq!(node.reported("lamp-7")["a"], 1);
    // Publishing to another device's topic closes the connection, and so does QoS 2.
    client.send(0x30, &[&[0, 21][..], b"twins/lamp-8/reported", b"{}"].concat());
    assert_eq!(client.read(), None);
    let mut client = Client::signed_in(&node, "lamp-7", &key, true);
    client.send(0x34, &[&topic, &b"{}"[..]].concat());
    assert_eq!(client.read(), None);
}

#[test]
fn forbidden_topics_and_qos_2_are_audited() {
    let topic = |topic: &str| [&[0, topic.len() as u8][..], topic.as_bytes()].concat();
    let (own, other) = (topic("twins/lamp-7/reported"), topic("twins/lamp-8/reported"));
    for (first, body, told) in [
        (0x82, [&[0, 1], &*topic("twins/#"), &[1]].concat(), "may not subscribe to"),
        (0x30, [&*other, b"{}"].concat(), "may not publish to"),
        (0x34, [&*own, &[0, 1], b"{}"].concat(), "QoS 2"),
    ] {
        // Use a new node for each case, so that its audit log has no refusal from an earlier case.
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(dir.path());
        let key = node.register("lamp-7");
        Client::signed_in(&node, "lamp-7", &key, true).send(first, &body);
        wait_for(told, || node.security(), |audit| audit.contains(told));
    }
}

#[test]
fn subscriptions_outlive_connections_and_the_node_and_end_with_a_clean_session() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let mut client = Client::signed_in(&node, "lamp-7", &key, false);
    client.subscribe("twins/lamp-7/refused");
    let node = node.kill_and_start();
    let mut client = Client::connect(&node);
    assert_eq!(client.sign_in("lamp-7", &key, false), [1, 0]);
    client.send(0x32, &[&[0, 21][..], b"twins/lamp-7/reported", &[0, 9], b"{"].concat());
    assert_eq!(client.receive_publish().0, "twins/lamp-7/refused");
    assert_eq!(Client::connect(&node).sign_in("lamp-7", &key, true), [0, 0]);
    let mut client = Client::connect(&node);
    assert_eq!(client.sign_in("lamp-7", &key, false), [0, 0], "the session must be gone");
}

#[test]
fn session_without_subscriptions_survives_a_restart() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let connect_device = |node: &Node| Client::connect(node).sign_in("lamp-7", &key, false);
    assert_eq!(connect_device(&node), [0, 0], "the first connection has no session");
    assert_eq!(connect_device(&node), [1, 0], "without a session, clients discard their unacknowledged messages");
    let node = node.kill_and_start();
    assert_eq!(connect_device(&node), [1, 0]);
    assert_eq!(Client::connect(&node).sign_in("lamp-7", &key, true), [0, 0]);
    assert_eq!(connect_device(&node), [0, 0], "a clean session discards the stored session");
}

#[test]
fn duplicate_device_id_is_audited_even_from_one_address() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let key = node.register("lamp-7");
    let first = Client::signed_in(&node, "lamp-7", &key, true);
    let second = Client::signed_in(&node, "lamp-7", &key, true);
    assert!(!node.security().contains("credential-conflict"), "a single reconnect is normal after a network loss");
    let third = Client::signed_in(&node, "lamp-7", &key, true);
    wait_for("the conflict is in the audit log", || node.security(), |audit| audit.contains("credential-conflict"));
    drop((first, second, third));
}

#[test]
fn will_is_published_on_connection_loss_but_not_after_disconnect() {
    let node = Node::temporary();
    let (key, mut events) = (node.register("lamp-7"), node.events());
    let sign_in = |topic: &str, payload: &str| {
        let mut client = Client::connect(&node);
        (client.sign_in_with_will_to((topic, payload), "any", "lamp-7", &key), client)
    };
    assert_eq!(sign_in("twins/lamp-8/events/gone", "{}").0, [0, 5]);
    node.wait_for_audit("may not publish to its will topic");
    let (reported, offline) = ("twins/lamp-7/reported", r#"{"online":false}"#);
    let (signed_in, mut leaving) = sign_in(reported, offline);
    assert_eq!(signed_in, [0, 0]);
    leaving.publish(reported, r#"{"online":true}"#);
    leaving.send(0xE0, &[]);
    assert_eq!(leaving.read(), None);
    // Dropping the client closes the connection without a DISCONNECT.
    assert_eq!(sign_in("twins/lamp-7/events/gone", r#"{"from":"hall"}"#).0, [0, 0]);
    let gone = events.find(|event| event["name"] == "gone").unwrap();
    assert_eq!(gone["payload"], json!({ "from": "hall" }));
    assert_eq!(node.reported("lamp-7")["online"], true, "a DISCONNECT discards the will");
    assert_eq!(sign_in("twins/lamp-7/events/status", "offline").0, [0, 0]);
    assert_eq!(events.find(|event| event["name"] == "status").unwrap()["payload"], "offline");
    assert_eq!(sign_in(reported, "offline").0, [0, 5], "a string is not a valid report");
    assert_eq!(sign_in(reported, offline).0, [0, 0]);
    wait_for("the will is published", || node.reported("lamp-7"), |reported| reported["online"] == false);
}

/// Connects a device that reports `online: true`, and whose will reports `online: false`.
fn online(node: &Node, device: &str) -> Client {
    let (key, topic) = (node.register(device), format!("twins/{device}/reported"));
    let mut client = Client::connect(node);
    assert_eq!(client.sign_in_with_will_to((&topic, r#"{"online":false}"#), device, device, &key), [0, 0]);
    client.publish(&topic, r#"{"online":true}"#);
    assert_eq!(node.reported(device)["online"], true);
    client
}

#[test]
fn will_of_a_disabled_device_is_published() {
    let node = Node::temporary();
    let _stays = online(&node, "lamp-7");
    let disabled = json!({ "id": "lamp-7", "status": "disabled" });
    node.twind.expect(200, "POST", "sites/default/mqtt-devices", Some(disabled));
    wait_for("the will is published", || node.reported("lamp-7"), |reported| reported["online"] == false);
}

#[test]
fn will_refused_by_a_full_disk_is_published_once_space_is_free() {
    let Some(disk) = Disk::new("400m") else { return };
    let node = Node::start(&disk.data_dir());
    let lost = online(&node, "lamp-7");
    disk.leave(1 << 20);
    wait_for("writes are refused", || node.twind.request("PUT", "twins/t", Some(json!({}))).0, |status| *status == 429);
    drop(lost);
    wait_for("the device's session has ended", || node.twind.metric("twinmesh_mqtt_devices"), |devices| *devices == 0);
    assert_eq!(node.reported("lamp-7")["online"], true);
    disk.make_room();
    wait_for("the will is published", || node.reported("lamp-7"), |reported| reported["online"] == false);
}

#[test]
fn a_plain_client_raises_alarms_as_gateways_do() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let mut client = Client::signed_in(&node, "lamp-7", &key, true);
    client.publish("twins/lamp-7/alarms/door", r#"{"severity":"critical","payload":{"open":60}}"#);
    client.publish("twins/lamp-7/alarms/door", r#"{"severity":"bad"}"#);
    client.publish("twins/lamp-7/alarms/door", json!({ "payload": "x".repeat(4096) }).to_string());
    node.wait_for_audit("severity must be info");
    client.publish("twins/lamp-7/alarms/door", r#"{"severity":"info"}"#);
    let (status, raised) = node.twind.request("GET", "twins/lamp-7/alarms", None);
    let of = |alarm: &Value| ["name", "severity", "payload", "gateway"].map(|member| alarm[member].clone());
    let raised: Vec<_> = raised["alarms"].as_array().unwrap().iter().map(of).collect();
    let expected = [json!(["door", "critical", { "open": 60 }, "mqtt"]), json!(["door", "info", null, "mqtt"])];
    assert_eq!((status, json!(raised)), (200, json!(expected)));
}

#[test]
fn an_event_may_fill_a_packet_of_272_kib() {
    let node = Node::temporary();
    let (key, mut events) = (node.register("lamp-7"), node.events());
    let mut client = Client::signed_in(&node, "lamp-7", &key, true);
    let topic = "twins/lamp-7/events/log";
    // The maximum length of the payload string: the packet size limit minus the fixed header, the length-prefixed
    // topic, the packet id, and the JSON quotes.
    let room = 272 * 1024 - (4 + 2 + topic.len() + 2 + 2);
    client.publish(topic, json!("x".repeat(room)).to_string());
    let event = events.find(|event| event["name"] == "log").unwrap();
    assert_eq!(event["payload"].as_str().map(str::len), Some(room));
    client.publish(topic, json!("x".repeat(room + 1)).to_string());
    node.wait_for_audit("exceeds the limit of 278528");
}

#[test]
fn a_plain_client_rejects_a_value_and_answers_a_method_call() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    node.desire("lamp-7", json!({ "price": -1 }));
    let mut client = Client::signed_in(&node, "lamp-7", &key, true);
    let price = || node.twin("lamp-7")["convergence"]["/price"].clone();
    client.publish("twins/lamp-7/rejected", r#"{"path":"/price","value":-2}"#);
    assert_eq!(price()["state"], "pending", "the rejection of an earlier value is ignored");
    client.publish("twins/lamp-7/rejected", r#"{"path":"/price","value":-1,"reason":"negative"}"#);
    assert_eq!((&price()["state"], &price()["reason"]), (&json!("rejected"), &json!("negative")));

    assert_eq!(client.subscribe("twins/lamp-7/methods/#"), 1);
    std::thread::scope(|scope| {
        let call = scope.spawn(|| {
            node.twind.request("POST", "twins/lamp-7/methods/blink", Some(json!({ "payload": { "times": 2 } })))
        });
        let (topic, payload, _) = client.receive_publish();
        assert_eq!(payload, json!({ "times": 2 }));
        let number = topic.strip_prefix("twins/lamp-7/methods/blink/").unwrap();
        client.publish(&format!("twins/lamp-7/answers/{number}/202"), r#"{"ok":true}"#);
        let (status, answer) = call.join().unwrap();
        assert_eq!((status, &answer["status"], &answer["payload"]), (200, &json!(202), &json!({ "ok": true })));
    });
}
