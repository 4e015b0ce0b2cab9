//! Tests of the features that MQTT 5 adds.

use mqtt_proto::v5::{
    Connack, Connect, ConnectReasonCode, Disconnect, DisconnectReasonCode, LastWill, PubackReasonCode, Publish,
    RetainHandling, Subscribe, SubscribeReasonCode, SubscriptionOptions,
};
use mqtt_proto::{Pid, QoS, QosPid, TopicFilter, TopicName};
use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::Node;
use super::azure_by_hand::token;
use super::client::{Client, KEEP_ALIVE_S, Packet5};

fn connect(key: &str) -> Connect {
    let mut connect = Connect::new("".into(), KEEP_ALIVE_S);
    (connect.username, connect.password) = (Some("lamp-7".into()), Some(key.to_owned().into()));
    connect
}

fn sign_in(node: &Node, connect: Connect) -> (Client, Connack) {
    let mut client = Client::connect(node);
    client.send5(connect);
    let Some(Packet5::Connack(connack)) = client.read5() else { panic!("no CONNACK") };
    (client, connack)
}

pub fn publish(client: &mut Client, topic: &str, payload: &str) -> (PubackReasonCode, Option<String>) {
    let topic = TopicName::try_from(topic).unwrap();
    client.send5(Publish::new(QosPid::Level1(Pid::default()), topic, payload.to_owned().into()));
    let Some(Packet5::Puback(puback)) = client.read5() else { panic!("no PUBACK") };
    (puback.reason_code, puback.properties.reason_string.map(|reason| reason.to_string()))
}

fn subscribe(client: &mut Client, filter: &str, retain_handling: RetainHandling) -> SubscribeReasonCode {
    let options = SubscriptionOptions { retain_handling, ..SubscriptionOptions::new(QoS::Level1) };
    client.send5(Subscribe::new(Pid::default(), vec![(TopicFilter::try_from(filter).unwrap(), options)]));
    let Some(Packet5::Suback(suback)) = client.read5() else { panic!("no SUBACK") };
    suback.topics[0]
}

/// Reads and acknowledges the next PUBLISH, and returns its payload and retain flag.
fn receive_publish(client: &mut Client) -> (Value, bool) {
    let Some(Packet5::Publish(publish)) = client.read5() else { panic!("no PUBLISH") };
    if let Some(pid) = publish.qos_pid.pid() {
        client.send5(mqtt_proto::v5::Puback::new_success(pid));
    }
    (serde_json::from_slice(&publish.payload).unwrap(), publish.retain)
}

/// Reads a DISCONNECT, asserts that the connection is then closed, and returns the reason code.
fn read_disconnect(client: &mut Client) -> DisconnectReasonCode {
    let Some(Packet5::Disconnect(disconnect)) = client.read5() else { panic!("no DISCONNECT") };
    assert_eq!(client.read(), None);
    disconnect.reason_code
}

#[test]
fn connack_states_the_limits_and_puback_the_refusal_reason() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let mut asked = connect(&key);
    asked.keep_alive = 0;
    asked.properties.session_expiry_interval = Some(60);
    let (mut client, connack) = sign_in(&node, asked);
    assert_eq!((connack.reason_code, connack.session_present), (ConnectReasonCode::Success, false));
    let told = connack.properties;
    assert_eq!((told.max_qos, told.topic_alias_max, told.retain_available), (Some(QoS::Level1), None, None));
    assert_eq!((told.assigned_client_id.as_deref(), told.server_keep_alive), (Some("lamp-7"), Some(1767)));
    assert_eq!((told.max_packet_size, told.session_expiry_interval), (Some(272 * 1024), Some(u32::MAX)));

    assert_eq!(publish(&mut client, "twins/lamp-7/reported", r#"{"t":21}"#), (PubackReasonCode::Success, None));
    assert_eq!(node.reported("lamp-7")["t"], 21);
    let (code, why) = publish(&mut client, "twins/lamp-7/reported", "{");
    assert_eq!(code, PubackReasonCode::PayloadFormatInvalid);
    assert!(why.unwrap().contains("message"));
    let large = json!({ "a": vec!["x".repeat(4000); 9] }).to_string();
    assert_eq!(publish(&mut client, "twins/lamp-7/reported", &large).0, PubackReasonCode::QuotaExceeded);

    let mut quiet = connect(&key);
    quiet.properties.request_problem_info = Some(false);
    let (mut client, connack) = sign_in(&node, quiet);
    assert_eq!((connack.properties.session_expiry_interval, connack.properties.server_keep_alive), (None, None));
    let refused = publish(&mut client, "twins/lamp-7/reported", "{");
    assert_eq!(refused, (PubackReasonCode::PayloadFormatInvalid, None));
}

#[test]
fn retain_handling_and_maximum_packet_size_are_honoured() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    node.desire("lamp-7", json!({ "price": 3 }));
    let mut small = connect(&key);
    small.properties.max_packet_size = Some(200);
    let (mut client, _) = sign_in(&node, small);
    let desired = "twins/lamp-7/desired";
    assert_eq!(subscribe(&mut client, "twins/#", RetainHandling::SendAtSubscribe), SubscribeReasonCode::NotAuthorized);
    assert_eq!(subscribe(&mut client, desired, RetainHandling::DoNotSend), SubscribeReasonCode::GrantedQoS1);
    node.desire("lamp-7", json!({ "price": 4 }));
    assert_eq!(receive_publish(&mut client), (json!({ "price": 4 }), false), "the earlier value must not be sent");
    assert_eq!(
        subscribe(&mut client, desired, RetainHandling::SendAtSubscribeIfNotExist),
        SubscribeReasonCode::GrantedQoS1
    );
    node.desire("lamp-7", json!({ "price": "x".repeat(300) }));
    node.desire("lamp-7", json!({ "price": 5 }));
    assert_eq!(
        receive_publish(&mut client),
        (json!({ "price": 5 }), false),
        "a message above the client's maximum packet size is skipped"
    );
    assert_eq!(subscribe(&mut client, desired, RetainHandling::SendAtSubscribe), SubscribeReasonCode::GrantedQoS1);
    assert_eq!(receive_publish(&mut client), (json!({ "price": 5 }), true));
}

