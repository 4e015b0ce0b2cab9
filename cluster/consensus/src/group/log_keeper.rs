//! Purges log entries that the durable checkpoint covers.
//!
//! **Invariant:** the log is never purged past the durable checkpoint of the state, because newer state exists only in
//! memory and is rebuilt from the log. openraft purges only up to its snapshot, and our snapshots are that checkpoint.
//!
//! The log is retained for lagging or offline replicas, up to a limit in bytes. Past that limit they get a snapshot,
//! and the log after the snapshot has its own limit (`kept_log.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_storage::consensus::{LogId, Raft, ReplicaId};
use twin_storage::{LogBudget, LogStore, StorageBudgets};

use super::kept_log::{LogRetention, LogRetentionInput};
use crate::boxed_future;
use crate::limits::{
    CATCH_UP_LOG_BYTES_MAX, CATCH_UP_LOG_DISK_PART, LOG_CHECK_INTERVAL, LOG_PURGE_ENTRIES,
    SNAPSHOT_REPLICA_OFFLINE_AFTER,
};
use crate::peers::GroupPeers;

/// Purges a group's log periodically, to bound its size.
pub(super) struct LogPurger {
    pub(crate) raft: Raft,
    /// The storage budgets that all groups share. Used to read the free disk space.
    pub(crate) budgets: Arc<StorageBudgets>,
    /// The budget of this group's log.
    pub(crate) log: Arc<LogBudget>,
    /// The group's log store. Used to read the sizes of its entries.
    pub(crate) store: LogStore,
    /// The group's other replicas; `None` if no other replica needs the log.
    pub(crate) peers: Option<GroupPeers>,
}

impl LogPurger {
    /// Purges the log as the `durable` checkpoint advances, until `stop` is cancelled.
    #[boxed_future]
    pub(super) async fn run(self, mut durable: watch::Receiver<Option<LogId>>, stop: CancellationToken) {
        // `None` forces a purge at the first checkpoint after a start. That checkpoint covers the previous run's log,
        // which is no longer needed, and purging it frees its cached pages.
        let mut purged: Option<u64> = None;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = durable.changed() => if changed.is_err() { return },
                // openraft purges only up to the previous snapshot, not the snapshot that was just triggered. A full
                // log accepts no writes, so no further checkpoint would trigger the purge of the remaining entries.
                // Therefore also poll while a purge is due.
                () = sleep_until(Instant::now() + LOG_CHECK_INTERVAL), if self.log.should_purge() => {}
            }

            let Some(index) = durable.borrow_and_update().as_ref().map(|log_id| log_id.index) else { continue };
            if purged.is_some_and(|purged| index < purged + LOG_PURGE_ENTRIES.get()) && !self.log.should_purge() {
                continue;
            }

            let done = match self.raft.trigger().snapshot().await {
                Ok(()) => self.purge(index).await,
                Err(fatal) => Err(fatal),
            };
            match done {
                Ok(()) => purged = Some(index),
                Err(fatal) => {
                    tracing::error!(error = %fatal, "cannot purge the log: the Raft group has stopped");
                    return;
                }
            }
        }
    }

    /// Tells openraft how far to purge, if other replicas may need the log. (Without peers, openraft purges all entries
    /// that the snapshot covers.)
    async fn purge(&self, durable: u64) -> Result<(), openraft::errors::Fatal<twin_storage::consensus::TypeConfig>> {
        let Some(peers) = &self.peers else { return Ok(()) };

        // Only the leader knows the replicas' progress. A follower may become the leader, so it assumes that the other
        // replicas need the whole log.
        let matched = self.matched();
        let has = |replica: ReplicaId| matched.as_ref().and_then(|matched| matched.get(&replica)).copied();
        let needed = matched.as_ref().map_or(0, |matched| matched.values().copied().min().unwrap_or(durable));

        let bytes = self.log.bytes();
        let room = self.budgets.disk_free_bytes().unwrap_or_default().saturating_add(bytes);
        let catch_up_bytes_max = CATCH_UP_LOG_BYTES_MAX.get().min(room / CATCH_UP_LOG_DISK_PART);
        let copied = peers.copies().lowest_index(
            |replica, installed_for| {
                let was_there = installed_for.is_some_and(|time| time > SNAPSHOT_REPLICA_OFFLINE_AFTER);
                has(replica).is_none_or(|matched| matched >= durable) || was_there && self.is_offline(replica)
            },
            |replica| has(replica).unwrap_or_default(),
        );

        let log = LogRetentionInput {
            durable,
            needed,
            copied,
            bytes: self.store.bytes_of(&(needed + 1..durable + 1)),
            excess_bytes: self.log.excess_bytes(),
            bytes_max: self.log.bytes_max(),
            catch_up_bytes_max,
        };
        let LogRetention { purge_upto, shed_below, abandons_catch_ups } = log.keep();

        if abandons_catch_ups {
            tracing::warn!(bytes, "replica cannot catch up with the log after its snapshot; sending a new snapshot");
            peers.copies().lowest_index(|_, _| true, |_| 0);
        }
        if copied.is_some() && !abandons_catch_ups {
            self.log.begin_catch_up(catch_up_bytes_max);
        } else {
            self.log.end_catch_up();
        }

        // openraft purges no further than its snapshot. A replica that was shed beyond that point would get neither
        // entries nor a snapshot.
        let snapshot = self.raft.metrics().borrow_watched().snapshot.map_or(0, |log_id| log_id.index);
        peers.shed_below(shed_below.min(snapshot));
        self.raft.trigger().purge_log(purge_upto).await
    }

    /// Whether the replica's last response to a heartbeat is older than `SNAPSHOT_REPLICA_OFFLINE_AFTER`.
    fn is_offline(&self, replica: ReplicaId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let acked = metrics.heartbeat.as_ref().and_then(|heartbeat| heartbeat.get(&replica)).and_then(Option::as_ref);
        acked.is_some_and(|acked| acked.elapsed() > SNAPSHOT_REPLICA_OFFLINE_AFTER)
    }

    /// The log index that each other replica has reached; `None` if this replica does not lead.
    fn matched(&self) -> Option<BTreeMap<ReplicaId, u64>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let others = metrics.replication.as_ref()?.iter().filter(|(replica, _)| **replica != metrics.id);
        Some(others.map(|(replica, matched)| (*replica, matched.as_ref().map_or(0, |log_id| log_id.index))).collect())
    }
}
