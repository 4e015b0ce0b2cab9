//! The entry point of a turn, and the state that an active twin keeps between turns.

use std::sync::Arc;

use twin_core::command::{CommandAnswer, StateBody, TwinCommand};
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::json::JsonText;
use twin_core::numbers::{Version, WallTime};
use twin_core::payload::Payload;
use twin_core::provenance::{Provenance, ReportOrigin};
use twin_core::refusal::Refusal;
use twin_core::report::PackedReport;
use twin_core::rows::RowKind;
use twin_core::section::SectionKind;
use twin_core::twin::{HookedTurn, Twin};
use twin_core::value::{Members, Value};
use twin_core::will::{WillChange, WillMessage};

use super::availability::{DeclaredTimes, is_polled};
use super::calibration::calibrate_direct_report;
use super::cause::{Cause, Report};
use super::effects::{Effects, Environment};
use super::held::Holds;
use super::history::guard_alarms;
use super::mail::mailbox_full;
use super::marks::MarkingWrite;
use super::messages::{Message, TELEMETRY};
use super::orchestrator::{Orchestrator, forget_twin};
use super::readings::Readings;
use super::removals::RulesBefore;
use super::site_record::{BeforeWrite, RecordEntries};
use super::templates;
use super::tenures::LaterDepartures;
use super::turn::Turn;
use super::write_checks::{WriteChecks, is_deletion, may_write_tags, writer_of};
use crate::agenda::Agenda;
use crate::behaviour::CauseKind;
use crate::definitions::{Definitions, Rule, Selection};
use crate::limits::mailbox_refuse_bytes;
use crate::request::{Ingested, TwinRequest, TwinResponse};

/// The automation of one active twin.
#[derive(Clone, Debug)]
pub struct TwinAutomation {
    definitions: Arc<Definitions>,
    selection: Selection,
    /// The version of the tags from which `selection` was computed.
    selected_for: Option<Version>,
    agenda: Agenda,
    /// A time after which the twin is known to have no departure. Cached, so that a backlog costs one lookup.
    in_tenure_at: Option<WallTime>,
    /// Whether the latest message that was posted to a template for this twin got a retryable refusal.
    has_deferred_message: bool,
}

/// The result of a command's turn.
#[derive(Default)]
struct CommandOutcome {
    /// The twin's site and the effects, if there are any.
    effects: Option<(SiteId, Effects)>,
    /// The reason why the command's message could not be read.
    unreadable: Option<String>,
}

/// The result of screening a report before the twin applies it.
#[derive(Default)]
struct Screening {
    /// The report was measured before a departure of the twin.
    is_late: bool,
    /// The result of [`guard_alarms`].
    recoveries: Option<Vec<(u64, WallTime)>>,
}

impl TwinAutomation {
    /// Creates the state of a twin with its stored agenda.
    pub fn new(definitions: Arc<Definitions>, agenda: Agenda) -> Self {
        let selection = Selection::default();
        Self { definitions, selection, selected_for: None, agenda, in_tenure_at: None, has_deferred_message: false }
    }

    /// The revision of the definitions that the twin uses.
    pub fn revision(&self) -> u64 {
        self.definitions.revision
    }

    /// Switches to new definitions from the next turn on.
    pub fn set_definitions(&mut self, definitions: Arc<Definitions>) {
        (self.definitions, self.selected_for) = (definitions, None);
    }

    /// The agenda.
    pub const fn agenda(&self) -> &Agenda {
        &self.agenda
    }

    /// Carries out a command and everything that it triggers. Returns the twin's site and the effects, if there are
    /// any.
    pub fn take_turn(
        &mut self,
        hooked: &mut HookedTurn<'_>,
        command: TwinCommand,
        environment: &dyn Environment,
    ) -> Option<(SiteId, Effects)> {
        if let TwinCommand::Hook(request) = &command {
            return match TwinRequest::decode(request) {
                // Refuse as `NotFound`, which the cell confirms before the message counts as unknown.
                request if !hooked.twin().exists() => self.answer_request(hooked, request, environment),
                Ok(TwinRequest::IngestNext { .. }) if self.has_deferred_message => {
                    hooked.answer(Err(mailbox_full()));
                    None
                }
                Ok(
                    TwinRequest::Ingest { template, message: body }
                    | TwinRequest::IngestNext { template, message: body },
                ) => {
                    let effects = self.ingest(hooked, &template, &body, environment);
                    let refusal = hooked.step().answer.as_ref().err();
                    self.has_deferred_message = refusal.is_some_and(|refusal| refusal.retry_after().is_some());
                    effects
                }
                request => self.answer_request(hooked, request, environment),
            };
        }
        self.take_command(hooked, command, environment).effects
    }

