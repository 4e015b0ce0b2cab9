//! Tests of when commands are sent.

use serde_json::{Value, json};

use super::world::{Kind, TestIntake};

/// Returns a world whose device has applied the desired value, and was then switched off by its own button.
fn switched_off_by_hand(kind: &Kind, maps: Value) -> TestIntake {
    let mut world = TestIntake::with_maps(maps);
    world.receive(&[kind.notice(true, false), kind.state(false, false)]);
    world.desire("d", json!({kind.property: kind.on.0}));
    assert_eq!(world.writes(), kind.on.1);
    world.receive(&[kind.state(true, false)]);
    world.wait(20);
    world.receive(&[kind.state(false, false)]);
    world
}

#[test]
fn a_device_that_returns_is_compared_only_after_its_fresh_state() {
    for kind in Kind::all() {
        for (was_on, is_on) in [(true, false), (false, false), (false, true)] {
            let mut world = switched_off_by_hand(&kind, kind.map.clone());
            world.receive(&[kind.state(was_on, false), kind.notice(false, false)]);
            world.wait(5);
            world.restart();
            world.receive(&[kind.notice(true, false), kind.state(was_on, true)]);
            assert_eq!(world.writes(), "", "{}", kind.map);
            world.receive(&[kind.state(is_on, false)]);
            assert_eq!(world.writes(), if is_on { "" } else { kind.on.1 }, "{}", kind.map);
        }
    }
}

