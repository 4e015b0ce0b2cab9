//! Reminders.

use std::assert_matches;

use twin_automation::{NewReminder, TwinRequest, TwinResponse};
use twin_core::refusal::Refusal;

use crate::fridge::{Fridge, json, name, sender};

fn remind(fridge: &mut Fridge, called: &str, body: &str) -> Result<TwinResponse, Refusal> {
    fridge.ask(TwinRequest::PutReminder(NewReminder::parse(name(called), &json(body))?))
}

#[test]
fn a_reminder_fires_once_and_never_early() {
    let mut fridge = Fridge::new();
    remind(&mut fridge, "defrost", r#"{"in": "PT10S"}"#).unwrap();
    remind(&mut fridge, "defrost", r#"{"in": "PT15M"}"#).unwrap();
    fridge.wait(5000);
    assert_eq!((fridge.sent(), fridge.wakes.len()), (vec!["900: defrost missed 0".to_owned()], 0));
}

#[test]
fn a_reminder_that_is_due_before_an_older_one_fires_on_time() {
    let mut fridge = Fridge::new();
    remind(&mut fridge, "defrost", r#"{"in": "PT15M"}"#).unwrap();
    remind(&mut fridge, "door", r#"{"in": "PT10S"}"#).unwrap();
    fridge.wait(5000);
    assert_eq!(fridge.sent(), ["10: door missed 0", "900: defrost missed 0"]);
}

#[test]
fn missed_periods_fire_once_and_keep_the_schedule() {
    let mut fridge = Fridge::new();
    remind(&mut fridge, "defrost", r#"{"in": "PT10S", "every": "PT100S"}"#).unwrap();
    fridge.wait(50);
    fridge.stall(300);
    fridge.wait(100);
    assert_eq!(fridge.sent(), ["10: defrost missed 0", "350: defrost missed 2", "410: defrost missed 0"]);
    fridge.ask(TwinRequest::DeleteReminder(name("defrost"))).unwrap();
    fridge.wait(1000);
    assert_eq!((fridge.sent(), fridge.wakes.len()), (vec![], 0));
}

#[test]
fn reminders_are_bounded() {
    let mut fridge = Fridge::new();
    let large = format!(r#"{{"in": "PT1M", "payload": "{}"}}"#, "x".repeat(512));
    for body in [
        "{}",
        r#"{"every": "PT9S"}"#,
        r#"{"in": 15}"#,
        r#"{"in": "P9999D"}"#,
        r#"{"in": "PT1M", "evry": "PT1M"}"#,
        &large,
    ] {
        assert_matches!(remind(&mut fridge, "r", body), Err(Refusal::Rule(_)), "{body}");
    }
    let accepted = (0..300).filter(|number| remind(&mut fridge, &format!("r{number}"), r#"{"in": "PT1M"}"#).is_ok());
    assert_eq!(accepted.count(), 256);
    let largest = large.replacen("xx", "", 1);
    assert_eq!((0..20).filter(|number| remind(&mut fridge, &format!("r{number}"), &largest).is_ok()).count(), 16);
}

#[test]
fn a_turn_fires_the_16_earliest_reminders_and_later_turns_the_rest() {
    let mut fridge = Fridge::new();
    for number in 0..40 {
        remind(&mut fridge, &format!("r{number}"), &format!(r#"{{"in": "PT{}S"}}"#, 50 - number)).unwrap();
    }
    fridge.stall(60);
    let due = *fridge.wakes.first().unwrap();
    fridge.ask(TwinRequest::Wake { site: sender().gateway.site, due }).unwrap();
    let expected: Vec<String> = (0..40).rev().map(|number| format!("60: r{number} missed 0")).collect();
    assert_eq!(fridge.sent(), expected[..16]);
    fridge.wait(1);
    assert_eq!(fridge.sent(), expected[16..]);
}
