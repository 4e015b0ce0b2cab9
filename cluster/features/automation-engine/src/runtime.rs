//! Automation's state during one leadership, and its hook into the turns of twins.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::HashMap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};
use twin_automation::Admission;
use twin_automation::HOOK_NAME;
use twin_automation::SiteLookup;
use twin_automation::{
    DefinitionSet, Definitions, Environment, GatewayConnection, MailBytes, SiteTime, TwinAutomation,
};
use twin_cluster::AdmissionTerms;
use twin_cluster::FIRST_CELL;
use twin_cluster::feature::SiteProfiles;
use twin_cluster::feature::{CellHook, HookContext};
use twin_cluster::rows::encode;
use twin_consensus::refusals::owner_changed;
use twin_consensus::{CommitCallback, LeaderHandle};
use twin_core::command::{HookRequestClass, TwinCommand};
use twin_core::grain::{CommitTicket, HookEffects, HookState, TurnHook};
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::twin::HookedTurn;
use twin_core::twin::Twin;
use twin_core::value::Members;
use twin_core::view::StoredTwin;
use twin_storage::RowChange;
use twin_storage::families::{Family, RowType, twin_head};

use crate::batch::{Batch, Ledger, TurnRows};
use crate::behaviours::Behaviours;
use crate::boxes::CachedEditTokens;
use crate::keys;
use crate::limits::CONDITION_BYTES_PER_REPORTED_BYTE;
use crate::settings::{AutomationSettings, count};
use crate::zone::SiteZone;

/// Automation in a cell while this node leads it.
pub(crate) struct Runtime {
    pub(crate) context: HookContext,
    pub(crate) lead: LeaderHandle,
    pub(crate) settings: Arc<AutomationSettings>,
    /// The revision of `definitions`; zero while the cluster does not use automation.
    revision: AtomicU64,
    pub(crate) definitions: watch::Sender<Arc<Definitions>>,
    /// The node's monotonic time when the leadership began, in milliseconds.
    begun_ms: u64,
    /// For each site whose clock runs, its offset from the node's monotonic clock in milliseconds.
    clocks: RwLock<HashMap<SiteId, u64>>,
    pub(crate) ledger: Mutex<Ledger>,
    pub(crate) edit_tokens: tokio::sync::Mutex<CachedEditTokens>,
    pub(crate) signals: Signals,
    pub(crate) behaviours: Behaviours,
}

/// Notifications that wake the actors.
#[derive(Default)]
pub(crate) struct Signals {
    /// The set of jobs may have changed, for example because a sink was added or removed.
    pub(crate) jobs: Notify,
    /// A site's earliest deadline has moved to an earlier time.
    pub(crate) deadline: Notify,
    /// The stored rows have changed in ways that the ledger does not reflect.
    pub(crate) reload: Notify,
    /// Sites may need a sweep.
    pub(crate) sweep: Notify,
    /// Blocks of series may be due for deletion.
    pub(crate) expiry: Notify,
    /// A site's record has grown enough to be trimmed.
    pub(crate) record: Notify,
}

impl Runtime {
    pub(crate) fn new(context: &HookContext, lead: &LeaderHandle) -> Result<Self, Refusal> {
        let copy: Option<DefinitionSet> = keys::read(&context.reader, RowType::DEFINITIONS_COPY.prefix)?;
        let definitions = Definitions::compile(&copy.unwrap_or_default())?.with_sites(&site_lookup(context));
        let runtime = Self {
            context: context.clone(),
            lead: lead.clone(),
            settings: context.features.settings(),
            revision: definitions.revision.into(),
            definitions: watch::Sender::new(Arc::new(definitions)),
            begun_ms: context.clock.monotonic().as_millis() as u64,
            clocks: RwLock::default(),
            ledger: Mutex::default(),
            edit_tokens: tokio::sync::Mutex::default(),
            signals: Signals::default(),
            behaviours: Behaviours::default(),
        };
        runtime.refresh()?;
        Ok(runtime)
    }

