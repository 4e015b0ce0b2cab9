//! Tests of cached, timestamped and unknown values.

use serde_json::json;
use twin_gateway::{ReportOrigin, WallTime};

use super::world::{START_S, TestIntake, message};

const FRIDGE: &str = "zigbee2mqtt/d";
const BRIDGE: &str = "zigbee2mqtt/bridge/state";

fn zigbee() -> TestIntake {
    TestIntake::new(json!({"preset": "zigbee2mqtt"}))
}

#[test]
fn a_retained_message_fills_only_missing_properties_without_a_fault_and_fires_no_event() {
    let mut world = zigbee();
    world.receive(&[
        message(FRIDGE, r#"{"t": 14, "probe": 3, "in": {"a": 1}}"#, false),
        message(FRIDGE, r#"{"probe": null}"#, false),
        message(FRIDGE, r#"{"t": 3, "probe": 3, "in": {"a": 2, "b": 2}, "action": "single"}"#, true),
    ]);
    let filled = world.reports.pop().unwrap();
    assert_eq!((filled.origin, json!(filled.values)), (ReportOrigin::Retained, json!({"in": {"b": 2}})));
    world.restart();
    world.retained(FRIDGE, r#"{"t": 3, "probe": 3}"#);
    assert_eq!((world.reports.len(), world.events), (2, 0));
}

#[test]
fn unchanged_state_is_no_evidence_just_after_a_bridges_start() {
    let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt", "expect": "10s"}));
    let state = r#"{"t": 4, "voltage": null}"#;
    world.publish(FRIDGE, state);
    for delay in [0, 30] {
        world.wait(20);
        world.publish(BRIDGE, "online");
        world.wait(delay);
        world.publish(FRIDGE, state);
        assert_eq!((world.state_after(1, "d").as_str(), world.reports.len()), ("offline", 1));
    }
    world.publish(FRIDGE, state);
    assert_eq!((world.state_after(1, "d").as_str(), world.reports.len()), ("online", 2));
    world.publish(BRIDGE, "online");
    world.publish(FRIDGE, r#"{"t": 5}"#);
    assert_eq!(world.reports.len(), 3);
}

#[test]
fn a_payloads_own_time_dates_its_report_in_every_spelling() {
    for time in [
        json!("2027-01-15T07:59:00Z"),
        json!("2027-01-15T08:59:00.000+01:00"),
        json!(START_S - 60),
        json!((START_S - 60) * 1000),
    ] {
        let mut world = TestIntake::new(json!({"topic": "d", "twin": "s-d", "reported": {"t": "/t"}, "time": "/at"}));
        world.publish("d", &json!({"t": 4, "at": time}).to_string());
        assert_eq!(world.reports[0].measured_at, Some(WallTime::new((START_S - 60) * 1000)), "{time}");
    }
    let mut world = zigbee();
    world.publish(FRIDGE, r#"{"t": 4, "last_seen": "2027-01-15T07:59:00"}"#);
    assert_eq!((world.reports[0].measured_at, world.unreadable.len()), (None, 1));
}

#[test]
fn a_repeated_or_earlier_time_is_no_evidence_and_an_implausible_one_blocks_nothing() {
    let mut world = zigbee();
    let publish = |world: &mut TestIntake, t: u8, offset_s: i64| {
        world.publish(FRIDGE, &json!({"t": t, "last_seen": START_S + offset_s}).to_string());
        (world.state_after(2, "d"), world.reported("d")["t"].as_u64().unwrap(), world.reports.len())
    };
    assert_eq!(publish(&mut world, 1, -30 * 3600), ("online".into(), 1, 1), "its clock may be behind");
    assert_eq!(publish(&mut world, 14, 0), ("online".into(), 14, 2));
    world.publish("zigbee2mqtt/d/availability", "offline");
    world.restart();
    assert_eq!(publish(&mut world, 14, 0), ("offline".into(), 14, 3));
    assert_eq!(publish(&mut world, 3, -10), ("offline".into(), 14, 4), "it is sent as history");
    assert_eq!(publish(&mut world, 15, 86_400), ("online".into(), 15, 5));
    world.publish(BRIDGE, "online");
    assert_eq!(publish(&mut world, 15, 5), ("online".into(), 15, 6));
}

#[test]
fn a_number_that_turns_into_anything_else_is_unknown_until_a_number_comes() {
    let nested = ["null", "nan", "-inf", r#""NaN""#, r#""unavailable""#, r#""unknown""#, r#""""#, r#""E \"nan\" 3""#];
    let nested = nested.map(|text| ("tasmota", "tele/d/SENSOR", r#"{"DS": {"T": ?}, "P": 1}"#, text, "/DS/T"));
    let bare = ["nan", "unavailable", "None", "null"].map(|text| ("esphome", "d/sensor/t/state", "?", text, "/t"));
    let named = [("shelly", "d/status/temperature:0", r#"{"tC": ?, "errors": []}"#, "null", "/temperature")];
    for (preset, topic, payload, text, pointer) in nested.into_iter().chain(bare).chain(named) {
        let mut world = TestIntake::new(json!({"preset": preset}));
        world.publish(topic, &payload.replace('?', "4.5"));
        for _ in 0..2 {
            world.publish(topic, &payload.replace('?', text));
            assert_eq!(world.reported("d").pointer(pointer), None, "{text}");
            assert_eq!(world.unknown("d"), [pointer], "{text}");
            world.restart();
        }
        world.publish(topic, &payload.replace('?', r#""5""#));
        assert_eq!(world.reported("d").pointer(pointer), Some(&json!(5)), "{text}");
        assert_eq!((world.unknown("d").len(), world.unreadable.len()), (0, 0), "{text}");
    }
}

#[test]
fn a_null_for_an_object_makes_only_its_numeric_members_unknown() {
    let mut world = zigbee();
    world.publish(FRIDGE, r#"{"probe": {"t": 4, "id": "a"}, "mode": "auto", "never": null}"#);
    world.publish(FRIDGE, r#"{"probe": null, "mode": null, "never": "unknown"}"#);
    assert_eq!(world.reported("d"), json!({"probe": {"id": "a"}, "mode": "auto", "never": "unknown"}));
    assert_eq!(world.unknown("d"), ["/probe/t"]);
}

#[test]
fn a_map_adds_invalid_values_and_ranges_or_turns_the_defaults_off() {
    let invalid = json!({"*/T": [-127, 85], "mode": ["error"], "startup": "none"});
    let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt", "invalid": invalid, "valid": {"rh": "0..100"}}));
    world.publish(FRIDGE, r#"{"DS": {"T": 4}, "mode": "idle", "startup": 250, "rh": 100}"#);
    world.publish(FRIDGE, r#"{"DS": {"T": 85.0}, "mode": "error", "startup": "previous", "rh": 100.5}"#);
    assert_eq!(world.reported("d"), json!({"DS": {}, "startup": "previous"}));
    assert_eq!(world.unknown("d"), ["/DS/T", "/mode", "/rh"]);
    world.publish(FRIDGE, r#"{"mode": "idle"}"#);
    assert_eq!(world.unknown("d"), ["/DS/T", "/rh"]);
}

#[test]
fn text_makes_a_string_only_of_a_payload_that_is_not_json() {
    let mut world =
        TestIntake::new(json!({"topic": "d/{property}", "twin": "s-d", "reported": {"{property}": ""}, "text": true}));
    world.publish("d/t", "4.5");
    world.publish("d/mode", "defrost");
    assert_eq!((world.reported("d"), world.unreadable.len()), (json!({"t": 4.5, "mode": "defrost"}), 0));
}
