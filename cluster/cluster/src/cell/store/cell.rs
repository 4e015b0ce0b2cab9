//! [`CellStore`], the twin store of one cell: its state, and what happens when this node gains or loses the leadership.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};
use twin_consensus::refusals::owner_changed;
use twin_consensus::{CommitCallback, LeaderEpoch, LeaderHandle, LeadershipHooks};
use twin_core::event::{EventNo, TwinEvent};
use twin_core::grain::OwningCell as _;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{Floor, OwnerClock};
use twin_core::once::OwnerTime;
use twin_core::refusal::Refusal;
use twin_core::trace::{CELL, Span};
use twin_storage::families::home_slot::HomeSlot;
use twin_storage::families::{Family, cell as cell_family, home_slot};
use twin_storage::{GroupReader, RowChange, StorageBudgets};
use twin_transports::credit::NodeLoad;

use super::admission::AdmissionControl;
use super::histories::HistoryWriteCache;
use super::kept_events::EventRetention;
use super::leadership::CellLeadership;
use super::slots::{HomeSlotRow, VersionFloors};
use crate::cell::counters::ClusterCounters;
use crate::cell::events::replay::{EventPredicate, EventReplay, EventReplayer};
use crate::cell::events::{EventBroadcaster, EventId, EventSubscription, ReportSelection, StreamResetReason};
use crate::cell::grains::{GrainOwner, GrainTable};
use crate::feature::{CellHooks, HookContext};
use crate::limits::{GRAIN_POLL_INTERVAL, REPLAYS_READ_MAX};
use crate::refusals::unreadable;
use crate::registry::directory::{CellDirectory, CellRow};
use crate::rows::{decode, encode};
use crate::thread_safe::thread_safe;

thread_safe! {
    /// The twin store of one cell on this node: admission control, the grain table, version floors and stored events.
    ///
    /// Despite its name, this is not the whole cell. It is the `store` field of `CellReplica`, which callers reach
    /// through `CellHandle`. The replica also holds the Raft group, the directory and the gateway sessions. The store
    /// persists across changes of leader; the state of one leadership period is in a [`CellLeadership`].
    pub(crate) struct CellStore {
        me: Weak<Self>,
        pub(super) reader: GroupReader,
        /// The number of the current leadership epoch; 0 if this node does not lead. An atomic, since it is checked
        /// under the grain table's locks.
        epoch: AtomicU64,
        term: AtomicU64,
        pub(super) leadership: RwLock<Option<Arc<CellLeadership>>>,
        /// The directory of the sites that the cell serves.
        pub(super) directory: OnceLock<Arc<CellDirectory>>,
        hook_context: OnceLock<HookContext>,
        pub(super) grains: GrainTable<CellLeadership>,
        pub(super) floors: VersionFloors,
        pub(super) kept_events: Arc<EventRetention>,
        replays: EventReplayer,
        pub(super) observers: Arc<EventBroadcaster>,
        pub(super) admission: Arc<AdmissionControl>,
        pub(super) budgets: Arc<StorageBudgets>,
        pub(super) counters: Arc<ClusterCounters>,
        pub(crate) runtime: Handle,
        ready: tokio::sync::watch::Sender<bool>,
    }
}

