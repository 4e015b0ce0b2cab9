//! Alarms that stay open, a policy whose steps go to the webhook of [`crate::alarms`], and an operator who acknowledges
//! some of the alarms.
//!
//! The webhook's sink also receives these alarms directly, so each step is one `repeated` message, in the same queue as
//! the acknowledgement. **An unacknowledged alarm triggers each step once, and no step follows an acknowledgement.**
//!
//! [`delivery`] tests another policy, whose delivery routes fail.

pub mod delivery;

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::{Value, json};
use twin_wires::receiver::Receiver;

use crate::alarms::{has_gap, is_part_of, received};
use crate::counters::await_reports;
use crate::device::Device;
use crate::json::text;
use crate::ledger::{settle, tally};
use crate::testbed::{Testbed, pick};

/// The prefix of the rules' names.
pub(crate) const PREFIX: &str = "escalating-";
/// The counter value at which each rule opens its alarm.
const STARTS: [u64; 3] = [2, 15, 50];
const STEPS: [&str; 3] = ["PT0S", "PT4S", "PT15S"];

/// Defines the rules and the policy for the devices whose id starts with `prefix`. Call it after
/// [`crate::alarms::start`].
pub fn start(testbed: &'static Testbed, prefix: &str, devices: &'static [&Device], webhook: &'static Receiver) {
    let office = &testbed.office;
    let names = STARTS.map(|start| format!("{PREFIX}{start}"));
    for (name, start) in names.iter().zip(STARTS) {
        let when = format!("properties.reported.counter >= {start}");
        office.put(
            &format!("rules/{name}"),
            json!({"where": format!("STARTSWITH(deviceId, '{prefix}')"), "when": when, "alarm": {}}),
        );
    }

    let to = json!({"sink": "webhook"});
    office.put(
        "policies/escalating",
        json!({"alarms": names, "steps": STEPS.map(|after| json!({"after": after, "to": to})), "fallback": to}),
    );

    testbed.repeat(6000, move || {
        let path = format!("twins/{}/alarms/{}/acknowledge", pick(devices).id, pick(&names));
        drop(office.attempt("POST", &path, json!({"note": "seen"})));
    });

    testbed.at_end(move || {
        for device in devices {
            let counter = await_reports(office, device).counter;
            for start in STARTS.into_iter().filter(|start| *start <= counter) {
                let mut steps = 0;
                settle("each step fires once, and none after the acknowledgement", || {
                    let changes = changes(webhook, &device.id, &format!("{PREFIX}{start}"));
                    steps = changes.iter().filter(|change| *change == "repeated").count();
                    let mut due = vec!["opened"];
                    if changes.iter().any(|change| change == "acknowledged") {
                        due.extend(vec!["repeated"; steps.min(STEPS.len())].into_iter().chain(["acknowledged"]));
                    } else {
                        due.extend(["repeated"; STEPS.len()]);
                    }

                    // A step whose message was dropped is retried, and the fallback is told too, so only the order
                    // remains. The law of `alarms` decides whether a gap is allowed.
                    let mut kinds = changes.clone();
                    kinds.dedup();
                    let is_excused = has_gap(webhook) && is_part_of(&kinds, &due);
                    ensure!(changes == due || is_excused, "{PREFIX}{start} of {}: {changes:?}", device.id);
                    Ok(())
                });
                tally("escalation steps", steps as u64);
            }
        }
    });
}

/// Returns the `change` member of each message that was delivered for one alarm, skipping duplicate deliveries.
fn changes(webhook: &Receiver, twin: &str, name: &str) -> Vec<String> {
    let mut ids = BTreeSet::new();
    let is_new = |message: &Value| {
        message["deviceId"] == twin && message["data"]["name"] == name && ids.insert(message["id"].to_string())
    };
    received(webhook).into_iter().filter(is_new).map(|message| text(&message["data"]["change"]).to_owned()).collect()
}
