//! A grain's state, and the lock that a turn holds on it.

use std::sync::Arc;

use parking_lot::{ArcMutexGuard, Mutex, RawMutex};

use super::completion::CommitCompletion;
use super::hook::HookState;
use super::memory::{GrainMemory, MemoryCharge};
use super::owner::{CommitTicket, OwningCell, TwinCommit};
use crate::command::{CommandAnswer, MethodCallOutcome, TwinCommand};
use crate::credentials::CredentialRegistration;
use crate::later_writes::OpenChanges;
use crate::limits::{GRAIN_OVERHEAD_BYTES, HOOK_STATE_BYTES};
use crate::numbers::{CallNo, Floor, WallTime};
use crate::refusal::Refusal;
use crate::trace::{SITE, Span, TWIN, delivery};
use crate::twin::{HookedTurn, StepContext, Twin};

/// An active twin, shared by all callers that send it commands. Cheap to clone.
#[derive(Clone)]
pub struct Grain(Arc<Mutex<GrainState>>);

/// An owned guard of a grain's lock, which does not borrow the grain.
pub type GrainGuard = ArcMutexGuard<RawMutex, GrainState>;

/// An active grain's state: the loaded twin and its latest commit.
pub struct GrainState {
    /// The twin; `None` until it is loaded.
    twin: Option<Twin>,
    /// The ticket of the last commit that this grain submitted.
    newest: CommitTicket,
    /// The credentials that this grain last submitted for commit. Until that commit is applied, they are newer than the
    /// stored row.
    registered: Option<Box<CredentialRegistration>>,
    /// One state for each of the owner's hooks; empty until a hook takes part in a turn.
    hook_states: Box<[HookState]>,
    /// Set while a step runs. If it is still set after the step, the step panicked and the in-memory twin cannot be
    /// trusted.
    is_broken: bool,
    charge: MemoryCharge,
}

/// The result of a turn: the answer and any change.
pub(super) struct TurnResult {
    pub(super) answer: Result<CommandAnswer, Refusal>,
    pub(super) change: Option<TwinCommit>,
}

impl Grain {
    /// Creates a grain whose twin is not loaded yet. From its first turn on, the grain's size counts against the budget
    /// `memory`.
    pub fn new(memory: &Arc<GrainMemory>) -> Self {
        Self(Arc::new(Mutex::new(GrainState {
            twin: None,
            newest: CommitTicket::default(),
            registered: None,
            hook_states: Box::default(),
            is_broken: false,
            charge: MemoryCharge::new(memory),
        })))
    }

    /// Locks the grain if it is loaded, unlocked and not broken. Call this only while no command is queued for the
    /// grain, so that no queued command is overtaken.
    pub fn try_lock(&self) -> Option<GrainGuard> {
        self.0.try_lock_arc().filter(|guard| guard.twin.is_some() && !guard.is_broken)
    }

    /// Locks the grain, blocking if needed. The lock is only ever held for a few turns, and never across an await.
    pub fn lock(&self) -> GrainGuard {
        self.0.lock_arc()
    }

    /// Like [`Self::lock`], but gives up after `timeout`.
    pub fn lock_within(&self, timeout: std::time::Duration) -> Option<GrainGuard> {
        self.0.try_lock_arc_for(timeout)
    }

    /// Locks the grain, and installs the twin that was loaded from storage.
    ///
    /// Closes the method calls that were open when the twin was last active. No caller waits for them on this grain and
    /// they are never resent, so they would only use up the twin's limit of open calls. If the commit that closes them
    /// fails, the grain is discarded and the twin's next grain closes them.
    pub fn install_twin(&self, owner: &impl OwningCell, loaded: Twin, now: WallTime) -> GrainGuard {
        let mut guard = self.lock();
        if owner.closed(loaded.id(), loaded.site()).is_some() {
            guard.twin = Some(loaded);
            return guard;
        }
        for change in close_stale_calls(guard.twin.insert(loaded), now) {
            guard.newest = owner.commit(vec![change], CommitCompletion::call(|_| ()));
        }
        guard
    }

    /// Has the twin been loaded? Blocks while the grain is locked.
    pub fn is_loaded(&self) -> bool {
        self.0.lock().twin.is_some()
    }

    /// Is `other` the same grain instance, rather than another grain of the same twin?
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Are all of the grain's commits applied, with no turn in progress? If so, and no command is queued, the grain may
    /// be evicted: the next activation reads all of its changes.
    pub fn is_applied(&self, is_applied: impl FnOnce(CommitTicket) -> bool) -> bool {
        self.0.try_lock().is_some_and(|guard| is_applied(guard.newest))
    }

