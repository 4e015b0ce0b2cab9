//! Follows the deletion and recreation of the twins that this box serves.
//!
//! When a twin is deleted, the box withholds its local copy and detaches the device, since an attach would create the
//! twin again under open enrolment. The box attaches the device again once the site has a twin with that id.
//!
//! The agent polls for deletions instead of being notified: the existing `Roamed` frame would make it attach again, and
//! a new frame type would need negotiation. The node's session keeps a short list of deletions in memory. If that list
//! overflows or a response is lost, the agent checks all of its twins.

use std::collections::HashSet;
use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use twin_automation::limits::SYNC_TWINS_MAX;
use twin_automation::store::{TwinPresence, box_request};
use twin_gateway::{TwinId, TwinLink};

use crate::agent::Agent;
use crate::cell_link::ask;
use crate::limits::DELETIONS_EVERY;
use crate::twins::{LocalTwin, LocalTwins};

/// The state of the polls in one session.
#[derive(Default)]
struct SessionPolls {
    /// The node's counter of twin creations in the site, as of the last poll; `None` until a poll has been answered.
    creations: Option<u64>,
    /// Whether the node may have sent deletions that this box has not received.
    has_gap: bool,
    /// Whether the twins that this session could not attach have been selected for a check.
    has_checked_pending: bool,
    /// Twins whose existence must be checked with the node.
    unchecked: HashSet<TwinId>,
}

/// Polls the node for deleted twins. Never returns.
pub(crate) async fn run(agent: Arc<Agent>) {
    let mut session = None;
    let mut polls = SessionPolls::default();
    loop {
        sleep_until(Instant::now() + DELETIONS_EVERY).await;
        let current = agent.gateway.status().session;
        if current != session {
            // Delay a session's first poll by one interval, so that most devices have attached by then and their twins
            // need no check.
            (session, polls) = (current, SessionPolls::default());
        } else if current.is_some()
            && let Err(error) = polls.step(&agent).await
        {
            tracing::debug!(%error, "failed to ask the node for deleted twins");
        }
    }
}

impl SessionPolls {
    async fn step(&mut self, agent: &Agent) -> anyhow::Result<()> {
        let had_gap = std::mem::replace(&mut self.has_gap, true);
        let (deleted, creations) = ask(agent, box_request::Deletions).await?;
        self.has_gap = false;
        self.take_deletions(agent, deleted, creations, had_gap);

        let ids: Vec<TwinId> = self.unchecked.iter().cloned().collect();
        for page in ids.chunks(SYNC_TWINS_MAX) {
            let found = ask(agent, box_request::Presence(page.to_vec())).await?;

            let mut twins = agent.twins.lock();
            for (id, presence) in found {
                self.unchecked.remove(&id);
                // Attach a device whose awaited twin now exists. The MQTT driver then processes the messages that were
                // waiting for the twin.
                if matches!(presence, TwinPresence::Present { .. })
                    && twins.awaited.remove(&id).is_some()
                    && agent.gateway.attach(&id).is_ok()
                {
                    twins.served(&id);
                    continue;
                }
                take_presence(agent, &mut twins, &id, presence);
            }
        }
        Ok(())
    }

    /// Marks the local copies of the deleted twins as deleted and detaches their devices. Also selects the twins whose
    /// existence must be checked.
    fn take_deletions(&mut self, agent: &Agent, deleted: Option<Vec<TwinId>>, creations: u64, had_gap: bool) {
        let mut twins = agent.twins.lock();
        let before = self.creations.replace(creations);
        if before != Some(creations) {
            agent.unregistered.retry_ignored();
        }

        for (id, is_asked) in &mut twins.awaited {
            if !std::mem::replace(is_asked, true) || before != Some(creations) {
                self.unchecked.insert(id.clone());
            }
        }

        let has_gap = had_gap || deleted.is_none();
        for id in deleted.into_iter().flatten().filter(|id| *id != agent.own_id) {
            withhold(agent, &mut twins, &id);
            self.unchecked.insert(id);
        }

        // Do not check unattached twins while attaches are deferred: each check makes the node load a twin, and
        // attaches are deferred to avoid exactly that work.
        let checks_pending = !self.has_checked_pending && !agent.gateway.has_deferred_attaches();
        self.has_checked_pending |= checks_pending;
        if !has_gap && !checks_pending && before == Some(creations) {
            return;
        }

        // Check unattached twins too: a twin that moved to another site while the box was offline never attaches in the
        // new session.
        let is_unconfirmed = |id: &TwinId| checks_pending && agent.gateway.link(id) == TwinLink::Pending;
        let needs_check =
            |id: &TwinId, twin: &LocalTwin| twin.is_deleted() || twin.version > 0 && (has_gap || is_unconfirmed(id));
        let selected = twins.by_id.iter().filter(|(id, twin)| **id != agent.own_id && needs_check(id, twin));
        self.unchecked.extend(selected.map(|(id, _)| id.clone()));
    }
}

fn withhold(agent: &Agent, twins: &mut LocalTwins, id: &TwinId) {
    let Some(twin) = twins.by_id.get_mut(id) else { return };
    twin.valid_from = LocalTwin::DELETED;
    twins.unsaved.insert(id.clone());
    agent.gateway.detach(id);
    agent.gateway.forget_desired(id);
}

fn take_presence(agent: &Agent, twins: &mut LocalTwins, id: &TwinId, presence: TwinPresence) {
    let Some(twin) = twins.by_id.get_mut(id) else { return };
    let link = agent.gateway.link(id);
    let is_attached = matches!(link, TwinLink::Attached(_));
    match presence {
        // Do not detach the device again: if it has reported since the deletion, it keeps trying to attach.
        TwinPresence::Absent if twin.is_deleted() && !is_attached => {}
        TwinPresence::Absent => withhold(agent, twins, id),
        TwinPresence::Present { version, is_served } if twin.is_deleted() || is_attached && !is_served => {
            twin.valid_from = version.get();
            twins.unsaved.insert(id.clone());
            if is_attached && !is_served {
                // The attachment was to the twin's previous incarnation.
                agent.gateway.detach(id);
            }
            // Do not attach a device that is in conflict, since that would take it from the other gateway.
            if !matches!(link, TwinLink::Conflict { .. })
                && let Err(error) = agent.gateway.attach(id)
            {
                tracing::warn!(twin = %id, %error, "failed to attach the device of a recreated twin");
            }
            agent.subscriptions.notify(id);
        }
        TwinPresence::Present { .. } => {}
    }
}
