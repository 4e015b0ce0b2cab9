//! Background deletions: of a site with all its contents, and of the twins of a removed gateway.
//!
//! The target is first marked for deletion in a committed row. A single task on the leader then deletes the target, and
//! clears the mark last.
//!
//! **Invariant:** a marked deletion continues until its mark is cleared, even if any node is killed meanwhile. Every
//! step is idempotent and works on the remaining rows, and each new leader resumes the marked deletions. Rows are
//! deleted only in the leadership period in which they were read: after a change of leader, the deletion may have
//! finished and the target may have been recreated.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use twin_consensus::boxed_future;
use twin_consensus::limits::RETRY_UNAVAILABLE_MS;
use twin_consensus::refusals::owner_changed;
use twin_consensus::{LeaderEpoch, LeaderHandle};
use twin_core::ids::{GatewayId, SiteId};
use twin_core::refusal::Refusal;

use super::sites::Sites;
use crate::registry::directory::ClosedGateGuard;
use crate::run_blocking;

/// The target of a background deletion.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RemovalTarget {
    /// A site and everything in it.
    Site(SiteId),
    /// The twins that a removed gateway was the last to serve.
    TwinsOf(GatewayId),
}

/// The deletions that are running on this node.
#[derive(Debug, Default)]
pub(crate) struct RunningDeletions {
    under_way: Mutex<HashMap<RemovalTarget, RemovalTask>>,
    /// Serializes the deletions of gateways' twins, since each reads all twins of a site.
    pub(crate) gateway_turn: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct RemovalTask {
    /// The leader epoch in which the task runs.
    epoch: LeaderEpoch,
    is_done: watch::Receiver<bool>,
}

/// Removes the deletion task of `marked` from the table, but only if the task was started in `epoch`. A task from a
/// later leader epoch is kept.
fn forget(under_way: &mut HashMap<RemovalTarget, RemovalTask>, marked: &RemovalTarget, epoch: LeaderEpoch) {
    if under_way.get(marked).is_some_and(|task| task.epoch == epoch) {
        under_way.remove(marked);
    }
}

/// A handle to a background deletion, which continues even if no caller waits for it.
#[derive(Clone, Debug)]
pub struct DeletionHandle {
    is_done: watch::Receiver<bool>,
}

impl DeletionHandle {
    /// Waits until the deletion is complete.
    ///
    /// # Errors
    /// This node no longer leads, or is stopping. The next leader resumes the deletion.
    pub async fn done(mut self) -> Result<(), Refusal> {
        self.is_done.wait_for(|done| *done).await.map(drop).map_err(|_| owner_changed())
    }
}

impl Sites {
    /// Returns a handle to the task that deletes a marked target, and starts the task if there is none.
    pub(crate) fn delete_marked(&self, lead: &LeaderHandle, marked: RemovalTarget) -> DeletionHandle {
        let mut under_way = self.cell.removals.under_way.lock();
        // Reuse a running task from the current leader epoch. A task from an earlier epoch is replaced, since it will
        // exit by itself.
        if let Some(task) = under_way.get(&marked).filter(|task| task.epoch >= lead.epoch) {
            return DeletionHandle { is_done: task.is_done.clone() };
        }

        let (done, is_done) = watch::channel(false);
        under_way.insert(marked.clone(), RemovalTask { epoch: lead.epoch, is_done: is_done.clone() });
        drop(under_way);

        let this = self.clone();
        let lead = lead.clone();
        self.cell.node.tasks.spawn(async move {
            tokio::select! {
                () = this.cell.stop.cancelled() => {}
                () = this.cell.directory.is_over(&lead) => {}
                () = this.delete_all(&lead, &marked) => {
                    tracing::info!(?marked, "finished deleting a site or a gateway's twins");
                    done.send_replace(true);
                    return;
                }
            }

            // The deletion was interrupted. The target stays marked for the next leader.
            forget(&mut this.cell.removals.under_way.lock(), &marked, lead.epoch);
        });

        DeletionHandle { is_done }
    }

