//! Sends the queued edits to the cell, and keeps the site's settings (`SiteTerms`) and the twins' assignments current.
//!
//! The box syncs in each new session, at an interval, before an edit, and when a definition or a twin's `desired` has
//! changed.
//!
//! The box polls, so that the cell keeps no state per gateway and a repeated request needs no recovery. The cost is a
//! delay of up to a minute. Changes of definitions are detected by a long poll. Edits stay pending until the box is
//! connected to a node whose `Welcome` announces support for feature requests.

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::ensure;
use tokio::time::{Instant, sleep_until, timeout};
use twin_automation::limits::SYNC_TWINS_MAX;
use twin_automation::store::{
    BehaviourRun, BoxRequest, BoxResponse, Edit, FEATURE_NAME, SyncResponse, Verdict, box_request,
};
use twin_core::request::TypedRequest;
use twin_gateway::{GatewayName, TwinId, TwinLink};

use crate::agent::Agent;
use crate::behaviour_code::fetch_assigned;
use crate::edits::track_revocation;
use crate::limits::{RULES_TICK, SYNC_EVERY, SYNC_WAIT, TICK, WATCH_RETRY};
use crate::twins::{LocalTwin, LocalTwins, twin_value};

/// Tracks when the next sync is due, and which twins it covers.
struct SyncSchedule {
    poll_at: Instant,
    /// The last twin of the page that the latest poll covered. The next poll continues after it.
    cursor: Option<TwinId>,
    /// Twins that the latest search found to need an assignment, and that have not been synced since.
    unassigned: Vec<TwinId>,
    /// The earliest time for the next search for unassigned twins, which scans all twins.
    search_at: Instant,
}

/// Sends edits, syncs with the cell, and watches for changed definitions. Never returns.
pub(crate) async fn run(agent: Arc<Agent>) {
    tokio::join!(watch_definitions(&agent), send_and_sync(Arc::clone(&agent)));
}

/// Long-polls the cell for changed definitions, and syncs after each change. Never returns.
async fn watch_definitions(agent: &Agent) {
    let mut known = Vec::new();
    loop {
        match ask(agent, box_request::Watch(known.clone())).await {
            Ok(revisions) if revisions == known || sync(agent, Vec::new()).await.is_ok() => {
                if revisions != known {
                    crate::monitored::ask_again(agent);
                }
                known = revisions;
            }
            // The request failed, for example because the box is offline. The periodic sync still runs.
            _ => sleep_until(Instant::now() + WATCH_RETRY).await,
        }
    }
}

async fn send_and_sync(agent: Arc<Agent>) {
    let mut session = None;
    let now = Instant::now();
    let mut schedule = SyncSchedule { poll_at: now, cursor: None, unassigned: Vec::new(), search_at: now };

    loop {
        track_revocation(&agent);
        let current = agent.gateway.session();
        agent.twins.lock().site.is_connected = current.is_some();

        if current != session {
            if session.is_some() {
                went_offline(&agent);
            }
            agent.twins.lock().by_id.values_mut().for_each(|twin| twin.is_assigned = false);
            session = current;
            schedule.poll_at = Instant::now();
        }

        let stepped = if current.is_some() { step(&agent, &mut schedule).await } else { Ok(false) };
        match stepped {
            Ok(true) => {}
            Ok(false) => drop(timeout(RULES_TICK, agent.signals.to_send.notified()).await),
            Err(error) => {
                tracing::debug!(%error, "failed to sync with the node");
                went_offline(&agent);
                sleep_until(Instant::now() + TICK).await;
            }
        }
    }
}

/// Syncs immediately, if there is a session, on behalf of a local API request that waits for the result. Returns
/// whether the cell responded in time.
pub(crate) async fn sync_now(agent: &Agent, ids: Vec<TwinId>) -> bool {
    agent.gateway.session().is_some() && matches!(timeout(SYNC_WAIT, sync(agent, ids)).await, Ok(Ok(_)))
}

/// Asks the cell which other gateway serves a device. Returns `None` if no other gateway does, or the cell has not
/// answered in time.
pub(crate) async fn other_gateway(agent: &Agent, id: &TwinId) -> Option<GatewayName> {
    let Ok(Ok(name)) = timeout(SYNC_WAIT, ask(agent, box_request::ServedBy(id.clone()))).await else {
        return None;
    };
    name.filter(|name| agent.own_id.as_str() != format!("{name}@{}", agent.site))
}