    /// Takes a message that was posted to a template, and publishes it as an event of the twin. The template's map then
    /// reads that event.
    fn ingest(
        &mut self,
        hooked: &mut HookedTurn<'_>,
        template: &DefinitionName,
        body: &str,
        environment: &dyn Environment,
    ) -> Option<(SiteId, Effects)> {
        let event = match self.event_of(hooked.twin(), template, body) {
            Ok(event) => event,
            Err(outcome) => {
                hooked.answer(Ok(TwinResponse::Ingested(outcome).answer()));
                return None;
            }
        };

        let CommandOutcome { effects, unreadable } = self.take_command(hooked, event, environment);
        if hooked.step().answer.is_ok() {
            let outcome = unreadable.map_or(Ingested::Taken, Ingested::Unreadable);
            hooked.answer(Ok(TwinResponse::Ingested(outcome).answer()));
        }
        effects
    }

    fn event_of(&mut self, twin: &Twin, template: &DefinitionName, body: &str) -> Result<TwinCommand, Ingested> {
        let unknown = |why: &str| Ingested::Unknown(why.to_owned());
        let site = self.select(twin).cloned().ok_or_else(|| unknown(Ingested::NO_TWIN))?;
        let map = self.selection.messages.and_then(|at| self.definitions.templates[at].messages.as_ref());
        let applied = &map.ok_or_else(|| unknown("the template does not select the twin"))?.template;
        if applied != template {
            return Err(unknown(&format!("the twin takes the messages of template {applied}")));
        } else if twin.gateway().is_some() || twin.is_direct() {
            return Err(unknown("the twin's device has a gateway, or connects by MQTT"));
        }
        let body = JsonText::parse(body.as_bytes(), "message").unwrap_or_else(|_| (&Value::from(body)).into());
        let payload = Payload::Text(JsonText::object([("body", body)]));
        Ok(TwinCommand::UnnumberedEvent { site, name: TELEMETRY.to_owned(), payload })
    }

    /// Runs a command on the twin, and then the automation that the command triggers.
    fn take_command(
        &mut self,
        hooked: &mut HookedTurn<'_>,
        command: TwinCommand,
        environment: &dyn Environment,
    ) -> CommandOutcome {
        if self.lacks_room_for_event(&command, hooked.twin(), environment) {
            hooked.answer(Err(mailbox_full()));
            return CommandOutcome::default();
        }

        // These steps need the twin as it is before the command.
        let is_delete = is_deletion(&command);
        let deleted_from = if is_delete { self.select(hooked.twin()).cloned() } else { None };
        let is_recorded = self.definitions.keeps_record() && (is_delete || may_write_tags(&command));
        let before = is_recorded.then(|| self.before_write(&command, hooked.twin()));
        let mut command = self.without_retained_rule_values(command);
        if self.select(hooked.twin()).is_some() && self.selection.messages.is_some() {
            calibrate_direct_report(&mut command, hooked.twin());
        }
        let screening = self.screen_report(&mut command, hooked, environment);
        let cause = self.cause_of(&command, hooked.twin());
        let outbox = matches!(command, TwinCommand::Attach { .. }).then(|| hooked.twin().outbox());
        let holds = Holds::before(&mut command, hooked.twin(), &self.definitions, &self.agenda);
        let marking = MarkingWrite::of(&command, hooked.twin(), &self.definitions);

        let checks = WriteChecks { definitions: &self.definitions, agenda: &self.agenda, environment };
        let template_failure = checks.run(hooked, command).err();
        holds.record_released(hooked.changed_properties_mut());
        if !has_effect(hooked) {
            return CommandOutcome::default();
        }
        let site = if is_delete { deleted_from.as_ref() } else { self.select(hooked.twin()) };
        let Some(site) = site else { return CommandOutcome::default() };

        let entries = before.map(|before| before.entries(hooked, &self.definitions, &self.agenda, environment));
        let entries = entries.unwrap_or_default();
        self.in_tenure_at.take_if(|_| is_recorded);

        let has_alarm = hooked.step().changed.contains(RowKind::Alarms) || template_failure.is_some();
        let is_for_record = !entries.is_empty() || screening.is_late;
        if !has_alarm && !is_for_record && cause.declared.is_none() && marking.former.is_empty() && self.is_idle() {
            return CommandOutcome::default();
        }
        let site = site.clone();
        if is_delete {
            return CommandOutcome {
                effects: self.follow_deletion(hooked, environment, site, entries),
                unreadable: None,
            };
        }

        let Self { definitions, selection, agenda, in_tenure_at, .. } = self;
        let mut parts = Orchestrator::new(hooked, definitions, selection, agenda, environment, site, *in_tenure_at);
        parts.marks.write = marking;
        parts.late_readings.store_recoveries(&mut parts.turn, screening.recoveries);
        entries.add_to(&mut parts.turn, &mut parts.readings);
        parts.rules.restore_holds(&mut parts.turn, &holds);
        let twin = parts.turn.hooked.twin();
        if outbox.is_some_and(|before| before != twin.outbox()) && !twin.is_direct() {
            parts.readings.withdraw_confirmation(&mut parts.turn);
        }

        let unreadable = parts.follow_command(cause);
        if let Some(refusal) = &template_failure {
            parts.turn.open_refusal_alarm(templates::FAILED_ALARM, Members::new(), refusal);
        }

        in_tenure_at.take_if(|_| parts.turn.effects.departure.is_some());
        CommandOutcome { effects: parts.turn.finish(), unreadable }
    }