    /// Returns true if a step of the grain panicked, in which case the grain must be replaced.
    pub fn is_broken(&self) -> bool {
        // A locked grain has a turn in progress, which may still end normally.
        self.0.try_lock().is_some_and(|guard| guard.is_broken)
    }
}

fn close_stale_calls(twin: &mut Twin, now: WallTime) -> Vec<TwinCommit> {
    let stale: Vec<_> = twin.stale_calls().iter().map(|open| open.call).collect();
    stale.into_iter().map(|call| close_stale_call(twin, call, now)).collect()
}

/// Closes one method call with an unknown outcome.
fn close_stale_call(twin: &mut Twin, call: CallNo, now: WallTime) -> TwinCommit {
    let context = StepContext::new(now, Floor::default());
    let step = twin.step(TwinCommand::CloseCall { call, end: MethodCallOutcome::Unknown }, context);

    let rows = twin.encode(step.changed);
    TwinCommit {
        twin: twin.id().clone(),
        rows,
        events: step.events,
        delete_floor: None,
        registered: None,
        fleet_step: None,
        will: None,
        history: Vec::new(),
        hook_effects: Vec::new(),
    }
}

/// Refuses to create a twin in a site if another site has reserved the id.
fn check_not_reserved(
    owner: &impl OwningCell,
    twin: &Twin,
    command: &TwinCommand,
    latest: Option<&CredentialRegistration>,
) -> Result<(), Refusal> {
    match command.creates_for_site() {
        Some(site) if owner.is_reserved_against(twin.id(), site, latest)? => {
            Err(command.refusal_of_reserved_id(twin.id()))
        }
        _ => Ok(()),
    }
}

/// The reservation of the twin's id to commit if the command deletes the twin.
fn reservation_after(
    owner: &impl OwningCell,
    twin: &Twin,
    command: &TwinCommand,
    latest: Option<&CredentialRegistration>,
) -> Result<Option<Box<CredentialRegistration>>, Refusal> {
    let deregisters = match command.bare() {
        TwinCommand::Delete { .. } => false,
        TwinCommand::Deregister { .. } => true,
        _ => return Ok(None),
    };
    let credentials = owner.credentials_to_reserve(twin, deregisters, latest)?;
    Ok(credentials.and_then(|credentials| twin.reservation(credentials)).map(Box::new))
}

impl GrainState {
    /// The twin; `None` until it is loaded.
    pub fn twin(&self) -> Option<&Twin> {
        self.twin.as_ref()
    }

    /// Prefetches the fields that a turn needs into the CPU cache. The return value only keeps the reads from being
    /// optimised away.
    pub(super) fn touch(&self) -> usize {
        self.twin.as_ref().map_or(0, Twin::touch)
    }

    /// Prefetches the twin's `reported` bytes into the CPU cache. The return value only keeps the reads from being
    /// optimised away.
    pub(super) fn touch_reported(&self) -> usize {
        self.twin.as_ref().map_or(0, Twin::touch_reported)
    }

    /// Does the twin's current state depend on a commit that is not applied yet?
    pub(super) fn rests_on_in_flight(&self, owner: &impl OwningCell) -> bool {
        !owner.is_applied(self.newest)
    }

    pub(super) fn committed_as(&mut self, ticket: CommitTicket) {
        self.newest = ticket;
    }

    /// Copies the state, for a turn that may be discarded.
    pub(super) fn copy(&self, owner: &impl OwningCell) -> Self {
        Self {
            twin: self.twin.clone(),
            newest: self.newest,
            registered: self.registered.clone(),
            hook_states: owner
                .hooks()
                .iter()
                .zip(&self.hook_states)
                .map(|(hook, state)| hook.copy_state(state))
                .collect(),
            is_broken: self.is_broken,
            charge: self.charge.sibling(),
        }
    }

    /// Sets the twin's id and site on a span.
    pub(super) fn describe(&self, span: &Span) {
        let Some(twin) = &self.twin else { return };
        span.set(TWIN, twin.id());
        if let Some(site) = twin.site() {
            span.set(SITE, site);
        }
    }

    /// Carries out one command, then packs the twin and updates its memory charge. `span` is the turn's span, if the
    /// turn is traced.
    pub(super) fn turn(
        &mut self,
        owner: &impl OwningCell,
        command: TwinCommand,
        now: WallTime,
        span: Option<&Span>,
    ) -> TurnResult {
        let _current = span.map(Span::enter);
        let result = self.run(owner, command, now);
        if let Some(span) = span {
            // Set the span's attributes after the command has run, since a twin that this turn creates has no site
            // until then.
            self.describe(span);
            delivery::written(span, result.change.as_ref().map_or(&[], |change| &change.events));
        }

        let twin_bytes = self.twin.as_mut().map_or(0, Twin::pack);
        let hook_bytes = self.hook_states.iter().flatten().count() * HOOK_STATE_BYTES;
        self.charge.set(GRAIN_OVERHEAD_BYTES + twin_bytes + hook_bytes);
        result
    }