    pub(crate) fn definitions(&self) -> Arc<Definitions> {
        self.definitions.borrow().clone()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Adopts the definitions in this node's copy of the registry, if they are newer.
    ///
    /// **Invariant:** a cell other than the first commits a copy of the definitions to its own log, ahead of every turn
    /// that uses them. So a new leader never has older definitions.
    pub(crate) fn refresh(&self) -> Result<(), Refusal> {
        let registry = &self.context.registry;
        if keys::read::<u64>(registry, RowType::DEFINITIONS_REVISION.prefix)?.unwrap_or(0) <= self.revision() {
            return Ok(());
        }

        let set: DefinitionSet = keys::read(registry, RowType::DEFINITIONS.prefix)?.unwrap_or_default();
        let definitions = Arc::new(Definitions::compile(&set)?.with_sites(&site_lookup(&self.context)));

        let _ledger = self.ledger.lock();
        if set.revision <= self.revision() {
            return Ok(());
        }
        if self.context.reader.cell() != FIRST_CELL {
            let copy = RowChange::put(keys::FAMILY, keys::single(&RowType::DEFINITIONS_COPY), encode(&set));
            self.lead.commit(vec![copy], Vec::new(), CommitCallback::call(|_| ()));
        }
        let before = self.definitions.send_replace(definitions.clone());
        self.revision.store(set.revision, Ordering::Release);

        if before.sinks.iter().any(|sink| definitions.sink(sink.number).is_none()) {
            self.signals.reload.notify_one();
        }
        self.signals.jobs.notify_one();
        self.signals.sweep.notify_one();
        self.signals.expiry.notify_one();
        Ok(())
    }

    /// Reads a site's clock, which resumes from its stored time. Returns `None` if the clock is not running, and no
    /// stored time can be read.
    pub(crate) fn running_time(&self, site: &SiteId) -> Option<SiteTime> {
        let ahead_ms = self.clocks.read().get(site).copied();
        if let Some(ahead_ms) = ahead_ms {
            return Some(SiteTime(self.monotonic_ms().wrapping_add(ahead_ms)));
        }
        let stored = keys::read(&self.context.reader, &keys::of_site(&RowType::SITE_CLOCK, site)).ok()??;
        Some(self.start_clock(site, stored))
    }

    /// Ends a sink's backoff after failures, so that deliveries are retried at once.
    pub(crate) fn retry_sink(&self, sink: u64) {
        if self.definitions().mail_sink().is_some_and(|mail| mail.number == sink) {
            self.settings.mail_pace.retry_now();
        }
        if let Some(queues) = self.ledger.lock().sinks.get(&sink) {
            queues.retry.notify_waiters();
        }
    }

    /// Returns a random number, or the wall clock time if the system's random source fails.
    pub(crate) fn nonce(&self) -> u64 {
        let mut bytes = [0; 8];
        self.context
            .random
            .fill(&mut bytes)
            .map_or(self.context.clock.wall().get().cast_unsigned(), |()| u64::from_be_bytes(bytes))
    }

    fn start_clock(&self, site: &SiteId, at: SiteTime) -> SiteTime {
        let now_ms = self.monotonic_ms();
        SiteTime(now_ms.wrapping_add(*self.clocks.write().entry(site.clone()).or_insert(at.0.wrapping_sub(now_ms))))
    }

    fn monotonic_ms(&self) -> u64 {
        self.context.clock.monotonic().as_millis() as u64
    }

    fn state_of<'a>(&self, turn: &mut HookedTurn<'_>, state: &'a mut HookState) -> &'a mut TwinAutomation {
        let state = state.get_or_insert_with(|| {
            // An unreadable agenda is logged and reset: it must not keep the twin from accepting reports.
            let agenda = turn.take_automation_row().and_then(|row| keys::parse(&row).ok()).unwrap_or_default();
            Box::new(TwinAutomation::new(self.definitions(), agenda))
        });
        let Some(state) = state.downcast_mut::<TwinAutomation>() else {
            unreachable!("a hook gets only its own values")
        };
        if state.revision() != self.revision() {
            state.set_definitions(self.definitions());
        }
        state
    }
}

/// Returns a lookup that reads sites' profiles from this node's copy of the registry.
pub(crate) fn site_lookup(context: &HookContext) -> SiteLookup {
    let registry = context.registry.clone();
    SiteLookup(Arc::new(move |site| {
        site.parse().ok().and_then(|site| SiteProfiles(&registry).of(&site).ok()).unwrap_or_default()
    }))
}

impl Environment for Runtime {
    fn site_time(&self, site: &SiteId) -> SiteTime {
        self.running_time(site).unwrap_or_else(|| self.start_clock(site, SiteTime::START))
    }

    fn gateway(&self, gateway: &GatewayId) -> GatewayConnection {
        let (is_connected, since) = self.context.gateway_connection(gateway);
        // A removed gateway never reconnects, so treat it as connected: the silence is then attributed to its devices.
        let is_connected = is_connected || self.context.is_gateway_removed(gateway);
        let since_ms = since.map_or(0, |since| since.as_millis() as u64).max(self.begun_ms);
        GatewayConnection { is_connected, for_ms: self.monotonic_ms().saturating_sub(since_ms) }
    }

    fn serves(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.context.serves(gateway, twin)
    }

    fn has_system_alarms(&self, site: &SiteId) -> bool {
        self.context.has_system_alarms(site)
    }

    fn utc_offset_s(&self, site: &SiteId, at: WallTime) -> Option<i32> {
        Some(SiteZone::own(&SiteProfiles(&self.context.registry).of(site).ok()?)?.offset_s(at))
    }

    fn mail_bytes(&self, site: &SiteId) -> MailBytes {
        Batch::new(self).mail_bytes(site)
    }

    fn departures_after(&self, site: &SiteId, twin: &TwinId, at: WallTime) -> Option<twin_automation::LaterDepartures> {
        Batch::new(self).departures_after(site, twin, at)
    }

    fn keeps_marks(&self) -> bool {
        self.context.has_newest_version()
    }

