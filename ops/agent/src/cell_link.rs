//! Sends the queued edits to the cell, and keeps the site's terms and the twins' assignments current.
//!
//! The cell announces nothing. The box asks in each new session, at an interval, before an edit, and when a twin's `desired` has changed.

use std::collections::HashSet;
use std::sync::Arc;

use anyhow::{bail, ensure};
use tokio::time::{Instant, sleep_until, timeout};
use twin_automation::limits::{REQUEST_EDITS_MAX, SYNC_TWINS_MAX};
use twin_automation::store::{BoxRequest, BoxResponse, Edit, FEATURE_NAME, SyncResponse, Verdict};
use twin_gateway::{GatewayName, TwinId, TwinLink};

use crate::agent::Agent;
use crate::behaviour_code::fetch_assigned;
use crate::edits::track_revocation;
use crate::limits::{RULES_TICK, SYNC_EVERY, SYNC_WAIT, TICK};
use crate::twins::{LocalTwins, twin_value};

/// Never returns.
pub(crate) async fn run(agent: Arc<Agent>) {
    let (mut session, mut poll_at, mut cursor) = (None, Instant::now(), None);
    loop {
        track_revocation(&agent);
        let current = agent.gateway.status().session;
        agent.twins.lock().site.is_connected = current.is_some();
        if current != session {
            if session.is_some() {
                went_offline(&agent);
            }
            agent.twins.lock().by_id.values_mut().for_each(|twin| twin.is_assigned = false);
            (session, poll_at) = (current, Instant::now());
        }
        let stepped = if current.is_some() { step(&agent, &mut poll_at, &mut cursor).await } else { Ok(false) };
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

/// Syncs at once for somebody who waits, if there is a session. Returns whether the cell has answered in time.
pub(crate) async fn sync_now(agent: &Agent, ids: Vec<TwinId>) -> bool {
    agent.gateway.status().connected && matches!(timeout(SYNC_WAIT, sync(agent, ids)).await, Ok(Ok(_)))
}

/// Asks which other gateway serves a device. `None`: none does, or the cell has not answered in time.
pub(crate) async fn other_gateway(agent: &Agent, id: &TwinId) -> Option<GatewayName> {
    let Ok(Ok(BoxResponse::ServedBy(name))) = timeout(SYNC_WAIT, ask(agent, BoxRequest::ServedBy(id.clone()))).await
    else {
        return None;
    };
    name.filter(|name| agent.own_id.as_str() != format!("{name}@{}", agent.site))
}

/// Sends edits, and then syncs if that is due, so that neither starves the other. Returns whether there was a request.
async fn step(agent: &Arc<Agent>, poll_at: &mut Instant, cursor: &mut Option<TwinId>) -> anyhow::Result<bool> {
    let sent = send_edits(agent).await;
    let synced = sync_if_due(agent, poll_at, cursor).await;
    // A failed sync must not pause edits that are being judged.
    if sent? { Ok(true) } else { synced }
}

/// Returns whether there were edits.
async fn send_edits(agent: &Arc<Agent>) -> anyhow::Result<bool> {
    let edits = next_edits(agent);
    if edits.is_empty() {
        return Ok(false);
    }
    let BoxResponse::Edits(verdicts) = ask(agent, BoxRequest::Edits(edits.clone())).await? else {
        bail!("unexpected response from the node to the pending edits");
    };
    ensure!(
        verdicts.iter().any(Option::is_some),
        "the cluster did not process any of the local edits that this box sent"
    );
    take_verdicts(agent, edits, verdicts);
    agent.save(false).await.map(|()| true)
}

/// Returns whether a sync was due.
async fn sync_if_due(agent: &Agent, poll_at: &mut Instant, cursor: &mut Option<TwinId>) -> anyhow::Result<bool> {
    let is_due = Instant::now() >= *poll_at;
    if is_due {
        expire_next_page(agent, cursor);
    }
    let ids = unassigned(agent);
    if ids.is_empty() && !is_due {
        return Ok(false);
    }
    let is_done = sync(agent, ids).await?;
    if is_due {
        *poll_at = Instant::now() + SYNC_EVERY;
    }
    ensure!(is_done, "the cluster could not read some of this box's twins");
    Ok(true)
}

pub(crate) async fn ask(agent: &Agent, request: BoxRequest) -> anyhow::Result<BoxResponse> {
    Ok(BoxResponse::decode(&agent.gateway.ask_feature(FEATURE_NAME, request.encode()).await?)?)
}

fn went_offline(agent: &Agent) {
    agent.twins.lock().by_id.values_mut().for_each(|twin| twin.store.queue.went_offline());
}

/// Twins take turns, so that busy or postponed ones cannot fill every request.
fn next_edits(agent: &Agent) -> Vec<(TwinId, Edit)> {
    let (mut twins, now, mut edits) = (agent.twins.lock(), Instant::now(), Vec::new());
    let mut waiting: Vec<_> = twins.by_id.iter_mut().filter(|(_, twin)| twin.store.queue.next().is_some()).collect();
    waiting.sort_by_key(|(_, twin)| twin.edit_sent_at);
    for (id, twin) in waiting.into_iter().take(REQUEST_EDITS_MAX) {
        twin.edit_sent_at = Some(now);
        edits.extend(twin.store.queue.next().map(|edit| (id.clone(), edit.clone())));
    }
    edits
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

/// Has the twins after the cursor synced again. Nothing else tells a box that tags have changed.
fn expire_next_page(agent: &Agent, cursor: &mut Option<TwinId>) {
    let mut twins = agent.twins.lock();
    let mut rest: Vec<_> =
        twins.by_id.iter_mut().filter(|(id, _)| cursor.as_ref().is_none_or(|last| *id > last)).collect();
    rest.sort_unstable_by_key(|(id, _)| (*id).clone());
    *cursor = rest.get(SYNC_TWINS_MAX - 1).map(|(id, _)| (*id).clone());
    for (_, twin) in rest.into_iter().take(SYNC_TWINS_MAX) {
        twin.is_assigned = false;
    }
}

fn unassigned(agent: &Agent) -> Vec<TwinId> {
    let twins = agent.twins.lock();
    if twins.site.terms().revision == 0 {
        return Vec::new();
    }
    let stale = twins
        .by_id
        .iter()
        .filter(|(id, twin)| !twin.is_assigned && twin.current_desired().is_some() && **id != agent.own_id);
    let attached = stale.map(|(id, _)| id).filter(|id| matches!(agent.gateway.link(id), TwinLink::Attached(_)));
    attached.take(SYNC_TWINS_MAX).cloned().collect()
}

/// Returns whether the cell has answered for all twins.
async fn sync(agent: &Agent, ids: Vec<TwinId>) -> anyhow::Result<bool> {
    let mut begun = agent.signals.syncing.lock().await;
    *begun = Some(Instant::now());
    let (asked, known) = (ids.len(), agent.twins.lock().site.known());
    let BoxResponse::Sync(response) = ask(agent, BoxRequest::Sync(ids, known)).await? else {
        bail!("unexpected response from the node to a sync request");
    };
    let is_done = response.assignments.len() == asked || response.terms.revision == 0;
    fetch_assigned(agent, &response).await?;
    take_sync(agent, response);
    Ok(is_done)
}

fn take_sync(agent: &Agent, SyncResponse { terms, assignments, definitions }: SyncResponse) {
    let mut twins = agent.twins.lock();
    let LocalTwins { by_id, site, unsaved, is_site_unsaved, .. } = &mut *twins;
    let (is_new, is_unused) = (terms.revision != site.terms().revision, terms.revision == 0);
    *is_site_unsaved |= site.update(terms, definitions);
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
        }
    }
    let assigned: HashSet<u64> = by_id.values().flat_map(|twin| twin.store.assigned()).collect();
    *is_site_unsaved |= site.retain_definitions(|revision| assigned.contains(&revision));
    match site.failure() {
        Some(refusal) => agent.health.set("store rules", Err(format!("upgrade the agent: {refusal}"))),
        None => agent.health.forget("store rules"),
    }
    agent.behaviours.release_early_causes(&twins);
}
