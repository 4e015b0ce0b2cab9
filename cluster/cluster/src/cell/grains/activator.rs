//! The actors behind the grains: each loads twins, and carries out commands that could not be carried out in place.
//!
//! A command whose twin is not loaded, or whose grain is locked, waits with its grain ([`super::grains`]), and the grain's activator gets a
//! wake-up. Twins are loaded many at a time: each alone would be a task on a thread for blocking work, and what waits while others are
//! read is read with the next load, as one snapshot. Where the twins are read, the commands that wait for them are carried out as well, as
//! turns of one batch: so a thousand cold twins cost a few messages, tasks and commits, not a thousand.
//!
//! **Invariants**
//! - A grain for which commands wait is with exactly one activator, always the same one, from the first of them until none waits any more.
//!   So it is loaded once, and the commands are carried out in their order.
//! - Every caller is answered: what a worker leaves behind, whatever became of it, is refused.

use std::marker::PhantomData;
use std::sync::Arc;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use twin_consensus::refusals::owner_changed;
use twin_core::grain::{Grain, TurnBatch};
use twin_core::ids::TwinId;
use twin_core::twin::Twin;

use super::activation_queue::{ActivationQueue, GrainLoadJob};
use super::loader::load_packed;
use super::owner::GrainOwner;

/// A grain for which commands wait.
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
            // A cold read may wait for the disk: not on a thread that runs tasks.
            tokio::task::spawn_blocking(move || {
                // Dropped last, also by a panic.
                let _under_way = under_way;
                worker.load();
            });
        }
        Ok(())
    }
}

/// Carries out what waits for some grains, which no other worker has. What is left when it is dropped is refused.
pub(super) struct ActivationWorker<O: GrainOwner> {
    owner: Arc<O>,
    grains: Vec<PendingGrain>,
    queue: Arc<ActivationQueue<O>>,
}

impl<O: GrainOwner> ActivationWorker<O> {
    pub(super) fn new(owner: Arc<O>, grains: Vec<PendingGrain>, queue: Arc<ActivationQueue<O>>) -> Self {
        Self { owner, grains, queue }
    }

    /// Carries out what waits for grains that are in memory; the others are to be loaded.
    fn run(mut self) {
        let (warm, cold) = std::mem::take(&mut self.grains).into_iter().partition(|pending| pending.grain.is_loaded());
        self.grains = warm;
        self.queue.push_cold(&self.owner, cold);
        if !self.grains.is_empty() {
            self.carry_out(Vec::new());
        }
    }

    /// Reads the twins, and carries out what waits for them. Blocks.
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
                self.carry_out(loaded);
            }
        }
    }

    /// Carries out what waits for the grains. Their twins are those that were just `loaded`, or all are in memory already.
    fn carry_out(&mut self, loaded: Vec<Twin>) {
        let owner = Arc::clone(&self.owner);
        let table = owner.grains();
        let now = table.clock().wall();
        let mut turns = TurnBatch::new(&owner, now);
        let mut loaded = loaded.into_iter();
        for pending in &self.grains {
            let seat = match loaded.next() {
                Some(twin) => pending.grain.settle_in(&*owner, twin, now),
                None => pending.grain.sit(),
            };
            turns.take_all(seat, table.take_waiting(pending));
        }
        turns.give();
        drop(turns);
        // Other grains have their turn before the commands that came meanwhile.
        let again: Vec<PendingGrain> =
            std::mem::take(&mut self.grains).into_iter().filter(|pending| table.still_waits(pending)).collect();
        if !again.is_empty() {
            self.queue.push(Arc::clone(&owner), again);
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
