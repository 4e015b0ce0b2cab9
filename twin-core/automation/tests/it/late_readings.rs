//! Late readings of a gateway's device, and the values that a poll confirms.

use twin_automation::{Agenda, DefinitionKind, Ending, ItemContent};
use twin_core::availability::{AvailabilityState, DeviceAvailability, UnknownValue};
use twin_core::command::{MessageSender, TwinCommand};
use twin_core::numbers::{AttachmentNo, OutboxId};
use twin_core::path::Path;
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_core::recovery::CounterRaise;

use crate::fridge::{Fridge, sender};

const WARM: &str = r#"{"when": "properties.reported.temperature > 8", "alarm": {"severity": "critical"}}"#;
const WARM_FOR: &str = r#"{"when": "properties.reported.temperature > 8", "for": "PT30M", "alarm": {}}"#;
const SERIES: &str = r#"{"path": "properties.reported.temperature", "step": "PT5M", "keep": "P30D"}"#;
const HOUR: u64 = 3600;

fn send(fridge: &mut Fridge, origin: ReportOrigin, temperature: i64, age_s: u64) {
    let provenance = Provenance { age_ms: age_s * 1000, is_approximate: origin == ReportOrigin::Redated, origin };
    fridge.report_with(&format!(r#"{{"temperature": {temperature}}}"#), provenance);
}

fn covered(rule: &str) -> Fridge {
    let mut fridge = Fridge::with_rule(rule);
    fridge.wait(10 * HOUR);
    fridge
}

#[test]
fn history_fills_its_own_step_and_changes_nothing_else() {
    let mut fridge = covered(WARM);
    let series = fridge.define(DefinitionKind::Series, "temperature", SERIES);
    fridge.define(
        DefinitionKind::Sink,
        "readings",
        r#"{"format": "webhook", "send": [], "readings": ["properties.reported.temperature"]}"#,
    );
    fridge.report(14);
    fridge.sent();
    send(&mut fridge, ReportOrigin::History, 4, 3 * HOUR);
    assert_eq!((fridge.open_alarms(), fridge.reported("/temperature").as_str()), (vec!["warm"], "14"));
    assert_eq!(fridge.series(series), [(7 * 3600, 4.0, 4.0), (10 * 3600, 14.0, 14.0)]);
    assert_eq!(fridge.sent(), ["25200: temperature=4"]);
}

#[test]
fn an_old_report_of_a_box_that_knows_no_newest_time_ends_no_alarm() {
    let mut fridge = Fridge::with_rule(WARM);
    fridge.wait(10 * HOUR);
    fridge.report(14);
    send(&mut fridge, ReportOrigin::Device, 4, 3 * HOUR);
    assert_eq!((fridge.open_alarms(), fridge.reported("/temperature").as_str()), (vec!["warm"], "14"));
    fridge.wait(HOUR);
    send(&mut fridge, ReportOrigin::Device, 4, HOUR / 2);
    assert_eq!(fridge.open_alarms(), [""; 0], "a backlog from after the opening is current");
}

#[test]
fn a_past_warm_spell_raises_one_alarm_that_ends_at_once() {
    let mut fridge = covered(WARM_FOR);
    fridge.report(4);
    for _ in 0..2 {
        for minutes in [300, 280, 260, 240] {
            send(&mut fridge, ReportOrigin::History, 15, minutes * 60);
        }
    }
    let ending = |item: &twin_automation::Item| {
        if let ItemContent::Alarm(_, alarm) = &item.content { alarm.ending } else { None }
    };
    assert_eq!(fridge.items.last().and_then(ending), Some(Ending::Past));
    assert_eq!(fridge.sent(), ["19800: warm opened late", "19800: warm cleared late"]);
    fridge.wait(3 * HOUR);
    assert_eq!(
        (fridge.sent(), fridge.wakes.len()),
        (Vec::new(), 0),
        "the resent spell is covered, and the phase is forgotten"
    );
}

#[test]
fn a_short_spell_raises_nothing() {
    let mut fridge = covered(WARM_FOR);
    fridge.report(4);
    for (temperature, minutes) in [(15, 300), (15, 290), (4, 280), (4, 200)] {
        send(&mut fridge, ReportOrigin::History, temperature, minutes * 60);
    }
    assert_eq!(fridge.sent(), [""; 0]);
}

#[test]
fn further_spells_wait_for_the_hour_and_share_one_alarm() {
    let mut fridge = covered(WARM);
    fridge.report(4);
    for (temperature, hours) in [(15, 9), (4, 8), (15, 7), (4, 6), (15, 5), (4, 4)] {
        send(&mut fridge, ReportOrigin::History, temperature, hours * HOUR);
    }
    assert_eq!(fridge.sent(), ["3600: warm opened late", "3600: warm cleared late"]);
    fridge.wait(HOUR - 1);
    assert_eq!(fridge.sent(), [""; 0]);
    fridge.wait(1);
    assert_eq!(fridge.sent(), ["10800: warm opened late", "18000: warm cleared late"]);
}

#[test]
fn a_waiting_alarm_does_not_end_the_open_one() {
    let mut fridge = covered(WARM);
    fridge.report(4);
    for (temperature, hours) in [(15, 9), (4, 8), (15, 7)] {
        send(&mut fridge, ReportOrigin::History, temperature, hours * HOUR);
    }
    fridge.report(14);
    fridge.wait(2 * HOUR);
    assert_eq!(fridge.open_alarms(), ["warm"]);
}

#[test]
fn readings_of_a_set_back_clock_end_only_an_alarm_that_they_opened_after_15_minutes() {
    let mut fridge = covered(WARM);
    send(&mut fridge, ReportOrigin::Redated, 14, 0);
    let recover = |fridge: &mut Fridge| {
        for wait_s in [0, 900] {
            fridge.wait(wait_s);
            send(fridge, ReportOrigin::Redated, 4, 0);
        }
    };
    recover(&mut fridge);
    assert_eq!(fridge.sent(), ["~36000: warm opened", "~36900: warm cleared"]);

    fridge.report(14);
    recover(&mut fridge);
    assert_eq!((fridge.open_alarms(), fridge.reported("/temperature").as_str()), (vec!["warm"], "14"));
}

#[test]
fn an_expired_value_raises_no_sensor_fault() {
    let mut fridge = covered(WARM);
    let mut declared = DeviceAvailability::default();
    declared.unknown.push(UnknownValue::new(Path::from_keys(["temperature"]), "absent", true).with_expiry(true));
    fridge.declare(declared, 0, 0);
    fridge.wait(HOUR);
    assert_eq!(fridge.open_alarms(), [""; 0]);
}

fn polled() -> (Fridge, u64) {
    let mut fridge = Fridge::new();
    let series = fridge.define(DefinitionKind::Series, "temperature", SERIES);
    fridge.report(4);
    fridge.declare(DeviceAvailability::new(Some(AvailabilityState::Polled), "", ""), 0, 0);
    fridge.wait(600);
    assert_eq!(fridge.series(series).len(), 2);
    (fridge, series)
}

#[test]
fn after_a_restore_a_poll_confirms_a_value_only_once_it_is_reported_again() {
    let (mut fridge, series) = polled();
    let agenda: Agenda = rmp_serde::from_slice(&fridge.agenda).unwrap();
    fridge.agenda = rmp_serde::to_vec(&agenda.restored(CounterRaise::past(1).unwrap())).unwrap();
    fridge.report_aged(r#"{"battery": 90}"#, 0);
    fridge.wait(HOUR);
    assert_eq!(fridge.series(series).len(), 2);
    fridge.report(13);
    fridge.wait(900);
    assert!(fridge.series(series).len() > 4 && fridge.series(series)[2..].iter().all(|point| point.1 > 12.0));
}

#[test]
fn a_box_that_has_lost_its_state_confirms_no_value_that_it_has_not_sent() {
    let (mut fridge, series) = polled();
    let sender = MessageSender { outbox: OutboxId([77; 16]), ..sender() };
    fridge.turn(TwinCommand::attach(sender, AttachmentNo::new(0))).unwrap();
    fridge.declare(DeviceAvailability::new(Some(AvailabilityState::Polled), "", ""), 0, 0);
    fridge.wait(HOUR);
    assert_eq!(fridge.series(series).len(), 2);
}

#[test]
fn a_backlog_that_an_event_has_overtaken_ends_the_alarm_of_a_timer() {
    let mut fridge = covered(WARM_FOR);
    fridge.report(13);
    fridge.wait(HOUR);
    assert_eq!(fridge.open_alarms(), ["warm"]);
    fridge.report_aged(r#"{"battery": 90}"#, 0);
    send(&mut fridge, ReportOrigin::Device, 4, HOUR - 300);
    assert_eq!(fridge.reported("/temperature"), "4");
}

#[test]
fn a_single_warm_reading_does_not_hold_until_a_much_later_one() {
    for (last, sent) in [(4, 0), (9, 2)] {
        let mut fridge = covered(WARM_FOR);
        fridge.report(4);
        send(&mut fridge, ReportOrigin::History, 9, 8 * HOUR);
        send(&mut fridge, ReportOrigin::History, last, 4 * HOUR);
        assert_eq!(fridge.sent().len(), sent, "{last}");
    }
}
