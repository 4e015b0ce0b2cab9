//! Reports the values of polled devices again whenever the cluster may lack them, since these devices report only
//! changes.
//!
//! **Invariant:** a lease confirms only values that the twin has received. So the values are sent again after a
//! restore, after a twin is recreated, and once in each step (sampling interval) of a series while the box is offline.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};
use twin_core::numbers::AttachmentNo;
use twin_gateway::{AvailabilityState, TwinId, TwinLink};

use crate::agent::Agent;
use crate::limits::TICK;
use crate::twins::{LocalTwin, Object, ReportPatch, lookup};

/// Tracks whether the cluster's twin has the values that the box has cached for a polled device.
#[derive(Clone, Debug, Default)]
pub(crate) struct Vouching {
    /// Whether the cluster's twin may lack values that the box has sent.
    pub(crate) lacks_values: bool,
    /// Whether the stale members of the cached `reported` were loaded from the file or came from retained messages. If
    /// so, the device may have sent newer values since.
    pub(crate) has_old_values: bool,
    /// The number of the polled device's latest attachment.
    attachment: Option<AttachmentNo>,
    /// When the values are next reported again, while the box is offline.
    repeat_at: Option<Instant>,
}

/// Once per tick, re-sends the values of each polled device for which a repeat is due. Never returns.
pub(crate) async fn run(agent: Arc<Agent>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let now = ticks.tick().await;
        expire_unmapped(&agent);
        let due = due_twins(&agent, now);
        if due.is_empty() {
            continue;
        }

        // Wait for the reports in flight: the cache does not have their values yet, and its older values must not be
        // sent after them.
        let _alone = agent.reporting.write().await;
        let (repeated, reports): (Vec<_>, Vec<_>) = {
            let twins = agent.twins.lock();
            let report = |id: TwinId| Some((id.clone(), (id.clone(), confirmed(twins.by_id.get(&id)?))));
            due.into_iter().filter(|id| !agent.has_queued_values(id)).filter_map(report).unzip()
        };
        let reports = reports.into_iter().filter(|(_, patch): &(_, ReportPatch)| !patch.values.is_empty()).collect();

        // If the outbox is full, the next tick retries.
        if agent.store_reports(reports, None).await.is_ok() {
            let mut twins = agent.twins.lock();
            for id in repeated {
                let Some(twin) = twins.by_id.get_mut(&id) else { continue };
                twin.vouching.lacks_values = false;
                twin.vouching.repeat_at = step(twin).map(|step| now + step.saturating_sub(step / 10));
            }
        }
    }
}

fn due_twins(agent: &Agent, now: Instant) -> Vec<TwinId> {
    let is_offline = agent.gateway.session().is_none();
    let mut due = Vec::new();
    for (id, twin) in agent.twins.lock().by_id.iter_mut().filter(|(_, twin)| twin.lease.is_some()) {
        let attachment = if let TwinLink::Attached(number) = agent.gateway.link(id) { Some(number) } else { None };
        // A restore raises the attachment number, and a recreated twin has a different number.
        if let Some(number) = attachment {
            twin.vouching.lacks_values |=
                twin.vouching.attachment.replace(number).is_some_and(|before| before != number);
        }
        let is_step_due =
            step(twin).is_some() && !twin.is_withheld && twin.vouching.repeat_at.is_none_or(|at| at <= now);
        let is_due = attachment.is_some() && twin.vouching.lacks_values || is_offline && is_step_due;
        if is_due && agent.gateway.availability(id).state() == Some(AvailabilityState::Polled) {
            due.push(id.clone());
        }
    }
    due
}

/// Marks as unknown the monitored values that were removed from the maps, since their devices' leases would keep
/// confirming them.
fn expire_unmapped(agent: &Agent) {
    let mut patches = Vec::new();
    for (id, twin) in agent.twins.lock().by_id.iter().filter(|(_, twin)| twin.lease.is_some()) {
        let Some(tracking) = twin.tracking.as_ref().filter(|tracking| tracking.monitored.expire) else { continue };
        for path in &tracking.monitored.paths {
            if path.keys().first().is_some_and(|key| tracking.unmapped.contains(&**key))
                && lookup(&twin.reported, path).is_some()
            {
                let mut patch = ReportPatch::live(Object::new());
                patch.set_expired(path.clone(), "the property was taken out of the box's maps".to_owned());
                patches.push((id.clone(), patch));
            }
        }
    }
    for (id, patch) in patches {
        agent.report_soon(&id, patch);
    }
}

fn step(twin: &LocalTwin) -> Option<Duration> {
    twin.tracking.as_ref()?.monitored.step_ms.map(Duration::from_millis)
}

/// Returns a report of the values that a poll confirms. If the cluster's twin may lack values (`lacks_values`), the
/// report also marks as unknown each monitored value that the box cannot confirm.
fn confirmed(twin: &LocalTwin) -> ReportPatch {
    let mut patch =
        ReportPatch::live(if twin.vouching.has_old_values { twin.live_reported() } else { twin.reported.clone() });
    let Some(monitored) = twin.tracking.as_ref().map(|tracking| &tracking.monitored) else { return patch };
    if !twin.vouching.lacks_values {
        patch.values.retain(|key, _| monitored.paths.iter().any(|path| *path.keys()[0] == **key));
        return patch;
    }
    for path in monitored.paths.iter().filter(|path| monitored.expire && lookup(&twin.reported, path).is_some()) {
        if lookup(&patch.values, path).is_none() {
            patch.set_expired(
                path.clone(),
                "the twin may have lost the value, and it was not reported since the box started".to_owned(),
            );
        }
    }
    patch
}
