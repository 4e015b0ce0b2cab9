//! Tests of device availability: wills, silence, and outages of bridges and of the broker.

use serde_json::json;
use twin_gateway::ReportOrigin;

use super::world::{Kind, TestIntake};

const BRIDGE: &str = "zigbee2mqtt/bridge/state";

#[test]
fn a_will_makes_a_device_offline_and_is_reported_as_a_notice() {
    for kind in Kind::all() {
        for is_retained in [false, true] {
            let mut world = TestIntake::with_maps(kind.map.clone());
            world.receive(&[kind.notice(true, false), kind.state(true, false)]);
            assert_eq!(world.state_after(1, "d"), "online", "{}", kind.map);
            world.receive(&[kind.notice(false, is_retained)]);
            assert_eq!(world.state_after(2, "d"), "offline", "{}", kind.map);
            let report = world.reports.pop().unwrap();
            assert_eq!((report.origin, report.values.len()), (ReportOrigin::Notice, 1));

            world.restart();
            world.receive(&[kind.state(true, true), kind.notice(true, true)]);
            assert_eq!(world.state_after(5, "d"), "offline", "old messages end nothing: {}", kind.map);
            world.receive(&[kind.state(true, false)]);
            world.receive(&[kind.notice(false, true)]);
            assert_eq!(world.state_after(5, "d"), "online", "the will counts once: {}", kind.map);
            assert_eq!(world.unreadable, [""; 0]);
        }
    }
}

#[test]
fn a_device_that_sleeps_is_offline_only_when_it_is_silent() {
    for kind in Kind::all() {
        let mut maps = kind.with("sleeps", json!(["s-d"]));
        maps["m"]["expect"] = json!("1m");
        let mut world = TestIntake::with_maps(maps);
        world.receive(&[kind.state(true, false), kind.notice(false, false)]);
        assert_eq!(world.state_after(60, "d"), "online");
        world.receive(&[kind.notice(true, false), kind.state(true, true)]);
        assert_eq!(world.state_after(1, "d"), "offline", "{}", kind.map);
        world.receive(&[kind.state(true, false)]);
        assert_eq!(world.state_after(1, "d"), "online");
    }
}

#[test]
fn a_silence_of_25_hours_counts_across_restarts_and_is_saved_only_with_the_cache() {
    let mut world = TestIntake::new(json!({"preset": "rtl_433", "only": ["*"]}));
    world.publish("rtl_433/box/events", r#"{"model": "TH", "id": 1, "temperature_C": 4}"#);
    world.twins.unsaved.clear();
    world.twins.unsaved_reports.clear();
    world.wait(24 * 3600);
    assert_eq!((world.twins.unsaved.len(), world.twins.unsaved_reports.len()), (0, 1));
    world.restart();
    assert_eq!([world.state_after(3600, "TH-1"), world.state_after(1, "TH-1")], ["online", "offline"]);
    world.twins.unsaved_reports.clear();
    world.wait(10);
    assert!(world.twins.unsaved_reports.is_empty());
    world.publish("rtl_433/box/events", r#"{"model": "TH", "id": 1, "temperature_C": 4}"#);
    assert_eq!(world.twins.unsaved.len(), 1, "a crash must not bring the silence back");
}

#[test]
fn a_dead_bridge_or_broker_is_one_cause_and_its_recovery_restores_each_device() {
    let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt", "expect": "2m"}));
    world.publish("zigbee2mqtt/well", r#"{"t": 1}"#);
    world.publish("zigbee2mqtt/dead/availability", "offline");
    world.retained("zigbee2mqtt/unheard", r#"{"t": 1}"#);
    let states = |world: &mut TestIntake, seconds| {
        world.wait(seconds);
        ["well", "dead", "unheard"].map(|name| world.state_after(0, name))
    };
    let own = ["online", "offline", "undeclared"];
    world.publish(BRIDGE, r#"{"state": "offline"}"#);
    assert_eq!(states(&mut world, 4), own, "a bridge may restart");
    let behind_bridge = ["Zigbee2MQTT bridge", "offline", "Zigbee2MQTT bridge"];
    assert_eq!(states(&mut world, 600), behind_bridge);
    world.restart();
    assert_eq!(states(&mut world, 1), behind_bridge);
    world.lose_broker();
    assert_eq!(states(&mut world, 600), ["MQTT broker", "offline", "MQTT broker"]);
    world.connect();
    assert_eq!(states(&mut world, 1), behind_bridge);
    world.publish(BRIDGE, "online");
    assert_eq!(states(&mut world, 1), own);
    assert_eq!(world.unreadable, [""; 0]);
}

#[test]
fn a_radio_sensor_is_behind_the_receiver_that_heard_it_last() {
    let mut world = TestIntake::new(json!({"preset": "rtl_433", "only": ["*"]}));
    world.publish("rtl_433/a/events", r#"{"model": "TH", "id": 1, "t": 4}"#);
    world.retained("rtl_433/a/availability", "offline");
    assert_eq!(world.state_after(1, "TH-1"), "rtl_433 receiver");
    world.publish("rtl_433/b/events", r#"{"model": "TH", "id": 1, "t": 4}"#);
    assert_eq!((world.state_after(1, "TH-1").as_str(), world.unreadable.len()), ("online", 0));
}

#[test]
fn the_wills_of_a_brokers_shutdown_count_only_for_devices_that_do_not_reconnect() {
    let mut world = TestIntake::new(json!({"preset": "tasmota"}));
    for name in ["back", "dead"] {
        world.publish(&format!("tele/{name}/LWT"), "Online");
        world.publish(&format!("tele/{name}/LWT"), "Offline");
    }
    world.lose_broker();
    assert_eq!(world.state_after(600, "dead"), "MQTT broker");
    world.connect();
    assert_eq!(world.state_after(100, "back"), "MQTT broker");
    world.publish("tele/back/LWT", "Online");
    assert_eq!([world.state_after(50, "back"), world.state_after(0, "dead")], ["online", "offline"]);
}

#[test]
fn a_device_keeps_its_state_when_its_map_is_renamed_and_loses_it_when_it_leaves() {
    let mut world = TestIntake::new(json!({"preset": "tasmota"}));
    world.publish("tele/d/SENSOR", r#"{"t": "nan"}"#);
    world.publish("tele/d/LWT", "Offline");
    world.edit_maps(json!({"renamed": {"preset": "tasmota"}}));
    assert_eq!((world.state_after(2, "d").as_str(), world.unknown("d").len()), ("offline", 1));
    world.edit_maps(json!({"renamed": {"preset": "tasmota", "only": ["s-other"]}}));
    assert_eq!((world.state_after(2, "d").as_str(), world.unknown("d").len()), ("undeclared", 0));
}

#[test]
fn a_status_topic_of_other_software_makes_no_twin() {
    let mut world = TestIntake::new(json!({"preset": "esphome"}));
    world.retained("homeassistant/status", "online");
    world.publish("printer/status", "out of paper");
    world.retained("d/status", "offline");
    assert_eq!((world.twins.by_id.len(), world.unreadable.len()), (0, 0));
    world.retained("d/sensor/t/state", "4");
    assert_eq!(
        (world.state_after(2, "d").as_str(), world.reported("d")),
        ("offline", json!({"online": false, "t": 4}))
    );
}