    fn run(&mut self, owner: &impl OwningCell, command: TwinCommand, now: WallTime) -> TurnResult {
        // Commands may still be queued for a grain whose step has panicked. They must not run on the state that the
        // panic left behind.
        let Some(twin) = self.twin.as_mut().filter(|_| !self.is_broken) else {
            let message = "the twin is being reloaded after an internal error".into();
            return TurnResult { answer: Err(Refusal::Unavailable { message, retry_after_ms: 100 }), change: None };
        };
        if !twin.exists()
            && let Err(refusal) = check_not_reserved(owner, twin, &command, self.registered.as_deref())
        {
            return TurnResult { answer: Err(owner.closed(twin.id(), None).unwrap_or(refusal)), change: None };
        }

        let is_site_limited = matches!(command, TwinCommand::InSite { .. });
        let command = match command {
            TwinCommand::InSite { site, command } => match twin.unwrap_in_site(&site, *command) {
                Ok(command) => command,
                // While the caller's site moves to another cell, its twins may be missing here. So if the site is
                // closed, return that refusal instead of `NotFound`.
                Err(refusal) => {
                    return TurnResult {
                        answer: Err(owner.closed(twin.id(), Some(&site)).unwrap_or(refusal)),
                        change: None,
                    };
                }
            },
            command => command,
        };

        if let Some(refusal) = owner.closed(twin.id(), twin.site()) {
            return TurnResult { answer: Err(refusal), change: None };
        }
        if let TwinCommand::Attach { sender, .. } = &command
            && let Some(holder) = twin.displaced_by(sender)
            && owner.awaits_backlog(holder, &sender.gateway)
        {
            let message = format!(
                "gateway {} serves this device, and keeps it until any queued reports from an outage are delivered",
                holder.name
            );
            let refusal = Refusal::Unavailable { message, retry_after_ms: crate::limits::TAKEOVER_RETRY_MS };
            return TurnResult { answer: Err(refusal), change: None };
        }

        let reservation = match reservation_after(owner, twin, &command, self.registered.as_deref()) {
            Ok(reservation) => reservation,
            Err(refusal) => return TurnResult { answer: Err(refusal), change: None },
        };

        self.is_broken = true;
        // Read the floor only if the command may create or delete the twin, since the floor's lock is shared by all
        // twins.
        let floor = if command.may_create_or_delete() { owner.floor(twin.id()) } else { Floor::default() };
        // `owner.observed` is called below with the grain locked. So an observer that subscribes and then reads the
        // twin either receives this turn's report, or reads the twin after this turn.
        let holder_is_offline = matches!(command, TwinCommand::Attach { .. })
            && twin.gateway().is_some_and(|gateway| owner.is_away(gateway, twin.id()));
        let open_changes = if command.may_steer() { owner.open_changes() } else { OpenChanges::NONE };
        let context = StepContext {
            now,
            floor,
            observed: owner.observed(twin.id(), twin.site()),
            holder_is_offline,
            open_changes,
        };

        let time = || owner.time();
        let hooks = owner.hooks();
        let (mut step, mut history, hook_effects) = if hooks.iter().any(|hook| hook.takes(&command)) {
            if self.hook_states.is_empty() {
                self.hook_states = hooks.iter().map(|_| None).collect();
            }
            let open_changes = || owner.open_changes();
            let mut turn = HookedTurn::new(twin, context, &time, is_site_limited)
                .with_open_changes(&open_changes)
                .with_hooks(hooks, &mut self.hook_states);
            turn.run(command, None);
            let effects = turn.take_effects();
            let (step, history) = turn.finish();
            (step, history, effects)
        } else {
            (twin.run(command, &time, context), Vec::new(), Vec::new())
        };

        if let Some(entry) = step.history {
            history.insert(0, *entry);
        }
        if reservation.is_some() && step.delete_floor.is_some() {
            step.registered = reservation;
        }
        if step.registered.is_some() {
            self.registered.clone_from(&step.registered);
        }

        let has_changed = !step.changed.is_empty()
            || step.registered.is_some()
            || step.fleet_step.is_some()
            || step.will.is_some()
            || !hook_effects.is_empty();
        let change = has_changed.then(|| TwinCommit {
            twin: twin.id().clone(),
            rows: twin.encode(step.changed),
            events: step.events,
            delete_floor: step.delete_floor,
            registered: step.registered,
            fleet_step: step.fleet_step,
            will: step.will,
            history,
            hook_effects,
        });

        self.is_broken = false;
        TurnResult { answer: step.answer, change }
    }
}
