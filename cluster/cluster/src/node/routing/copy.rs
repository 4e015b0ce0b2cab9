//! How old this node's own copy may be, which can be read whichever node leads, also without a majority.
//!
//! **Invariant:** the copy has everything that was committed before its age. The age counts from when the question was asked up to
//! which entry all is committed; a leader answers it after a round to a quorum that began later, and it holds once that entry is applied
//! here.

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
use crate::limits::{COPY_LOOK_INTERVAL, LEADER_SILENT_MAX};

/// The age of this node's copy as the leader last confirmed it, by the monotonic clock. The fields are `None` until it has.
#[derive(Debug, Default)]
pub(super) struct ReplicaStaleness {
    /// The time since which the copy may lack something.
    whole_at: Mutex<Option<Duration>>,
    /// When a question was asked that a leader answered.
    answered_at: Mutex<Option<Duration>>,
}

impl LeaderRoute {
    /// How old the copy may be at most; `None`: this node has not heard of a leader since it started.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        if self.peers.is_none() {
            // Nobody else writes.
            return Some(Duration::ZERO);
        }
        self.since(&self.copy_age.whole_at)
    }

    /// Did a leader with a majority answer this node lately? Raft goes on naming one that is dead or out of reach until there is another.
    pub(crate) fn hears_leader(&self) -> bool {
        self.heard_leader_within(LEADER_SILENT_MAX)
    }

    /// Did a leader with a majority answer a request that this node sent within `span`?
    pub(crate) fn heard_leader_within(&self, span: Duration) -> bool {
        self.since(&self.copy_age.answered_at).is_some_and(|since| since < span)
    }

    fn since(&self, at: &Mutex<Option<Duration>>) -> Option<Duration> {
        let at = *at.lock();
        at.map(|at| self.clock.monotonic().saturating_sub(at))
    }

    /// Keeps the age up to date while the cluster runs.
    pub(crate) async fn keep_copy_age(self: Arc<Self>, raft: Raft, stop: CancellationToken) {
        if self.peers.is_none() {
            return;
        }
        let mut looks = interval(COPY_LOOK_INTERVAL);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Up to which entry the copy has to be whole, and since when it may lack what follows.
        let mut lacking: Option<(Duration, u64)> = None;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = looks.tick() => {}
            }
            let asked_at = self.clock.monotonic();
            let index = tokio::select! {
                () = stop.cancelled() => return,
                index = timeout(PEER_HEADER_TIMEOUT, self.committed_index(&raft)) => index,
            };
            match index {
                Ok(Ok(index)) => {
                    *self.copy_age.answered_at.lock() = Some(asked_at);
                    lacking.get_or_insert((asked_at, index));
                }
                Ok(Err(error)) => tracing::debug!(%error, "failed to check replication lag with the leader"),
                Err(_) => tracing::debug!("timed out checking replication lag with the leader"),
            }
            // The leader is asked again while the copy catches up.
            let Some((asked_at, index)) = lacking else { continue };
            let whole = tokio::select! {
                () = stop.cancelled() => return,
                whole = timeout(COPY_LOOK_INTERVAL, applied(&raft, index)) => whole,
            };
            if matches!(whole, Ok(Ok(()))) {
                *self.copy_age.whole_at.lock() = Some(asked_at);
                lacking = None;
            }
        }
    }

    /// Resolves once all is applied here that was committed before the call.
    #[boxed_future]
    pub(crate) async fn catch_up(&self, raft: &Raft) -> io::Result<()> {
        applied(raft, self.committed_index(raft).await?).await
    }

    /// Does a leader with a majority answer this node?
    pub(crate) async fn reaches_leader(&self, raft: &Raft) -> bool {
        self.committed_index(raft).await.is_ok()
    }

    /// Index of an entry up to which all is committed that was committed before the call.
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
