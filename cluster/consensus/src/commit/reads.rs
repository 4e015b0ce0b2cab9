//! The proof that a read needs: that this node still led when it was asked.
//!
//! Reads, refusals, duplicates and "not found" change nothing, so no entry of their own shows that their state was the newest. A paused or
//! cut-off old leader would answer them from the past.
//!
//! **Invariant:** such an answer leaves only after a ReadIndex round that began after the request came, in the term that its state was
//! read under, while that epoch still runs. (Not by a lease: a paused machine stops its clocks, and a voter that was restarted
//! votes again.) A sole voter needs no round, as nobody else can lead.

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

/// Answers that wait for a round.
type PendingRead = (LeaderEpoch, CommitCallback);

/// The way to the proof. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadConfirmer {
    state: Arc<ReadConfirmerState>,
    waiting: mpsc::UnboundedSender<PendingRead>,
    planted: Option<PlantedBug>,
}

#[derive(Default)]
struct ReadConfirmerState {
    /// No other replica has a vote.
    is_sole_voter: AtomicBool,
    /// Number of the running epoch; 0: none.
    epoch: AtomicU64,
    /// The Raft term of the current lead.
    term: AtomicU64,
}

impl ReadConfirmer {
    /// Starts the task that runs the rounds; it ends with `stop`.
    pub(crate) fn start(raft: Raft, planted: Option<PlantedBug>, stop: CancellationToken) -> Self {
        let (waiting, queue) = mpsc::unbounded_channel();
        let state = Arc::<ReadConfirmerState>::default();
        tokio::spawn(run(raft, Arc::clone(&state), queue, stop));
        Self { state, waiting, planted }
    }

    /// An epoch begins.
    pub(crate) fn begin(&self, epoch: LeaderEpoch, term: u64, is_sole_voter: bool) {
        self.state.is_sole_voter.store(is_sole_voter, Ordering::Release);
        self.state.term.store(term, Ordering::Release);
        self.state.epoch.store(epoch.0, Ordering::Release);
    }

    /// The epoch has ended: what was read under it is worth nothing.
    pub(crate) fn end(&self) {
        self.state.epoch.store(0, Ordering::Release);
    }

    /// Notes that this node is no longer the sole voter. Call before a voter is added: from then on another node may
    /// lead.
    pub(crate) fn no_longer_sole_voter(&self) {
        self.state.is_sole_voter.store(false, Ordering::SeqCst);
    }

    /// May a read be answered without a round?
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.state.is_sole_voter.load(Ordering::Acquire)
    }

    /// Calls `done` once it is proven that this node leads in the epoch, now or later.
    ///
    /// The queue has no bound of its own: what waits in it was admitted by bytes before.
    pub(crate) fn prove(&self, epoch: LeaderEpoch, done: CommitCallback) {
        if self.is_sole_voter() || self.planted.is_some_and(PlantedBug::skips_proof) {
            return done.tell(self.state.verdict(epoch, None));
        }
        // If the task has stopped, `done` is dropped, and the caller gets a refusal.
        drop(self.waiting.send((epoch, done)));
    }
}

impl ReadConfirmerState {
    /// `term` is the one in which a quorum answered this node as its leader.
    fn verdict(&self, epoch: LeaderEpoch, term: Option<u64>) -> Result<(), Refusal> {
        let is_current = self.epoch.load(Ordering::Acquire) == epoch.0
            && term.is_none_or(|term| self.term.load(Ordering::Acquire) == term);
        if is_current { Ok(()) } else { Err(owner_changed()) }
    }
}

/// Runs one ReadIndex round at a time, each for all reads that came before it began.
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

/// Index of an entry up to which all is committed that was acknowledged before the call.
///
/// # Errors
/// This node does not lead.
pub async fn read_index(raft: &Raft) -> io::Result<u64> {
    let round = raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(io::Error::other)?;
    Ok(round.read_log_id().log_id().index)
}
