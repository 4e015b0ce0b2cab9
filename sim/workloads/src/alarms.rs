//! Alarm rules for devices that report an increasing counter, and a webhook that receives their alarms and events.
//!
//! Each rule's alarm is open while the counter is within the rule's window, so a device's final counter determines
//! exactly which messages are expected. **Each message arrives in order, and a duplicate has the same id.** If the
//! sink's queue overflows, messages may be missing, but the receiver must be told of the gap.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use serde_json::{Value, json};
use twin_wires::receiver::Receiver;

use crate::counters::await_reports;
use crate::device::Device;
use crate::json::{number, text};
use crate::ledger::{check_count, poll, report, settle, tally};
use crate::office::Office;
use crate::testbed::Testbed;

/// The name of this workload's law. Each twin whose messages differ from the expected messages is one violation.
pub const DELIVERED: &str = "each alarm and event reaches the webhook once";
/// Name of the total that counts distinct webhook messages.
pub const MESSAGES: &str = "webhook messages";
/// Name of the rare event that is recorded when a message is delivered again. Redelivery is allowed.
pub const REPEATED: &str = "duplicate alarm";

/// The parameters of the workload's alarm rules.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The number of rules.
    pub count: u64,
    /// Scales the rules' windows; must be at least 2. Rule k's alarm opens at the counter value `scale` × k², so that
    /// alarms open and clear throughout a long run.
    pub scale: u64,
    /// Whether the sink's queue is so small that it may drop messages.
    pub may_overflow: bool,
}

impl Rules {
    /// Returns the counter values at which a rule's alarm opens and clears.
    const fn window(self, rule: u64) -> [u64; 2] {
        let start = self.scale * rule * rule;
        [start, start + self.scale * rule / 2]
    }

    /// Returns the alarm messages that are expected once a device has reached `counter`.
    fn due(self, counter: u64) -> Vec<String> {
        let mut due = Vec::new();
        for rule in 1..=self.count {
            let transitions = self.window(rule).into_iter().zip(["opened", "cleared"]);
            due.extend(
                transitions.filter(|(at, _)| *at <= counter).map(|(_, change)| format!("window-{rule} {change}")),
            );
        }
        due
    }
}

/// The messages delivered for one twin, without duplicates.
#[derive(Debug, Default)]
struct Deliveries {
    alarms: Vec<String>,
    events: Vec<u64>,
}

/// Defines the rules and a sink for the devices whose id starts with `prefix`. Must be called before the devices
/// report.
pub fn start(
    testbed: &'static Testbed,
    prefix: &str,
    devices: &'static [&Device],
    rules: Rules,
    webhook: &'static Receiver,
) {
    let office = &testbed.office;
    let selection = format!("STARTSWITH(deviceId, '{prefix}')");
    for rule in 1..=rules.count {
        let [start, end] = rules.window(rule);
        let when = format!("properties.reported.counter >= {start} AND properties.reported.counter < {end}");
        office.put(&format!("rules/window-{rule}"), json!({"where": selection, "when": when, "alarm": {}}));
    }

    let url = format!("http://{}/", webhook.addr);
    office
        .put("sinks/webhook", json!({"where": selection, "format": "webhook", "url": url, "send": ["alarm", "event"]}));

    // Each edit of a definition makes the cells reload all definitions and re-evaluate these twins.
    testbed.repeat(4000, move || {
        let limit = rand::random_range(0..100);
        let rule = json!({"where": selection, "when": format!("properties.reported.counter > {limit}"), "desired": {"limit": limit}});
        let (method, body) = if limit < 25 { ("DELETE", Value::Null) } else { ("PUT", rule) };
        drop(office.attempt(method, "rules/edited", body));
    });

    testbed.at_end(move || {
        let findings = poll(|| {
            // A failing sink backs off. Resume it, as an operator would after repairing the receiver.
            drop(office.attempt("POST", "sinks/webhook/resume", Value::Null));
            let findings = compare(office, devices, rules, webhook);
            if findings.is_empty() { Ok(()) } else { Err(findings) }
        });
        let findings = findings.err().unwrap_or_default();
        check_count(DELIVERED, findings.len() as u64, || findings[0].clone());

        await_empty_queues(office, rules);
        let messages: usize = first_deliveries(webhook).values().map(|own| own.alarms.len() + own.events.len()).sum();
        tally(MESSAGES, messages as u64);
        let all = received(webhook);
        let distinct: BTreeSet<&str> = all.iter().map(|message| text(&message["id"])).collect();
        report().events.add(REPEATED, (all.len() - distinct.len()) as u64);
    });
}