    fn before_write(&mut self, command: &TwinCommand, twin: &Twin) -> BeforeWrite {
        let exists = self.select(twin).is_some();
        let rules = exists.then(|| RulesBefore::of(&self.definitions, &self.selection, twin));
        BeforeWrite { twin: twin.clone(), rules, author: writer_of(command).map(|writer| writer.author.clone()) }
    }

    /// Marks a report as history (a late reading) if it must not change the twin's properties.
    fn screen_report(
        &mut self,
        command: &mut TwinCommand,
        hooked: &HookedTurn<'_>,
        environment: &dyn Environment,
    ) -> Screening {
        let TwinCommand::Report { report, .. } = command else { return Screening::default() };
        let provenance = report.provenance();
        let later = self.later_departures(hooked, provenance.age_ms, environment);
        // A report that predates a deletion of the twin must not set values in a new twin with the same id.
        if later.is_some_and(|later| later.has_deletion) && provenance.origin != ReportOrigin::Retained {
            *report = report.clone().with_provenance(Provenance { origin: ReportOrigin::History, ..provenance });
        }

        let recoveries = guard_alarms(report, hooked, &self.definitions, &self.agenda.alarms, &self.agenda.recoveries);
        Screening { is_late: later.is_some(), recoveries }
    }

    /// Returns true if no definition selects the twin and its agenda is empty.
    fn is_idle(&self) -> bool {
        let Selection { rules, series, sinks, behaviour, messages, limits } = &self.selection;
        let is_unselected =
            rules.is_empty() && series.is_empty() && sinks.is_empty() && behaviour.is_none() && messages.is_none();
        is_unselected && limits.is_empty() && self.agenda.is_empty()
    }

    /// Records a twin's deletion, and drops its agenda.
    fn follow_deletion(
        &mut self,
        hooked: &mut HookedTurn<'_>,
        environment: &dyn Environment,
        site: SiteId,
        entries: RecordEntries,
    ) -> Option<(SiteId, Effects)> {
        let Self { definitions, selection, agenda, in_tenure_at, .. } = self;
        // Give the `Turn` an empty alarm list: the twin's alarms must stay in the agenda, where `forget_twin` clears
        // them.
        let mut no_alarms = Vec::new();
        let mut turn = Turn::new(hooked, definitions, selection, &mut no_alarms, environment, site);

        entries.add_to(&mut turn, &mut Readings::new(&mut agenda.steps, &mut agenda.unconfirmed, *in_tenure_at));
        forget_twin(&mut turn, agenda);

        in_tenure_at.take_if(|_| turn.effects.departure.is_some());
        turn.finish()
    }

    fn later_departures(
        &mut self,
        hooked: &HookedTurn<'_>,
        age_ms: u64,
        environment: &dyn Environment,
    ) -> Option<LaterDepartures> {
        let at = hooked.now().minus_ms(age_ms);
        if age_ms == 0 || !self.definitions.keeps_record() || self.in_tenure_at.is_some_and(|known| known <= at) {
            return None;
        }
        let later = environment.departures_after(hooked.twin().site()?, hooked.twin().id(), at);
        self.in_tenure_at = later.is_none().then_some(at);
        later
    }

    fn answer_request(
        &mut self,
        hooked: &mut HookedTurn<'_>,
        request: Result<TwinRequest, Refusal>,
        environment: &dyn Environment,
    ) -> Option<(SiteId, Effects)> {
        let site = self
            .select(hooked.twin())
            .cloned()
            .ok_or_else(|| Refusal::NotFound { twin: hooked.twin().id().to_string() });

        match site.and_then(|site| Ok((site, request?))) {
            Err(refusal) => {
                hooked.answer(Err(refusal));
                None
            }
            Ok((site, request)) => {
                let Self { definitions, selection, agenda, in_tenure_at, .. } = self;
                let mut parts = Orchestrator::new(hooked, definitions, selection, agenda, environment, site, None);
                let response = parts.handle_request(request);
                parts.turn.hooked.answer(response.map(|response| response.answer()));
                in_tenure_at.take_if(|_| parts.turn.effects.departure.is_some());
                parts.turn.finish()
            }
        }
    }

