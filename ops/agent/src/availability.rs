//! Passes the availability and the sensor faults of devices to the gateway, and keeps them across restarts.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::{Instant, MissedTickBehavior, interval};
use twin_automation::Ending;
use twin_gateway::{Availability, AvailabilityState, ReportError, Severity, TwinId, TwinLink};

use crate::agent::Agent;
use crate::health::SensorFault;
use crate::limits::TICK;
use crate::twins::{LocalTwin, LocalTwins};

const SENSOR_ALARM: &str = "sensor-fault";

/// Declares whether a device is reachable, and starts serving the device. Cheap to repeat. Locks the twins.
///
/// A device that is offline because of its own fault, not a shared cause, may return with different values. The twin's
/// desired values are therefore compared with the device's actual values again.
pub(crate) fn declare(agent: &Agent, id: &TwinId, availability: Availability) -> Result<(), ReportError> {
    declare_with(agent, id, availability, true)
}

/// Like [`declare`], but if `unsettles` is false, the caller decides which desired values are compared with the
/// device's actual values again. Pass false if several devices share the twin.
pub(crate) fn declare_with(
    agent: &Agent,
    id: &TwinId,
    availability: Availability,
    unsettles: bool,
) -> Result<(), ReportError> {
    if agent.unregistered.ignores(id) {
        return Ok(());
    }

    let mut twins = agent.twins.lock();
    // Ignore a declaration without a state for an unknown twin. Also ignore any declaration for a deleted twin that is
    // not served, since only a report or a PUT brings such a twin back.
    if twins.by_id.get(id).map_or(availability.state().is_none(), |twin| {
        twin.is_deleted() && agent.gateway.link(id) == TwinLink::NotServed
    }) {
        return Ok(());
    }

    agent.gateway.declare(id, availability.clone())?;
    if availability.state().is_some() {
        serve_again(agent, &mut twins, id);
    }

    if remember(twins.served(id), &availability, unsettles) {
        twins.unsaved.insert(id.clone());
    }
    Ok(())
}

/// Stops serving the devices that have `left` a driver's maps and that no driver covers now, so that their twins do not
/// look connected.
pub(crate) fn follow_maps(agent: &Agent, left: Vec<TwinId>, polled: &BTreeSet<TwinId>) {
    let mut twins = agent.twins.lock();
    for id in left {
        twins.served(&id).is_unmapped = true;
        twins.unsaved.insert(id);
    }
    let mapped =
        twins.by_id.iter().filter(|(id, twin)| twin.is_unmapped && (twin.mqtt.is_some() || polled.contains(*id)));
    for id in mapped.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
        serve_again(agent, &mut twins, &id);
    }
}

/// Returns whether one of the twin's values has expired and the cluster has not been told yet. If the device were
/// detached now, the cluster would see only the value's removal, and the twin would drop out of its rules.
pub(crate) fn has_unsent_expiry(agent: &Agent, id: &TwinId, twin: &LocalTwin) -> bool {
    twin.faults.as_ref().filter(|_| !twin.is_withheld).is_some_and(|faults| {
        faults.unknown().iter().any(|value| value.is_expired)
            && (!faults.is_declared || agent.gateway.has_pending_declaration(id))
    })
}

/// Resumes serving a device that had left the maps.
pub(crate) fn serve_again(agent: &Agent, twins: &mut LocalTwins, id: &TwinId) {
    let Some(twin) = twins.by_id.get_mut(id).filter(|twin| twin.is_unmapped) else { return };
    twin.is_unmapped = false;
    // Do not attach a device that is in conflict, since that would take it from the other gateway.
    if !twin.is_deleted()
        && !matches!(agent.gateway.link(id), TwinLink::Conflict { .. })
        && let Err(error) = agent.gateway.attach(id)
    {
        agent.health.unreadable(id.as_str(), &error.to_string());
    }
    twins.unsaved.insert(id.clone());
}

