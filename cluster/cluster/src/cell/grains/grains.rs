//! The table of active grains and their queued commands.
//!
//! **Invariants**
//! - A grain leaves the table only when it has no running or queued command and its last commit is applied, so that the
//!   next activation reads its full state. The exceptions are a failed load, and the end of the leadership, which
//!   discards the whole table.
//! - No command overtakes another. A submitter locks a grain inline only while no commands are queued for it, and only
//!   under the lock of its shard. A grain counts as having queued commands until a worker has finished the last of them
//!   (`ActiveGrain::waiting`).

mod eviction;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use foldhash::fast::RandomState;
use indexmap::IndexMap;
use parking_lot::Mutex;
use ractor::{ActorRef, ActorRuntime, SpawnErr};
use tokio::runtime::Handle;
use twin_consensus::CommitPermit;
use twin_consensus::refusals::owner_changed;
use twin_core::clock::Clock;
use twin_core::command::TwinCommand;
use twin_core::grain::{
    Grain, GrainGuard, GrainMemory, LOCKED_GRAINS_MAX, LockedCommands, QueuedCommand, ReplyHandle, TurnBatch,
};
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::twin::Twin;
use twin_storage::GroupReader;

use super::activation_queue::ActivationQueue;
use super::activator::PendingGrain;
use super::loader::unpack;
use super::owner::GrainOwner;
use super::slow_turns::{TurnMeter, is_long};
use super::supervisor::ActivatorSupervisor;
use crate::cell::counters::ClusterCounters;
use crate::cell::twin_hash::twin_hash;
use crate::limits::{ACTIVATORS, GRAIN_SHARDS, GRAINS_FREED_INLINE_MAX, SLOW_LANES};

struct ActiveGrain {
    grain: Grain,
    /// The queued commands, in order. `Some`, even if empty, means that the grain is assigned to its activator, which
    /// may still be running the last command. Boxed, since most grains have no queued commands.
    waiting: Option<Box<QueuedCommands>>,
}

/// Commands in submission order.
#[derive(Default)]
struct QueuedCommands {
    queue: VecDeque<QueuedCommand<CommitPermit>>,
}

/// The result of trying to lock a grain.
enum TryLockOutcome {
    Taken(GrainGuard),
    /// The grain is already locked, possibly by the caller's own batch.
    Held,
    /// The twin is not active, commands are already queued for it, or the leadership has ended.
    Behind,
}

/// Grains whose command queue has just become non-empty, grouped by activator.
type PendingGrains = [Vec<PendingGrain>; ACTIVATORS];

/// One shard of the grain table.
#[derive(Default)]
struct GrainShard {
    grains: IndexMap<TwinId, ActiveGrain, RandomState>,
    /// Counts the searches for a grain to evict. Each search starts at a pseudo-random index, derived by hashing this
    /// counter.
    draws: u64,
}

/// The active grains of one owner.
pub(crate) struct GrainTable<O: GrainOwner> {
    shards: Vec<Mutex<GrainShard>>,
    active: AtomicUsize,
    memory: Arc<GrainMemory>,
    runtime: Handle,
    /// One queue per activator. Twins are assigned to queues by hash.
    queues: [Arc<ActivationQueue<O>>; ACTIVATORS],
    /// Each lane's lock is held while a blocking thread runs its turns. Sites are assigned to lanes by hash.
    pub(super) slow_lanes: Vec<Arc<tokio::sync::Mutex<()>>>,
    supervisor: ActorRef<()>,
    clock: Arc<dyn Clock>,
    counters: Arc<ClusterCounters>,
}

impl<O: GrainOwner> GrainTable<O> {
    /// Creates an empty table whose grains are charged to `memory`, and spawns its activators on `runtime`.
    pub(crate) fn new(
        memory: Arc<GrainMemory>,
        clock: Arc<dyn Clock>,
        counters: Arc<ClusterCounters>,
        runtime: &Handle,
    ) -> Result<Self, SpawnErr> {
        let _runtime = runtime.enter();
        let queues: [Arc<ActivationQueue<O>>; ACTIVATORS] = Default::default();
        let (supervisor, _) = ActorRuntime::spawn_instant(None, ActivatorSupervisor::default(), queues.to_vec())?;
        Ok(Self {
            shards: (0..GRAIN_SHARDS).map(|_| Mutex::default()).collect(),
            active: AtomicUsize::new(0),
            memory,
            runtime: runtime.clone(),
            queues,
            slow_lanes: (0..SLOW_LANES).map(|_| Arc::default()).collect(),
            supervisor,
            clock,
            counters,
        })
    }

