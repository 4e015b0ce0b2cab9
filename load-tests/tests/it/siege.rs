use twin_visible_skip::skipped;

use crate::figures::attempt;

/// Attacker counts. They exceed the node's limit on unauthenticated connections, but are small enough for the
/// handshakes to finish within seconds.
const ATTACKERS: &str = "1500";
const MQTT_ATTACKERS: &str = "3000";
const HANDSHAKES: &str = "300";

/// Runs a short siege of this kind, and returns its figures. Targets may be missed on a slow machine or in a debug
/// build.
fn besiege(kind: &str, attackers: &str) -> Option<serde_json::Value> {
    let (output, figures) = attempt(&["siege", "--seconds", "1", "--attackers", attackers, "--only", kind]);
    let said = String::from_utf8_lossy(&output.stderr);
    if said.contains("open files") {
        skipped(&format!("a siege ({kind}): {said}"));
        return None;
    }
    assert!(!figures.is_null());
    Some(figures)
}

/// Asserts that the figures whose names start with `names` met their targets. Use it only for figures that do not
/// depend on the machine's speed.
fn all_reached(figures: &serde_json::Value, names: &[&str]) {
    let figures = figures["figures"].as_array().unwrap();
    for name in names {
        let named = figures.iter().find(|figure| figure["name"].as_str().unwrap().starts_with(name));
        let figure = named.unwrap_or_else(|| panic!("no {name:?} in {figures:?}"));
        assert_eq!(figure["reached"], true, "{figure}");
    }
}

#[test]
#[ignore = "a siege: `.ci/run long` runs it"]
fn crowds_without_a_token_are_bounded_and_lock_nobody_out() {
    for kind in ["rest", "tls"] {
        let Some(figures) = besiege(kind, ATTACKERS) else { return };
        all_reached(&figures, &["strangers that are kept", "node: growth"]);
    }
}

#[test]
#[ignore = "a siege: `.ci/run long` runs it"]
fn a_host_that_connects_without_end_is_bounded_and_locks_nobody_out() {
    let Some(figures) = besiege("connects", ATTACKERS) else { return };
    all_reached(&figures, &["strangers that are kept", "strangers that were cut", "node: growth"]);
}

#[test]
#[ignore = "a siege: `.ci/run long` runs it"]
fn unauthenticated_mqtt_connections_are_bounded_and_lock_no_device_out() {
    for (kind, attackers) in [("mqtt", MQTT_ATTACKERS), ("mqtt-connects", ATTACKERS)] {
        let Some(figures) = besiege(kind, attackers) else { return };
        all_reached(&figures, &["strangers that are kept", "strangers that were cut", "node: growth"]);
    }
}

#[test]
#[ignore = "a siege: `.ci/run long` runs it"]
fn handshakes_that_lead_to_no_session_are_bounded_and_lock_nobody_out() {
    let Some(figures) = besiege("handshakes", HANDSHAKES) else { return };
    all_reached(&figures, &["connections at a time", "node: growth"]);
}

#[test]
#[ignore = "a siege: `.ci/run long` runs it"]
fn a_flood_of_first_packets_is_dropped_unread_and_locks_nobody_out() {
    let Some(figures) = besiege("first-packets", ATTACKERS) else { return };
    all_reached(&figures, &["first packets that were dropped", "strangers that had to show", "node: growth"]);
}
