//! Declares the availability of the twins that Modbus units report to.
//!
//! Several units, even on different buses, may report different properties of one twin. The twin is `polled` only while
//! all of these units answer.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use twin_gateway::{Availability, TwinId};

use super::map::{Bus, Unit, check_twins};
use super::schedule::Reach;
use crate::agent::Agent;
use crate::availability;

/// One unit's contribution to the availability of its twin.
#[derive(Debug)]
enum Part {
    Undecided,
    PolledUntil(Instant),
    Offline { cause: String, reason: String },
}

#[derive(Debug, Default)]
struct ServedTwin {
    /// Each unit's contribution to the twin's availability, by unit name.
    parts: BTreeMap<String, Part>,
    properties: BTreeSet<String>,
}

impl ServedTwin {
    /// Returns the twin's availability, or `None` if it is undecided and the previous declaration stays.
    fn availability(&self, now: Instant) -> Option<Availability> {
        let offline = self.parts.iter().filter_map(|(unit, part)| match part {
            Part::Offline { cause, reason } => Some((cause, unit, reason)),
            _ => None,
        });
        // Prefer a unit's own fault (whose cause is empty) to a bus failure, since no other alarm covers the unit's
        // fault.
        if let Some((cause, unit, reason)) = offline.min() {
            let reason = if self.parts.len() > 1 { format!("unit {unit}: {reason}") } else { reason.clone() };
            return Some(Availability::offline_behind(cause, &reason));
        }
        let ends = self.parts.values().map(|part| if let Part::PolledUntil(end) = part { Some(*end) } else { None });
        Some(Availability::polled(ends.min()?? - now))
    }
}

/// The twins of the running maps. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServedTwins(Arc<Mutex<HashMap<TwinId, ServedTwin>>>);

impl ServedTwins {
    /// Applies new maps while no driver runs. Withdraws the declarations, faults and checks that the maps no longer
    /// cover, and keeps the rest. Returns the twins that have left the maps.
    pub(crate) fn follow(&self, agent: &Agent, buses: &[Bus]) -> Vec<TwinId> {
        let units = || buses.iter().flat_map(|bus| &bus.units);
        let mut served = self.0.lock();
        let previous = std::mem::take(&mut *served);
        for unit in units() {
            let twin = served.entry(unit.twin.clone()).or_default();
            twin.parts.insert(unit.name.clone(), Part::Undecided);
            twin.properties.extend(unit.registers().map(|register| register.property.clone()));
        }

        let mut left = Vec::new();
        for (id, before) in previous {
            let after = served.get(&id);
            let is_dropped = |key: &str| {
                before.properties.contains(key) && after.is_none_or(|after| !after.properties.contains(key))
            };
            if let Some(faults) = agent.twins.lock().by_id.get_mut(&id).and_then(|twin| twin.faults.as_mut()) {
                faults.retain(|path| !matches!(path.keys(), [key] if is_dropped(key)));
            }
            for key in before.properties.iter().filter(|key| is_dropped(key)) {
                let mut twins = agent.twins.lock();
                if twins.by_id.get_mut(&id).is_some_and(|twin| twin.track().unmapped.insert(key.clone())) {
                    twins.unsaved.insert(id.clone());
                }
            }
            if after.is_none() {
                declare(agent, &id, Availability::default());
                left.push(id);
            }
        }

        for (id, ServedTwin { properties, .. }) in served.iter() {
            if let Some(tracking) = agent.twins.lock().by_id.get_mut(id).and_then(|twin| twin.tracking.as_mut()) {
                tracking.unmapped.retain(|key| !properties.contains(key));
            }
        }

        agent.health.expect_only("modbus ", units().map(check_name).collect());
        // This check can fail only for stored maps; see `parse_stored`.
        if let Err(error) = check_twins(buses) {
            agent.health.set("modbus maps", Err(error));
        }
        left
    }

    pub(crate) fn contains(&self, id: &TwinId) -> bool {
        self.0.lock().contains_key(id)
    }

    /// Returns a unit's reachability under the previous maps, or before the agent restarted.
    pub(super) fn known_reach(&self, agent: &Agent, unit: &Unit) -> Option<Reach> {
        let is_shared = self.0.lock().get(&unit.twin)?.parts.len() > 1;
        let twins = agent.twins.lock();
        let twin = twins.by_id.get(&unit.twin)?;
        match &twin.offline {
            None => twin.is_heard.then_some(Reach::Answers),
            Some((cause, reason)) => (cause.is_empty() && !is_shared).then(|| Reach::Dead(reason.clone())),
        }
    }

    /// Declares a unit's reachability. `lease` applies if the unit answers.
    pub(super) fn declare(&self, agent: &Agent, (bus, unit): (&str, &Unit), reach: Reach, lease: Duration) {
        // A dead unit may return with different values, so mark its desired values as unsettled. The desired values of
        // the twin's other units stay settled.
        if let Reach::Dead(_) = reach {
            let mut twins = agent.twins.lock();
            for register in unit.registers() {
                if twins.by_id.get_mut(&unit.twin).is_some_and(|twin| twin.settled.remove(&register.property)) {
                    twins.unsaved.insert(unit.twin.clone());
                }
            }
        }
        let now = Instant::now();
        let part = match reach {
            Reach::Answers => Part::PolledUntil(now + lease),
            Reach::Dead(reason) => Part::Offline { cause: String::new(), reason },
            Reach::BehindDeadBus(reason) => Part::Offline { cause: format!("Modbus bus {bus}"), reason },
        };
        let mut served = self.0.lock();
        let Some(twin) = served.get_mut(&unit.twin) else { return };
        twin.parts.insert(unit.name.clone(), part);
        if let Some(availability) = twin.availability(now) {
            declare(agent, &unit.twin, availability);
        }
    }
}

/// The name of a unit's check in the self-test.
pub(super) fn check_name(unit: &Unit) -> String {
    format!("modbus unit {}", unit.name)
}

fn declare(agent: &Agent, id: &TwinId, availability: Availability) {
    if let Err(error) = availability::declare_with(agent, id, availability, false) {
        agent.health.unreadable(id.as_str(), &error.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::TICK;

    #[test]
    fn a_shared_twin_is_polled_only_while_all_its_units_answer() {
        let now = Instant::now();
        let with_meter = |meter: Part| {
            let parts = [("fridge".to_owned(), Part::PolledUntil(now + TICK * 90)), ("meter".to_owned(), meter)];
            ServedTwin { parts: parts.into(), ..ServedTwin::default() }.availability(now)
        };
        assert_eq!(with_meter(Part::Undecided), None);
        assert_eq!(with_meter(Part::PolledUntil(now + TICK)), Some(Availability::polled(TICK)));
        let dead = Part::Offline { cause: String::new(), reason: "no response".to_owned() };
        assert_eq!(with_meter(dead), Some(Availability::offline("unit meter: no response")));
    }
}