    /// The clock of the grains and their owner.
    pub(crate) fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// The number of grains currently in memory.
    pub(crate) fn active(&self) -> usize {
        self.active.load(Ordering::Relaxed)
    }

    /// Whether the twin has a grain, loaded or still loading.
    pub(crate) fn has(&self, twin: &TwinId) -> bool {
        self.shard(twin).lock().grains.contains_key(twin)
    }

    fn shard(&self, twin: &TwinId) -> &Mutex<GrainShard> {
        &self.shards[twin_hash(twin) as usize % GRAIN_SHARDS]
    }

    #[cfg(test)]
    pub(super) fn queue_of(&self, twin: &TwinId) -> Arc<ActivationQueue<O>> {
        self.queues[twin_hash(twin) as usize / GRAIN_SHARDS % ACTIVATORS].clone()
    }

    /// Submits commands to their twins' grains, and activates the grains if necessary. A command runs inline if its
    /// grain is unlocked and has no queued commands, or if its twin is packed. Otherwise, or if the turn is
    /// [slow](super::slow_turns), it is queued for the activator. Commands for one twin run in submission order.
    ///
    /// `is_current` returns whether `owner` still owns the table. It is called under the shard's lock, so that no grain
    /// of an old owner can enter the table after the table was cleared.
    pub(crate) fn submit(
        &self,
        owner: &Arc<O>,
        is_current: impl Fn() -> bool,
        commands: impl Iterator<Item = (TwinId, TwinCommand, ReplyHandle)>,
        admission: &CommitPermit,
    ) {
        let mut turns = TurnBatch::new(owner, self.clock.wall());
        let mut locked = LockedCommands::new();
        let mut pending = PendingGrains::default();
        let mut count = 0;
        let mut meter = TurnMeter::start();
        let run_locked = |turns: &mut TurnBatch<'_, O>, locked: &mut LockedCommands, meter: &mut TurnMeter| {
            let count = locked.len();
            if count > 0 {
                turns.run_locked(locked, admission);
                meter.charge(count);
            }
        };

        for (twin, command, reply) in commands {
            count += 1;
            let hash = twin_hash(&twin) as usize;
            let shard = &self.shards[hash % GRAIN_SHARDS];
            // Lock the grain under the shard's lock. This orders the commands of one twin, and keeps the grain in the
            // table.
            let mut tried = shard.lock().try_lock(&twin, &is_current);

            if matches!(tried, TryLockOutcome::Held) && !(locked.is_empty() && turns.is_empty()) {
                // This batch may itself hold the grain's lock. Finish the batch's pending turns, and retry.
                run_locked(&mut turns, &mut locked, &mut meter);
                turns.give();
                tried = shard.lock().try_lock(&twin, &is_current);
            }
            if matches!(tried, TryLockOutcome::Behind)
                && let Some(guard) = self.activate_in_place(owner, &is_current, &twin)
            {
                tried = TryLockOutcome::Taken(guard);
                self.make_room(owner, std::slice::from_ref(&twin));
            }

            if let TryLockOutcome::Taken(guard) = tried
                && meter.has_time()
                && !is_long(&**owner, &command, || guard.twin().map_or(0, Twin::reported_bytes))
            {
                locked.push((guard, command, reply));
                // Locked commands cannot be put off any more, so collect several only after fast turns.
                if locked.len() == LOCKED_GRAINS_MAX || !meter.is_fast {
                    run_locked(&mut turns, &mut locked, &mut meter);
                }
                continue;
            }

            let queued = QueuedCommand { command, reply, admission: admission.clone() };
            let mut shard = shard.lock();
            // A refusal is sent only after the shard's lock is released.
            match self.activated(&mut shard, owner, &is_current, &twin) {
                Ok(active) => pending[hash / GRAIN_SHARDS % ACTIVATORS].extend(active.wait(twin, queued)),
                Err(refusal) => {
                    drop(shard);
                    queued.reply.send(Err(refusal));
                }
            }
        }

