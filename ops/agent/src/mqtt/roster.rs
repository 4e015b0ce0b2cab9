//! The devices that the maps cover: their availability, and the commands that are due. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use twin_gateway::{Availability, TwinId};
use twin_mapping::UnknownValues;

use super::bridges::Bridges;
use super::commands::{CommandStep, Commands, Facts, Freshness};
use super::presence::{BROKER, Presence, Settings};
use super::rule::{Command, Rule};
use crate::limits::{MQTT_BRIDGE_REFRESH, MQTT_BRIDGE_START, TICK};
use crate::twins::{LocalTwin, LocalTwins};

/// The driver's state of one device, which is stored with its twin.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Device {
    pub(super) presence: Presence,
    pub(super) commands: Commands,
    pub(super) unknown: UnknownValues,
    /// When the latest message with values arrived, even if a bridge had cached the values.
    #[serde(skip)]
    pub(super) message_at: Option<Instant>,
    #[serde(skip)]
    pub(super) returned_at: Option<Instant>,
    #[serde(skip)]
    pub(super) declared: Option<Availability>,
}

impl Device {
    /// Makes the next review declare the device's availability, even if it is unchanged.
    pub(crate) fn declare_again(&mut self) {
        self.declared = None;
    }
}

/// The result of a periodic review.
#[derive(Default)]
pub(super) struct Review {
    /// The availabilities that have changed.
    pub(super) declarations: Vec<(TwinId, Availability)>,
    /// The twins with commands to retry.
    pub(super) retries: Vec<TwinId>,
    /// The number of devices whose twins can show a broker outage, because they are neither deleted nor withheld.
    pub(super) devices: usize,
    /// The names of the bridges that are down, by availability topic.
    pub(super) dead_bridges: BTreeMap<String, String>,
}

/// The commands and rejections that are due for a twin.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) commands: Vec<Command>,
    pub(super) rejections: Vec<Rejection>,
}

/// A desired property that a device has not applied.
pub(super) struct Rejection {
    pub(super) property: String,
    pub(super) revision: u64,
    pub(super) reason: String,
}

/// Returns the settings of a twin's device, or `None` if no rule covers the device.
pub(super) fn settings(rules: &[Rule], id: &TwinId, twin: &LocalTwin) -> Option<Settings> {
    let covering: Vec<_> = rules.iter().filter_map(|rule| Some((rule, rule.binding(id, twin)?))).collect();
    let bridge = covering.iter().find_map(|(rule, placeholders)| {
        let bridge = rule.bridge.as_ref()?;
        Some((bridge.name.clone(), bridge.topic.render(placeholders)?))
    });
    (!covering.is_empty()).then(|| Settings {
        expect: covering.iter().filter_map(|(rule, _)| rule.values.expect.of_device()).min().unwrap_or_default(),
        sleeps: covering.iter().any(|(rule, _)| rule.sleeps.matches(id)),
        bridge,
    })
}

/// Applies new rules to the known devices. Returns the twins that have left the maps.
pub(super) fn follow(rules: &[Rule], twins: &mut LocalTwins) -> Vec<TwinId> {
    let mut left = Vec::new();
    for (id, twin) in twins.by_id.iter_mut().filter(|(_, twin)| !twin.topics.is_empty()) {
        for rule in rules {
            if twin.topics.contains_key(&rule.key) && rules.iter().all(|other| other.topic.as_str() != rule.key) {
                let placeholders = twin.topics.remove(&rule.key).unwrap_or_default();
                twin.topics.entry(rule.topic.as_str().to_owned()).or_default().extend(placeholders);
                twins.unsaved.insert(id.clone());
            }
        }

        let covering: Vec<&Rule> = rules.iter().filter(|rule| rule.binding(id, twin).is_some()).collect();
        if let Some(device) = &mut twin.mqtt {
            let unread = device.unknown.retain(|path| covering.iter().any(|rule| rule.values.reports(&path.keys()[0])));
            if let Some(faults) = &mut twin.faults {
                faults.retain(|path| !unread.contains(path));
            }
        }

        if let Some(settings) = settings(rules, id, twin) {
            let device = twin.mqtt.get_or_insert_default();
            device.presence.settings = settings;
            device.declared = None;
        } else if twin.mqtt.take().is_some() {
            twins.unsaved.insert(id.clone());
            left.push(id.clone());
        }
    }
    left
}

/// Forgets the device of a twin, because the device now reports under another id. Returns whether a device was removed
/// from the twin.
pub(super) fn rename(twins: &mut LocalTwins, id: &TwinId, to: &TwinId) -> bool {
    let Some(twin) = twins.by_id.get_mut(id).filter(|twin| twin.mqtt.is_some()) else { return false };
    twin.topics.clear();
    // The old and the new name may map to the same id.
    if id == to {
        return false;
    }
    twin.mqtt = None;
    twin.renamed_to = Some(to.clone());
    if let Some(faults) = &mut twin.faults {
        faults.retain(|_| false);
    }
    twins.unsaved.insert(id.clone());
    true
}

