//! Passes the availability and the sensor faults of devices to the gateway, and keeps them across restarts.

use std::sync::Arc;

use tokio::time::{Instant, MissedTickBehavior, interval};
use twin_gateway::{Availability, AvailabilityState, ReportError, Severity, TwinId, TwinLink};

use crate::agent::Agent;
use crate::limits::TICK;
use crate::twins::LocalTwins;

const SENSOR_ALARM: &str = "sensor-fault";

/// Declares whether a device is reachable, and serves it. Cheap to repeat. Locks the twins.
///
/// A device that is offline by a fault of its own may come back with other values, so its desired values are compared again.
pub(crate) fn declare(agent: &Agent, id: &TwinId, availability: Availability) -> Result<(), ReportError> {
    let mut twins = agent.twins.lock();
    // Only a report or a PUT brings a deleted twin back.
    if twins.by_id.get(id).map_or(availability.state().is_none(), |twin| {
        twin.is_deleted() && agent.gateway.link(id) == TwinLink::NotServed
    }) {
        return Ok(());
    }
    let is_offline = availability.state() == Some(AvailabilityState::Offline);
    let offline = is_offline.then(|| (availability.cause().to_owned(), availability.reason().to_owned()));
    agent.gateway.declare(id, availability)?;
    let twin = twins.served(id);
    let cause = |offline: &Option<(String, String)>| offline.as_ref().map(|(cause, _)| cause.clone());
    if cause(&twin.offline) != cause(&offline) {
        if cause(&offline).is_some_and(|cause| cause.is_empty()) {
            twin.settled.clear();
        }
        twin.offline = offline;
        twins.unsaved.insert(id.clone());
    }
    Ok(())
}

/// Declares the devices offline that were so when the agent stopped.
pub(crate) fn resume(agent: &Agent) -> Result<(), ReportError> {
    let twins = agent.twins.lock();
    for (id, twin) in twins.by_id.iter().filter(|(_, twin)| !twin.is_deleted()) {
        if let Some((cause, reason)) = &twin.offline {
            agent.gateway.declare(id, Availability::offline_behind(cause, reason))?;
        }
    }
    Ok(())
}

/// Declares unknown values, and raises and clears their alarms. Never returns.
pub(crate) async fn watch_faults(agent: Arc<Agent>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let now = ticks.tick().await;
        for (id, payload) in review_faults(&agent, now) {
            let severity = if payload.is_null() { Severity::Info } else { Severity::Major };
            // A failure is retried at the next tick.
            if agent.gateway.alarm(&id, SENSOR_ALARM, severity, &payload).await.is_ok() {
                let mut twins = agent.twins.lock();
                if let Some(faults) = twins.by_id.get_mut(&id).and_then(|twin| twin.faults.as_mut()) {
                    faults.is_raised = !payload.is_null();
                    twins.unsaved.insert(id);
                }
            }
        }
    }
}

/// Returns the alarms that are due.
fn review_faults(agent: &Agent, now: Instant) -> Vec<(TwinId, serde_json::Value)> {
    let mut alarms = Vec::new();
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, unsaved, .. } = &mut *twins;
    let mut checks = Vec::new();
    for (id, twin) in by_id.iter_mut().filter(|(_, twin)| twin.faults.is_some() && !twin.is_withheld) {
        let Some(faults) = &mut twin.faults else { continue };
        alarms.extend(faults.step(now).map(|payload| (id.clone(), payload)));
        let unknown = faults.unknown();
        checks
            .extend(unknown.first().map(|first| (format!("device {id}"), format!("{}: {}", first.path, first.reason))));
        if !faults.is_declared {
            faults.is_declared = agent.gateway.declare_unknown(id, unknown).is_ok();
            unsaved.insert(id.clone());
        }
        if faults.is_idle(now) {
            twin.faults = None;
        }
    }
    agent.health.set_sensor_faults(checks);
    alarms
}
