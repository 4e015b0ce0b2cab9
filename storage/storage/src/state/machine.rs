//! Implements openraft's state machine interface on top of a group's state.

use std::fmt;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::sync::oneshot;

use super::checkpoint::CheckpointCommand;
use super::dirty::BufferOwnership;
use super::group::{GroupState, StateShared};
use super::snapshot::{SnapshotData, meta_of};
use crate::consensus::{LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::limits::BUDGET_RETRY_AFTER;

/// One group's state machine, for openraft. Each group has one state machine at a time.
pub struct StateMachine {
    group: Arc<GroupState>,
    shared: Arc<StateShared>,
    /// The last log id covered by the latest snapshot reported to openraft.
    last_snapshot: Option<LogId>,
}

impl fmt::Debug for StateMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateMachine").field("cell", &self.group.cell).finish_non_exhaustive()
    }
}

impl StateMachine {
    pub(crate) fn new(group: Arc<GroupState>, shared: Arc<StateShared>) -> Self {
        Self { group, shared, last_snapshot: None }
    }

    async fn checkpoint(&self) -> io::Result<()> {
        let (reply, done) = oneshot::channel();
        self.shared.send(CheckpointCommand::Now { reply })?;
        Ok(done.await.map_err(|_| io::Error::other("the storage is shut down"))??)
    }

    /// Waits while the dirty rows exceed this node's budget. A follower needs this, because admission checks only the
    /// leader's own budget.
    async fn wait_for_dirty_budget(&self) -> io::Result<()> {
        let budgets = &self.shared.budgets;
        let is_full = || budgets.dirty_bytes() > budgets.dirty_bytes_max();
        let mut checkpoint = pin!(self.checkpoint());
        // A checkpoint that is already running, or one between the parts of a snapshot installation, may free the
        // budget sooner.
        while is_full() {
            if let Ok(done) = tokio::time::timeout(BUDGET_RETRY_AFTER, &mut checkpoint).await {
                return done;
            }
        }
        Ok(())
    }

    /// Returns a snapshot of the group as of the last durable checkpoint. Cheap: rows are read only when the snapshot
    /// is sent.
    fn durable_snapshot(&self) -> io::Result<Option<Snapshot>> {
        let (base, prefix) = {
            // Read the checkpoint view and the key prefix under the group's lock, so that they match.
            let view = self.group.view.read();
            (Arc::clone(&self.shared.base.read()), view.prefix)
        };
        let covered = base.covered(self.group.cell.get()).map_err(io::Error::other)?;
        if covered.applied.is_none() {
            return Ok(None);
        }
        let meta = meta_of(&covered);
        Ok(Some(Snapshot { meta, snapshot: SnapshotData::of_base(self.group.cell, prefix, base, covered) }))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    /// Returns the applied state. At startup this is the durable checkpoint's state, and openraft replays the log
    /// entries after that checkpoint.
    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let view = self.group.view.read();
        Ok((view.covered.applied, view.covered.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            self.shared.failure.check()?;
            if responder.is_none() {
                self.wait_for_dirty_budget().await?;
            }
            // An entry with a responder was proposed on this node, and each of its rows has its own buffer, allocated
            // by a grain. Other entries may have been read from the log, and then their rows share one buffer.
            let buffers = if responder.is_some() { BufferOwnership::OfRows } else { BufferOwnership::OfEntry };
            let applied = self.group.apply(&entry, buffers, &self.shared);
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    /// Without `force`, builds the snapshot from the last checkpoint, and returns `None` if that checkpoint is no newer
    /// than the last snapshot. With `force`, first makes a checkpoint unless the last one covers all applied entries.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let durable = *self.group.durable.borrow();
        let applied = self.group.view.read().covered.applied;
        let made = if force && durable != applied {
            self.checkpoint().await
        } else if !force && durable <= self.last_snapshot {
            return None;
        } else {
            Ok(())
        };
        let snapshot = made.and_then(|()| self.durable_snapshot());
        if let Ok(Some(snapshot)) = &snapshot {
            self.last_snapshot = snapshot.meta.last_log_id;
        }
        let snapshot = snapshot.map(|snapshot| {
            snapshot.unwrap_or_else(|| Snapshot {
                meta: SnapshotMeta::default(),
                snapshot: SnapshotData::empty(self.group.cell),
            })
        });
        Some(SnapshotBuilder { snapshot: Some(snapshot) })
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.try_create_snapshot_builder(true).await.unwrap_or(SnapshotBuilder { snapshot: None })
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        let (reply, done) = oneshot::channel();
        let group = Arc::clone(&self.group);
        self.shared.send(CheckpointCommand::Install {
            group,
            meta: Box::new(meta.clone()),
            snapshot: Box::new(snapshot),
            reply,
        })?;
        done.await.map_err(|_| io::Error::other("the storage is shut down"))??;
        self.last_snapshot = meta.last_log_id;
        tracing::info!(index = meta.last_log_id.map(|id| id.index), "installed a snapshot from the leader");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        self.durable_snapshot()
    }
}

/// A snapshot builder that returns the snapshot chosen when the builder was created.
pub struct SnapshotBuilder {
    snapshot: Option<io::Result<Snapshot>>,
}

impl fmt::Debug for SnapshotBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotBuilder").finish_non_exhaustive()
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.snapshot.take().unwrap_or_else(|| Err(io::Error::other("a snapshot builder can be used only once")))
    }
}
