//! Activators: the actors that load twins and run the commands that could not run inline.
//!
//! A command whose twin is neither loaded nor packed, or whose grain is locked, is queued with its grain
//! ([`super::grains`]), and the grain's activator is woken. Twins are loaded in batches, since each load needs a
//! blocking task. Twins that are requested while a load is running are read together by the next load. The loading
//! thread also runs their queued commands, as one batch of turns. So loading a thousand twins from disk takes only a
//! few messages, tasks and commits.
//!
//! **Invariants**
//! - A grain with queued commands is assigned to exactly one activator or slow lane at a time, until its queue is
//!   empty. So the grain is loaded once, and its commands run in order.
//! - Every caller is answered: when a worker is dropped, for whatever reason, its remaining commands are refused.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::marker::PhantomData;
use std::sync::Arc;

use foldhash::fast::FixedState;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use twin_consensus::refusals::owner_changed;
use twin_core::grain::{Grain, TurnBatch};
use twin_core::ids::TwinId;
use twin_core::twin::Twin;

use super::activation_queue::{ActivationQueue, GrainLoadJob};
use super::loader::load_packed;
use super::owner::GrainOwner;
use super::slow_turns::{TurnMeter, is_long};
use crate::limits::{GRAIN_LOCK_WAIT_MAX, SLOW_LANES};

/// A grain with queued commands.
pub(super) struct PendingGrain {
    pub(super) twin: TwinId,
    pub(super) grain: Grain,
}

/// Message to the activator that its queue has work.
pub(super) struct WakeUp;

/// The actor that activates grains. Its state is the queue, which outlives it.
pub(super) struct GrainActivator<O>(PhantomData<fn(O)>);

impl<O> Default for GrainActivator<O> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<O: GrainOwner> Actor for GrainActivator<O> {
    type Msg = WakeUp;
    type State = Arc<ActivationQueue<O>>;
    type Arguments = Arc<ActivationQueue<O>>;

    async fn pre_start(
        &self,
        _: ActorRef<WakeUp>,
        queue: Arc<ActivationQueue<O>>,
    ) -> Result<Arc<ActivationQueue<O>>, ActorProcessingErr> {
        Ok(queue)
    }

    async fn handle(
        &self,
        _: ActorRef<WakeUp>,
        _: WakeUp,
        queue: &mut Arc<ActivationQueue<O>>,
    ) -> Result<(), ActorProcessingErr> {
        if let Some(worker) = queue.next_pending() {
            worker.run();
        }
        if let Some(GrainLoadJob { worker, under_way }) = queue.next_load() {
            // A cold read may block on the disk, so keep it off the async runtime's threads.
            tokio::task::spawn_blocking(move || {
                // The guard is dropped after the load, even if the load panics, so that the next load can start.
                let _under_way = under_way;
                worker.load();
            });
        }
        Ok(())
    }
}

/// Runs the queued commands of a batch of grains, which are assigned exclusively to this worker. Dropping the worker
/// refuses the remaining commands.
pub(super) struct ActivationWorker<O: GrainOwner> {
    owner: Arc<O>,
    grains: Vec<PendingGrain>,
    queue: Arc<ActivationQueue<O>>,
}

impl<O: GrainOwner> ActivationWorker<O> {
    pub(super) fn new(owner: Arc<O>, grains: Vec<PendingGrain>, queue: Arc<ActivationQueue<O>>) -> Self {
        Self { owner, grains, queue }
    }

    /// Runs the queued commands of the grains that are loaded, and queues the other grains for loading.
    fn run(mut self) {
        let mut cold = Vec::new();
        for pending in std::mem::take(&mut self.grains) {
            match pending.grain.lock_within(GRAIN_LOCK_WAIT_MAX).map(|grain| grain.twin().is_some()) {
                Some(true) => self.grains.push(pending),
                Some(false) => cold.push(pending),
                None => self.requeue_once_unlocked(pending),
            }
        }

        self.queue.push_cold(&self.owner, cold);
        if !self.grains.is_empty() {
            self.run_queued(Vec::new(), false);
        }
    }