        run_locked(&mut turns, &mut locked, &mut meter);
        drop(turns);
        self.activate(owner, pending);
        self.counters.commands.fetch_add(count, Ordering::Relaxed);
    }

    /// Activates a packed twin on the caller's thread, and locks its grain. `None` if the twin already has a grain, is
    /// not packed, or cannot be activated inline.
    fn activate_in_place(&self, owner: &O, is_current: impl Fn() -> bool, twin: &TwinId) -> Option<GrainGuard> {
        // **Invariant:** the twin is read under the shard's lock, so no other grain for it can be activated and evicted
        // meanwhile.
        let mut shard = self.shard(twin).lock();
        if shard.grains.contains_key(twin) {
            return None;
        }
        // Closing stale method calls needs a commit, which must not happen under the shard's lock. Leave such a twin to
        // an activator.
        let loaded = unpack(owner.reader(), twin).filter(|loaded| loaded.stale_calls().is_empty())?;
        let active = self.activated(&mut shard, owner, is_current, twin).ok()?;
        Some(active.grain.install_twin(owner, loaded, self.clock.wall()))
    }

    /// Tries to lock the grains of all `twins`, which must be distinct, without waiting. On failure, no grain stays
    /// locked, and the error lists the twins that must be loaded first. That list is empty if the attempt failed only
    /// because grains were in use.
    pub(crate) fn try_lock_all<'a>(
        &self,
        twins: impl Iterator<Item = &'a TwinId>,
        is_current: impl Fn() -> bool,
    ) -> Result<Vec<GrainGuard>, Vec<TwinId>> {
        let mut guards = Vec::new();
        let mut unloaded = Vec::new();
        let mut has_all = true;

        for twin in twins {
            let mut shard = self.shard(twin).lock();
            if let TryLockOutcome::Taken(guard) = shard.try_lock(twin, &is_current) {
                guards.push(guard);
                continue;
            }
            has_all = false;
            if shard.grains.get(twin).is_none_or(|active| active.grain.is_broken()) {
                unloaded.push(twin.clone());
            }
        }

        if !has_all {
            return Err(unloaded);
        }
        self.counters.commands.fetch_add(guards.len() as u64, Ordering::Relaxed);
        Ok(guards)
    }

    /// Hands grains with queued commands to their activators.
    fn activate(&self, owner: &Arc<O>, pending: PendingGrains) {
        for (queue, grains) in self.queues.iter().zip(pending) {
            if !grains.is_empty() {
                queue.push(owner.clone(), grains);
            }
        }
    }

    /// Returns the twin's grain, first inserting a new grain into the table if necessary.
    fn activated<'a>(
        &self,
        shard: &'a mut GrainShard,
        owner: &O,
        is_current: impl Fn() -> bool,
        twin: &TwinId,
    ) -> Result<&'a mut ActiveGrain, Refusal> {
        if !is_current() {
            return Err(owner_changed());
        }
        if shard.grains.get(twin).is_none_or(|active| active.grain.is_broken()) {
            self.insert_new(shard, owner, twin)?;
        }
        shard.grains.get_mut(twin).ok_or_else(owner_changed)
    }

    /// Puts a new grain for the twin into the table.
    fn insert_new(&self, shard: &mut GrainShard, owner: &O, twin: &TwinId) -> Result<(), Refusal> {
        // A grain that panicked while running a command is broken but still in the table. Replace it only once it has
        // no queued commands and all its commits are applied, so that the new grain reads the committed state.
        if let Some(broken) = shard.grains.get(twin) {
            if !is_idle(broken, owner) {
                return Err(owner_changed());
            }
            shard.grains.swap_remove(twin);
            self.active.fetch_sub(1, Ordering::Relaxed);
        }
        ClusterCounters::count(&self.counters.activations);
        self.active.fetch_add(1, Ordering::Relaxed);
        let active = ActiveGrain { grain: Grain::new(&self.memory), waiting: None };
        shard.grains.insert(twin.clone(), active);
        Ok(())
    }

    /// Takes a grain's queued commands. Returns an empty queue if the grain has left the table, in which case its
    /// commands were already answered.
    pub(super) fn take_waiting(
        &self,
        PendingGrain { twin, grain }: &PendingGrain,
    ) -> VecDeque<QueuedCommand<CommitPermit>> {
        let mut shard = self.shard(twin).lock();
        let active = shard.grains.get_mut(twin).filter(|active| active.grain.is(grain));
        active.and_then(|active| active.waiting.as_mut()).map_or_default(|waiting| std::mem::take(&mut waiting.queue))
    }

    /// Returns commands from [`Self::take_waiting`] to the front of their grain's queue.
    pub(super) fn put_back(&self, pending: &PendingGrain, mut rest: VecDeque<QueuedCommand<CommitPermit>>) {
        let mut shard = self.shard(&pending.twin).lock();
        let active = shard.grains.get_mut(&pending.twin).filter(|active| active.grain.is(&pending.grain));
        if let Some(waiting) = active.and_then(|active| active.waiting.as_mut()) {
            rest.append(&mut waiting.queue);
            waiting.queue = rest;
        }
    }

    /// Whether more commands were queued for the grain. If not, the grain is released from its activator.
    pub(super) fn still_waits(&self, PendingGrain { twin, grain }: &PendingGrain) -> bool {
        let mut shard = self.shard(twin).lock();
        let Some(active) = shard.grains.get_mut(twin).filter(|active| active.grain.is(grain)) else { return false };
        let waits = active.waiting.as_ref().is_some_and(|waiting| !waiting.queue.is_empty());
        if !waits {
            active.waiting = None;
        }
        waits
    }

    /// Refuses a grain's queued commands, and removes the grain if it was never loaded. A loaded grain stays, since its
    /// commits may not be applied yet.
    pub(super) fn fail(&self, PendingGrain { twin, grain }: &PendingGrain, refusal: &Refusal) {
        // Read `is_loaded` before locking the shard, to avoid a deadlock: a batch that holds the grain's lock may be
        // waiting for the shard's lock.
        let is_loaded = grain.is_loaded();
        let mut shard = self.shard(twin).lock();
        let Some(active) = shard.grains.get_mut(twin).filter(|active| active.grain.is(grain)) else { return };
        let waiting = active.waiting.take();
        if !is_loaded {
            shard.grains.swap_remove(twin);
            self.active.fetch_sub(1, Ordering::Relaxed);
        }
        drop(shard);
        for queued in waiting.into_iter().flat_map(|waiting| waiting.queue) {
            queued.reply.send(Err(refusal.clone()));
        }
    }

    /// Evicts the twin's grain, if it has one. Returns `false` if the grain is in use or has unapplied commits.
    pub(crate) fn passivate(&self, owner: &O, twin: &TwinId) -> bool {
        let mut shard = self.shard(twin).lock();
        let Some(active) = shard.grains.get(twin) else { return true };
        let is_idle = is_idle(active, owner);
        let gone = if is_idle { shard.grains.swap_remove(twin) } else { None };
        drop(shard);
        if gone.is_some() {
            self.count_passivated();
        }
        is_idle
    }

    fn count_passivated(&self) {
        self.active.fetch_sub(1, Ordering::Relaxed);
        ClusterCounters::count(&self.counters.passivations);
    }

    /// Discards all grains, their queued commands, and the packed twins.
    pub(crate) fn discard_all(&self, reader: &GroupReader) {
        let mut gone = Vec::with_capacity(GRAIN_SHARDS);
        for shard in &self.shards {
            let grains = std::mem::take(&mut shard.lock().grains);
            self.active.fetch_sub(grains.len(), Ordering::Relaxed);
            gone.push(grains);
        }
        let count = reader.packed_count() + gone.iter().map(IndexMap::len).sum::<usize>();
        let gone = (gone, reader.take_packed());
        // Free a large table on another thread: freeing a million grains takes a second, and would delay the start of
        // the next leadership.
        if count > GRAINS_FREED_INLINE_MAX {
            self.runtime.spawn_blocking(move || drop(gone));
        }
    }
}

