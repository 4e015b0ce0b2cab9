//! Tests of the schedule on a bus whose units die, lose frames, or lack registers.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::modbus::block::{Reading, Span};
use crate::modbus::frame::Failure;
use crate::modbus::schedule::{NextRead, Reach, Schedule};
use crate::modbus::{Bus, parse_maps};

const SECOND: Duration = Duration::from_secs(1);

/// A simulation of the driver's loop, with a timeout of one second and responses after 20 ms.
struct Played {
    bus: Bus,
    schedule: Schedule,
    now: Instant,
    /// For each unit, the sequence of its declared states, without consecutive duplicates.
    states: Vec<Vec<&'static str>>,
    leases: Vec<Option<Instant>>,
    /// The latest reading of each property of the first unit.
    readings: BTreeMap<String, Reading>,
    unknown_readings: usize,
    requests: Vec<(usize, Span)>,
}

impl Played {
    /// Creates one unit per poll interval, each with `input` registers at `addresses`.
    fn new(url: &str, intervals: &[&str], addresses: &[u16]) -> Self {
        let model: Value =
            addresses.iter().map(|address| (format!("at{address}"), format!("input {address} i16"))).collect();
        let unit = |(index, every): (usize, &&str)| {
            (
                format!("{index:02}"),
                json!({"twin": "{name}", "bus": "b", "unit": index + 1, "model": "m", "every": every}),
            )
        };
        let units: Value = intervals.iter().enumerate().map(unit).collect();
        let body = json!({"buses": {"b": url}, "models": {"m": model}, "units": units});
        let bus = parse_maps(serde_json::from_value(body).unwrap(), "s").unwrap().remove(0);
        let now = Instant::now();
        Self {
            schedule: Schedule::new(&bus, |_| None, now),
            bus,
            now,
            states: vec![Vec::new(); intervals.len()],
            leases: vec![None; intervals.len()],
            readings: BTreeMap::new(),
            unknown_readings: 0,
            requests: Vec::new(),
        }
    }

    /// Runs for some seconds, and checks that no lease lapses.
    fn run(&mut self, seconds: u32, mut fault: impl FnMut(usize, Span) -> Option<Failure>) -> &mut Self {
        let end = self.now + SECOND * seconds;
        self.requests.clear();
        while let Some(NextRead { due, index, read }) = self.schedule.next().filter(|next| self.now.max(next.due) < end)
        {
            self.requests.push((index, read.span));
            let result = fault(index, read.span).map_or(Ok(vec![7; read.span.width.into()]), Err);
            let is_timeout = result.as_ref().err() == Some(&timeout());
            let latency = if is_timeout { SECOND } else { SECOND / 50 };
            self.now = self.now.max(due) + latency * if is_timeout && self.bus.link.is_rtu() { 2 } else { 1 };
            assert!(self.leases.iter().flatten().all(|end| self.now < *end), "a lease has lapsed");
            let noted = self.schedule.note(index, read, result, latency, self.now);
            for (index, reach) in noted.declared {
                self.leases[index] = (reach == Reach::Answers).then(|| self.now + self.schedule.lease(index));
                self.states[index].push(match reach {
                    Reach::Answers => "polled",
                    Reach::Dead(_) => "dead",
                    Reach::BehindDeadBus(_) => "bus",
                });
                self.states[index].dedup();
            }
            if let Some((block, words)) = noted.block.filter(|_| index == 0) {
                self.unknown_readings += usize::from(words.is_err());
                self.readings
                    .extend(block.readings(&words).map(|(register, reading)| (register.property.clone(), reading)));
            }
        }
        self.now = self.now.max(end);
        self
    }

    fn valid_values(&self) -> usize {
        self.readings.values().filter(|reading| reading.is_ok()).count()
    }
}

fn timeout() -> Failure {
    Failure::NoResponse("no response".to_owned())
}

fn healthy(_: usize, _: Span) -> Option<Failure> {
    None
}

fn covers(span: Span, address: u16) -> bool {
    (span.first..span.first + span.width).contains(&address)
}

#[test]
fn lost_frames_are_retried_and_change_nothing() {
    for addresses in [&[0][..], &[0, 1, 2], &[0, 5]] {
        let mut played = Played::new("rtu:x", &["10s", "1h"], addresses);
        let mut requests = 0;
        played.run(3600, |_, _| {
            requests += 1;
            [1, 10, 11, 20, 22, 30, 31, 32].contains(&(requests % 40)).then(timeout)
        });
        assert_eq!((played.unknown_readings, played.states), (0, vec![vec!["polled"]; 2]), "{addresses:?}");
    }
}

#[test]
fn a_dead_unit_is_noticed_soon_keeps_its_values_and_leaves_the_bus_to_the_others() {
    for intervals in [["10s", "1s"], ["10s", "1h"], ["100ms", "24h"]] {
        let mut played = Played::new("rtu:x", &intervals, &[0, 1, 5]);
        let dead = |unit, _| (unit == 0).then(timeout);
        assert_eq!(played.run(5, healthy).run(30, dead).states, [vec!["polled", "dead"], vec!["polled"]]);
        assert!(played.run(600, dead).requests.iter().filter(|(unit, _)| *unit == 0).count() <= 60);
        assert_eq!(played.run(15, healthy).states, [vec!["polled", "dead", "polled"], vec!["polled"]]);
        assert_eq!(played.unknown_readings, 0);
    }
}

