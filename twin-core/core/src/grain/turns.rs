//! Batches of turns: commands run one after another, and their changes are submitted to the owner together.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use smallvec::SmallVec;

use super::completion::{CommitCompletion, ReadyAnswer, ReadyAnswers};
use super::owner::{CommitTicket, OwningCell, TwinCommit};
use super::queued_command::QueuedCommand;
use super::reply::ReplyHandle;
use super::state::{GrainGuard, GrainState, TurnResult};
use crate::command::TwinCommand;
use crate::limits::{TURNS_BYTES_MAX, TURNS_MAX};
use crate::numbers::WallTime;
use crate::refusal::Refusal;

/// Commands whose grains are locked, and whose turns have not run yet.
pub type LockedCommands = SmallVec<(GrainGuard, TwinCommand, ReplyHandle), LOCKED_GRAINS_MAX>;

/// Maximum number of grains that a caller locks before running their commands.
pub const LOCKED_GRAINS_MAX: usize = 16;

/// A batch of turns whose changes are submitted together. A batch never blocks on a further grain's lock (it uses
/// [`Grain::try_lock`](super::Grain::try_lock)), so two batches cannot deadlock. All locks are held until the changes
/// are submitted to the owner, which keeps each twin's changes in order.
pub struct TurnBatch<'a, O: OwningCell> {
    /// The locked grains, each with whether its turn changed something.
    guards: Vec<(GrainGuard, bool)>,
    outcomes: TurnOutcomes<'a, O>,
}

impl<'a, O: OwningCell> TurnBatch<'a, O> {
    /// Creates a batch without turns.
    pub fn new(owner: &'a Arc<O>, now: WallTime) -> Self {
        Self { guards: Vec::new(), outcomes: TurnOutcomes::new(owner, now) }
    }

    /// Returns true if the batch holds no grain locks. Otherwise, a failure to lock a grain may mean that this batch
    /// already holds that lock.
    pub fn is_empty(&self) -> bool {
        self.guards.is_empty()
    }

    /// Keeps the admission permit until all commands run since the last [`TurnBatch::give`] are answered.
    pub fn hold(&mut self, admission: O::Admission) {
        self.outcomes.admissions.push(admission);
    }

    /// Runs commands whose grains are already locked, in order. All of their twins are prefetched first, so that the
    /// cache misses overlap instead of being paid one after another.
    pub fn run_locked(&mut self, locked: &mut LockedCommands, admission: &O::Admission) {
        if locked.len() > 1 {
            let twins: usize = locked.iter().map(|(guard, ..)| guard.touch()).sum();
            let documents: usize = locked.iter().map(|(guard, ..)| guard.touch_reported()).sum();
            std::hint::black_box((twins, documents));
        }
        for (guard, command, reply) in locked.drain(..) {
            if command.is_large_event() {
                self.give();
            }
            if self.is_empty() {
                self.hold(admission.clone());
            }
            self.take(guard, command, reply);
        }
    }

    /// Runs a command on the locked grain.
    pub fn take(&mut self, mut guard: GrainGuard, command: TwinCommand, reply: ReplyHandle) {
        let has_changed = self.outcomes.turn(&mut guard, command, reply);
        self.push(guard, has_changed);
    }

    /// Runs the commands that were queued for one grain, in order.
    pub fn take_all(&mut self, mut guard: GrainGuard, queued: impl IntoIterator<Item = QueuedCommand<O::Admission>>) {
        let mut has_changed = false;
        for (at, QueuedCommand { command, reply, admission }) in queued.into_iter().enumerate() {
            // Submit the earlier turns first: this turn builds on the previous turn, or is a large event that needs
            // most of a log entry for itself.
            if (at > 0 || command.is_large_event())
                && let Some(ticket) = self.give().filter(|_| has_changed)
            {
                guard.committed_as(ticket);
            }
            self.hold(admission);
            has_changed = self.outcomes.turn(&mut guard, command, reply);
        }
        self.push(guard, has_changed);
    }

    fn push(&mut self, guard: GrainGuard, has_changed: bool) {
        self.guards.push((guard, has_changed));
        if self.guards.len() >= TURNS_MAX || self.outcomes.bytes >= TURNS_BYTES_MAX {
            self.give();
        }
    }

