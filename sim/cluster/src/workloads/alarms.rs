//! Rules on the counting devices, and a webhook for their alarms and events.
//!
//! Each rule holds while a counter is in its window, so a device's final counter says exactly which messages are due. **Each arrives, in
//! order, and a repetition has the same id.**

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::{Value, json};

use super::counters::Device;
use crate::ledger::{add, check, ledger, settle};
use crate::office::{items, number, text};
use crate::world::World;

const RULES: u64 = 6;
const SELECTION: &str = "tags.kind = 'counter'";

/// The counters at which a rule starts and ends.
const fn window(rule: u64) -> [u64; 2] {
    [30 * rule - 20, 30 * rule - 5]
}

pub(super) fn define(world: &'static World) {
    for rule in 1..=RULES {
        let [start, end] = window(rule);
        let when = format!("properties.reported.counter >= {start} AND properties.reported.counter < {end}");
        world.office.put(&format!("rules/window-{rule}"), json!({"where": SELECTION, "when": when, "alarm": {}}));
    }
    let url = format!("http://{}/", world.webhook.addr);
    world
        .office
        .put("sinks/webhook", json!({"where": SELECTION, "format": "webhook", "url": url, "send": ["alarm", "event"]}));
    // Every edit of a definition has the cells reload all of them, and sweep these twins.
    world.repeat(4000, move || {
        let limit = rand::random_range(0..100);
        let rule = json!({"where": SELECTION, "when": format!("properties.reported.counter > {limit}"), "desired": {"limit": limit}});
        let (method, body) = if limit < 25 { ("DELETE", Value::Null) } else { ("PUT", rule) };
        drop(world.office.attempt(method, "rules/edited", body));
    });
}

pub(super) fn compare(world: &World, devices: &[&Device]) {
    let repeated = settle("each alarm and event reaches the webhook", || {
        // A failing sink probes less and less often. An operator who has mended the receiver resumes it.
        drop(world.office.attempt("POST", "sinks/webhook/resume", Value::Null));
        let received: Vec<Value> = world
            .webhook
            .received()
            .iter()
            .map(|request| serde_json::from_str(&request.body))
            .collect::<Result<_, _>>()?;
        let mut ids = BTreeSet::new();
        let first: Vec<&Value> = received.iter().filter(|message| ids.insert(text(&message["id"]))).collect();
        for device in devices {
            let own = first.iter().filter(|message| message["deviceId"] == device.id);
            let (events, own): (Vec<&&Value>, Vec<_>) = own.partition(|message| message["type"] == "event");
            let events: Vec<u64> = events.iter().map(|message| number(&message["data"]["payload"])).collect();
            check("each event takes effect once, in order", events.is_sorted_by(|a, b| a < b), || {
                format!("{}: {events:?}", device.id)
            });
            let promised = device.promised_events.lock().clone();
            ensure!(
                promised.iter().all(|event| events.contains(event)),
                "{}: the events {events:?} of {promised:?}",
                device.id
            );
            let arrived: Vec<String> = own
                .iter()
                .map(|message| format!("{} {}", text(&message["data"]["name"]), text(&message["data"]["change"])))
                .collect();
            let due = due(device.check(&world.office.get(&device.path()), 0));
            check("a rule acts once for each transition", due.starts_with(&arrived), || {
                format!("{}: {arrived:?} for {due:?}", device.id)
            });
            ensure!(arrived == due, "{}: {arrived:?} of {due:?}", device.id);
        }
        Ok(received.len() - first.len())
    });
    add(&mut ledger().report.events, "duplicate alarm", repeated as u64);
    settle("no sink's queue remains", || {
        let sink = world.office.get("sinks/webhook");
        ensure!(
            items(&sink["cells"]).iter().all(|cell| cell["queuedItems"] == 0 && number(&cell["droppedItems"]) == 0),
            "{sink}"
        );
        Ok(())
    });
}

fn due(counter: u64) -> Vec<String> {
    let transitions = (1..=RULES).flat_map(|rule| {
        window(rule).into_iter().zip(["opened", "cleared"]).map(move |(at, change)| (rule, at, change))
    });
    transitions.filter(|(_, at, _)| *at <= counter).map(|(rule, _, change)| format!("window-{rule} {change}")).collect()
}
