//! The step function: applies a command to a twin, and returns an answer, changed rows and events.
//!
//! The function is pure and deterministic: the same commands with the same contexts give the same bytes.
//!
//! **Invariant:** a refused command changes nothing. If a step's result has no changed row, no credentials, no update
//! of the MQTT will and no `fleet_step` record, there is nothing to commit.

mod alarm;
mod attach;
mod availability;
mod calls;
mod device;
mod direct;
mod fleet_step;
mod hold;
mod hooked;
mod idempotency;
mod in_site;
mod incarnation;
mod read;
mod repeated_attach;
mod shadow_update;
mod steer;
mod store;
mod will;

pub use hooked::{HookedTurn, WriteCheck};
pub use repeated_attach::{ConfirmedAttach, RepeatedAttach};

use crate::command::{CommandAnswer, TwinCommand};
use crate::credentials::{CredentialRegistration, DeviceCredentials};
use crate::event::{TwinEvent, TwinEventKind};
use crate::fleet_change::FleetStepDone;
use crate::history::{Author, HistoryEntry, NewHistoryEntry, Writer};
use crate::ids::{GatewayId, SiteId, TwinId};
use crate::later_writes::OpenChanges;
use crate::numbers::{Floor, Version, WallTime};
use crate::refusal::Refusal;
use crate::rows::{ChangedRows, RowKind};
use crate::view::ViewAudience;
use crate::will::StoredWillUpdate;
use attach::AttachAttempt;
use device::StateMessageContent;
use incarnation::ExistingTwin;
use shadow_update::DesiredAndReportedChange;

/// The state of one twin id, whether its twin exists or not.
#[derive(Clone, Debug, PartialEq)]
pub struct Twin {
    id: TwinId,
    /// The current incarnation, if the twin exists. Boxed, so that the many grains of ids without a twin stay small.
    existing: Option<Box<ExistingTwin>>,
    /// The stored automation row, held until the automation's hook takes it. Boxed, as most twins have none.
    hook_row: Option<Box<bytes::Bytes>>,
}

/// The inputs that a step needs from outside the twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepContext {
    /// The current time by the node's wall clock. It never decides the order of changes.
    pub now: WallTime,
    /// All counters of a twin that is created in this step start above this floor.
    pub floor: Floor,
    /// Whether an observer receives this twin's reports. If not, no [`TwinEventKind::Reported`] is emitted.
    pub observed: bool,
    /// Whether the attached gateway has had no session for [`TAKEOVER_AFTER`](crate::limits::TAKEOVER_AFTER), or has a
    /// session that does not serve the device. Set only for an attach.
    pub holder_is_offline: bool,
    /// The open multi-twin changes. Needed only by commands that write `tags` or `desired`.
    pub open_changes: OpenChanges,
}

impl StepContext {
    /// The context of a step without observers, open changes or an offline gateway.
    pub const fn new(now: WallTime, floor: Floor) -> Self {
        Self { now, floor, observed: false, holder_is_offline: false, open_changes: OpenChanges::NONE }
    }
}

/// The result of a step: the answer, the changed rows and the events.
#[derive(Debug, PartialEq)]
pub struct StepResult {
    /// The answer for the caller, to be sent once the changes are committed.
    pub answer: Result<CommandAnswer, Refusal>,
    /// The rows to commit. [`Twin::encode`] encodes them.
    pub changed: ChangedRows,
    /// Events to send to observers and gateways once the change is committed.
    pub events: Vec<TwinEvent>,
    /// After a delete: the value to which the home slot's floor must be raised in the same commit.
    pub delete_floor: Option<Floor>,
    /// The device's new credentials, to be committed with the rows.
    pub registered: Option<Box<CredentialRegistration>>,
    /// The record of this twin's step in a multi-twin change, to be committed with the rows.
    pub fleet_step: Option<Box<FleetStepDone>>,
    /// The update of the device's stored MQTT will message; `None` leaves the message unchanged.
    pub will: Option<StoredWillUpdate>,
    /// The entry for the twin's history, to be committed with the rows. Set if `tags` or `desired` changed.
    pub history: Option<Box<NewHistoryEntry>>,
}