#[test]
fn azure_patch_above_the_maximum_packet_size_is_resent_after_later_patches_were_acknowledged() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    let resume = |max_packet_size| {
        let mut connect = Connect::new("lamp-7".into(), KEEP_ALIVE_S);
        connect.username = Some("hub/lamp-7/?api-version=2021-04-12".into());
        connect.password = Some(token(&key, "hub%2Fdevices%2Flamp-7", 4_000_000_000).into());
        connect.clean_start = false;
        connect.properties.session_expiry_interval = Some(60);
        connect.properties.max_packet_size = max_packet_size;
        sign_in(&node, connect).0
    };
    node.desire("lamp-7", json!({ "price": 3 }));
    let mut client = resume(Some(200));
    subscribe(&mut client, "$iothub/twin/PATCH/properties/desired/#", RetainHandling::SendAtSubscribe);
    assert_eq!(receive_publish(&mut client).0["price"], 3);
    let text = "x".repeat(300);
    node.desire("lamp-7", json!({ "text": text }));
    node.desire("lamp-7", json!({ "price": 4 }));
    assert_eq!(receive_publish(&mut client).0["price"], 4);
    // The node handles packets in order, so this PUBACK shows that it has handled the device's acknowledgements.
    assert_eq!(publish(&mut client, "devices/lamp-7/messages/events/", "{}").0, PubackReasonCode::Success);
    let convergence = node.twin("lamp-7")["convergence"].take();
    assert_eq!(convergence["/text"]["state"], "pending", "{convergence}");

    let mut client = resume(None);
    assert_eq!(receive_publish(&mut client).0["text"], text);
    wait_for("delivery", || node.twin("lamp-7"), |twin| twin["convergence"]["/text"]["state"] == "delivered");
}

#[test]
fn connack_and_disconnect_carry_reason_codes() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    assert_eq!(sign_in(&node, connect("wrong")).1.reason_code, ConnectReasonCode::NotAuthorized);
    let mut exchange = connect(&key);
    exchange.properties.auth_method = Some("SCRAM-SHA-1".into());
    assert_eq!(sign_in(&node, exchange).1.reason_code, ConnectReasonCode::BadAuthMethod);

    let (mut first, _) = sign_in(&node, connect(&key));
    let (mut second, _) = sign_in(&node, connect(&key));
    assert_eq!(read_disconnect(&mut first), DisconnectReasonCode::SessionTakenOver);
    let topic = || TopicName::try_from("twins/lamp-7/reported").unwrap();
    second.send5(Publish::new(QosPid::Level2(Pid::default()), topic(), "{}".into()));
    assert_eq!(read_disconnect(&mut second), DisconnectReasonCode::QoSNotSupported);
    let (mut client, _) = sign_in(&node, connect(&key));
    let mut alias = Publish::new(QosPid::Level0, topic(), "{}".into());
    alias.properties.topic_alias = Some(1);
    client.send5(alias);
    assert_eq!(read_disconnect(&mut client), DisconnectReasonCode::TopicAliasInvalid);
    let (mut client, _) = sign_in(&node, connect(&key));
    client.write(&[0x30, 0xFF, 0xFF, 0xFF, 0x7F]);
    assert_eq!(read_disconnect(&mut client), DisconnectReasonCode::PacketTooLarge);
    let (mut client, _) = sign_in(&node, connect(&key));
    node.twind.signal("-TERM");
    assert_eq!(read_disconnect(&mut client), DisconnectReasonCode::ServerShuttingDown);
}

