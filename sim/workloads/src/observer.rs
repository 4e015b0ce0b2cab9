//! An observer of counting devices, which can resume its event stream at any node. **Reports arrive in commit order,
//! every gap is announced, and each of the devices' events arrives.**

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use serde_json::Value;
use twin_client::{EventFilter, Notice};

use crate::counters::{CELL_REMOVED, EVENTS, EVENTS_ARRIVE, MONOTONIC, NOT_LOST, OBSERVED, ONCE};
use crate::device::{Device, Known, Reading};
use crate::json::{items, number, text};
use crate::ledger::{check, check_count, event, poll, report, retry, tally};
use crate::testbed::Testbed;

#[derive(Default)]
struct Observer {
    twins: BTreeMap<&'static str, ObservedTwin>,
    /// Whether a removed cell had events that the observer may not have received.
    has_lost_cell: bool,
    /// Set after the final check, since a restore invalidates the observer's resume token.
    has_ended: bool,
}

struct ObservedTwin {
    device: &'static Device,
    version: u64,
    /// Whether the event stream has announced a gap since `version` was observed.
    may_skip: bool,
    events: BTreeSet<u64>,
}

impl Observer {
    fn take(&mut self, notice: Notice) {
        match notice {
            Notice::Event(event) if event.name == "reported" || event.name == "event" => {
                let data: Value = event.json().expect("an event is JSON");
                let twin = self.twins.get_mut(text(&data["deviceId"])).expect("the filter selects known devices");
                if event.name == "reported" {
                    twin.check_report(&data);
                } else if data["name"] == "twinmesh.lost" {
                    check(NOT_LOST, false, || format!("the gateway announces a loss: {data}"));
                } else {
                    twin.events.insert(number(&data["payload"]));
                }
            }
            Notice::Gap(gap) => {
                event("observer told of a gap");
                self.has_lost_cell |=
                    !gap.events_follow && gap.reason == "unknown" && report().events.get(CELL_REMOVED) > 0;
                self.twins.values_mut().for_each(|twin| twin.may_skip = true);
            }
            Notice::Event(_) | Notice::Reconnecting { .. } => {}
        }
    }

    /// Describes each promised event that has not arrived. Returns an empty list if a removed cell may have lost
    /// events.
    fn missing_events(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for twin in self.twins.values().filter(|_| !self.has_lost_cell) {
            let promised = twin.device.promised_events.lock();
            let lacking = promised.iter().filter(|number| !twin.events.contains(number));
            missing.extend(lacking.map(|number| format!("event {number} of {}", twin.device.id)));
        }
        missing
    }
}

impl ObservedTwin {
    fn check_report(&mut self, data: &Value) {
        let version = number(&data["version"]);
        let evidence = || format!("the event {data} after version {}", self.version);
        check(ONCE, version != self.version, evidence);
        check(MONOTONIC, version >= self.version, evidence);
        check("an observer misses nothing unannounced", self.may_skip || version <= self.version + 1, evidence);
        self.device.check(Reading { version, counter: number(&items(&data["ops"])[0]["value"]) }, Known::default());
        self.version = version;
        self.may_skip = false;
        tally(OBSERVED, 1);
    }
}

pub(crate) fn start(testbed: &'static Testbed, prefix: &str, devices: &'static [&Device]) {
    let twin = |device| ObservedTwin { device, version: 1, may_skip: false, events: BTreeSet::new() };
    let twins = devices.iter().map(|device| (device.id.as_str(), twin(*device))).collect();
    let observer: &'static _ = Box::leak(Box::new(Mutex::new(Observer { twins, ..Observer::default() })));
    let mut filter = EventFilter::default();
    filter.prefix = Some(prefix.to_owned());
    let events = retry("observing", || testbed.office.client().events(&filter, None));
    std::thread::spawn(move || {
        for notice in events.take_while(|_| !observer.lock().has_ended) {
            observer.lock().take(notice.expect("an event stream ends only with a permanent refusal"));
        }
    });
    testbed.at_end(move || {
        let missing = poll(|| {
            let missing = observer.lock().missing_events();
            if missing.is_empty() { Ok(()) } else { Err(missing) }
        });
        let missing = missing.err().unwrap_or_default();
        check_count(EVENTS_ARRIVE, missing.len() as u64, || format!("{} and {} more", missing[0], missing.len() - 1));
        tally(EVENTS, devices.iter().map(|device| device.promised_events.lock().len() as u64).sum());
        observer.lock().has_ended = true;
    });
}