    fn checks_losses(&self) -> bool {
        !self.settings.skips_loss_checks
    }

    fn maps_changed_at(&self, gateway: &GatewayId) -> Option<WallTime> {
        let key = twin_head::key(&gateway.box_twin().ok()?);
        let desired = self.context.reader.get(Family::TwinDesired, &key).ok()??;
        let of_box = StoredTwin { desired: Some(&desired), ..StoredTwin::default() };
        let changed_at = |map| of_box.changed_at(SectionKind::Desired, &Path::from_keys([map])).ok()?;
        ["modbus", "mqtt", "drivers"].into_iter().filter_map(changed_at).max()
    }

    fn filter_refused(&self) {
        count(&self.settings.counters.filter_refusals, 1);
    }
}

impl TurnHook for Runtime {
    fn name(&self) -> &'static str {
        HOOK_NAME
    }

    fn is_active(&self) -> bool {
        self.revision() > 0
    }

    fn reading_cost_bytes(&self) -> usize {
        self.definitions.borrow().condition_bytes / CONDITION_BYTES_PER_REPORTED_BYTE
    }

    fn turn(&self, turn: &mut HookedTurn<'_>, command: TwinCommand, state: &mut HookState) -> Option<HookEffects> {
        // Until all nodes are known to support automation, no automation rows may be written.
        if matches!(&command, TwinCommand::Hook(request) if request.class != HookRequestClass::Read && !self.is_active())
        {
            turn.answer(Err(owner_changed()));
            return None;
        }
        let state = self.state_of(turn, state);
        let before = turn.twin().incarnation();
        let (site, effects) = state.take_turn(turn, command, self)?;
        let after = turn.twin().incarnation();
        let incarnation = after.or(before).unwrap_or_default();
        let rows = TurnRows::new(site, turn.twin().id(), incarnation, state.agenda(), effects);
        Some(HookEffects { bytes: rows.bytes(), changes: Box::new(rows) })
    }

    fn copy_state(&self, state: &HookState) -> HookState {
        let Some(state) = state.as_ref()?.downcast_ref::<TwinAutomation>() else {
            unreachable!("a hook gets only its own values")
        };
        Some(Box::new(state.clone()))
    }
}

impl CellHook for Runtime {
    fn commit(
        &self,
        effects: Vec<HookEffects>,
        commit: &mut dyn FnMut(Vec<RowChange>) -> CommitTicket,
    ) -> CommitTicket {
        let mut batch = Batch::new(self);
        for HookEffects { changes, .. } in effects {
            let Ok(rows) = changes.downcast::<TurnRows>() else { unreachable!("a hook gets only its own values") };
            // Count here rather than in the turns, since a refused transaction discards its turns.
            let counters = &self.settings.counters;
            count(&counters.rule_transitions, rows.counts.transitions);
            count(&counters.alarms_opened, rows.counts.alarms_opened);
            count(&counters.reminders_fired, rows.counts.reminders_fired);
            count(&counters.behaviour_turns, rows.counts.behaviour_turns);
            count(&counters.behaviour_failures, rows.counts.behaviour_failures);
            batch.add_turn(*rows);
        }
        batch.commit_with(commit)
    }

    fn check_write(&self, before: &Twin, after: &Twin) -> Result<(), Refusal> {
        self.definitions().check_previewed_write(before, after)
    }

    fn initial_desired(&self, twin: &TwinId, site: &SiteId, tags: &Members) -> Members {
        self.definitions().initial_values(twin, site, tags).desired
    }

    fn units(&self) -> Vec<(Path, String)> {
        self.definitions().units()
    }

    fn admission(&self, twin: &TwinId, site: &SiteId) -> Option<AdmissionTerms> {
        let Admission { pattern, twins_max, rival_sites, .. } = self.definitions().admission(twin, site)?;
        Some(AdmissionTerms { pattern, twins_max, rival_sites })
    }

    fn rival_sites(&self, twin: &TwinId, site: &SiteId) -> Vec<SiteId> {
        self.definitions().rival_sites(twin, site)
    }

    fn is_named_for(&self, twin: &TwinId, site: &SiteId) -> bool {
        self.definitions().is_named_for(twin, site)
    }

    fn follow_registry(&self) -> Result<(), Refusal> {
        self.refresh()
    }

    fn site_arriving(&self, site: &SiteId) -> Result<(), Refusal> {
        // Discard the cached clock from any earlier period in which this cell had the site. Since then, the site's
        // clock has been paused, and another cell has set deadlines by it.
        self.clocks.write().remove(site);
        self.refresh()
    }

    fn rows_installed(&self) {
        self.ledger.lock().changed_alarms = None;
        self.signals.reload.notify_one();
        self.signals.sweep.notify_one();
    }

    fn site_erased(&self, site: &SiteId) {
        let mut batch = Batch::new(self);
        for sink in batch.ledger.sinks.keys().copied().collect::<Vec<_>>() {
            batch.reload_queue(site, sink);
        }
    }

    fn settle(&self) {
        drop(self.ledger.lock());
    }
}
