//! The availability of devices without a gateway, and the expiry of their values.

use twin_automation::DefinitionKind;
use twin_core::availability::{AvailabilityState, CONNECTION_LOST, Declaration, DeviceAvailability};
use twin_core::command::{MessageSender, TwinCommand};
use twin_core::merge::ops_of_patch;
use twin_core::numbers::Seq;

use crate::fridge::{Fridge, json, sender};
use crate::messages::{HOUR, WARM, connect, post, post_at, probe, state, telemetry, unknown};

fn disconnect(fridge: &mut Fridge, sender: MessageSender, is_lost: bool) {
    let lost = is_lost.then(|| DeviceAvailability::new(Some(AvailabilityState::Offline), "", CONNECTION_LOST));
    let attachment = fridge.twin.document().unwrap().attachment;
    let declaration = Declaration {
        attachment,
        number: 1,
        age_ms: 0,
        lasted_ms: 0,
        availability: lost.unwrap_or_else(DeviceAvailability::left),
    };
    fridge.turn(TwinCommand::Declare { gateway: sender.gateway.clone(), declaration: Box::new(declaration) }).unwrap();
    fridge.turn(TwinCommand::Detach { sender }).unwrap();
}

#[test]
fn a_number_that_is_missing_while_others_arrive_becomes_unknown() {
    let mut fridge = probe(r#", "expect": "1h""#);
    post(&mut fridge, r#"{"t": 14, "b": 90}"#);
    for (minutes, expected) in [(30, "14"), (30, "14"), (30, "null")] {
        fridge.wait(minutes * 60);
        post(&mut fridge, r#"{"b": 89}"#);
        assert_eq!(fridge.reported("/temperature"), expected);
    }
    assert_eq!(
        (unknown(&fridge), fridge.open_alarms(), state(&fridge)),
        (vec!["/temperature".to_owned()], vec!["warm"], "online")
    );
    post(&mut fridge, r#"{"t": "4"}"#);
    assert_eq!((unknown(&fridge).len(), fridge.open_alarms().len()), (0, 0));
}

#[test]
fn by_default_only_a_repeated_number_expires_and_none_never_does() {
    for (members, readings, expected) in
        [("", 1, "4"), ("", 2, "null"), (r#", "expect": {"temperature": "none"}"#, 2, "4")]
    {
        let mut fridge = probe(members);
        for _ in 0..readings {
            post(&mut fridge, r#"{"t": 4}"#);
        }
        for _ in 0..4 {
            fridge.wait(12 * HOUR);
            post(&mut fridge, r#"{"b": 90}"#);
        }
        assert_eq!(fridge.reported("/temperature"), expected, "{members} {readings}");
    }
}

#[test]
fn undated_messages_rarely_change_the_agenda() {
    let mut fridge = probe("");
    fridge.define(
        DefinitionKind::Template,
        "probe",
        r#"{"messages": {"reported": {"temperature": "/t"}, "expect": "10h"}}"#,
    );
    let mut agendas = std::collections::BTreeSet::new();
    for _ in 0..100 {
        fridge.wait(60);
        post(&mut fridge, r#"{"t": 4}"#);
        agendas.insert(fridge.agenda.clone());
    }
    assert!(agendas.len() <= 6, "{}", agendas.len());
}

#[test]
fn a_silent_probe_goes_offline_and_only_a_current_reading_brings_it_back() {
    let mut fridge = probe(r#", "expect": "1h""#);
    post_at(&mut fridge, 4, 0);
    fridge.wait(HOUR);
    assert_eq!(state(&fridge), "online");
    fridge.wait(HOUR / 10 + 300);
    assert_eq!((state(&fridge), fridge.open_alarms()), ("offline", vec!["device-offline"]));
    post_at(&mut fridge, 4, -600);
    post(&mut fridge, r#"{"level": "error"}"#);
    assert_eq!((state(&fridge), fridge.open_alarms()), ("offline", vec!["device-offline"]));
    post(&mut fridge, r#"{"t": 4}"#);
    assert_eq!((state(&fridge), fridge.open_alarms().len()), ("online", 0));
    fridge.undefine(DefinitionKind::Template, "probe");
    assert_eq!((state(&fridge), fridge.wakes.len()), ("none", 0));
}

#[test]
fn a_number_expires_while_the_device_reports_only_other_properties_itself() {
    let mut fridge = probe(r#", "expect": "1h""#);
    let sender = connect(&mut fridge, 1);
    telemetry(&mut fridge, r#"{"body": {"t": 4}}"#);
    for number in 1..=3 {
        assert!(unknown(&fridge).is_empty());
        fridge.wait(HOUR / 2);
        let report = (&ops_of_patch(json(r#"{"battery": 90}"#))[..]).into();
        let seq = Seq::new(number);
        fridge.turn(TwinCommand::Report { sender: sender.clone(), first: seq, last: seq, report }).unwrap();
    }
    assert_eq!((state(&fridge), unknown(&fridge)), ("online", vec!["/temperature".to_owned()]));
}

#[test]
fn a_value_that_no_message_has_carried_does_not_expire() {
    let mut fridge = Fridge::with_rule(r#"{"when": "properties.reported.t > properties.reported.limit", "alarm": {}}"#);
    fridge.report_aged(r#"{"limit": 8}"#, 0);
    fridge.turn(TwinCommand::Detach { sender: sender() }).unwrap();
    fridge.define(DefinitionKind::Template, "probe", r#"{"messages": {"reported": {"*": ""}, "expect": "1h"}}"#);
    for _ in 0..4 {
        post(&mut fridge, r#"{"t": 4}"#);
        fridge.wait(HOUR / 2);
    }
    assert_eq!(fridge.reported("/limit"), "8");
}

#[test]
fn a_value_that_an_edit_takes_out_of_the_map_expires() {
    let mut fridge = probe(r#", "expect": "1h""#);
    post(&mut fridge, r#"{"t": 4}"#);
    fridge.define(
        DefinitionKind::Template,
        "probe",
        r#"{"messages": {"reported": {"temprature": "/t"}, "expect": "1h"}}"#,
    );
    for _ in 0..4 {
        fridge.wait(HOUR / 2);
        post(&mut fridge, r#"{"t": 14}"#);
    }
    assert_eq!(unknown(&fridge), ["/temperature"]);
}

#[test]
fn a_lost_direct_device_is_offline_and_gets_an_alarm() {
    let mut fridge = Fridge::with_rule(WARM);
    let first = connect(&mut fridge, 1);
    assert_eq!(state(&fridge), "online");
    disconnect(&mut fridge, first, true);
    assert_eq!((state(&fridge), fridge.open_alarms().len()), ("offline", 0));
    fridge.wait(300);
    assert_eq!(fridge.open_alarms(), ["device-offline"]);
    connect(&mut fridge, 2);
    assert_eq!((state(&fridge), fridge.open_alarms().len()), ("online", 0));
}

#[test]
fn a_direct_device_that_has_left_on_purpose_may_stay_disconnected_for_a_day() {
    let mut fridge = Fridge::with_rule(WARM);
    for number in 1..=2 {
        let sender = connect(&mut fridge, number);
        disconnect(&mut fridge, sender, false);
        fridge.wait(25 * HOUR);
        assert_eq!((state(&fridge), fridge.open_alarms().len()), ("none", 0));
    }
    fridge.wait(3 * HOUR);
    assert_eq!((state(&fridge), fridge.open_alarms()), ("offline", vec!["device-offline"]));
}

#[test]
fn reconnecting_does_not_hide_that_a_device_sends_no_readings() {
    let mut fridge = probe(r#", "expect": "1h""#);
    for number in 1..=6 {
        connect(&mut fridge, number);
        fridge.wait(1200);
    }
    assert_eq!((state(&fridge), fridge.open_alarms()), ("offline", vec!["device-offline"]));
}
