//! The queue of grains that wait for an activator. The queue outlives its activator: a failed activator is restarted
//! ([`super::supervisor`]), and continues with the same queue.
//!
//! **Invariants**
//! - Every queued grain is either taken by an activator or has its commands refused. The supervisor starts an activator
//!   if there is none.
//! - While the queue is not empty, a wake-up message is pending for the activator, or will be sent when the activator
//!   starts or the current batch of twins has been loaded. At most one wake-up is pending, however many grains wait.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use ractor::ActorRef;

use super::activator::{ActivationWorker, PendingGrain, WakeUp};
use super::owner::GrainOwner;
use crate::limits::LOAD_TWINS_MAX;

/// The queue of one activator.
pub(super) struct ActivationQueue<O: GrainOwner>(Mutex<ActivationQueueState<O>>);

struct ActivationQueueState<O> {
    activator: Option<ActorRef<WakeUp>>,
    /// Whether a wake-up is pending.
    is_woken: bool,
    /// Grains with queued commands, in the batches in which they were submitted.
    pending: VecDeque<(Arc<O>, Vec<PendingGrain>)>,
    /// Grains whose twins must be loaded, in arrival order.
    cold: VecDeque<(Arc<O>, PendingGrain)>,
    /// Whether a batch of twins is being loaded. Only one load runs at a time: concurrent loads would compete for one
    /// disk and few cores, and each would have a smaller batch.
    is_loading: bool,
    /// Whether the queue is closed, because its activator could not be restarted.
    is_closed: bool,
}

impl<O: GrainOwner> Default for ActivationQueue<O> {
    fn default() -> Self {
        Self(Mutex::new(ActivationQueueState {
            activator: None,
            is_woken: false,
            pending: VecDeque::new(),
            cold: VecDeque::new(),
            is_loading: false,
            is_closed: false,
        }))
    }
}

impl<O: GrainOwner> ActivationQueue<O> {
    /// Adds grains that have queued commands and are not assigned to a worker. If the queue is closed, refuses their
    /// commands.
    pub(super) fn push(self: &Arc<Self>, owner: Arc<O>, grains: Vec<PendingGrain>) {
        let mut state = self.0.lock();
        if state.is_closed {
            drop(state);
            return drop(ActivationWorker::new(owner, grains, Arc::clone(self)));
        }
        state.pending.push_back((owner, grains));
        state.wake();
    }

    /// Takes the oldest batch of pending grains. If more batches remain, wakes the activator again.
    pub(super) fn next_pending(self: &Arc<Self>) -> Option<ActivationWorker<O>> {
        let mut state = self.0.lock();
        let next = state.pending.pop_front();
        state.is_woken = false;
        if !state.pending.is_empty() {
            state.wake();
        }
        next.map(|(owner, grains)| ActivationWorker::new(owner, grains, Arc::clone(self)))
    }

    /// Adds grains whose twins must be loaded.
    pub(super) fn push_cold(&self, owner: &Arc<O>, grains: Vec<PendingGrain>) {
        self.0.lock().cold.extend(grains.into_iter().map(|grain| (Arc::clone(owner), grain)));
    }

    /// Takes the next batch of grains to load, all with the same owner. `None` if no grain needs loading, or a load is
    /// already running.
    pub(super) fn next_load(self: &Arc<Self>) -> Option<GrainLoadJob<O>> {
        let mut state = self.0.lock();
        if state.is_loading {
            return None;
        }
        let (owner, first) = state.cold.pop_front()?;
        let mut grains = vec![first];
        while grains.len() < LOAD_TWINS_MAX
            && state.cold.front().is_some_and(|(other, _)| Arc::ptr_eq(other, &owner))
            && let Some((_, next)) = state.cold.pop_front()
        {
            grains.push(next);
        }
        state.is_loading = true;
        drop(state);
        let under_way = GrainLoadGuard(Arc::clone(self));
        Some(GrainLoadJob { worker: ActivationWorker::new(owner, grains, Arc::clone(self)), under_way })
    }

    /// Assigns the queue to a new activator, and wakes that activator.
    pub(super) fn set_activator(&self, activator: ActorRef<WakeUp>) {
        let mut state = self.0.lock();
        state.activator = Some(activator);
        state.is_woken = false;
        state.wake();
    }

    /// Whether the queue belongs to this activator.
    pub(super) fn is_of(&self, activator: ractor::ActorId) -> bool {
        self.0.lock().activator.as_ref().is_some_and(|current| current.get_id() == activator)
    }

    /// Closes the queue permanently, and refuses all queued and future commands.
    pub(super) fn close(self: &Arc<Self>) {
        let (pending, cold) = {
            let mut state = self.0.lock();
            state.is_closed = true;
            (std::mem::take(&mut state.pending), std::mem::take(&mut state.cold))
        };
        let cold = cold.into_iter().map(|(owner, grain)| (owner, vec![grain]));
        pending
            .into_iter()
            .chain(cold)
            .for_each(|(owner, grains)| drop(ActivationWorker::new(owner, grains, Arc::clone(self))));
    }

    #[cfg(test)]
    pub(super) fn activator(&self) -> Option<ActorRef<WakeUp>> {
        self.0.lock().activator.clone()
    }
}

/// Grains whose twins are to be loaded.
pub(super) struct GrainLoadJob<O: GrainOwner> {
    pub(super) worker: ActivationWorker<O>,
    pub(super) under_way: GrainLoadGuard<O>,
}

/// Guard held while a batch of twins is being loaded. Dropping the guard, even during a panic, lets the next load
/// start.
pub(super) struct GrainLoadGuard<O: GrainOwner>(Arc<ActivationQueue<O>>);

impl<O: GrainOwner> Drop for GrainLoadGuard<O> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.is_loading = false;
        if !state.cold.is_empty() {
            state.wake();
        }
    }
}

impl<O> ActivationQueueState<O> {
    fn wake(&mut self) {
        if !self.is_woken
            && let Some(activator) = &self.activator
        {
            self.is_woken = true;
            // The send fails if the activator has died. Its replacement is woken when it starts.
            drop(activator.send_message(WakeUp));
        }
    }
}
