//! Tests of device names in topics, and of topics that name no device.

use serde_json::json;

use super::world::TestIntake;
use crate::mqtt::filters::Filters;
use crate::mqtt::parse_map;
use crate::twins::LocalTwin;

#[test]
fn a_name_may_have_slashes_in_every_preset() {
    for (preset, topic, payload, will, offline) in [
        ("zigbee2mqtt", "zigbee2mqtt/a/b c", r#"{"t": 4}"#, "zigbee2mqtt/a/b c/availability", "offline"),
        ("tasmota", "tele/a/b c/SENSOR", r#"{"t": 4}"#, "tele/a/b c/LWT", "Offline"),
        ("shelly", "a/b c/status/humidity:0", r#"{"rh": 4}"#, "a/b c/online", "false"),
        ("esphome", "a/b c/sensor/t/state", "4", "a/b c/status", "offline"),
    ] {
        let mut world = TestIntake::new(json!({"preset": preset}));
        world.publish(topic, payload);
        world.publish(will, offline);
        assert_eq!((world.state_after(2, "a%2Fb_c").as_str(), world.twins.by_id.len()), ("offline", 1), "{preset}");
    }
    let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt"}));
    world.publish("zigbee2mqtt/a/b c", r#"{"state": "OFF"}"#);
    world.desire("a%2Fb_c", json!({"state": "ON"}));
    assert_eq!(world.writes(), "zigbee2mqtt/a/b c/set/state ON");
}

#[test]
fn a_bridges_own_topics_and_commands_are_no_devices() {
    let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt"}));
    for topic in [
        "bridge",
        "bridge/info",
        "bridge/event",
        "bridge/x/availability",
        "d/set",
        "a/d/set/state",
        "d/l1/get",
        "d/get/state",
    ] {
        world.publish(&format!("zigbee2mqtt/{topic}"), r#"{"state": "online"}"#);
    }
    assert_eq!((world.twins.by_id.len(), world.unreadable.len()), (0, 0));
}

#[test]
fn a_message_under_a_presets_prefix_that_no_map_reads_is_counted() {
    for (preset, usual, unmatched) in [
        ("tasmota", "stat/d/POWER", "tele/d/RESULT"),
        ("shelly", "d/status/sys", "d/status/switch:1"),
        ("esphome", "d/debug", "d/light/lamp/state"),
        ("rtl_433", "rtl_433/box/devices/TH/1/id", "rtl_433/events"),
    ] {
        let mut world = TestIntake::new(json!({"preset": preset, "only": ["*"]}));
        world.publish(usual, "1");
        world.publish(unmatched, "1");
        assert_eq!(world.unreadable, [format!("{unmatched}: no MQTT map matches this topic")]);
    }
}

#[test]
fn a_second_device_with_the_same_twin_id_is_dropped_and_counted() {
    let maps = json!({
        "z": {"preset": "zigbee2mqtt"}, "t": {"preset": "tasmota"}, "r": {"preset": "rtl_433", "only": ["*"]},
        "h": {"topic": "h/{a}/{b}", "twin": "s-{a}-{b}", "reported": {"t": "/t"}},
    });
    let radio = "rtl_433/box/events";
    for (name, first, second) in [
        ("a_b", "zigbee2mqtt/a b", "zigbee2mqtt/a_b"),
        ("d", "zigbee2mqtt/d", "tele/d/SENSOR"),
        ("TH-1", radio, radio),
        ("a-b-c", "h/a-b/c", "h/a/b-c"),
    ] {
        let mut world = TestIntake::with_maps(maps.clone());
        let payload = |t: u8| json!({"model": "TH", "id": 1, "channel": t, "t": t}).to_string();
        world.publish(first, &payload(1));
        world.restart();
        world.publish(second, &payload(2));
        assert_eq!(world.reported(name)["t"], 1, "{second}");
        world.publish(first, &payload(1));
        assert!(matches!(&world.unreadable[..], [one] if one.contains(first)), "{:?}", world.unreadable);
        world.twin(name).valid_from = LocalTwin::DELETED;
        world.publish(second, &payload(2));
        assert_eq!(world.reported(name)["t"], 2, "{second}");
    }
}

#[test]
fn topics_that_may_be_two_devices_are_counted_unless_the_map_shares_its_twins() {
    let map = |topic: &str, property: &str| json!({"topic": topic, "twin": "s-{name}", "reported": {property: ""}});
    for (other, topics, count) in [
        (map("a/{name}/battery", "battery"), ["a/d/x/t", "a/d/battery"], 0),
        (map("a/{name}/t", "t"), ["a/d/x/t", "a/d/t"], 1),
        (map("b/{name}", "open"), ["a/d/x/t", "b/d"], 1),
        (map("b/{name}", "open"), ["a/d/x/t", "a/d/y/t"], 1),
    ] {
        for is_shared in [false, true] {
            let mut maps = json!({"m": map("a/{name}/{room}/t", "t"), "other": other});
            maps["m"]["shared"] = is_shared.into();
            let mut world = TestIntake::with_maps(maps);
            world.publish(topics[0], "1");
            world.publish(topics[1], "2");
            assert_eq!(
                (world.reports.len(), world.unreadable.len()),
                (2, if is_shared { 0 } else { count }),
                "{topics:?}"
            );
        }
    }
}

#[test]
fn a_message_for_the_twin_of_a_modbus_unit_is_reported_and_counted() {
    for is_shared in [false, true] {
        let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt", "shared": is_shared}));
        world.publish("zigbee2mqtt/unit", r#"{"contact": true}"#);
        assert_eq!((world.reports.len(), world.unreadable.is_empty()), (1, is_shared));
    }
}

#[test]
fn no_subscription_covers_another_or_the_whole_broker() {
    let filters = |preset: &str| Filters::of(&parse_map("m", json!({"preset": preset}), "s").unwrap(), |_| false);
    let zigbee = filters("zigbee2mqtt");
    assert_eq!(zigbee.wanted, ["zigbee2mqtt/#"]);
    assert!(zigbee.covered.contains(&"zigbee2mqtt/+".to_owned()));
    let shelly = filters("shelly").wanted;
    assert!(shelly.contains(&"+/+/online".to_owned()) && !shelly.concat().contains('#'), "{shelly:?}");
}
