//! Tracks the staleness of the local replica, which can be read on any node, even without a majority.
//!
//! **Invariant:** if the staleness is `s`, the replica has every entry that was committed more than `s` ago. Staleness
//! is measured from the time this node sent a ReadIndex request. The leader responds after a quorum round that began
//! later, and the staleness is updated once the returned index is applied locally.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use twin_consensus::boxed_future;
use twin_consensus::limits::PEER_HEADER_TIMEOUT;
use twin_consensus::peers::wire::{self, PeerRequest};
use twin_consensus::read_index;
use twin_storage::consensus::Raft;

use super::role::NodeRole;
use super::route::LeaderRoute;
use crate::limits::{COPY_CHECK_INTERVAL, LEADER_SILENT_MAX};

/// The monotonic timestamps from which the local replica's staleness is computed. The fields are `None` until a leader
/// first confirms them.
#[derive(Debug, Default)]
pub(super) struct ReplicaStaleness {
    /// The replica has every entry that was committed before this time.
    caught_up_at: Mutex<Option<Duration>>,
    /// When this node sent the last ReadIndex request that a leader answered.
    answered_at: Mutex<Option<Duration>>,
}

impl LeaderRoute {
    /// An upper bound on the local replica's staleness; `None` if it has not caught up with a leader since the node
    /// started.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        if self.peers.is_none() {
            // A standalone node is the only writer.
            return Some(Duration::ZERO);
        }
        self.since(&self.replica_staleness.caught_up_at)
    }

    /// Whether a leader with a majority has responded recently. Raft alone keeps naming a dead or unreachable leader
    /// until another is elected.
    pub(crate) fn hears_leader(&self) -> bool {
        self.heard_leader_within(LEADER_SILENT_MAX)
    }

    /// Whether a leader with a majority answered a request that this node sent within the last `span`.
    pub(crate) fn heard_leader_within(&self, span: Duration) -> bool {
        self.since(&self.replica_staleness.answered_at).is_some_and(|since| since < span)
    }

    fn since(&self, at: &Mutex<Option<Duration>>) -> Option<Duration> {
        let at = *at.lock();
        at.map(|at| self.clock.monotonic().saturating_sub(at))
    }

    /// Keeps the staleness up to date until `stop` is cancelled.
    pub(crate) async fn track_staleness(self: Arc<Self>, raft: Raft, stop: CancellationToken) {
        if self.peers.is_none() {
            return;
        }

        let mut checks = interval(COPY_CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The oldest ReadIndex result that is not applied yet: the time of its request, and its index.
        let mut lacking: Option<(Duration, u64)> = None;

        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = checks.tick() => {}
            }

            let asked_at = self.clock.monotonic();
            let index = tokio::select! {
                () = stop.cancelled() => return,
                index = timeout(PEER_HEADER_TIMEOUT, self.committed_index(&raft)) => index,
            };
            match index {
                Ok(Ok(index)) => {
                    *self.replica_staleness.answered_at.lock() = Some(asked_at);
                    lacking.get_or_insert((asked_at, index));
                }
                Ok(Err(error)) => tracing::debug!(%error, "failed to check replication lag with the leader"),
                Err(_) => tracing::debug!("timed out checking replication lag with the leader"),
            }

            // Wait at most one check interval for the index to be applied, so that the leader is still polled while the
            // replica catches up.
            let Some((asked_at, index)) = lacking else { continue };
            let whole = tokio::select! {
                () = stop.cancelled() => return,
                whole = timeout(COPY_CHECK_INTERVAL, applied(&raft, index)) => whole,
            };
            if matches!(whole, Ok(Ok(()))) {
                *self.replica_staleness.caught_up_at.lock() = Some(asked_at);
                lacking = None;
            }
        }
    }

    /// Resolves once every entry that was committed before the call is applied locally.
    #[boxed_future]
    pub(crate) async fn catch_up(&self, raft: &Raft) -> io::Result<()> {
        applied(raft, self.committed_index(raft).await?).await
    }

    /// Checks whether this node can reach a leader that has a majority.
    pub(crate) async fn reaches_leader(&self, raft: &Raft) -> bool {
        self.committed_index(raft).await.is_ok()
    }

    /// Runs ReadIndex: returns an index that covers every entry committed before the call.
    #[boxed_future]
    async fn committed_index(&self, raft: &Raft) -> io::Result<u64> {
        match (self.role(), &self.peers) {
            (NodeRole::Active, _) => read_index(raft).await,
            (NodeRole::Standby { active: Some(active) }, Some(peers)) => {
                let (_open, mut answer) =
                    peers.open(active.replica, PeerRequest::ReadIndex { is_drained: self.is_drained() }).await?;
                Ok(wire::read(&mut answer).await?.ok_or(io::ErrorKind::UnexpectedEof)?)
            }
            (NodeRole::Standby { .. } | NodeRole::TakingOver, _) => {
                Err(io::Error::new(io::ErrorKind::NotConnected, "no node is active"))
            }
        }
    }
}

async fn applied(raft: &Raft, index: u64) -> io::Result<()> {
    let wait = raft.wait(None);
    wait.applied_index_at_least(Some(index), "the replica has caught up").await.map(drop).map_err(io::Error::other)
}
