//! Offline devices, unknown values, and messages that do not count as evidence that a device is alive or has recovered.

use std::assert_matches;

use twin_automation::OutageChange::{Escalated, Joined, Left};
use twin_automation::{AlarmAction, AlarmSelector, DefinitionKind, Item, ItemContent, TwinRequest};
use twin_core::alarm::Severity;
use twin_core::availability::AvailabilityState::{self, Offline, Online, Polled};
use twin_core::availability::{DeviceAvailability, UnknownValue};
use twin_core::command::TwinCommand;
use twin_core::ids::GatewayId;
use twin_core::path::Path;
use twin_core::provenance::{Provenance, ReportOrigin};

use crate::differential::clear;
use crate::fridge::{Fridge, sender};

const WARM: &str = r#"{"when": "properties.reported.temperature > 8", "for": "PT5M", "alarm": {}}"#;
const SILENT: &str = r#"{"silentFor": "PT100S", "alarm": {"severity": "critical"}}"#;
const UNKNOWN: &str = r#"{"temperature": null}"#;

fn declare(fridge: &mut Fridge, state: AvailabilityState, cause: &str) {
    fridge.declare(DeviceAvailability::new(Some(state), cause, "no response"), 0, 0);
}

fn from(origin: ReportOrigin) -> Provenance {
    Provenance { origin, ..Provenance::default() }
}

#[test]
fn a_loose_probe_does_not_reset_the_timer_of_a_warm_fridge() {
    let mut fridge = Fridge::with_rule(WARM);
    for _ in 0..6 {
        fridge.report(12);
        fridge.wait(10);
        fridge.report_aged(UNKNOWN, 0);
        fridge.wait(60);
    }
    assert_eq!(fridge.sent(), ["350: warm opened"], "with the first known value after five minutes");
}

#[test]
fn an_unknown_value_does_not_clear_an_alarm() {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.report(12);
    fridge.wait(300);
    fridge.report(4);
    fridge.report_aged(UNKNOWN, 0);
    fridge.wait(1000);
    fridge.report(12);
    fridge.wait(1000);
    assert_eq!(fridge.sent(), ["300: warm opened"]);
}