impl StepResult {
    /// Sets the author of the step's history entry.
    pub(crate) fn by(mut self, author: &Author) -> Self {
        if let Some(new) = &mut self.history {
            new.entry.by = author.clone();
        }
        self
    }
}

/// The effect of a command, before it is turned into a [`StepResult`].
struct CommandEffect {
    answer: CommandAnswer,
    changed: ChangedRows,
    events: Vec<TwinEventKind>,
    credentials: Option<Box<DeviceCredentials>>,
    will: Option<StoredWillUpdate>,
    /// The history entry, with only its section diffs set. `Twin::step_of` adds the version and the time.
    history: Option<Box<HistoryEntry>>,
}

impl CommandEffect {
    fn unchanged(answer: CommandAnswer) -> Self {
        Self { answer, changed: ChangedRows::NONE, events: Vec::new(), credentials: None, will: None, history: None }
    }

    fn done(changed: impl Into<ChangedRows>) -> Self {
        Self { changed: changed.into(), ..Self::unchanged(CommandAnswer::Done) }
    }

    fn event(mut self, event: TwinEventKind) -> Self {
        self.events.push(event);
        self
    }
}

impl Twin {
    /// A twin that does not exist.
    pub fn absent(id: TwinId) -> Self {
        Self { id, existing: None, hook_row: None }
    }

    /// The twin's id.
    pub fn id(&self) -> &TwinId {
        &self.id
    }

    /// Does the twin exist?
    pub fn exists(&self) -> bool {
        self.existing.is_some()
    }

    /// The twin's site; `None` if the twin does not exist.
    pub fn site(&self) -> Option<&SiteId> {
        self.existing.as_deref().map(ExistingTwin::site)
    }

    /// The version of the twin's tags; `None` if the twin does not exist.
    pub fn tags_version(&self) -> Option<Version> {
        self.existing.as_deref().map(|existing| existing.head.tags.version())
    }

    /// The gateway that serves the device now, if one does.
    pub fn gateway(&self) -> Option<&GatewayId> {
        self.existing.as_deref().and_then(ExistingTwin::gateway)
    }

    /// Prefetches the fields that a report needs into the CPU cache. The return value is meaningless.
    pub(crate) fn touch(&self) -> usize {
        self.existing.as_deref().map_or(0, |existing| {
            let mark = existing.hot.mark.as_ref().map_or(0, |mark| mark.state.get() ^ mark.attachment.get());
            (mark ^ existing.hot.attachment.get() ^ existing.hot.reported.version().get()) as usize
        })
    }

    /// Prefetches the bytes of `reported` into the CPU cache. The return value is meaningless.
    pub(crate) fn touch_reported(&self) -> usize {
        self.existing.as_deref().map_or(0, |existing| existing.hot.reported.touch())
    }

    /// Returns the twin with a report applied, so that its values can be evaluated without storing them.
    ///
    /// # Errors
    /// The report breaks a document rule, or the twin does not exist.
    pub fn with_report(mut self, report: &crate::report::PackedReport, context: StepContext) -> Result<Self, Refusal> {
        self.existing_mut()?.report(report, context)?;
        Ok(self)
    }

    /// Carries out one command.
    pub fn step(&mut self, command: TwinCommand, context: StepContext) -> StepResult {
        match command {
            TwinCommand::Delete { precondition } => return self.delete(&precondition, context),
            TwinCommand::Deregister { precondition } => return self.deregister(&precondition, context),
            TwinCommand::FleetStep(step) => return self.fleet_step(*step, context),
            TwinCommand::By(authored) => {
                let step = self.step(authored.command, context);
                return self.written_by(step, &authored.writer, context.now);
            }
            _ => {}
        }
        let evidence_at = self.activity_age_ms(&command).map(|age_ms| context.now.minus_ms(age_ms));
        let heard_before = self.heard_at();
        let mut effect = self.effect_of(command, context);
        if let (Ok(effect), Some(existing)) = (&mut effect, self.existing.as_deref_mut())
            && !effect.changed.is_empty()
        {
            existing.note_activity(heard_before, evidence_at, &mut effect.changed);
        }
        self.step_of(effect, context)
    }