/// Stores the part of a declaration that survives a restart. Returns whether the twin must be saved.
fn remember(twin: &mut LocalTwin, availability: &Availability, unsettles: bool) -> bool {
    let had_lease = std::mem::replace(&mut twin.lease, availability.lease()).is_some();
    let has_new_cause = twin.lapse_cause.as_deref() != availability.lapse_cause();
    twin.lapse_cause = availability.lapse_cause().map(Box::from);
    let cause = (availability.state() == Some(AvailabilityState::Offline)).then(|| availability.cause());
    if twin.offline.as_ref().map(|(cause, _)| cause.as_str()) == cause {
        return has_new_cause || had_lease != twin.lease.is_some();
    }
    if unsettles && cause == Some("") {
        twin.settled.clear();
    }
    twin.offline = cause.map(|cause| (cause.to_owned(), availability.reason().to_owned()));
    true
}

/// Returns a device's declaration at startup: offline if it was offline before the restart, or else renamed if it was
/// renamed. Otherwise, its state is undecided until its driver or program makes a new declaration, or its stored lease
/// expires.
pub(crate) fn stored(twin: &LocalTwin) -> Availability {
    if let Some((cause, reason)) = &twin.offline {
        return Availability::offline_behind(cause, reason);
    }
    let renamed = twin.renamed_to.as_ref().map(Availability::renamed);
    let leased =
        twin.lease.map(|lease| Availability::awaiting_poll(lease).with_lapse_cause(twin.lapse_cause.as_deref()));
    renamed.or(leased).unwrap_or_default()
}

/// Restores the availability declarations of devices that were offline, polled or renamed when the agent stopped.
pub(crate) fn resume(agent: &Agent) -> Result<(), ReportError> {
    let twins = agent.twins.lock();
    // Skip devices that were removed from the maps, since declaring a lease would resume serving them.
    let is_polled = |twin: &LocalTwin| twin.lease.is_some() && !twin.is_unmapped;
    let mut declared =
        twins.by_id.iter().filter(|(_, twin)| twin.offline.is_some() || is_polled(twin) || twin.renamed_to.is_some());
    declared.try_for_each(|(id, twin)| if twin.is_deleted() { Ok(()) } else { agent.gateway.declare(id, stored(twin)) })
}

/// Records the devices whose leases have expired, so that they stay offline across a restart.
fn review_leases(agent: &Agent) {
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, unsaved, .. } = &mut *twins;
    for (id, twin) in by_id.iter_mut().filter(|(_, twin)| twin.lease.is_some()) {
        let current = agent.gateway.availability(id);
        if current.lease().is_none() && remember(twin, &current, false) {
            unsaved.insert(id.clone());
        }
    }
}

/// Periodically declares unknown values, raises and clears their alarms, and records expired leases. Never returns.
pub(crate) async fn watch_faults(agent: Arc<Agent>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let now = ticks.tick().await;
        review_leases(&agent);
        for SensorAlarm { id, severity, payload } in review_faults(&agent, now) {
            // A failure is retried at the next tick.
            if agent.gateway.alarm(&id, SENSOR_ALARM, severity, &payload).await.is_ok() {
                let mut twins = agent.twins.lock();
                if let Some(faults) = twins.by_id.get_mut(&id).and_then(|twin| twin.faults.as_mut()) {
                    faults.is_raised = severity > Severity::Info;
                    faults.has_unmapped = false;
                    twins.unsaved.insert(id);
                }
            }
        }
    }
}

/// A change of a twin's sensor alarm, to send to the cluster.
struct SensorAlarm {
    id: TwinId,
    severity: Severity,
    payload: serde_json::Value,
}

/// Declares changed unknown values to the gateway, and updates the self-test. Returns the sensor alarm changes that
/// must be sent to the cluster now.
fn review_faults(agent: &Agent, now: Instant) -> Vec<SensorAlarm> {
    let mut alarms = Vec::new();
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, unsaved, .. } = &mut *twins;
    let mut checks = Vec::new();

    for (id, twin) in by_id.iter_mut().filter(|(_, twin)| twin.faults.is_some() && !twin.is_withheld) {
        let Some(faults) = &mut twin.faults else { continue };
        if let Some(mut payload) = faults.step(now) {
            let severity = if payload.is_null() { Severity::Info } else { Severity::Major };
            if payload.is_null() && faults.has_unmapped {
                payload = serde_json::json!({"ending": Ending::Deselected.name()});
            }
            alarms.push(SensorAlarm { id: id.clone(), severity, payload });
        }

        let unknown = faults.unknown();
        checks.extend(unknown.first().map(|first| SensorFault {
            check: format!("device {id}"),
            error: format!("{}: {}", first.path, first.reason),
        }));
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
