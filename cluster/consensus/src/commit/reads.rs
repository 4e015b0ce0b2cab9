//! Linearizable reads: confirms that this node was still the leader when a request arrived.
//!
//! Reads, refusals, duplicates and "not found" responses change nothing, so no committed entry proves that they were
//! based on current state. A paused or partitioned former leader would answer them from stale state.
//!
//! **Invariant:** such a response is sent only after a ReadIndex round that began after the request arrived. The round
//! must be in the term in which the state was read, and that leader epoch must still be running. Leader leases are not
//! used, because a paused machine's clocks stop, and a restarted voter may vote again before the lease has expired. A
//! sole voter needs no round, since no other node can become the leader.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use openraft::ReadPolicy;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use twin_core::refusal::Refusal;
use twin_storage::consensus::Raft;

use super::lead::{CommitCallback, LeaderEpoch};
use super::planted::PlantedBug;
use crate::refusals::owner_changed;

/// A read that waits for a ReadIndex round.
type PendingRead = (LeaderEpoch, CommitCallback);

/// A handle to the task that runs ReadIndex rounds. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadConfirmer {
    state: Arc<ReadConfirmerState>,
    waiting: mpsc::UnboundedSender<PendingRead>,
    planted: Option<PlantedBug>,
}

#[derive(Default)]
struct ReadConfirmerState {
    /// Whether this replica is the only voter.
    is_sole_voter: AtomicBool,
    /// The number of the current epoch; 0 if there is none.
    epoch: AtomicU64,
    /// The Raft term of the running epoch.
    term: AtomicU64,
}

impl ReadConfirmer {
    /// Starts the task that runs `ReadIndex` rounds until `stop` is cancelled.
    pub(crate) fn start(raft: Raft, planted: Option<PlantedBug>, stop: CancellationToken) -> Self {
        let (waiting, queue) = mpsc::unbounded_channel();
        let state = Arc::<ReadConfirmerState>::default();
        tokio::spawn(run(raft, Arc::clone(&state), queue, stop));
        Self { state, waiting, planted }
    }

    /// Begins a leader epoch.
    pub(crate) fn begin(&self, epoch: LeaderEpoch, term: u64, is_sole_voter: bool) {
        self.state.is_sole_voter.store(is_sole_voter, Ordering::Release);
        self.state.term.store(term, Ordering::Release);
        self.state.epoch.store(epoch.0, Ordering::Release);
    }

    /// Ends the epoch. Its reads that are still pending will be refused.
    pub(crate) fn end(&self) {
        self.state.epoch.store(0, Ordering::Release);
    }

    /// Notes that this node is no longer the sole voter. Call before a voter is added: from then on another node may
    /// lead.
    pub(crate) fn no_longer_sole_voter(&self) {
        self.state.is_sole_voter.store(false, Ordering::SeqCst);
    }

    /// Whether this replica is the only voter, so that reads need no `ReadIndex` round.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.state.is_sole_voter.load(Ordering::Acquire)
    }

    /// Confirms that this node is still the leader in `epoch`, and passes the result to `done`, either immediately or
    /// after a `ReadIndex` round.
    ///
    /// The queue is unbounded, because each request has already been admitted against a byte budget.
    pub(crate) fn prove(&self, epoch: LeaderEpoch, done: CommitCallback) {
        if self.is_sole_voter() || self.planted.is_some_and(PlantedBug::skips_proof) {
            return done.tell(self.state.verdict(epoch, None));
        }
        // If the task has stopped, `done` is dropped, and the caller gets a refusal.
        drop(self.waiting.send((epoch, done)));
    }
}

impl ReadConfirmerState {
    /// Succeeds if `epoch` is still running, and `term` is that epoch's term. `term` is the term in which a quorum
    /// confirmed this leader; `None` if no round was run, in which case only the epoch is checked.
    fn verdict(&self, epoch: LeaderEpoch, term: Option<u64>) -> Result<(), Refusal> {
        let is_current = self.epoch.load(Ordering::Acquire) == epoch.0
            && term.is_none_or(|term| self.term.load(Ordering::Acquire) == term);
        if is_current { Ok(()) } else { Err(owner_changed()) }
    }
}

/// Runs one ReadIndex round at a time. Each round confirms all reads that arrived before it began.
async fn run(
    raft: Raft,
    state: Arc<ReadConfirmerState>,
    mut queue: mpsc::UnboundedReceiver<PendingRead>,
    stop: CancellationToken,
) {
    let mut asked = Vec::new();
    loop {
        let count = tokio::select! {
            () = stop.cancelled() => return,
            count = queue.recv_many(&mut asked, usize::MAX) => count,
        };
        if count == 0 {
            return;
        }

        let led = tokio::select! {
            () = stop.cancelled() => return,
            led = raft.get_read_linearizer(ReadPolicy::ReadIndex) => led,
        };
        match led {
            Ok(round) => {
                let term = *round.read_log_id().log_id().leader_id;
                for (epoch, done) in asked.drain(..) {
                    done.tell(state.verdict(epoch, Some(term)));
                }
            }
            Err(error) => {
                tracing::info!(answers = asked.len(), "refusing reads: no quorum confirmed this node's leadership");
                tracing::debug!(%error, "failed to confirm leadership");
                for (_, done) in asked.drain(..) {
                    done.tell(Err(owner_changed()));
                }
            }
        }
    }
}

/// Runs a ReadIndex round. The returned log index covers every write that was acknowledged before the call.
///
/// # Errors
/// This node is not the leader, or could not confirm that it is.
pub async fn read_index(raft: &Raft) -> io::Result<u64> {
    let round = raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(io::Error::other)?;
    Ok(round.read_log_id().log_id().index)
}