    /// Carries out any command, with or without an idempotency key. `time` is called only if the command has a key.
    pub(crate) fn run(
        &mut self,
        command: TwinCommand,
        time: &dyn Fn() -> crate::once::OwnerTime,
        context: StepContext,
    ) -> StepResult {
        match command {
            TwinCommand::Once(once) => self.step_once(*once, time(), context),
            TwinCommand::By(authored) => {
                let step = self.run(authored.command, time, context);
                self.written_by(step, &authored.writer, context.now)
            }
            command => self.step(command, context),
        }
    }

    /// Names the author of a step's history entry. The entry of a move continues the former twin's history.
    fn written_by(&self, mut step: StepResult, writer: &Writer, now: WallTime) -> StepResult {
        let former = writer.predecessor.as_ref().filter(|former| !former.history.is_empty());
        if let Some((former, existing)) = former.zip(self.existing.as_deref()).filter(|_| !step.changed.is_empty()) {
            // A twin without values has no entry of its own.
            let new = step.history.get_or_insert_with(|| existing.history_entry(HistoryEntry::default(), true, now));
            new.inherited.clone_from(&former.history);
        }
        step.by(&writer.author)
    }

    fn step_of(&self, effect: Result<CommandEffect, Refusal>, context: StepContext) -> StepResult {
        match effect {
            Ok(CommandEffect { answer, changed, events, credentials, will, history }) => {
                let events = self.build_events(events, context.now);
                let existing = self.existing.as_deref();
                let registered = credentials.zip(existing).map(|(credentials, existing)| {
                    Box::new(CredentialRegistration {
                        incarnation: existing.head.incarnation,
                        credentials: *credentials,
                        reserved_for: None,
                    })
                });
                let is_first = changed.contains(RowKind::Home);
                let history = history
                    .zip(existing)
                    .map(|(entry, existing)| existing.history_entry(*entry, is_first, context.now));
                let delete_floor = None;
                let fleet_step = None;
                StepResult { answer: Ok(answer), changed, events, delete_floor, registered, fleet_step, will, history }
            }
            Err(refusal) => refused(refusal),
        }
    }