#[test]
fn many_units_that_are_dead_from_the_start_do_not_starve_the_last_one() {
    let mut played = Played::new("rtu:x", &["1s"; 30], &[0]);
    let dead = |unit, _| (unit < 29).then(timeout);
    played.run(420, dead);
    assert!(played.states[..29].iter().all(|states| states.last() == Some(&"dead")), "{:?}", played.states);
    assert!(played.run(100, dead).requests.iter().filter(|(unit, _)| *unit == 29).count() > 60);
    assert!(played.run(30, healthy).states.iter().all(|states| states.last() == Some(&"polled")));
}

#[test]
fn a_dead_bus_is_one_cause_and_no_unit_counts_as_dead_before_or_after() {
    for (intervals, seconds) in [(&["1s", "1h"][..], 30), (&["10s", "10s", "100ms"], 30), (&["10s"; 30], 75)] {
        for failure in [timeout(), Failure::NoBus("refused".to_owned()), Failure::from_exception(11)] {
            let mut played = Played::new("rtu+tcp://x", intervals, &[0, 5]);
            played.run(5, healthy).run(seconds, |_, _| Some(failure.clone()));
            assert_eq!(played.states, vec![["polled", "bus"]; intervals.len()], "{failure:?}");
            played.run(600, |_, _| Some(failure.clone()));
            // Each unit loses one more frame.
            let mut is_lost = vec![true; intervals.len()];
            played.run(90, |unit, _| std::mem::take(&mut is_lost[unit]).then(timeout));
            assert_eq!(played.states, vec![["polled", "bus", "polled"]; intervals.len()], "{failure:?}");
        }
    }
}

#[test]
fn a_unit_that_does_not_return_with_its_bus_is_dead() {
    let mut played = Played::new("rtu:x", &["10s", "10s"], &[0]);
    played.run(60, |_, _| Some(timeout())).run(40, |unit, _| (unit == 0).then(timeout));
    assert_eq!(played.states, [["bus", "dead"], ["bus", "polled"]]);
}

#[test]
fn a_lone_unit_is_at_fault_itself_unless_its_adapter_or_bridge_is_missing() {
    let refused = Failure::NoBus("refused".to_owned());
    for (url, failure, state) in [
        ("tcp://x", &refused, "dead"),
        ("tcp://x", &timeout(), "dead"),
        ("rtu:x", &timeout(), "dead"),
        ("rtu:x", &refused, "bus"),
        ("rtu+tcp://x", &refused, "bus"),
    ] {
        let mut played = Played::new(url, &["1m"], &[0]);
        assert_eq!(played.run(25, |_, _| Some(failure.clone())).states, [[state]], "{url} {failure:?}");
        assert_eq!(played.run(10, healthy).states, [[state, "polled"]]);
    }
}

#[test]
fn a_bad_register_is_found_wherever_it_is_and_retried_every_minute() {
    let adjacent: Vec<u16> = (0..20).collect();
    for (addresses, bad) in
        [(&adjacent[..], 0), (&adjacent, 12), (&adjacent, 19), (&[0, 1], 0), (&[0, 1], 1), (&[5, 100], 5)]
    {
        for failure in [timeout(), Failure::from_exception(2)] {
            let mut played = Played::new("rtu:x", &["1s"], addresses);
            let lacks = |_, span| covers(span, bad).then(|| failure.clone());
            assert_eq!(played.run(30, lacks).valid_values(), addresses.len() - 1, "{bad} {failure:?}");
            let reason = played.readings[&format!("at{bad}")].clone().unwrap_err();
            assert!(reason.starts_with(&format!("cannot read input address {bad}: ")), "{reason}");
            let retries = played.run(600, lacks).requests.iter().filter(|(_, span)| covers(*span, bad)).count();
            assert!((9..=10).contains(&retries), "{retries}");
            assert_eq!(played.run(62, healthy).valid_values(), addresses.len());
            assert_eq!(played.states, [["polled"]]);
            played.run(3600, healthy).run(10, healthy);
            assert!(played.requests.len() <= 10 * played.bus.units[0].blocks.len(), "the blocks are joined again");
        }
    }
}

#[test]
fn a_unit_that_takes_only_short_requests_gives_all_values() {
    for failure in [timeout(), Failure::from_exception(3)] {
        let mut played = Played::new("tcp://x", &["1s"], &(0..100).collect::<Vec<_>>());
        played.run(15, |_, span| (span.width > 40).then(|| failure.clone()));
        assert_eq!((played.valid_values(), played.unknown_readings), (100, 0));
    }
}

#[test]
fn a_busy_unit_is_neither_split_nor_offline_but_its_values_eventually_become_unknown() {
    let mut played = Played::new("tcp://x", &["1s"], &[0, 1]);
    let busy = |_, _| Some(Failure::from_exception(6));
    assert_eq!(played.run(2, healthy).run(25, busy).valid_values(), 2);
    assert_eq!(played.run(600, busy).valid_values(), 0);
    assert!(played.requests.iter().all(|(_, span)| span.width == 2));
    assert_eq!((played.run(6, healthy).valid_values(), played.states), (2, vec![vec!["polled"]]));
}

#[test]
fn a_refused_data_sheet_address_is_explained() {
    let mut played = Played::new("tcp://x", &["1s"], &[30_011]);
    let reason = played.run(1, |_, _| Some(Failure::from_exception(2))).readings["at30011"].clone().unwrap_err();
    assert!(reason.ends_with(r#"a data sheet's 30011 is "input 10""#), "{reason}");
}
