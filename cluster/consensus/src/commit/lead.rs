//! Leading a group: what its host learns, and the way to the group's committer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::mpsc;
use twin_core::event::TwinEvent;
use twin_core::grain::CommitTicket;
use twin_core::refusal::Refusal;
use twin_storage::{RowChange, StorageBudgets};

use super::reads::ReadConfirmer;
use super::stall::UnknownOutcomeWatermark;
use crate::boxed_future;
use crate::refusals::{disk_full, out_of, owner_changed};

/// A resource that a change holds until it is answered, such as its share of a budget.
pub type CommitPermit = Arc<dyn Send + Sync>;

/// Hears what became of a change, or of a read.
pub type CommitCallback = twin_core::grain::CommitCompletion<CommitPermit>;

/// Numbers the periods in which this replica led with an unbroken chain. 0: none yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderEpoch(pub u64);

/// A change on its way into an entry.
pub(crate) struct Proposal {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) ticket: CommitTicket,
    pub(crate) rows: Vec<RowChange>,
    pub(crate) events: Vec<TwinEvent>,
    /// `None`: it was answered already, see [`UnknownOutcomeWatermark`].
    pub(crate) done: Option<CommitCallback>,
}

/// A request to the committer.
pub(crate) enum CommitterRequest {
    Commit(Proposal),
    /// Answered once everything given before is applied, and it is [proven](super::reads) that this node still leads.
    Confirm(LeaderEpoch, CommitCallback),
}

/// Computes on the group's state: learns when it may, and when it must forget everything.
pub trait LeadershipHooks: Send + Sync + 'static {
    /// The barrier of a new epoch is applied: state may be read and computed on, and given to the committer.
    fn begin(&self, lead: LeaderHandle);

    /// The chain is broken: throw everything computed away. Nothing of that epoch will be committed any more.
    fn end(&self, epoch: LeaderEpoch);

    /// Called when this node leads no longer, or nobody answers it: others may commit from here on.
    fn lost(&self) {}

    /// Receives committed events. Called in the order of the commits.
    fn committed(&self, events: Vec<TwinEvent>);
}

/// An epoch, and the way to commit in it.
#[derive(Clone)]
pub struct LeaderHandle {
    /// The number of this period of leadership.
    pub epoch: LeaderEpoch,
    /// The Raft term of this period of leadership.
    pub term: u64,
    pub(crate) committer: CommitterHandle,
}

impl LeaderHandle {
    /// Commits a change, of which the [`LeadershipHooks`] hears first, and then `done`.
    pub fn commit(&self, rows: Vec<RowChange>, events: Vec<TwinEvent>, done: CommitCallback) -> CommitTicket {
        self.committer.commit(self.epoch, rows, events, done)
    }

    /// Is this commit, and every one before it, applied? Of an epoch that ended the answer means nothing.
    pub fn is_applied(&self, ticket: CommitTicket) -> bool {
        ticket.0 <= self.committer.applied.load(Ordering::Acquire)
    }