#[test]
fn an_announced_restart_or_a_reboot_of_the_box_is_a_return() {
    let announce = r#"{"type": "device_announce", "data": {"friendly_name": "d"}}"#;
    let restarts = [
        ("zigbee2mqtt/bridge/event", announce),
        ("tele/d/INFO1", r#"{"Info1": {}}"#),
        ("d/online", "true"),
        ("d/status", "online"),
        ("io/d/will", "online"),
    ];
    for (kind, (topic, payload)) in Kind::all().iter().zip(restarts) {
        for is_reboot in [false, true] {
            let mut world = switched_off_by_hand(kind, kind.map.clone());
            if is_reboot {
                world.twin("d").settled.clear();
                world.restart();
            } else {
                world.publish(topic, payload);
            }
            assert_eq!(world.writes(), "", "{topic}");
            world.receive(&[kind.state(false, false)]);
            assert_eq!(world.writes(), kind.on.1, "{topic}");
        }
    }
}

#[test]
fn a_bridges_cached_value_does_not_settle_a_device_that_has_just_returned() {
    let kind = &Kind::all()[0];
    let mut world = switched_off_by_hand(kind, kind.map.clone());
    world.receive(&[kind.notice(false, false), kind.notice(true, false), kind.state(true, false)]);
    world.wait(3);
    world.receive(&[kind.state(false, false)]);
    assert_eq!(world.writes(), kind.on.1);
}

#[test]
fn restarts_of_the_agent_the_broker_and_a_bridge_and_map_edits_write_nothing() {
    for kind in Kind::all() {
        let mut world = switched_off_by_hand(&kind, kind.map.clone());
        let is_bridged = kind.property == "state";
        world.restart();
        world.receive(&[kind.notice(true, true), kind.state(false, true), kind.state(false, false)]);
        world.edit_maps(kind.with("expect", json!("1h")));
        world.receive(&[kind.state(false, false)]);
        for has_wills in [false, !is_bridged] {
            world.lose_broker();
            world.wait(600);
            world.connect();
            world.receive(&[kind.notice(!has_wills, true)]);
            world.wait(20);
            world.receive(&[kind.notice(true, false), kind.state(false, false)]);
        }
        if is_bridged {
            world.publish("zigbee2mqtt/bridge/state", "offline");
            world.wait(600);
            world.publish("zigbee2mqtt/bridge/state", "online");
            world.receive(&[kind.notice(true, false), kind.state(false, false)]);
        }
        world.wait(20);
        world.receive(&[kind.state(false, false)]);
        assert_eq!(world.writes(), "", "{}", kind.map);
    }
}

#[test]
fn a_command_that_a_dead_bridge_or_broker_may_have_lost_is_retried() {
    let kind = &Kind::all()[0];
    let mut world = TestIntake::with_maps(kind.map.clone());
    world.receive(&[kind.state(false, false)]);
    world.publish("zigbee2mqtt/bridge/state", "offline");
    world.desire("d", json!({"state": "ON"}));
    world.wait(60);
    world.restart();
    assert_eq!(world.writes(), kind.on.1);
    world.publish("zigbee2mqtt/bridge/state", "online");
    world.wait(60);
    assert_eq!(world.writes(), kind.on.1);
    world.lose_broker();
    world.connect();
    assert_eq!(world.writes(), kind.on.1);
}

#[test]
fn an_enforced_value_is_restored_every_time() {
    for kind in Kind::all() {
        let mut world = switched_off_by_hand(&kind, kind.with("enforce", json!([kind.property])));
        for _ in 0..5 {
            assert_eq!(world.writes(), kind.on.1);
            world.receive(&[kind.state(true, false)]);
            world.receive(&[kind.state(false, false)]);
        }
    }
}

#[test]
fn a_command_is_repeated_only_when_the_device_reports_another_value_after_a_while() {
    let kind = &Kind::all()[1];
    let mut world = TestIntake::with_maps(kind.with("enforce", json!(true)));
    world.receive(&[kind.state(false, false)]);
    world.desire("d", json!({"POWER": true}));
    world.receive(&[kind.state(false, false)]);
    world.wait(60);
    for expected in [kind.on.1, kind.on.1, kind.on.1, "rejected POWER", ""] {
        assert_eq!(world.writes(), expected);
        world.receive(&[kind.state(false, false)]);
        world.wait(2);
    }
}

#[test]
fn a_new_value_is_sent_unless_the_device_is_known_to_have_it() {
    let mut world = TestIntake::new(json!({"preset": "tasmota"}));
    world.publish("stat/d/RESULT", r#"{"Dimmer": 1}"#);
    for dimmer in [1, 2, 1] {
        world.desire("d", json!({"Dimmer": dimmer}));
    }
    assert_eq!(world.writes(), "cmnd/d/Dimmer 2; cmnd/d/Dimmer 1");
    world.retained("stat/old/RESULT", r#"{"Dimmer": 1}"#);
    world.desire("old", json!({"Dimmer": 1}));
    assert_eq!(world.writes(), "cmnd/old/Dimmer 1");
}

#[test]
fn a_colour_that_comes_back_with_more_members_is_confirmed() {
    let mut world = TestIntake::new(json!({"preset": "zigbee2mqtt"}));
    world.publish("zigbee2mqtt/d", r#"{"color": {"hue": 1, "x": 0.3}}"#);
    world.desire("d", json!({"color": {"x": 0.17}}));
    for _ in 0..5 {
        world.publish("zigbee2mqtt/d", r#"{"color": {"hue": 116, "x": 0.17}}"#);
        world.wait(3);
    }
    assert_eq!(world.writes(), r#"zigbee2mqtt/d/set/color {"x":0.17}"#);
}

#[test]
fn a_twin_stored_without_settled_values_keeps_its_topics_and_is_not_written() {
    let mut world = TestIntake::new(json!({"preset": "tasmota"}));
    let stored = json!({"version": 2, "desired": {"POWER": true}, "reported": {"POWER": false}, "topics": {"m/0": {"name": "d"}}});
    *world.twin("d") = serde_json::from_value(stored).unwrap();
    world.twin("d").resume(true);
    world.restart();
    world.publish("tele/d/STATE", r#"{"POWER": "OFF"}"#);
    assert_eq!(world.writes(), "");
    assert!(world.twin("d").topics.contains_key("stat/{name+}/RESULT"));
}