pub(crate) fn received(webhook: &Receiver) -> Vec<Value> {
    webhook.received().iter().map(|request| serde_json::from_str(&request.body).expect("a message is JSON")).collect()
}

/// Whether the receiver was told that a full queue has dropped messages.
pub(crate) fn has_gap(webhook: &Receiver) -> bool {
    received(webhook).iter().any(|message| message["type"] == "gap")
}

/// Whether `all` contains the items of `part`, in the same order.
pub(crate) fn is_part_of(part: &[String], all: &[impl AsRef<str>]) -> bool {
    let mut all = all.iter();
    part.iter().all(|item| all.any(|other| other.as_ref() == item))
}

/// Returns the deduplicated messages by twin, without gap notices. Another message without a twin is keyed by its own
/// text.
fn first_deliveries(webhook: &Receiver) -> BTreeMap<String, Deliveries> {
    let mut ids = BTreeSet::new();
    let mut by_twin = BTreeMap::<String, Deliveries>::new();
    for message in received(webhook) {
        // Skip site-level alarms, such as a box's full disk. They reach even a sink that selects only by device id.
        let is_of_site = message["deviceId"].is_null() && message["data"]["source"] == "system";
        let is_escalating =
            message["data"]["name"].as_str().is_some_and(|name| name.starts_with(crate::escalations::PREFIX));
        if !is_of_site && !is_escalating && message["type"] != "gap" && ids.insert(text(&message["id"]).to_owned()) {
            let own = by_twin
                .entry(message["deviceId"].as_str().map_or_else(|| message.to_string(), str::to_owned))
                .or_default();
            let data = &message["data"];
            match text(&message["type"]) {
                "event" => own.events.push(number(&data["payload"])),
                "alarm" => own.alarms.push(format!("{} {}", text(&data["name"]), text(&data["change"]))),
                other => own.alarms.push(other.to_owned()),
            }
        }
    }
    by_twin
}

/// Returns a description of each twin whose delivered messages differ from the expected messages.
fn compare(office: &Office, devices: &[&Device], rules: Rules, webhook: &Receiver) -> Vec<String> {
    let mut by_twin = first_deliveries(webhook);
    let may_lack = rules.may_overflow && has_gap(webhook);

    let mut findings = Vec::new();
    for device in devices {
        let counter = await_reports(office, device).counter;
        let own = by_twin.remove(&device.id).unwrap_or_default();
        let promised = device.promised_events.lock().clone();
        let due = rules.due(counter);
        let is_in_order = own.events.is_sorted_by(|a, b| a < b) && is_part_of(&own.alarms, &due);
        let is_complete = own.alarms == due && promised.iter().all(|event| own.events.contains(event));
        if !(is_in_order && (is_complete || may_lack)) {
            findings.push(format!("{} with the counter {counter} and the events {promised:?}: {own:?}", device.id));
        }
    }
    findings.extend(by_twin.into_keys().map(|other| format!("unexpected messages: {other}")));
    findings
}

fn await_empty_queues(office: &Office, rules: Rules) {
    settle("no sink's queue remains", || {
        let sink = office.get("sinks/webhook");
        let mut queues = sink["cells"].as_object().expect("a sink has cells").values().map(|cell| &cell["queue"]);
        ensure!(queues.all(|queue| queue["items"] == 0 && (rules.may_overflow || queue["dropped"] == 0)), "{sink}");
        Ok(())
    });
}