    /// Commits rows that no grain computed, and waits. Refused at once where rows, log or disk have no room for them.
    #[boxed_future]
    pub async fn commit_rows(&self, rows: Vec<RowChange>) -> Result<(), Refusal> {
        let bytes = rows.iter().map(RowChange::size_bytes).sum();
        self.committer.budgets.admit(bytes).map_err(|pressure| out_of(&pressure))?;
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.commit(rows, Vec::new(), complete(sender));
        receiver.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Resolves once everything that was committed before can be read. What waits for room on the disk need not be: it is acknowledged
    /// to nobody.
    pub async fn confirmed_committed(&self) -> Result<(), Refusal> {
        match self.confirmed().await {
            Err(_) if self.is_stalled() => self.proven().await,
            confirmed => confirmed,
        }
    }

    /// Resolves once it is proven that this node leads now.
    pub async fn proven(&self) -> Result<(), Refusal> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.prove(complete(sender));
        receiver.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Refuses while entries that were answered as "not known" are not applied. To be asked by code that reads rows, computes on them and
    /// writes, behind the lock under which it does so: what wrote before it under that lock may be one of those entries.
    pub fn settled(&self) -> Result<(), Refusal> {
        if self.is_stalled() { Err(disk_full()) } else { Ok(()) }
    }

    /// Do entries wait for room on the disk that were answered already?
    pub fn is_stalled(&self) -> bool {
        self.committer.stall.is_on(CommitTicket(self.committer.applied.load(Ordering::Acquire)))
    }

    /// Notes that other nodes may lead. Call before a voter is added: from then on reads need a proof that this node
    /// leads.
    pub fn others_may_lead(&self) {
        self.committer.reads.no_longer_sole_voter();
    }

    /// Calls `done` once it is proven that this node leads now, for an answer that rests on applied state alone.
    pub fn prove(&self, done: CommitCallback) {
        self.committer.reads.prove(self.epoch, done);
    }

    /// Calls `done` once everything given before is applied, and it is proven that this node still leads.
    pub fn confirm(&self, done: CommitCallback) {
        self.committer.confirm(self.epoch, done);
    }

    /// Resolves once everything given before is applied.
    pub async fn confirmed(&self) -> Result<(), Refusal> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.confirm(complete(sender));
        receiver.await.unwrap_or_else(|_| Err(owner_changed()))
    }
}

/// The right to read rows, compute on them and write them, held by one at a time.
///
/// **Invariant:** what was read under one lead is committed under that lead, or refused: another node may have written in between.
pub struct WriteGuard<'a> {
    lead: LeaderHandle,
    _lock: tokio::sync::MutexGuard<'a, ()>,
}

impl<'a> WriteGuard<'a> {
    /// Refused while what the holder before wrote may not be applied yet.
    pub fn new(lead: LeaderHandle, lock: tokio::sync::MutexGuard<'a, ()>) -> Result<Self, Refusal> {
        lead.settled()?;
        Ok(Self { lead, _lock: lock })
    }

    /// The lead under which it reads and writes.
    pub fn lead(&self) -> &LeaderHandle {
        &self.lead
    }

    /// Commits rows that were computed from what was read since.
    #[boxed_future]
    pub async fn commit(&self, rows: Vec<RowChange>) -> Result<(), Refusal> {
        self.lead.commit_rows(rows).await
    }

    /// Resolves once what was read since is proven to be the newest.
    #[boxed_future]
    pub async fn confirm(&self) -> Result<(), Refusal> {
        self.lead.confirmed().await
    }
}

fn complete(sender: tokio::sync::oneshot::Sender<Result<(), Refusal>>) -> CommitCallback {
    CommitCallback::call(move |result| {
        // The caller may have gone.
        let _ = sender.send(result);
    })
}

/// The way to a committer.
#[derive(Clone)]
pub(crate) struct CommitterHandle {
    /// The queue, and the last ticket: tickets have the queue's order.
    pub(crate) work: Arc<Mutex<(mpsc::UnboundedSender<CommitterRequest>, CommitTicket)>>,
    /// Highest ticket that is applied.
    pub(crate) applied: Arc<AtomicU64>,
    pub(crate) stall: Arc<UnknownOutcomeWatermark>,
    pub(crate) reads: ReadConfirmer,
    pub(crate) budgets: Arc<StorageBudgets>,
}

impl CommitterHandle {
    /// The queue has no bound of its own: what waits in it was admitted by bytes before.
    fn commit(
        &self,
        epoch: LeaderEpoch,
        rows: Vec<RowChange>,
        events: Vec<TwinEvent>,
        done: CommitCallback,
    ) -> CommitTicket {
        let mut work = self.work.lock();
        work.1.0 += 1;
        let ticket = work.1;
        let refused = work.0.send(CommitterRequest::Commit(Proposal { epoch, ticket, rows, events, done: Some(done) }));
        drop(work);
        // A stopped committer drops the proposal, and `done` with it; outside the lock, as that answers.
        drop(refused);
        ticket
    }

    fn confirm(&self, epoch: LeaderEpoch, done: CommitCallback) {
        let refused = self.work.lock().0.send(CommitterRequest::Confirm(epoch, done));
        drop(refused);
    }
}