    /// Updates the cached selection of definitions, and returns the twin's site; `None` if the twin does not exist.
    fn select<'a>(&mut self, twin: &'a Twin) -> Option<&'a SiteId> {
        let version = twin.tags_version();
        if self.selected_for != version {
            (self.selection, self.selected_for) = (self.definitions.select(twin), version);
        }
        twin.site()
    }

    /// Returns true if the command is an event for the twin's behaviour and the site's mailbox is full.
    fn lacks_room_for_event(&mut self, command: &TwinCommand, twin: &Twin, environment: &dyn Environment) -> bool {
        if !matches!(command, TwinCommand::Event { .. } | TwinCommand::UnnumberedEvent { .. }) {
            return false;
        }
        let Some(site) = self.select(twin) else { return false };
        self.selection.behaviour.is_some_and(|at| self.definitions.behaviours[at].on.contains(&CauseKind::Event))
            && environment.mail_bytes(site).mailbox >= mailbox_refuse_bytes()
    }

    /// Removes from a retained report (a cached value of unknown age) any values that could end a rule or reset a
    /// rule's timer.
    fn without_retained_rule_values(&self, mut command: TwinCommand) -> TwinCommand {
        if let TwinCommand::Report { report, .. } = &mut command
            && report.provenance().origin == ReportOrigin::Retained
        {
            let is_running = |name: &DefinitionName| {
                self.agenda.rules.iter().any(|state| state.name == *name) || self.agenda.store_rules.contains(name)
            };
            let running = self.definitions.rules.iter().filter(|rule| is_running(&rule.name));
            let read: Vec<_> =
                running.flat_map(Rule::reads).filter(|(kind, _)| *kind == SectionKind::Reported).collect();
            *report = report.filtered(|op| !read.iter().any(|(_, path)| op.path().covers(path)));
        }
        command
    }

    fn cause_of(&mut self, command: &TwinCommand, twin: &Twin) -> Cause {
        let is_reporting = matches!(command, TwinCommand::Report { .. } | TwinCommand::State { .. });
        let needs_paths = is_reporting
            && self.select(twin).is_some()
            && !(self.selection.series.is_empty()
                && self.selection.sinks.is_empty()
                && self.selection.behaviour.is_none()
                && self.selection.messages.is_none());
        let provenance = match command {
            TwinCommand::Report { report, .. } => report.provenance(),
            TwinCommand::Event { provenance, .. } | TwinCommand::Alarm { provenance, .. } => *provenance,
            _ => Provenance::default(),
        };

        let mut history = None;
        let report = match command.bare() {
            TwinCommand::Report { report, .. } if provenance.origin == ReportOrigin::History => {
                history = Some(report.clone());
                None
            }
            TwinCommand::Report { report, .. } => {
                let ops = (needs_paths || provenance.age_ms > 0).then(|| report.clone());
                Some(Report { age_ms: provenance.age_ms, ops, past: None })
            }
            TwinCommand::State { body: StateBody::Report(ops), .. } => {
                Some(Report { age_ms: 0, ops: needs_paths.then(|| PackedReport::from(&ops[..])), past: None })
            }
            TwinCommand::ChangeBoth { reported: Some(change), .. } => Some(Report::of_change(change)),
            TwinCommand::Will(change) => match &**change {
                WillChange::Publish(_, WillMessage::Report(ops)) => {
                    Some(Report { age_ms: 0, ops: Some((&ops[..]).into()), past: None })
                }
                _ => None,
            },
            _ => None,
        };

        let declared = DeclaredTimes::of(command);
        // A polled device answers polls until its availability changes, so a new availability declaration also gives
        // the time at which the device was last heard from.
        let polling_end = declared.filter(|_| is_polled(twin)).map(|declared| declared.age_ms);
        let evidence_age_ms = twin.evidence_age_ms(command).or(polling_end);

        let is_event = matches!(command, TwinCommand::Event { .. } | TwinCommand::UnnumberedEvent { .. });
        // An application may publish messages for a device that a gateway serves. They are not mapped, since only the
        // gateway reports for that device.
        let is_mapped = is_event
            && self.select(twin).is_some()
            && self.selection.messages.is_some()
            && (twin.is_direct() || twin.gateway().is_none());
        let message = is_mapped.then(|| Message::of(command)).flatten().map(Box::new);
        Cause { report, history, message, provenance, evidence_age_ms, declared, is_large: command.is_large_event() }
    }
}

/// Has the command changed a row or published an event?
fn has_effect(hooked: &HookedTurn<'_>) -> bool {
    let step = hooked.step();
    let is_applied = !matches!(step.answer, Err(_) | Ok(CommandAnswer::Duplicate));
    is_applied && !(step.changed.is_empty() && step.events.is_empty())
}
