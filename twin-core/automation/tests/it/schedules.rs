//! Rules with `during`. Second 0 is a Friday at 08:00 UTC.

use std::time::Duration;

use crate::fridge::Fridge;
use crate::store_box::StoreBox;

const HOUR: u64 = 3600;
/// The test time, in seconds, of Sunday at 01:00 UTC: the hour at which Europe changes to and from summer time.
const CHANGE: u64 = 41 * HOUR;

fn fridge(during: &str) -> Fridge {
    Fridge::with_rule(&format!(
        r#"{{"when": "properties.reported.temperature > 8", "alarm": {{}}, "during": {during}}}"#
    ))
}

/// The second at which the alarm opens for a fridge that stays warm from `warm_at` on.
fn alarm_at(during: &str, (before, after): (i32, i32), warm_at: u64) -> u64 {
    let mut fridge = fridge(during);
    fridge.set_zone(CHANGE.cast_signed(), before, after);
    fridge.report(4);
    fridge.wait(warm_at);
    fridge.report(12);
    fridge.wait(8 * 24 * HOUR);
    let [sent] = &fridge.sent()[..] else { panic!("not one item") };
    sent.strip_suffix(": warm opened").unwrap().parse().unwrap()
}

#[test]
fn a_period_begins_at_its_local_time_on_both_days_of_the_change() {
    let opening_hours = r#"{"from": "06:00", "to": "22:00"}"#;
    assert_eq!(alarm_at(opening_hours, (1, 2), CHANGE - 2 * HOUR), CHANGE + 3 * HOUR);
    assert_eq!(alarm_at(opening_hours, (2, 1), CHANGE - 2 * HOUR), CHANGE + 4 * HOUR);
}

#[test]
fn a_period_that_begins_in_the_skipped_hour_begins_with_the_change() {
    assert_eq!(alarm_at(r#"{"from": "02:30", "to": "22:00"}"#, (1, 2), CHANGE - 2 * HOUR), CHANGE);
}

#[test]
fn the_repeated_hour_is_outside_both_times() {
    let outside_defrost = r#"{"from": "03:00", "to": "02:00"}"#;
    assert_eq!(alarm_at(outside_defrost, (2, 1), CHANGE - HOUR + 60), CHANGE + HOUR);
}

#[test]
fn weekdays_are_local() {
    assert_eq!(alarm_at(r#"{"days": ["mon"]}"#, (1, 2), 0), CHANGE + 21 * HOUR);
}

#[test]
fn leaving_the_period_clears_nothing_and_a_defrost_outside_it_opens_nothing() {
    let mut fridge = fridge(r#"{"from": "08:00", "to": "09:00"}"#);
    fridge.set_zone(0, 0, 0);
    fridge.report(12);
    fridge.wait(2 * HOUR);
    assert_eq!(fridge.open_alarms(), ["warm"]);
    for temperature in [4, 12, 4] {
        fridge.report(temperature);
        fridge.wait(HOUR);
    }
    fridge.wait(48 * HOUR);
    assert_eq!(fridge.sent(), ["0: warm opened", "7200: warm cleared"]);
}

#[test]
fn a_site_without_a_zone_fails_towards_alarming() {
    let mut fridge = fridge(r#"{"days": ["mon"]}"#);
    fridge.report(12);
    assert_eq!(fridge.open_alarms(), ["warm"]);
}

/// A rule that sets a price from 09:00 to 10:00, with further `members`.
fn offer(members: &str) -> String {
    format!(
        r#"{{"when": "properties.reported.temperature > 8", "during": {{"from": "09:00", "to": "10:00"}},
            "desired": {{"price": 0.99}}, "otherwise": {{"price": 1.99}} {members}}}"#
    )
}

#[test]
fn an_offer_ends_with_its_period_unless_it_has_an_alarm_or_until() {
    let until = r#", "until": "properties.reported.temperature < 0""#;
    for (members, ends) in [("", true), (r#", "for": "PT20M""#, true), (r#", "alarm": {}"#, false), (until, false)] {
        let mut label = Fridge::with_rule(&offer(members));
        label.set_zone(0, 0, 0);
        label.report(12);

        let offered = [2 * HOUR - 1, 2, 24 * HOUR - 60].map(|seconds| {
            label.wait(seconds);
            label.desired().contains("0.99")
        });
        assert_eq!(offered, [true, !ends, true], "{members}");
    }
}

#[test]
fn an_offline_box_ends_an_offer_with_its_period() {
    let mut store = StoreBox::new(Fridge::with_rule(&offer(r#", "run": "store""#)));
    let start = store.cell.now();
    store.hear(12);

    for minutes in [61, 119, 121] {
        store.site.synchronised_time = Some(start.plus(Duration::from_mins(minutes)));
        store.wait(60);
        store.save();
    }
    assert_eq!(store.prices, ["1.99", "0.99", "1.99"]);
}