    /// Deletes the target, retrying until its mark is gone, and then removes the task from the table.
    #[boxed_future]
    async fn delete_all(&self, lead: &LeaderHandle, marked: &RemovalTarget) {
        let mut refused_before = false;
        loop {
            let deleted = match marked {
                RemovalTarget::Site(site) => self.delete_site(lead, site).await,
                RemovalTarget::TwinsOf(gateway) => self.delete_twins_of(lead, gateway).await,
            };
            let refusal = {
                let mut under_way = self.cell.removals.under_way.lock();
                // Check the mark under the lock. Another request may have recreated the target, marked it again, and
                // joined this task while it was still in the table.
                match deleted.and_then(|()| self.is_marked(marked)) {
                    Ok(false) => return forget(&mut under_way, marked, lead.epoch),
                    Ok(true) => owner_changed(),
                    Err(refusal) => refusal,
                }
            };
            if !std::mem::replace(&mut refused_before, true) {
                tracing::warn!(?marked, %refusal, "deletion of a site or of a gateway's twins cannot make progress; retrying");
            }
            self.cell.pause(refusal.retry_after().unwrap_or(Duration::from_millis(RETRY_UNAVAILABLE_MS))).await;
        }
    }

    fn is_marked(&self, marked: &RemovalTarget) -> Result<bool, Refusal> {
        match marked {
            RemovalTarget::Site(site) => Ok(self.cell.directory.placed(site)?.is_some_and(|row| row.deleting)),
            RemovalTarget::TwinsOf(gateway) => self.cell.gateways.loses_twins(gateway),
        }
    }

    /// Each time this node becomes the leader, resumes the deletions that the previous leader left unfinished.
    pub(crate) async fn resume_deletions_when_leading(self) {
        let mut leads = self.cell.directory.readiness();
        loop {
            if *leads.borrow_and_update() {
                self.resume_removals().await;
            }
            // Every change of readiness wakes this task, even if one leadership immediately follows another.
            tokio::select! {
                () = self.cell.stop.cancelled() => return,
                changed = leads.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Resumes all marked deletions.
    async fn resume_removals(&self) {
        while let Ok(lead) = self.cell.directory.lead() {
            match self.all_marked().await {
                Ok(all) => {
                    for marked in all {
                        tracing::info!(?marked, "resuming the interrupted deletion of a site or of a gateway's twins");
                        self.delete_marked(&lead, marked);
                    }
                    return;
                }
                Err(refusal) => {
                    tracing::warn!(%refusal, "failed to read the pending deletions of sites and gateways; retrying");
                }
            }
            if !self.cell.pause(Duration::from_millis(RETRY_UNAVAILABLE_MS)).await {
                return;
            }
        }
    }

    async fn all_marked(&self) -> Result<Vec<RemovalTarget>, Refusal> {
        let this = self.clone();
        let read = move || {
            let sites = this.cell.directory.sites_being_deleted()?.into_iter().map(RemovalTarget::Site);
            let gateways = this.cell.gateways.pending_twin_deletions()?;
            Ok(sites.chain(gateways.into_iter().map(RemovalTarget::TwinsOf)).collect())
        };
        run_blocking(read).await
    }

    /// Recovers after a commit of a deletion mark has ended with an unknown outcome. If `closed` is given, keeps the
    /// site's gate closed until the outcome is known. Then resumes the marked deletions. Runs in the background, since
    /// the outcome may stay unknown until this node leads again.
    pub(crate) fn settle_mark(&self, closed: Option<ClosedGateGuard>) {
        let this = self.clone();
        self.cell.node.tasks.spawn(async move {
            while this.cell.directory.confirm().await.is_err() {
                if !this.cell.pause(Duration::from_millis(RETRY_UNAVAILABLE_MS)).await {
                    return;
                }
            }
            drop(closed);
            this.resume_removals().await;
        });
    }
}