/// Sends edits, and then syncs if a sync is due, so that neither starves the other. Returns whether it sent any
/// request.
async fn step(agent: &Arc<Agent>, schedule: &mut SyncSchedule) -> anyhow::Result<bool> {
    let sent = send_edits(agent).await;
    let synced = sync_if_due(agent, schedule).await;
    // Ignore a failed sync if edits were sent, so that it does not delay the remaining edits.
    if sent? { Ok(true) } else { synced }
}

/// Sends the next pending edits, and records their verdicts. Returns whether there were any edits.
async fn send_edits(agent: &Arc<Agent>) -> anyhow::Result<bool> {
    let edits = next_edits(agent);
    if edits.is_empty() {
        return Ok(false);
    }
    let verdicts = ask(agent, box_request::Edits(edits.clone())).await?;
    ensure!(
        verdicts.iter().any(Option::is_some),
        "the cluster did not process any of the local edits that this box sent"
    );
    take_verdicts(agent, edits, verdicts);
    agent.save(false).await.map(|()| true)
}

/// Syncs if the poll is due or twins need assignments. Returns whether it synced.
async fn sync_if_due(agent: &Agent, schedule: &mut SyncSchedule) -> anyhow::Result<bool> {
    let is_due = Instant::now() >= schedule.poll_at;
    if is_due {
        expire_next_page(agent, &mut schedule.cursor);
    }
    let ids = schedule.next_unassigned(agent, is_due);
    if ids.is_empty() && !is_due {
        return Ok(false);
    }
    let is_done = sync(agent, ids).await?;
    if is_due {
        schedule.poll_at = Instant::now() + SYNC_EVERY;
    }
    ensure!(is_done, "the cluster could not read some of this box's twins");
    Ok(true)
}

pub(crate) async fn ask<R>(agent: &Agent, request: R) -> anyhow::Result<R::Response>
where
    R: TypedRequest<Wire = BoxRequest, WireResponse = BoxResponse>,
{
    let received = agent.gateway.ask_feature(FEATURE_NAME, request.into_wire().encode()).await?;
    R::response(BoxResponse::decode(&received)?)
        .ok_or_else(|| anyhow::anyhow!("unexpected response from the node to {}", std::any::type_name::<R>()))
}

fn went_offline(agent: &Agent) {
    agent.twins.lock().by_id.values_mut().for_each(|twin| twin.store.queue.went_offline());
}

fn next_edits(agent: &Agent) -> Vec<(TwinId, Edit)> {
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, pending, .. } = &mut *twins;
    pending.next_request(|id| by_id.get(id)?.store.queue.next().cloned())
}

fn take_verdicts(agent: &Agent, edits: Vec<(TwinId, Edit)>, verdicts: Vec<Option<Verdict>>) {
    let mut twins = agent.twins.lock();
    for ((id, edit), verdict) in edits.into_iter().zip(verdicts) {
        let Some((twin, verdict)) = twins.by_id.get_mut(&id).zip(verdict) else { continue };
        if let Some(overruling) = verdict.outcome.overruling() {
            tracing::warn!(twin = %id, by = %edit.author, reason = %overruling.detail, "the cluster refused an edit that was made on this \
                box; the edit is undone");
            twin.is_assigned = false;
        }
        twin.store.queue.judge(edit.id, verdict);
        twins.unsaved.insert(id);
    }
}

/// Returns whether the twin has an active store rule, or an alarm opened by its behaviour. Such a twin is synced at
/// every poll, since the cell must keep the resulting alarm or value.
fn is_alarming(twin: &LocalTwin) -> bool {
    twin.store.rules().any(|run| run.is_active) || twin.store.behaviour().is_some_and(BehaviourRun::has_alarm)
}

/// Marks the next page of twins, and all alarming twins, for another sync. Only a sync tells the box that tags have
/// changed, or that an operator has cleared an alarm.
fn expire_next_page(agent: &Agent, cursor: &mut Option<TwinId>) {
    let mut twins = agent.twins.lock();
    for twin in twins.by_id.values_mut().filter(|twin| is_alarming(twin)) {
        twin.is_assigned = false;
    }
    let mut rest: Vec<_> =
        twins.by_id.iter_mut().filter(|(id, _)| cursor.as_ref().is_none_or(|last| *id > last)).collect();
    rest.sort_unstable_by_key(|(id, _)| (*id).clone());
    *cursor = rest.get(SYNC_TWINS_MAX - 1).map(|(id, _)| (*id).clone());
    for (_, twin) in rest.into_iter().take(SYNC_TWINS_MAX) {
        twin.is_assigned = false;
    }
}

