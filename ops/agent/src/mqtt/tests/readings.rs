//! Tests of late readings, LoRaWAN presets, notices and retained messages for unknown devices, and renames.

use serde_json::{Value, json};
use twin_gateway::ReportOrigin;

use super::world::{Kind, START_S, TestIntake};
use crate::maps::check_maps;

const UPLINK: &str = "application/7/device/a1/event/up";

fn uplink(world: &mut TestIntake, at_s: i64, decoded: &Value) {
    world.publish(UPLINK, &json!({"time": START_S + at_s, "object": decoded}).to_string());
}

fn origins(world: &mut TestIntake) -> Vec<ReportOrigin> {
    world.reports.drain(..).map(|patch| patch.origin).collect()
}

#[test]
fn lateness_is_decided_for_each_property() {
    let mut world = TestIntake::new(json!({"preset": "chirpstack"}));
    uplink(&mut world, -7200, &json!({"temperature": 4, "battery": 99}));
    uplink(&mut world, 0, &json!({"battery": 98}));
    origins(&mut world);
    world.restart();
    uplink(&mut world, -3600, &json!({"temperature": 14, "battery": 50}));
    assert_eq!(origins(&mut world), [ReportOrigin::History, ReportOrigin::Device]);
    assert_eq!(world.reported("a1"), json!({"temperature": 14, "battery": 98}));
}

#[test]
fn a_reading_with_an_unreadable_time_is_redated() {
    let mut world = TestIntake::new(json!({"preset": "chirpstack"}));
    let without_zone = json!({"time": "2027-01-15T07:00:00", "object": {"temperature": 4}}).to_string();
    world.publish(UPLINK, &without_zone);
    uplink(&mut world, 0, &json!({"temperature": 14}));
    world.publish(UPLINK, &without_zone);
    assert_eq!(origins(&mut world), [ReportOrigin::Redated, ReportOrigin::Device, ReportOrigin::Redated]);
}

#[test]
fn a_list_of_stored_readings_is_history_and_its_topic_is_shared_without_noise() {
    let stored = json!({"preset": "chirpstack", "each": "/object/history", "time": "/at", "reported": {"temperature": "/t"}, "shared": true});
    let live = json!({"preset": "chirpstack", "reported": {"temperature": "/object/temperature"}, "shared": true});
    let mut world = TestIntake::with_maps(json!({"live": live, "stored": stored}));
    uplink(&mut world, 0, &json!({"temperature": 5}));
    uplink(&mut world, 0, &json!({"history": [{"t": 15, "at": START_S - 600}, {"t": 16, "at": START_S - 1200}]}));
    let times: Vec<_> = world.reports.iter().map(|patch| patch.measured_at.unwrap().get() / 1000 - START_S).collect();
    assert_eq!(times, [0, -1200, -600]);
    assert_eq!(origins(&mut world), [ReportOrigin::Device, ReportOrigin::History, ReportOrigin::History]);
    assert_eq!((world.reported("a1"), world.unreadable.len()), (json!({"temperature": 5}), 0));
}

#[test]
fn the_things_stack_is_read_and_an_uplink_without_decoded_values_is_counted() {
    let mut world = TestIntake::new(
        json!({"preset": "things-stack", "twin": "{name}", "only": ["{site}-*"], "valid": {"temperature": "-40..60"}}),
    );
    let message = json!({"received_at": "2027-01-15T08:00:00.123456789Z", "uplink_message": {"decoded_payload": {"temperature": "14.50"}}});
    for name in ["s-probe", "other-probe"] {
        world.publish(&format!("v3/chain@ttn/devices/{name}/up"), &message.to_string());
    }
    assert_eq!((world.reported("probe"), world.reports.len()), (json!({"temperature": 14.5}), 1));
    assert!(world.reports[0].measured_at.is_some() && world.unreadable.is_empty(), "{:?}", world.unreadable);
    world.publish("v3/chain@ttn/devices/s-probe/up", r#"{"uplink_message": {"frm_payload": "AA=="}}"#);
    assert_eq!(world.unreadable.len(), 1);
}

#[test]
fn other_placeholders_in_patterns_of_ids_are_refused() {
    for member in ["only", "sleeps"] {
        let maps = json!({"mqtt": {"m": {"preset": "tasmota", member: ["{site}-{name}"]}}});
        assert!(check_maps(maps.as_object().unwrap()).unwrap_err().contains("placeholder other than {site}"));
    }
}

#[test]
fn a_notice_or_a_retained_message_creates_no_twin_and_counts_once_the_device_is_heard() {
    for kind in Kind::all() {
        let mut world = TestIntake::with_maps(kind.map.clone());
        world.is_registered = false;
        world.receive(&[kind.notice(false, false), kind.state(true, true), kind.notice(true, true)]);
        world.receive(&[]);
        assert_eq!(
            (world.reports.len(), world.twins.by_id.len(), world.twins.awaited.len()),
            (0, 0, 1),
            "{}",
            kind.map
        );
        world.receive(&[kind.state(false, false)]);
        assert_eq!((world.state_after(5, "d").as_str(), world.twins.awaited.len()), ("online", 0), "{}", kind.map);

        world.twin("d").valid_from = crate::twins::LocalTwin::DELETED;
        world.reports.clear();
        world.receive(&[kind.notice(false, false)]);
        assert!(world.reports.is_empty(), "{}", kind.map);
    }
}

#[test]
fn a_rename_withdraws_the_old_twins_availability() {
    let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt", "expect": "1m"}));
    world.publish("zigbee2mqtt/0x01", r#"{"contact": true}"#);
    let rename = |status: &str| json!({"data": {"from": "0x01", "to": "door"}, "status": status}).to_string();
    world.publish("zigbee2mqtt/bridge/response/device/rename", &rename("error"));
    assert_eq!(world.state_after(5, "0x01"), "online");
    world.publish("zigbee2mqtt/bridge/response/device/rename", &rename("ok"));
    world.restart();
    world.publish("zigbee2mqtt/0x01/availability", "offline");
    assert_eq!(world.state_after(600, "0x01"), "undeclared");
    assert!(crate::availability::stored(world.twin("0x01")).reason().ends_with("s-door"));
    world.publish("zigbee2mqtt/0x01", r#"{"contact": false}"#);
    assert_eq!((world.state_after(5, "0x01").as_str(), world.unreadable.len()), ("online", 0));
}