    fn effect_of(&mut self, command: TwinCommand, context: StepContext) -> Result<CommandEffect, Refusal> {
        match command {
            TwinCommand::Put { site, tags, desired, precondition } => {
                let (effect, created) = self.put(site, tags, desired, &precondition, context)?;
                Ok(CommandEffect { answer: self.document_answer(created)?, ..effect })
            }
            TwinCommand::PutBriefly { site, tags, desired, precondition, credentials } => {
                let (effect, created) = self.put(site, tags, desired, &precondition, context)?;
                Ok(CommandEffect { answer: self.existing()?.steered(created), credentials, ..effect })
            }
            TwinCommand::Register(credentials) => {
                self.existing()?;
                Ok(CommandEffect { credentials: Some(credentials), ..CommandEffect::unchanged(CommandAnswer::Done) })
            }
            TwinCommand::Steer { tags, desired, precondition } => {
                let effect = self.steer_if(tags, desired, &precondition, context)?;
                Ok(CommandEffect { answer: self.document_answer(false)?, ..effect })
            }
            TwinCommand::SteerBriefly { tags, desired, precondition } => {
                let effect = self.steer_if(tags, desired, &precondition, context)?;
                Ok(CommandEffect { answer: self.existing()?.steered(false), ..effect })
            }
            TwinCommand::ChangeBoth { site, may_create, desired, reported, state_version } => {
                let changes = DesiredAndReportedChange { desired, reported, state_version };
                let (effect, before) = self.change_both(site, may_create, changes, context)?;
                let view = self.view(&ViewAudience::Device)?;
                Ok(CommandEffect { answer: CommandAnswer::BothChanged { view, before }, ..effect })
            }
            TwinCommand::Delete { .. }
            | TwinCommand::Deregister { .. }
            | TwinCommand::FleetStep(_)
            | TwinCommand::Once(_)
            | TwinCommand::By(_) => Err(Refusal::Invalid {
                message:
                    "internal error: a delete, or a change with an idempotency key, cannot be nested in another command"
                        .to_owned(),
            }),
            TwinCommand::InSite { site, command } => self.effect_of(self.unwrap_in_site(&site, *command)?, context),
            TwinCommand::Hook(_) => Err(Refusal::Invalid {
                message:
                    "the node that hosts this twin runs a release that does not support the request: upgrade all nodes"
                        .to_owned(),
            }),
            TwinCommand::Read => Ok(CommandEffect::unchanged(self.document_answer(false)?)),
            TwinCommand::View { audience } => Ok(CommandEffect::unchanged(self.view_answer(&audience)?)),
            TwinCommand::ReadDelta { since } => {
                Ok(CommandEffect::unchanged(CommandAnswer::Delta(self.existing()?.desired.delta(since))))
            }
            TwinCommand::Attach { sender, saw, may_create, is_new, knows } => {
                self.attach(&AttachAttempt { sender, saw, is_new, knows }, may_create, context)
            }
            TwinCommand::Release => Ok(self.existing_mut()?.release()),
            TwinCommand::Detach { sender } => self.existing_mut()?.detach(&sender),
            TwinCommand::State { sender, first, last, body } => {
                self.existing_mut()?.state(&sender, first, last, body.into(), context)
            }
            TwinCommand::Report { sender, first, last, report } => {
                self.existing_mut()?.state(&sender, first, last, StateMessageContent::Report(report), context)
            }
            TwinCommand::Alarm { sender, first, last, alarm, .. } => {
                self.existing_mut()?.alarm(&sender, first, last, alarm, context)
            }
            TwinCommand::ReadAlarms => {
                Ok(CommandEffect::unchanged(CommandAnswer::Alarms(self.existing()?.alarms.kept().cloned().collect())))
            }
            TwinCommand::Event { sender, boot, seq, name, payload, .. } => {
                self.existing_mut()?.event(sender, boot, seq, name, payload)
            }
            TwinCommand::UnnumberedEvent { site, name, payload } => {
                self.existing()?.unnumbered_event(&site, name, payload)
            }
            TwinCommand::DesiredDelivered { gateway, version } => self.existing_mut()?.delivered(&gateway, version),
            TwinCommand::Listens { gateway, listens } => self.existing_mut()?.listens(&gateway, listens),
            TwinCommand::Declare { gateway, declaration } if direct::is_direct(&gateway) => {
                self.existing_mut()?.declare_direct(&gateway, *declaration, context.now)
            }
            TwinCommand::Declare { gateway, declaration } => {
                self.existing_mut()?.declare(&gateway, *declaration, context.now)
            }
            TwinCommand::Note(note) => self.existing_mut()?.note(note, context),
            TwinCommand::Will(change) => self.existing_mut()?.will(*change, context),
            TwinCommand::CallMethod { method, payload, timeout_ms: _ } => self.existing_mut()?.call(method, &payload),
            TwinCommand::CloseCall { call, end } => Ok(self.existing_mut()?.close_call(call, end)),
        }
    }

    fn existing(&self) -> Result<&ExistingTwin, Refusal> {
        self.existing.as_deref().ok_or_else(|| Refusal::NotFound { twin: self.id.to_string() })
    }

    fn existing_mut(&mut self) -> Result<&mut ExistingTwin, Refusal> {
        self.existing.as_deref_mut().ok_or_else(|| Refusal::NotFound { twin: self.id.to_string() })
    }

    fn build_events(&self, kinds: Vec<TwinEventKind>, at: WallTime) -> Vec<TwinEvent> {
        let Some(existing) = &self.existing else { return Vec::new() };
        kinds
            .into_iter()
            .map(|kind| TwinEvent {
                twin: self.id.clone(),
                site: existing.head.site.clone(),
                incarnation: existing.head.incarnation,
                at,
                kind,
                no: None,
            })
            .collect()
    }
}

fn refused(refusal: Refusal) -> StepResult {
    StepResult {
        answer: Err(refusal),
        changed: ChangedRows::NONE,
        events: Vec::new(),
        delete_floor: None,
        registered: None,
        fleet_step: None,
        will: None,
        history: None,
    }
}