impl SyncSchedule {
    /// Removes and returns the next page of twins whose assignments must be fetched.
    fn next_unassigned(&mut self, agent: &Agent, is_poll_due: bool) -> Vec<TwinId> {
        let twins = agent.twins.lock();
        if twins.site.terms().revision == 0 {
            return Vec::new();
        }
        let needs_sync = |id: &TwinId, twin: &LocalTwin| {
            let is_due = !twin.is_assigned || twin.store.needs_sync();
            let is_stale = is_due && twin.current_desired().is_some() && *id != agent.own_id;
            is_stale && matches!(agent.gateway.link(id), TwinLink::Attached(_))
        };
        if self.unassigned.is_empty() && (is_poll_due || Instant::now() >= self.search_at) {
            self.search_at = Instant::now() + RULES_TICK;
            let mut found: Vec<_> = twins.by_id.iter().filter(|(id, twin)| needs_sync(id, twin)).collect();
            // Pages are taken from the end, so monitored and alarming twins (fridges) come before the others (shelf
            // labels).
            found.sort_by_key(|(_, twin)| twin.is_monitored || is_alarming(twin));
            self.unassigned = found.into_iter().map(|(id, _)| id.clone()).collect();
        }
        let found = std::iter::from_fn(|| self.unassigned.pop());
        found.filter(|id| twins.by_id.get(id).is_some_and(|twin| needs_sync(id, twin))).take(SYNC_TWINS_MAX).collect()
    }
}

/// Fetches the site's settings (`SiteTerms`) and the assignments of `ids`. Returns whether the cell has answered for
/// all of these twins.
async fn sync(agent: &Agent, ids: Vec<TwinId>) -> anyhow::Result<bool> {
    let mut begun = agent.signals.syncing.lock().await;
    *begun = Some(Instant::now());
    let asked = ids.len();
    let known = begin_sync(agent, &ids);
    let response = ask(agent, box_request::Sync { twins: ids, known }).await?;
    let is_done = response.assignments.len() == asked || response.terms.revision == 0;
    fetch_assigned(agent, &response).await?;
    take_sync(agent, response);
    Ok(is_done)
}

/// Marks the twins as syncing, and returns the revisions of the definitions that the box has.
fn begin_sync(agent: &Agent, ids: &[TwinId]) -> Vec<u64> {
    let mut twins = agent.twins.lock();
    for id in ids {
        if let Some(twin) = twins.by_id.get_mut(id) {
            twin.store.begin_sync();
            // The twin counts as unassigned until the response arrives.
            twin.is_assigned = false;
        }
    }
    twins.site.known()
}

fn take_sync(agent: &Agent, SyncResponse { terms, assignments, definitions }: SyncResponse) {
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, site, unsaved, is_site_unsaved, .. } = &mut *twins;
    let is_new = terms.revision != site.terms().revision;
    let is_unused = terms.revision == 0;
    let mut has_changed = site.update(terms, definitions);
    *is_site_unsaved |= has_changed;

    if is_new {
        for (id, twin) in &mut *by_id {
            twin.is_assigned = false;
            if is_unused && twin.store.assign(site, None) {
                unsaved.insert(id.clone());
            }
        }
    }

    for (id, assignment) in assignments {
        let Some(twin) = by_id.get_mut(&id).filter(|twin| !twin.is_withheld) else { continue };
        twin.is_assigned = true;
        if twin.store.assign(site, Some(assignment)) {
            let reported = twin_value(&twin.live_reported());
            twin.store.hear_earlier(site, &reported);
            unsaved.insert(id);
            has_changed = true;
        }
    }

    // Skip this scan of all twins if nothing has changed, as is usual for the sync that precedes each edit.
    if has_changed && !site.known().is_empty() {
        let assigned: HashSet<u64> = by_id.values().flat_map(|twin| twin.store.assigned()).collect();
        *is_site_unsaved |= site.retain_definitions(|revision| assigned.contains(&revision));
    }

    match site.failure() {
        Some(refusal) => agent.health.set("store rules", Err(format!("upgrade the agent: {refusal}"))),
        None => agent.health.forget("store rules"),
    }

    agent.behaviours.release_early_causes(&twins);
}