impl CellStore {
    /// Creates the twin store of a node that does not lead the cell yet. The store retains up to
    /// `kept_events_bytes_max` bytes of events for reconnecting observers.
    pub(crate) fn new(
        reader: GroupReader,
        runtime: &Handle,
        grains: GrainTable<CellLeadership>,
        (observers, kept_events_bytes_max): (Arc<EventBroadcaster>, u64),
        admission: Arc<AdmissionControl>,
        budgets: Arc<StorageBudgets>,
        counters: Arc<ClusterCounters>,
    ) -> Arc<Self> {
        let replays = EventReplayer {
            reader: reader.clone(),
            observers: observers.clone(),
            runtime: runtime.clone(),
            permits: Arc::new(Semaphore::new(REPLAYS_READ_MAX)),
        };

        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            reader,
            epoch: AtomicU64::default(),
            term: AtomicU64::default(),
            leadership: RwLock::new(None),
            directory: OnceLock::new(),
            hook_context: OnceLock::new(),
            grains,
            floors: VersionFloors::default(),
            kept_events: Arc::new(EventRetention::new(kept_events_bytes_max)),
            replays,
            observers,
            admission,
            budgets,
            counters,
            runtime: runtime.clone(),
            ready: tokio::sync::watch::Sender::new(false),
        })
    }

    /// The table of grains.
    pub(crate) fn grains(&self) -> &GrainTable<CellLeadership> {
        &self.grains
    }

    /// The version floor of this id's home slot. A new twin's versions start above it.
    pub(crate) fn floor(&self, twin: &TwinId) -> Floor {
        self.floors.of(twin)
    }

    /// Raises the version floor of this id's home slot, in memory only.
    pub(crate) fn raise_floor(&self, twin: &TwinId, at_least: Floor) {
        self.floors.raise(twin, at_least, |_, _| ());
    }

    /// Sets the directory of the cell's sites. Called once, before the cell has a leader.
    pub(crate) fn set_directory(&self, directory: Arc<CellDirectory>) {
        let _ = self.directory.set(directory);
    }

    /// Sets the context from which hooks are created each time this node becomes the leader. Called once, before the
    /// cell has a leader.
    pub(crate) fn set_hook_context(&self, context: HookContext) {
        let _ = self.hook_context.set(context);
    }

    /// The hooks of the current leadership; empty if this node does not lead.
    pub(crate) fn hooks(&self) -> CellHooks {
        self.leadership.read().as_ref().map_or_default(|leadership| leadership.hooks.clone())
    }

    /// Returns a refusal if the site is sealed, that is, closed for a move between cells.
    pub(crate) fn serves(&self, site: &SiteId) -> Result<(), Refusal> {
        self.directory.get().map_or(Ok(()), |directory| directory.sealed.check(site))
    }

    /// Evicts the grains of these twins, waiting until each is idle and its commits are applied. Later commands then
    /// load the twins from their current rows.
    pub(crate) async fn passivate(&self, lead: &LeaderHandle, twins: &[TwinId]) -> Result<(), Refusal> {
        for twin in twins {
            while !self.is_passive(lead, twin)? {
                sleep_until(Instant::now() + GRAIN_POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    fn is_passive(&self, lead: &LeaderHandle, twin: &TwinId) -> Result<bool, Refusal> {
        let leadership = self.leadership.read().clone();
        let leadership = leadership.filter(|now| now.lead.epoch == lead.epoch).ok_or_else(owner_changed)?;
        Ok(self.grains.passivate(&leadership, twin))
    }

    /// Returns the home slots whose version floor or lowest valid claim number has been raised above the default.
    pub(crate) fn home_slots(&self) -> Vec<(HomeSlot, HomeSlotRow)> {
        self.floors.all()
    }

    /// Raises the version floors and lowest valid claim numbers of these home slots to at least the given values, and
    /// commits the slots' rows.
    pub(crate) async fn raise_slots(
        &self,
        lead: &LeaderHandle,
        at_least: &[(HomeSlot, HomeSlotRow)],
    ) -> Result<(), Refusal> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.floors.raise_all(at_least, |raised| {
            let put = |(slot, row): (HomeSlot, HomeSlotRow)| {
                RowChange::put(Family::HomeSlot, home_slot::key(slot), encode(&row))
            };
            let done = CommitCallback::call(move |raised| drop(sender.send(raised)));
            lead.commit(raised.into_iter().map(put).collect(), Vec::new(), done)
        });
        receiver.await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Calls `give`, which submits a command that may create the twin. If claim `number` is void, returns `None`
    /// without calling `give`.
    pub(crate) fn by_claim<T>(&self, twin: &TwinId, number: u64, give: impl FnOnce() -> T) -> Option<T> {
        self.floors.by_claim(twin, number, give)
    }

    /// Voids the claims on these ids up to the given claim numbers, and commits the change so that later leaders see
    /// it. This also voids older claims on other ids in the same home slots; those claims are then requested again.
    pub(crate) async fn void_claims(&self, lead: &LeaderHandle, void: &[(TwinId, u64)]) -> Result<(), Refusal> {
        let raised = self.floors.void_claims(void);
        self.raise_slots(lead, &raised).await
    }

    /// The number of bytes currently admitted.
    pub(crate) fn admitted_bytes(&self) -> usize {
        self.admission.admitted_bytes()
    }

    /// Returns the size of the admission budget, and the fill level of the fullest budget that [`Self::submit_all`]
    /// checks.
    pub(crate) fn load(&self) -> NodeLoad {
        let (budget_bytes, admitted_permille) = self.admission.load();
        NodeLoad { budget_bytes, fill_permille: admitted_permille.max(self.budgets.fill_permille()) }
    }

    /// Bytes of events stored for observers; 0 unless this node leads.
    pub(crate) fn kept_event_bytes(&self) -> u64 {
        self.kept_events.bytes()
    }

    /// Subscribes an observer. All device events and alarms that are committed from then on are stored for it.
    pub(crate) async fn observe(
        &self,
        after: Option<Result<EventId, StreamResetReason>>,
        life: u64,
        reports: &ReportSelection,
    ) -> EventSubscription {
        loop {
            let epoch = self.kept_events.keep().await;
            let observation = self.observers.observe(after, life, reports);
            // Retry if a new leader epoch began meanwhile, since the new epoch may not be storing events yet. If an
            // epoch begins after this check, it ends the subscription.
            if self.kept_events.epoch() == epoch {
                return observation;
            }
        }
    }

    /// Replays the stored events after `after`, or all stored events if `after` is `None`.
    pub(crate) fn replay(&self, after: Option<EventNo>, wants: EventPredicate) -> EventReplay {
        EventReplay::new(self.replays.clone(), after, wants)
    }

    /// The reader for the cell's committed rows.
    pub(crate) fn reader(&self) -> &GroupReader {
        &self.reader
    }

    /// The Raft term of the current leadership epoch, or of the last one.
    pub(crate) fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// Subscribes to whether this node leads and can run commands.
    pub(crate) fn readiness(&self) -> tokio::sync::watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Returns the current tracing span, tagged with this cell's name.
    pub(crate) fn current_span(&self) -> Span {
        let span = Span::current();
        if span.is_enabled()
            && let Some(Ok(name)) = self.directory.get().map(|own| own.registry().name_of_cell(self.reader.cell()))
        {
            span.set(CELL, name);
        }
        span
    }

    /// Evicts grains and packed twins to free this cell's share of the memory by which the node exceeds its budget.
    pub(crate) async fn trim_grains(&self) {
        let leadership = self.leadership.read().clone();
        if leadership.is_none() && self.reader.packed_count() > 0 {
            // A twin load that finished after this node lost the leadership may have left packed twins in memory.
            drop(self.reader.take_packed());
        }
        if let Some(leadership) = leadership.filter(|leadership| self.grains.needs_trim(leadership)) {
            // The task fails only if it panics or the runtime shuts down.
            drop(tokio::task::spawn_blocking(move || GrainOwner::grains(&*leadership).trim(&leadership)).await);
        }
    }

    pub(super) fn is_current(&self, epoch: LeaderEpoch) -> bool {
        self.epoch.load(Ordering::Acquire) == epoch.0
    }

    pub(crate) fn lead(&self) -> Result<LeaderHandle, Refusal> {
        self.leadership.read().as_ref().map(|leadership| leadership.lead.clone()).ok_or_else(owner_changed)
    }

    /// Reads the monotonic clock of the current leadership. Refused if this node does not lead.
    pub(crate) fn time(&self) -> Result<OwnerTime, Refusal> {
        self.leadership.read().as_ref().map(|leadership| leadership.time()).ok_or_else(owner_changed)
    }

    /// Resolves once everything submitted before the call is applied. Refused while the log is stalled by a full disk.
    pub(crate) async fn confirm(&self) -> Result<(), Refusal> {
        self.lead()?.confirmed().await
    }

    /// A read barrier: resolves once this node can read everything that was committed before the call.
    pub(crate) async fn confirm_committed(&self) -> Result<(), Refusal> {
        self.lead()?.confirmed_committed().await
    }
}

impl CellStore {
    /// The cell's lineage according to the local replica; 1 if the cell has no row yet.
    pub(super) fn lineage(&self) -> Result<u64, Refusal> {
        let row = self.reader.get(Family::Cell, &cell_family::key(self.reader.cell()));
        let row = row.map_err(|error| unreadable("the cell", error))?;
        let row: Option<CellRow> =
            row.map(|row| decode("cell", &row)).transpose().map_err(|error| unreadable("the cell", error))?;
        Ok(row.map_or(1, |row| row.lineage))
    }

    fn committed_floors(&self) -> Result<Vec<(HomeSlot, HomeSlotRow)>, Refusal> {
        let slots = usize::from(home_slot::HOME_SLOTS);
        let scan = self
            .reader
            .scan(Family::HomeSlot, &[], None, slots)
            .map_err(|error| unreadable("the last versions of deleted twins", error))?;
        scan.rows
            .iter()
            .map(|(key, value)| {
                let slot =
                    home_slot::decode(key).map_err(|error| unreadable("a deleted twin's last version", error))?;
                let row: HomeSlotRow =
                    decode("home slot", value).map_err(|error| unreadable("a deleted twin's last version", error))?;
                Ok((slot, row))
            })
            .collect()
    }
}

impl LeadershipHooks for CellStore {
    fn begin(&self, lead: LeaderHandle) {
        let hooks = || self.hook_context.get().map_or(Ok(CellHooks::default()), |context| context.hooks(&lead));
        let (floors, lineage, hooks) =
            match self.committed_floors().and_then(|floors| Ok((floors, self.lineage()?, hooks()?))) {
                Ok(read) => read,
                Err(refusal) => {
                    // Do not start serving without the version floors, since a recreated twin could then reuse old
                    // versions.
                    tracing::error!(%refusal, "failed to load the data of a cell (Raft group) on this node");
                    return;
                }
            };

        self.floors.load(floors);
        let Some(cell) = self.me.upgrade() else { return };

        // The order matters: `kept_events` must enter the new epoch first, so that `observers.begin` ends every
        // subscription that saw the previous epoch.
        let before = self.kept_events.begin(&lead, &self.reader);
        self.observers.begin(before);
        self.observe_if_new(&lead);

        let kept = self.kept_events.clone();
        let observers = self.observers.clone();
        self.runtime.spawn(kept.enforce_limits(self.reader.clone(), lead.clone(), observers));

        self.term.store(lead.term, Ordering::Relaxed);
        self.epoch.store(lead.epoch.0, Ordering::Release);
        let begun = self.grains.clock().monotonic();
        let clock = OwnerClock { cell: self.reader.cell(), lineage, term: lead.term };
        let histories = HistoryWriteCache::default();
        *self.leadership.write() = Some(Arc::new(CellLeadership { cell, lead, clock, begun, histories, hooks }));
        self.ready.send_replace(true);
    }

    fn end(&self, _: LeaderEpoch) {
        self.ready.send_replace(false);
        // Clear the epoch first, so that no grain of the old epoch can be added after the table is emptied.
        self.epoch.store(0, Ordering::Release);
        *self.leadership.write() = None;
        self.kept_events.end();
        self.grains.discard_all(&self.reader);
    }

    fn committed(&self, events: Vec<TwinEvent>) {
        self.observers.notify(events);
    }
}
