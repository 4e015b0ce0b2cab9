//! The committer of a Raft group, which batches changes into entries and numbers the entries in a chain.
//!
//! Changes queue up while no further entry may be proposed, and are then batched into one entry. So batches grow with
//! the load, and a single change is proposed without delay.
//!
//! **Invariants**
//! - Changes are applied in submission order. After one fails, no later change of the chain is applied
//!   ([`super::chain`]).
//! - `done(Ok)` is called only after the entry is applied, in the same order.
//! - A change from an older [`LeaderEpoch`] is never proposed: it was computed on state that has been discarded.
//! - A read is answered only after a ReadIndex round has confirmed this node's leadership, unless it is the sole voter
//!   (`super::reads`).
//! - Every caller gets a response: dropping a request drops its `done`, which responds "unavailable".
//! - A full disk stalls the chain but does not break it: the entries keep their place in the log, and are applied once
//!   there is space. Callers learn within [`DISK_FULL_ANSWER_AFTER`] that the outcome is unknown, and grains keep
//!   computing on top of those entries. Until the entries are applied, no write is allowed that was computed *without*
//!   them ([`LeaderHandle::settled`]).

mod entry;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::impls::ProgressResponder;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use twin_backoff::Backoff;
use twin_core::event::TwinEvent;
use twin_core::grain::CommitTicket;
use twin_core::trace::Span;
use twin_storage::consensus::{CommittedLeaderId, Raft, TypeConfig};
use twin_storage::{ApplyOutcome, EntryData, LogBudget, StorageBudgets};

use super::chain::TermChain;
use super::lead::{CommitCallback, CommitterHandle, CommitterRequest, LeaderEpoch, LeaderHandle, LeadershipHooks};
use super::pace::ProposalPacer;
use super::planted::PlantedBug;
use super::reads::ReadConfirmer;
use crate::boxed_future;
use crate::counters::CommitCounters;
use crate::group::is_sole_voter;
use crate::limits::{
    COMMIT_DEADLINE, DISK_FULL_ANSWER_AFTER, ENTRIES_IN_FLIGHT_MAX, PROPOSALS_GATHERED_MAX, QUORUM_CHECK_INTERVAL,
    QUORUM_LOST_AFTER,
};
use crate::refusals::disk_full;

/// The initial backoff before a refused barrier entry is retried.
const BARRIER_PAUSE: Duration = Duration::from_millis(5);

/// The task that proposes one Raft group's entries.
pub(crate) struct Committer<H> {
    raft: Raft,
    host: Arc<H>,
    counters: Arc<CommitCounters>,
    planted: Option<PlantedBug>,
    /// The size budget of the group's log.
    log: Arc<LogBudget>,
    handle: CommitterHandle,
    epoch: LeaderEpoch,
    /// The latest chain's term, and the highest number handed out in that term.
    last: TermChain,
}

struct InFlightEntry {
    outcome: tokio::sync::oneshot::Receiver<ProposalResult>,
    deadline: tokio::time::Instant,
    /// When to check next whether a full disk is delaying the entry.
    check_at: tokio::time::Instant,
    /// The ticket of the entry's last commit.
    newest: CommitTicket,
    /// The entry's commits. A commit without a `CommitCallback` has already been answered; see [`super::stall`].
    commits: Vec<(Vec<TwinEvent>, Option<CommitCallback>)>,
    confirms: Vec<CommitCallback>,
    /// The entry's tracing span. Enabled if any of the entry's commits is traced.
    span: Span,
}

type ProposalResult = openraft::raft::ClientWriteResult<TypeConfig>;

/// Why an epoch ended.
#[derive(Debug, thiserror::Error)]
enum EpochEndReason {
    #[error("Raft entry ignored, because it does not follow the last applied entry: {0}")]
    Refused(String),
    #[error("Raft entry not accepted: {0}")]
    NotAccepted(String),
    /// This node is no longer the leader, or another term began. This is normal when nodes are restarted, and does not
    /// count as a fault.
    #[error("leadership lost: {0}")]
    LeadOver(String),
    #[error("commit timed out after {COMMIT_DEADLINE:?}")]
    Deadline,
    #[error("no response from a quorum for {QUORUM_LOST_AFTER:?}")]
    NoQuorum,
    #[error("the Raft group is shutting down on this node")]
    Stopped,
}