    /// Submits the changes to the owner, and unlocks the grains. Returns the commit's ticket, if anything changed.
    pub fn give(&mut self) -> Option<CommitTicket> {
        let ticket = self.outcomes.give();
        for (mut guard, has_changed) in self.guards.drain(..) {
            if let Some(ticket) = ticket.filter(|_| has_changed) {
                guard.committed_as(ticket);
            }
        }
        ticket
    }
}

impl<O: OwningCell> Drop for TurnBatch<'_, O> {
    fn drop(&mut self) {
        self.give();
    }
}

/// The results of turns that are not yet handed to the owner.
struct TurnOutcomes<'a, O: OwningCell> {
    owner: &'a Arc<O>,
    now: WallTime,
    /// See [`TurnBatch::hold`].
    admissions: SmallVec<O::Admission, 1>,
    changes: Vec<TwinCommit>,
    /// The sum of `TwinCommit::entry_bytes` over `changes`.
    bytes: usize,
    /// Responses of the turns that changed a twin.
    changed: SmallVec<ReadyAnswer, 1>,
    /// Responses of the turns that changed nothing and depend only on applied state.
    at_rest: SmallVec<ReadyAnswer, 1>,
    /// Responses of the turns that changed nothing but depend on in-flight changes.
    in_flight: SmallVec<ReadyAnswer, 1>,
}

impl<'a, O: OwningCell> TurnOutcomes<'a, O> {
    fn new(owner: &'a Arc<O>, now: WallTime) -> Self {
        Self {
            owner,
            now,
            admissions: SmallVec::new(),
            changes: Vec::new(),
            bytes: 0,
            changed: SmallVec::new(),
            at_rest: SmallVec::new(),
            in_flight: SmallVec::new(),
        }
    }

    /// Runs one command. Returns whether it left a change for [`TurnOutcomes::give`] to submit. A delete is submitted
    /// at once instead.
    ///
    /// A step that panics breaks only its own grain; the rest of the batch continues.
    fn turn(&mut self, guard: &mut GrainState, command: TwinCommand, mut reply: ReplyHandle) -> bool {
        if let Some(waiting) = reply.span() {
            guard.describe(waiting);
            reply.begin_step("turn");
        }

        let turned = catch_unwind(AssertUnwindSafe(|| guard.turn(&**self.owner, command, self.now, reply.span())));
        let Ok(TurnResult { answer, change }) = turned else {
            let message = "internal error while running the twin's command; see the node's log".into();
            reply.send(Err(Refusal::Unavailable { message, retry_after_ms: 1000 }));
            return false;
        };

        reply.begin_step(if change.is_some() { "commit" } else { "confirm read" });
        let settled = ReadyAnswer { reply, answer };
        let Some(change) = change else {
            let rests_on_in_flight = guard.rests_on_in_flight(&**self.owner);
            if rests_on_in_flight { &mut self.in_flight } else { &mut self.at_rest }.push(settled);
            return false;
        };

        if change.delete_floor.is_some() {
            // A delete raises the version floor in the same commit, and that commit must contain no other twin's
            // changes.
            let ready = ReadyAnswers { answers: SmallVec::from([settled]), admissions: self.admissions.clone() };
            guard.committed_as(self.owner.commit(vec![change], CommitCompletion::answer(ready)));
            return false;
        }

        self.bytes += change.entry_bytes();
        self.changes.push(change);
        self.changed.push(settled);
        true
    }

    /// Submits all changes and confirmations to the owner. Returns the commit's ticket, if anything changed.
    fn give(&mut self) -> Option<CommitTicket> {
        let admissions = std::mem::take(&mut self.admissions);
        self.confirm(false, &admissions);
        self.confirm(true, &admissions);
        if self.changes.is_empty() {
            return None;
        }
        self.bytes = 0;
        let ready = ReadyAnswers { answers: std::mem::take(&mut self.changed), admissions };
        Some(self.owner.commit(std::mem::take(&mut self.changes), CommitCompletion::answer(ready)))
    }

    fn confirm(&mut self, rests_on_in_flight: bool, admissions: &SmallVec<O::Admission, 1>) {
        let answers = if rests_on_in_flight { &mut self.in_flight } else { &mut self.at_rest };
        if !answers.is_empty() {
            let ready = ReadyAnswers { answers: std::mem::take(answers), admissions: admissions.clone() };
            self.owner.confirm(rests_on_in_flight, CommitCompletion::answer(ready));
        }
    }
}