    /// Waits for a locked grain on a thread that no other site needs, since a slow transaction may hold it for seconds.
    fn requeue_once_unlocked(&self, pending: PendingGrain) {
        let mut worker = Self::new(Arc::clone(&self.owner), vec![pending], Arc::clone(&self.queue));
        tokio::task::spawn_blocking(move || {
            drop(worker.grains[0].grain.lock());
            worker.queue.push(Arc::clone(&worker.owner), std::mem::take(&mut worker.grains));
        });
    }

    /// Loads the twins and runs their queued commands. Does blocking I/O.
    fn load(mut self) {
        let twins: Vec<TwinId> = self.grains.iter().map(|pending| pending.twin.clone()).collect();
        let spare_bytes = self.owner.grains().make_room(&self.owner, &twins);
        let read = load_packed(self.owner.reader(), &twins, spare_bytes);
        let mut loaded = Vec::with_capacity(twins.len());
        let mut grains = std::mem::take(&mut self.grains).into_iter();
        match read {
            Err(refusal) => grains.for_each(|pending| self.owner.grains().fail(&pending, &refusal)),
            Ok(read) => {
                for read in read {
                    let Some(pending) = grains.next() else { break };
                    match read {
                        Ok(twin) => {
                            loaded.push(twin);
                            self.grains.push(pending);
                        }
                        Err(refusal) => self.owner.grains().fail(&pending, &refusal),
                    }
                }
                self.run_queued(loaded, false);
            }
        }
    }

    /// Runs the grains' queued commands. `loaded` has the newly loaded twin of each grain, or is empty if all grains
    /// are already loaded. In a slow lane, runs at least one turn.
    fn run_queued(&mut self, loaded: Vec<Twin>, is_in_lane: bool) {
        let owner = Arc::clone(&self.owner);
        let table = owner.grains();
        let now = table.clock().wall();
        let mut turns = TurnBatch::new(&owner, now);
        let mut loaded = loaded.into_iter();
        let mut meter = TurnMeter::start();
        let mut must_run = is_in_lane;
        let mut is_slow = false;

        for pending in &self.grains {
            let guard = match loaded.next() {
                Some(twin) => pending.grain.install_twin(&*owner, twin, now),
                None => pending.grain.lock(),
            };
            let reported_bytes = guard.twin().map_or(0, Twin::reported_bytes);
            let mut waiting = table.take_waiting(pending);
            let next = || {
                meter.charge(1);
                waiting.pop_front_if(|queued| {
                    std::mem::take(&mut must_run)
                        || meter.has_time() && !is_long(&*owner, &queued.command, || reported_bytes)
                })
            };
            turns.take_all(guard, std::iter::from_fn(next));
            if !waiting.is_empty() {
                is_slow = true;
                table.put_back(pending, waiting);
            }
        }
        turns.give();
        drop(turns);

        // If grains have received more commands meanwhile, requeue these grains instead of running them again now, so
        // that other grains run first.
        let again: Vec<PendingGrain> =
            std::mem::take(&mut self.grains).into_iter().filter(|pending| table.still_waits(pending)).collect();
        if is_slow {
            self.run_in_lanes(again);
        } else if !again.is_empty() {
            self.queue.push(Arc::clone(&owner), again);
        }
    }

    /// Queues loaded grains at the end of their sites' slow lanes.
    fn run_in_lanes(&self, grains: Vec<PendingGrain>) {
        let mut by_lane: BTreeMap<usize, Vec<PendingGrain>> = BTreeMap::new();
        for pending in grains {
            let hash = FixedState::default().hash_one(pending.grain.lock().twin().and_then(Twin::site));
            by_lane.entry(hash as usize % SLOW_LANES).or_default().push(pending);
        }

        for (lane, mut grains) in by_lane {
            // Rotate the grains, so that one with an endless queue starves no other.
            grains.rotate_left(1);
            let mut worker = Self::new(Arc::clone(&self.owner), grains, Arc::clone(&self.queue));
            let lane = Arc::clone(&self.owner.grains().slow_lanes[lane]);
            tokio::spawn(async move {
                let _lane = lane.lock().await;
                drop(tokio::task::spawn_blocking(move || worker.run_queued(Vec::new(), true)).await);
            });
        }
    }
}

impl<O: GrainOwner> Drop for ActivationWorker<O> {
    fn drop(&mut self) {
        for pending in &self.grains {
            self.owner.grains().fail(pending, &owner_changed());
        }
    }
}