impl<H: LeadershipHooks> Committer<H> {
    /// Starts the committer task, which runs until `stop` is cancelled.
    pub(crate) fn start(
        raft: Raft,
        host: Arc<H>,
        (budgets, log): (Arc<StorageBudgets>, Arc<LogBudget>),
        counters: Arc<CommitCounters>,
        planted: Option<PlantedBug>,
        stop: CancellationToken,
    ) -> JoinHandle<()> {
        let (work, queue) = mpsc::unbounded_channel();
        let work = Arc::new(Mutex::new((work, CommitTicket::default())));
        let reads = ReadConfirmer::start(raft.clone(), planted, stop.clone());
        let committer = Self {
            raft,
            host,
            counters,
            planted,
            log,
            handle: CommitterHandle { work, applied: Arc::default(), stall: Arc::default(), reads, budgets },
            epoch: LeaderEpoch::default(),
            last: TermChain::behind(0, 0),
        };
        // Requests that are still queued when the task ends are dropped, which answers them with "unavailable".
        tokio::spawn(committer.run(queue, stop))
    }

    #[boxed_future]
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<CommitterRequest>, stop: CancellationToken) {
        loop {
            let chain = tokio::select! {
                () = stop.cancelled() => return,
                chain = self.lead(&mut queue) => chain,
            };

            let epoch = LeaderEpoch(self.epoch.0 + 1);
            self.epoch = epoch;
            // Every entry of earlier epochs was either applied before the barrier, or never will be.
            self.handle.stall.end();
            self.handle.reads.begin(epoch, chain.term(), is_sole_voter(&self.raft).await);
            self.host.begin(LeaderHandle { epoch, term: chain.term(), committer: self.handle.clone() });
            tracing::info!(term = chain.term(), epoch = epoch.0, "leader is ready to commit");

            let broken = self.serve(chain, &mut queue, &stop).await;
            self.handle.reads.end();
            self.host.end(epoch);
            if matches!(broken, EpochEndReason::NoQuorum | EpochEndReason::Stopped) || self.raft.as_leader().is_err() {
                self.host.lost();
            }

            if matches!(broken, EpochEndReason::Stopped) {
                return;
            }
            if matches!(broken, EpochEndReason::LeadOver(_) | EpochEndReason::NoQuorum) {
                tracing::info!(%broken, epoch = epoch.0, "this node is no longer the leader; unloading twins from memory");
                continue;
            }

            self.counters.poisonings.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(%broken, epoch = epoch.0, "a write could not be committed, so pending writes fail and their clients \
                 must retry; no acknowledged write is lost, and twins are reloaded from disk");
        }
    }

    /// Waits until this replica is the leader and its barrier is applied. Requests that arrive meanwhile belong to an
    /// older epoch and are dropped.
    #[boxed_future]
    async fn lead(&mut self, queue: &mut mpsc::UnboundedReceiver<CommitterRequest>) -> TermChain {
        // Watch the same metrics channel that `as_leader` reads. Another channel might signal a change before
        // `as_leader` sees it, and the wake-up would be lost.
        let mut metrics = self.raft.metrics();
        // After an election, Raft may refuse the first write once. It refuses writes for longer if this node is a
        // deposed leader that does not yet know its successor, hence the backoff.
        let mut pause = BARRIER_PAUSE;

        loop {
            if let Ok(leader) = self.raft.as_leader() {
                let term = leader.to_committed_leader_id().term;
                let last = if self.last.term() == term { self.last.last() } else { 0 };
                let mut chain = TermChain::behind(term, last);
                let link = chain.next_link();
                self.last = chain;

                match self.propose(EntryData::barrier(link), &leader.to_committed_leader_id()).await {
                    Ok(outcome) => match self.outcome_of_barrier(term, outcome, queue).await {
                        Some(Ok(response)) if matches!(response.data, ApplyOutcome::Applied) => return chain,
                        other => {
                            tracing::debug!(
                                term,
                                ?other,
                                "the new leader's first Raft entry was not applied; retrying"
                            );
                        }
                    },
                    Err(broken) => {
                        tracing::debug!(term, %broken, "the new leader's first Raft entry was not accepted; retrying");
                    }
                }

                tokio::time::sleep_until(tokio::time::Instant::now() + pause).await;
                pause = Backoff::new(BARRIER_PAUSE, QUORUM_CHECK_INTERVAL).after(pause);
                continue;
            }

            self.host.lost();
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { std::future::pending::<()>().await },
                dropped = queue.recv() => drop(dropped),
            }
        }
    }

    /// Waits for a barrier's outcome without a timeout, even if it is blocked by a full disk or lacks a quorum: a
    /// second barrier would only queue behind it in the log. Returns `None` if another term began or the group stopped.
    async fn outcome_of_barrier(
        &self,
        term: u64,
        mut outcome: tokio::sync::oneshot::Receiver<ProposalResult>,
        queue: &mut mpsc::UnboundedReceiver<CommitterRequest>,
    ) -> Option<ProposalResult> {
        let mut metrics = self.raft.server_metrics();
        while metrics.borrow_watched().vote.leader_id.term <= term {
            tokio::select! {
                outcome = &mut outcome => return outcome.ok(),
                changed = metrics.changed() => if changed.is_err() { return None },
                // The request belongs to an older epoch.
                Some(dropped) = queue.recv() => drop(dropped),
            }
        }
        None
    }

    async fn propose(
        &self,
        data: EntryData,
        leader: &CommittedLeaderId,
    ) -> Result<tokio::sync::oneshot::Receiver<ProposalResult>, EpochEndReason> {
        let (responder, outcome) = ProgressResponder::complete_only();
        self.raft
            .write(data)
            .with_leader(*leader)
            .responder(responder)
            .await
            .map_err(|fatal| EpochEndReason::NotAccepted(fatal.to_string()))?;
        Ok(outcome)
    }

    /// Proposes entries until the chain breaks.
    async fn serve(
        &mut self,
        mut chain: TermChain,
        queue: &mut mpsc::UnboundedReceiver<CommitterRequest>,
        stop: &CancellationToken,
    ) -> EpochEndReason {
        let Ok(leader) = self.raft.as_leader() else {
            return EpochEndReason::LeadOver("lost leadership before the first commit".into());
        };
        let leader = leader.to_committed_leader_id();

        let mut metrics = self.raft.server_metrics();
        let begun = tokio::time::Instant::now();
        let mut quorum_checks = tokio::time::interval(QUORUM_CHECK_INTERVAL);
        quorum_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut in_flight: VecDeque<InFlightEntry> = VecDeque::new();
        let mut gathered = Vec::new();
        // Requests taken from the queue and not yet put into an entry.
        let mut held: VecDeque<CommitterRequest> = VecDeque::new();
        let mut pace = ProposalPacer::default();

        loop {
            // On shutdown, finish the entries in flight and propose no more. Do not wait for entries that a full disk
            // blocks, if their callers have already been answered.
            let idle = in_flight.is_empty() || stop.is_cancelled() && self.answered_all(&in_flight);
            let is_due = pace.is_due();
            let may_propose = is_due && in_flight.len() < ENTRIES_IN_FLIGHT_MAX && !stop.is_cancelled();

            if may_propose && held.is_empty() {
                while gathered.len() < PROPOSALS_GATHERED_MAX
                    && let Ok(work) = queue.try_recv()
                {
                    gathered.push(work);
                }
                held.extend(gathered.drain(..));
            }

            if may_propose && !held.is_empty() {
                match self.propose_held(&mut held, &mut chain, &leader, &mut in_flight).await {
                    Ok(bytes) => pace.proposed(bytes, self.log.pace()),
                    Err(broken) => return broken,
                }
                continue;
            }

            let oldest = async {
                match in_flight.front_mut() {
                    Some(entry) => {
                        tokio::time::timeout_at(entry.deadline.min(entry.check_at), &mut entry.outcome).await
                    }
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                outcome = oldest => {
                    if outcome.is_err() {
                        let now = tokio::time::Instant::now();
                        let waits_for_room = self.handle.budgets.log_waits_for_room();
                        if waits_for_room {
                            while let Ok(work) = queue.try_recv() {
                                held.push_back(work);
                            }
                            self.answer_disk_full(&mut in_flight, &mut held);
                        }
                        if let Some(entry) = in_flight.front_mut() {
                            entry.check_at = now + DISK_FULL_ANSWER_AFTER;
                            if waits_for_room {
                                // A full disk is not a failure: extend the deadline until there is space.
                                entry.deadline = now + COMMIT_DEADLINE;
                            }
                            if now < entry.deadline {
                                continue;
                            }
                        }
                    }

                    let Some(entry) = in_flight.pop_front() else { continue };
                    self.counters.entries_in_flight.store(in_flight.len() as u64, Ordering::Relaxed);
                    match outcome {
                        Ok(Ok(Ok(response))) => match response.data {
                            ApplyOutcome::Applied => self.complete(entry),
                            refused @ ApplyOutcome::ChainRefused { .. } => return EpochEndReason::Refused(format!("{refused:?}")),
                        },
                        // Raft refuses an entry only if this node is not the leader.
                        Ok(Ok(Err(error))) => {
                            tracing::debug!(%error, "Raft refused an entry");
                            return EpochEndReason::LeadOver("this node is no longer the leader".into());
                        }
                        Ok(Err(_)) => return EpochEndReason::NotAccepted("the Raft group stopped".into()),
                        Err(_) => return EpochEndReason::Deadline,
                    }
                }
                changed = metrics.changed() => {
                    if changed.is_err() {
                        return EpochEndReason::NotAccepted("the Raft group stopped".into());
                    }
                    if metrics.borrow_watched().vote.leader_id.term != chain.term() {
                        return EpochEndReason::LeadOver("a new leader election started".into());
                    }
                }
                _ = quorum_checks.tick(), if !self.handle.reads.is_sole_voter() => {
                    let acked = self.raft.as_leader().ok().and_then(|leader| leader.last_quorum_acked());
                    let silent_for = acked.map_or(begun.elapsed(), |acked| acked.elapsed().min(begun.elapsed()));
                    if silent_for > QUORUM_LOST_AFTER && !is_sole_voter(&self.raft).await {
                        return EpochEndReason::NoQuorum;
                    }
                }
                () = pace.due(), if !is_due => {}
                _ = queue.recv_many(&mut gathered, PROPOSALS_GATHERED_MAX), if may_propose => {
                    held.extend(gathered.drain(..));
                }
                () = stop.cancelled(), if idle => return EpochEndReason::Stopped,
            }
        }
    }

    /// Tells all waiting callers that the disk is full, and when to retry. Their changes stay queued, unchanged and in
    /// order, because grains have computed on top of them.
    ///
    /// `held` stays bounded: while the log is blocked, no write that needs space is admitted.
    fn answer_disk_full(&self, in_flight: &mut VecDeque<InFlightEntry>, held: &mut VecDeque<CommitterRequest>) {
        let mut answered: Vec<CommitCallback> = Vec::new();
        let mut newest = CommitTicket::default();
        for entry in in_flight {
            newest = newest.max(entry.newest);
            answered.extend(entry.commits.iter_mut().filter_map(|(_, done)| done.take()));
            answered.append(&mut entry.confirms);
        }

        let mut kept = VecDeque::new();
        for work in held.drain(..) {
            match work {
                CommitterRequest::Commit(mut proposal) => {
                    newest = newest.max(proposal.ticket);
                    answered.extend(proposal.done.take());
                    kept.push_back(CommitterRequest::Commit(proposal));
                }
                CommitterRequest::Confirm(_, done) => answered.push(done),
            }
        }
        *held = kept;

        // Mark the stall before responding, so that a caller that then releases a lock and takes it again sees the
        // stall.
        if self.handle.stall.begin(newest) {
            tracing::error!("log write is blocked by a full disk; asking clients with pending commits to retry");
        }
        for done in answered {
            done.tell(Err(disk_full()));
        }
    }

    /// Whether the log is blocked by a full disk and every caller of these entries has been answered.
    fn answered_all(&self, in_flight: &VecDeque<InFlightEntry>) -> bool {
        let waits =
            |entry: &InFlightEntry| !entry.confirms.is_empty() || entry.commits.iter().any(|(_, done)| done.is_some());
        self.handle.budgets.log_waits_for_room() && !in_flight.iter().any(waits)
    }
}
