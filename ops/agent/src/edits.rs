//! Connects the local twins with their edits and store rules, whose logic is in `twin-automation`.
//!
//! An agent that does not serve a twin responds with the name of the box that does. Forwarding a handheld's request
//! would need every box's LAN address and certificate pin, and would pass tokens from box to box.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use twin_automation::limits::TERMS_SAVE_MS;
use twin_automation::store::{DeviceAnswer, StoreSite};
use twin_automation::{SiteTime, TwinIds};
use twin_core::numbers::WallTime;
use twin_gateway::{Clock as _, Gateway, ReportError, ReportOrigin, SystemClock, TwinId, Version};
use twin_mapping::clock_path;
use twin_mapping::limits::DOUBTFUL_RECOVERY_MS;

use crate::agent::Agent;
use crate::limits::{RULES_TICK, TICK};
use crate::twins::{LocalTwin, LocalTwins, ReportPatch, twin_value};

/// Signals that wake the tasks that save and send edits.
pub(crate) struct EditSignals {
    /// Notified when a rule has fired or its timer has changed, so that twins must be saved.
    to_save: Notify,
    /// Notified when an edit is ready to be sent.
    pub(crate) to_send: Notify,
    /// Notified when an edit or a verdict has been saved.
    pub(crate) saved: Notify,
    /// When the latest sync began. Locked during a sync, so that older site settings never replace newer ones.
    pub(crate) syncing: tokio::sync::Mutex<Option<Instant>>,
    started: Instant,
    /// The machine's uptime at `started`; zero if unavailable.
    uptime: Duration,
}

impl EditSignals {
    pub(crate) fn new() -> Self {
        let (to_save, to_send, saved, syncing) = Default::default();
        let uptime = SystemClock::new().uptime().unwrap_or_default();
        Self { to_save, to_send, saved, syncing, started: Instant::now(), uptime }
    }

    /// The monotonic clock of rules and behaviours, which continues across restarts of the agent.
    pub(crate) fn now(&self) -> SiteTime {
        SiteTime::START.plus((self.uptime + self.started.elapsed()).as_millis() as u64)
    }
}

/// Records a revocation of the box's key for the next save. Returns whether the key was revoked since the last session.
///
/// The node sends the refusal `revoked` only when it ends the session. Later connection attempts get `bad-credential`.
/// That code does not count as a revocation, since a box that a restored cluster has forgotten gets it too and must
/// keep accepting edits.
pub(crate) fn track_revocation(agent: &Agent) -> bool {
    let mut twins = agent.twins.lock();
    // Read under the lock, so that an older status never overrides a newer one.
    let is_revoked = agent.gateway.session().is_none()
        && (twins.is_revoked || agent.gateway.status().refusal.is_some_and(|(code, _)| code == "revoked"));
    if twins.is_revoked != is_revoked {
        twins.is_revoked = is_revoked;
        twins.is_site_unsaved = true;
    }
    is_revoked
}

/// Updates the desired properties that a device sees, and sends the device's deferred answers (applied or rejected) to
/// the node. Returns whether the revision increased.
pub(crate) fn refresh(gateway: &Gateway, id: &TwinId, twin: &mut LocalTwin) -> bool {
    let has_changed = twin.refresh();
    let answers = twin.store.queue.release_answers();
    // Send no answers for an obsolete twin: sending would attach the device, and so recreate a deleted twin.
    if !twin.is_obsolete() {
        send_soon(gateway, id, answers);
    }
    has_changed
}

/// Makes the newly saved edits and verdicts of these twins visible to their devices, and schedules the edits for
/// sending to the node.
pub(crate) fn show_saved(agent: &Agent, ids: impl Iterator<Item = TwinId>) {
    let mut twins = agent.twins.lock();
    let mut has_updates = false;
    for id in ids {
        if let Some(twin) = twins.by_id.get_mut(&id)
            && twin.store.queue.end_save()
        {
            has_updates = true;
            if refresh(&agent.gateway, &id, twin) {
                agent.subscriptions.notify(&id);
            }
            twins.pending.offer(&id);
        }
    }
    if has_updates {
        agent.signals.to_send.notify_one();
        agent.signals.saved.notify_waiters();
    }
}

/// Records a device's answer (applied or rejected) to a revision. Returns the version of `desired` to send the answer
/// with, or `None` if the answer is deferred or outdated.
pub(crate) fn take_answer(agent: &Agent, id: &TwinId, revision: u64, answer: &DeviceAnswer) -> Option<Version> {
    let mut twins = agent.twins.lock();
    let version = twins.by_id.get_mut(id)?.store.queue.answer(revision, answer);
    if version.is_none() {
        twins.unsaved.insert(id.clone());
    }
    version
}

pub(crate) async fn send_answer(
    gateway: &Gateway,
    id: &TwinId,
    answer: DeviceAnswer,
    version: Version,
) -> Result<(), ReportError> {
    match answer {
        DeviceAnswer::Applied => gateway.ack_desired(id, version).await.map(drop),
        DeviceAnswer::Rejected(path, reason) => gateway.reject_desired(id, &path, version, &reason).await.map(drop),
    }
}