/// The bridges that were down when the driver stopped.
pub(super) fn resume_bridges(twins: &LocalTwins, now: Instant) -> Bridges {
    let mut bridges = Bridges::default();
    for twin in twins.by_id.values() {
        if let Some((name, topic)) = twin.mqtt.as_ref().and_then(|device| device.presence.settings.bridge.as_ref())
            && twin.offline.as_ref().is_some_and(|(cause, _)| cause == name)
        {
            bridges.resume_down(topic, now);
        }
    }
    bridges
}

/// Records that the connection to the broker has failed. Unconfirmed commands may have been lost, so they are marked
/// for retry.
pub(super) fn lose_broker(twins: &mut LocalTwins, now: Instant) {
    for device in twins.by_id.values_mut().filter_map(|twin| twin.mqtt.as_mut()) {
        device.presence.lose_broker();
        device.commands.retry_lost(now);
    }
}

/// Advances the time by one [`TICK`] for the devices whose messages can be received. `broker_error` is set during a
/// broker outage, in which no messages can be received.
pub(super) fn review(twins: &mut LocalTwins, bridges: &Bridges, broker_error: Option<&str>, now: Instant) -> Review {
    let mut review = Review::default();
    let broker_outage = broker_error.map(|error| Availability::offline_behind(BROKER, error));
    for (id, twin) in &mut twins.by_id {
        let is_deleted = twin.is_deleted();
        let Some(device) = twin.mqtt.as_deref_mut() else { continue };
        if is_deleted {
            // Reset the declaration, since the gateway forgets the declarations of a device that it does not serve.
            device.declared = None;
            continue;
        }

        review.devices += usize::from(!twin.is_withheld);
        let mut bridge_outage = None;
        if let Some((name, topic)) = &device.presence.settings.bridge {
            let started_at = bridges.started_at(topic).filter(|at| now >= *at + MQTT_BRIDGE_START);
            if bridges.is_down(topic, now) {
                bridge_outage = Some(Availability::offline_behind(name, &format!("{topic} says offline")));
                review.dead_bridges.insert(topic.clone(), name.clone());
            } else if started_at.is_some_and(|at| device.commands.retry_lost(at)) {
                review.retries.push(id.clone());
            }
        }

        let outage = broker_outage.as_ref().or(bridge_outage.as_ref());
        if outage.is_none() && device.presence.listen(TICK) && !twins.unsaved_reports.contains(id) {
            twins.unsaved_reports.insert(id.clone());
        }

        let availability = device.presence.availability(outage);
        // A will that has not taken effect yet must not end a previously declared outage.
        let is_undecided = twin.offline.is_some() && device.presence.is_leaving() && availability.reason().is_empty();
        if device.declared.as_ref() != Some(&availability) && !is_undecided {
            device.declared = Some(availability.clone());
            review.declarations.push((id.clone(), availability));
        }
    }
    review
}

/// Compares a twin's desired values with the device's values, and returns the commands and rejections that are due.
/// `fresh` lists the properties that the device has just reported.
pub(super) fn due_writes(
    rules: &[Rule],
    twins: &mut LocalTwins,
    id: &TwinId,
    fresh: &BTreeSet<String>,
    now: Instant,
) -> Writes {
    let mut writes = Writes::default();
    let Some(twin) = twins.by_id.get_mut(id) else { return writes };
    let Some(mut device) = twin.mqtt.take() else { return writes };

    let mut settled = Vec::new();
    if let Some(desired) = twin.current_desired() {
        device.commands.retain(desired);
        let is_refreshing = device.presence.settings.bridge.is_some()
            && device.returned_at.is_some_and(|at| now < at + MQTT_BRIDGE_REFRESH);
        let live = std::cell::LazyCell::new(|| twin.live_reported());
        for (property, value) in desired {
            let command = |rule: &Rule| rule.command(property, value, &twin.reported, rule.binding(id, twin)?);
            let Some(command) = rules.iter().find_map(command) else { continue };

            let held = twin.reported.get(property);
            let freshness = match held {
                Some(_) if fresh.contains(property) => Freshness::JustReported,
                Some(_) if live.contains_key(property) => Freshness::Live,
                _ => Freshness::Cached,
            };
            let is_enforced =
                rules.iter().any(|rule| rule.enforce.matches_text(property) && rule.binding(id, twin).is_some());
            let facts =
                Facts { held, freshness, is_settled: twin.settled.has(property, value), is_enforced, is_refreshing };

            match device.commands.step(property, value, &facts, now) {
                Some(CommandStep::Send) => writes.commands.push(command),
                Some(CommandStep::Settle) => settled.push((property.clone(), value.clone())),
                Some(CommandStep::Reject(reason)) => {
                    settled.push((property.clone(), value.clone()));
                    writes.rejections.push(Rejection { property: property.clone(), revision: twin.revision(), reason });
                }
                None => {}
            }
        }
    }

    if std::mem::take(&mut device.commands.is_unsaved) {
        twins.unsaved.insert(id.clone());
    }
    twin.mqtt = Some(device);

    for (property, value) in settled {
        twins.settle(id, &property, &value);
    }
    writes
}