#[test]
fn a_retained_value_ends_no_rule_and_is_not_a_reading() {
    let mut fridge = Fridge::with_rule(r#"{"when": "properties.reported.temperature > 8", "alarm": {}}"#);
    fridge.define(DefinitionKind::Sink, "db", r#"{"format": "influx", "readings": ["properties.reported.battery"]}"#);
    fridge.report(12);
    fridge.report_aged(UNKNOWN, 0);
    fridge.report_with(r#"{"temperature": 3, "battery": 90}"#, from(ReportOrigin::Retained));
    fridge.wait(100);
    assert_eq!(fridge.sent(), ["0: warm opened"]);
    assert_eq!(fridge.twin.reported().unwrap().to_value(), crate::fridge::json(r#"{"battery": 90}"#));
}

#[test]
fn only_fresh_evidence_from_the_device_ends_a_silence() {
    let mut fridge = Fridge::with_rule(SILENT);
    fridge.wait(1000);
    fridge.report_with(r#"{"online": false}"#, from(ReportOrigin::Notice));
    fridge.report_with(r#"{"battery": 90}"#, from(ReportOrigin::Retained));
    fridge.report_aged(r#"{"temperature": 4}"#, 500);
    declare(&mut fridge, Online, "");
    fridge.wait(50);
    assert_eq!(fridge.open_alarms(), ["warm"]);
    fridge.report(4);
    assert!(fridge.open_alarms().is_empty());
}

#[test]
fn a_polled_device_is_heard_until_its_polling_ends() {
    let mut fridge = Fridge::with_rule(SILENT);
    declare(&mut fridge, Polled, "");
    fridge.wait(1050);
    declare(&mut fridge, Offline, "");
    fridge.wait(99);
    assert!(fridge.open_alarms().is_empty());
    fridge.wait(12);
    assert_eq!(fridge.open_alarms(), ["warm"]);
    declare(&mut fridge, Polled, "");
    assert!(fridge.open_alarms().is_empty());
}

#[test]
fn a_polled_device_is_not_heard_while_its_gateway_is_offline() {
    let mut fridge = Fridge::with_rule(SILENT);
    declare(&mut fridge, Polled, "");
    fridge.wait(1000);
    fridge.set_connected(false);
    fridge.wait(115);
    assert_eq!(fridge.offline.first().map(|offline| offline.rule.as_str()), Some("warm"));
}

#[test]
fn a_device_that_is_offline_for_five_minutes_has_an_alarm_without_a_rule() {
    let mut fridge = Fridge::new();
    declare(&mut fridge, Offline, "");
    fridge.wait(299);
    declare(&mut fridge, Polled, "");
    fridge.wait(701);
    declare(&mut fridge, Offline, "");
    fridge.wait(400);
    let selector = AlarmSelector { name: "device-offline".to_owned(), source: None, number: None };
    fridge
        .ask(TwinRequest::Alarm { action: AlarmAction::Clear, selector, by: "admin".to_owned(), text: String::new() })
        .unwrap();
    fridge.wait(400);
    declare(&mut fridge, Online, "");
    let expected = [
        "1300: device-offline opened",
        "1400: device-offline cleared",
        "1700: device-offline opened",
        "1800: device-offline cleared",
    ];
    assert_eq!(fridge.sent(), expected);
}

#[test]
fn a_takeover_clears_no_alarm_until_the_new_gateway_hears_the_device() {
    let mut fridge = Fridge::new();
    declare(&mut fridge, Offline, "");
    fridge.wait(300);
    let mut other = sender();
    other.gateway = GatewayId { name: "g2".parse().unwrap(), ..other.gateway };
    let saw = fridge.twin.document().unwrap().attachment;
    fridge.turn(TwinCommand::attach(other, saw)).unwrap();
    fridge.wait(1000);
    assert_eq!(fridge.open_alarms(), ["device-offline"]);
    declare(&mut fridge, Polled, "");
    assert!(fridge.open_alarms().is_empty());
}

#[test]
fn a_period_during_an_outage_has_a_late_alarm_only_if_it_was_long() {
    let mut fridge = Fridge::new();
    fridge.wait(10_000);
    for (state, age_s, lasted_s) in
        [(Offline, 9000, 60), (Polled, 8940, 940), (Offline, 8000, 600), (Polled, 7400, 7400)]
    {
        fridge.declare(DeviceAvailability::new(Some(state), "", ""), age_s, lasted_s);
        fridge.wait(0);
    }
    assert_eq!(fridge.sent(), ["2300: device-offline opened late", "2600: device-offline cleared late"]);
}

#[test]
fn a_site_can_switch_system_alarms_off() {
    let mut fridge = Fridge::new();
    fridge.set_system_alarms(false);
    declare(&mut fridge, Offline, "");
    fridge.wait(1000);
    assert!(fridge.open_alarms().is_empty());
    fridge.set_system_alarms(true);
    fridge.wait(300);
    assert_eq!(fridge.open_alarms(), ["device-offline"]);
}

#[test]
fn a_device_behind_a_dead_bus_raises_no_alarm_of_its_own() {
    let mut fridge = Fridge::with_rule(SILENT);
    declare(&mut fridge, Offline, "Modbus bus cold");
    fridge.wait(150);
    fridge.turn(TwinCommand::Delete { precondition: <_>::default() }).unwrap();
    assert!(fridge.sent().is_empty());
    fridge.outages.dedup();
    let changes: Vec<_> = fridge.outages.iter().map(|(_, change)| change).collect();
    assert_matches!(changes[..], [Joined { .. }, Escalated(Severity::Critical), Left { .. }], "{changes:?}");
}

#[test]
fn a_value_that_was_never_valid_has_an_alarm_only_if_it_is_read() {
    let mut fridge = Fridge::with_rule(WARM);
    let mut unfitted = DeviceAvailability::new(Some(Polled), "", "");
    unfitted.unknown.push(UnknownValue::new(Path::from_keys(["probe2"]), "reads 0x8000", false));
    fridge.declare(unfitted, 0, 0);
    assert!(fridge.open_alarms().is_empty());
    fridge.define(DefinitionKind::Series, "probe2", r#"{"path": "properties.reported.probe2"}"#);
    assert_eq!(fridge.open_alarms(), ["sensor-fault"]);
    declare(&mut fridge, Polled, "");
    fridge.report_aged(r#"{"probe2": 4}"#, 0);
    assert!(fridge.open_alarms().is_empty());
}

#[test]
fn an_alarm_whose_timer_began_at_an_approximate_time_is_approximate() {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.wait(10_000);
    fridge.report_with(
        r#"{"temperature": 12}"#,
        Provenance { age_ms: 1_000_000, is_approximate: true, ..Provenance::default() },
    );
    fridge.report(12);
    fridge.report(4);
    fridge.wait(300);
    assert_eq!(fridge.sent(), ["~9300: warm opened late", "10300: warm cleared late"]);
}

#[test]
fn an_alarm_that_is_cleared_at_an_approximate_time_is_approximate() {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.report(9);
    fridge.wait(300);
    fridge.report_with(r#"{"temperature": 4}"#, Provenance { is_approximate: true, ..Provenance::default() });
    fridge.wait(300);
    let is_approximate = |item: &Item| matches!(&item.content, ItemContent::Alarm(_, alarm) if alarm.is_approximate);
    assert_eq!(fridge.items.iter().map(is_approximate).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn an_alarm_that_is_cleared_by_hand_while_the_value_is_unknown_opens_again_only_after_for() {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.define(DefinitionKind::Rule, "silent", &SILENT.replace("PT100S", "P1D"));
    fridge.report(9);
    fridge.wait(300);
    fridge.report_aged(UNKNOWN, 0);
    clear(&mut fridge, "warm");
    fridge.wait(300);
    fridge.report(9);
    assert!(fridge.open_alarms().is_empty());
    fridge.wait(300);
    assert_eq!(fridge.open_alarms(), ["warm"]);
}