impl<O: GrainOwner> Drop for GrainTable<O> {
    fn drop(&mut self) {
        self.supervisor.stop(None);
    }
}

impl GrainShard {
    fn try_lock(&mut self, twin: &TwinId, is_current: impl Fn() -> bool) -> TryLockOutcome {
        let Some(active) = self.grains.get_mut(twin).filter(|active| active.waiting.is_none() && is_current()) else {
            return TryLockOutcome::Behind;
        };
        active.grain.try_lock().map_or(TryLockOutcome::Held, TryLockOutcome::Taken)
    }
}

impl ActiveGrain {
    /// Queues a command. If the grain is not yet assigned to its activator, returns the grain, which the caller must
    /// hand to that activator.
    fn wait(&mut self, twin: TwinId, queued: QueuedCommand<CommitPermit>) -> Option<PendingGrain> {
        let is_first = self.waiting.is_none();
        self.waiting.get_or_insert_default().queue.push_back(queued);
        is_first.then(|| PendingGrain { twin, grain: self.grain.clone() })
    }
}

/// Whether the grain is idle: it has no queued or running command, and all its commits are applied.
fn is_idle(active: &ActiveGrain, owner: &impl GrainOwner) -> bool {
    active.waiting.is_none() && active.grain.is_applied(|ticket| owner.is_applied(ticket))
}