/// Sends answers in order, from a background task that waits for room if the outbox is full.
pub(crate) fn send_soon(gateway: &Gateway, id: &TwinId, answers: Vec<(DeviceAnswer, Version)>) {
    if answers.is_empty() {
        return;
    }
    let gateway = gateway.clone();
    let id = id.clone();
    tokio::spawn(async move {
        for (answer, version) in answers {
            while let Err(error) = send_answer(&gateway, &id, answer.clone(), version).await {
                if !error.is_full() {
                    tracing::warn!(twin = %id, %error, "failed to queue a device's confirmation or rejection of desired properties");
                    break;
                }
                sleep_until(Instant::now() + TICK).await;
            }
        }
    });
}

/// Evaluates the store rules of the twins in `reports`.
///
/// If the outbox has not accepted the reports (`are_taken` is false), the reports will be retried. In that case only
/// their last values are evaluated, at the next tick, so that a retry does not fire a rule again.
pub(crate) fn hear(agent: &Agent, twins: &mut LocalTwins, reports: &[(TwinId, ReportPatch)], are_taken: bool) {
    let LocalTwins { by_id, site, unsaved, .. } = twins;
    for (id, patch) in
        reports.iter().filter(|(_, patch)| !matches!(patch.origin, ReportOrigin::Retained | ReportOrigin::History))
    {
        let Some(twin) = by_id.get_mut(id).filter(|twin| twin.store.rules().next().is_some()) else { continue };
        let values = twin_value(&patch.values);
        let is_doubtful = twin.doubts(patch);
        twin.has_doubtful_start =
            is_doubtful && (twin.has_doubtful_start || twin.store.rules().all(|run| !run.is_active));

        let ids = TwinIds { twin: id.as_str(), site: agent.site.as_str() };
        if twin.store.reads(site, &values) {
            if !is_doubtful || !twin.store.would_end(site, ids, &twin_value(&twin.desired), &values) {
                twin.recovering_since = None;
            } else if !may_end_rule(twin, patch, agent.gateway.time()) {
                continue;
            }
        }

        twin.store.hear(site, &values);
        if are_taken && step_rules(agent, site, id, twin) {
            unsaved.insert(id.clone());
            agent.signals.to_save.notify_one();
        }
    }
}

/// Returns whether a possibly stale reading may deactivate an active store rule. As in the cell, a reading whose
/// timestamp was replaced by its arrival time (`Redated`) may do so only after a delay.
fn may_end_rule(twin: &mut LocalTwin, patch: &ReportPatch, now: WallTime) -> bool {
    let since = *twin.recovering_since.get_or_insert(now);
    let has_waited = patch.origin != ReportOrigin::Redated || since <= now.minus_ms(DOUBTFUL_RECOVERY_MS);
    has_waited && (twin.has_doubtful_start || patch.unknown.iter().any(|(path, _)| *path == clock_path()))
}

/// Runs the rules' timers, saves their firings, and counts the time without contact with the cell. Never returns.
pub(crate) async fn run_timers(agent: Arc<Agent>) {
    let mut ticks = interval(RULES_TICK);
    let mut counted_ms = 0;
    let mut save_at = Instant::now();
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = agent.signals.to_save.notified() => {}
            _ = ticks.tick() => {
                let running_ms = agent.signals.started.elapsed().as_millis() as u64;
                let is_save_due = Instant::now() >= save_at;
                if is_save_due {
                    save_at = Instant::now() + Duration::from_millis(TERMS_SAVE_MS);
                }
                tick(&agent, running_ms - std::mem::replace(&mut counted_ms, running_ms), is_save_due);
            }
        }
        // A failed save shows in the self-test, and the next tick retries it.
        drop(agent.save(false).await);
    }
}

fn tick(agent: &Agent, passed_ms: u64, is_save_due: bool) {
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, site, unsaved, is_site_unsaved, .. } = &mut *twins;
    site.pass_time(passed_ms);
    let clock = SystemClock::new();
    site.synchronised_time = clock.is_synchronised().then(|| clock.wall());
    *is_site_unsaved |= is_save_due && !site.terms().tokens.is_empty();
    for (id, twin) in by_id {
        if step_rules(agent, site, id, twin) {
            unsaved.insert(id.clone());
        }
    }
}

/// Advances a twin's store rules, and returns whether the twin must be saved.
fn step_rules(agent: &Agent, site: &StoreSite, id: &TwinId, twin: &mut LocalTwin) -> bool {
    if !twin.store.needs_step() || twin.current_desired().is_none() {
        return false;
    }
    let now = agent.signals.now();
    let ids = TwinIds { twin: id.as_str(), site: agent.site.as_str() };
    twin.store.step_rules(site, ids, &twin_value(&twin.desired), now)
}