#[test]
fn disconnect_with_will_message_publishes_the_will() {
    let node = Node::temporary();
    let mut leaving = connect(&node.register("lamp-7"));
    let topic = TopicName::try_from("twins/lamp-7/reported").unwrap();
    leaving.last_will = Some(LastWill::new(QoS::Level1, topic, r#"{"online":false}"#.into()));
    let (mut client, _) = sign_in(&node, leaving);
    client.send5(Disconnect::new(DisconnectReasonCode::DisconnectWithWillMessage));
    wait_for("the will is published", || node.reported("lamp-7"), |reported| reported["online"] == false);
}

#[test]
fn latin_1_in_a_message_or_will_marked_as_utf_8_does_not_block_the_device() {
    let node = Node::temporary();
    let topic = |name: &str| TopicName::try_from(&*format!("twins/lamp-7/{name}")).unwrap();
    let latin_1 = &b"{\"unit\":\"\xb0C\"}"[..];
    let mut will = LastWill::new(QoS::Level1, topic("events/gone"), latin_1.into());
    will.properties.payload_is_utf8 = Some(true);
    will.properties.content_type = Some("application/json".into());
    let (mut client, connack) = sign_in(&node, Connect { last_will: Some(will), ..connect(&node.register("lamp-7")) });
    assert_eq!(connack.reason_code, ConnectReasonCode::Success);

    let mut send = |name: &str, payload: &'static [u8]| {
        let mut publish = Publish::new(QosPid::Level1(Pid::default()), topic(name), payload.into());
        publish.properties.payload_is_utf8 = Some(true);
        client.send5(publish);
        let Some(Packet5::Puback(puback)) = client.read5() else { panic!("no PUBACK") };
        puback.reason_code
    };
    assert_eq!(send("events/telemetry", latin_1), PubackReasonCode::Success);
    assert_eq!(send("reported", latin_1), PubackReasonCode::PayloadFormatInvalid);
    assert_eq!(send("reported", "{\"unit\":\"°C\"}".as_bytes()), PubackReasonCode::Success);
    assert_eq!(node.reported("lamp-7")["unit"], "°C");
}

#[test]
fn only_a_redelivery_has_the_dup_flag_and_it_keeps_its_packet_id() {
    let node = Node::temporary();
    for (device, user, filter) in [
        ("lamp-7", "lamp-7", "twins/lamp-7/desired"),
        ("lamp-8", "hub/lamp-8/?api-version=2021-04-12", "$iothub/twin/PATCH/properties/desired/#"),
    ] {
        let password = token(&node.register(device), &format!("hub%2Fdevices%2F{device}"), 4_000_000_000);
        let open = |clean_start| {
            let mut connect = Connect { clean_start, ..Connect::new(device.into(), KEEP_ALIVE_S) };
            (connect.username, connect.password) = (Some(user.into()), Some(password.clone().into()));
            connect.properties.session_expiry_interval = Some(60);
            sign_in(&node, connect).0
        };
        let unacknowledged = |client: &mut Client| {
            let Some(Packet5::Publish(publish)) = client.read5() else { panic!("no PUBLISH") };
            (publish.dup, publish.qos_pid)
        };

        node.desire(device, json!({ "price": 1 }));
        let mut client = open(false);
        subscribe(&mut client, filter, RetainHandling::SendAtSubscribe);
        receive_publish(&mut client);
        node.desire(device, json!({ "price": 2 }));
        let (is_duplicate, packet) = unacknowledged(&mut client);
        assert!(!is_duplicate);

        let mut client = open(false);
        assert_eq!(unacknowledged(&mut client), (true, packet), "{device}");

        let mut client = open(true);
        subscribe(&mut client, filter, RetainHandling::SendAtSubscribe);
        assert!(!unacknowledged(&mut client).0, "{device}: a new session has no redeliveries");
        client.send5(Disconnect::new(DisconnectReasonCode::NormalDisconnect));
        assert_eq!(client.read(), None);

        node.desire(device, json!({ "price": 3 }));
        assert!(!unacknowledged(&mut open(false)).0, "{device}: the change was never sent");
    }
}
