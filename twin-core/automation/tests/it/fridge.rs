//! Test fixture: a single twin, with a fake cell that stores its rows and delivers wake-ups.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use twin_automation::store::EditRecord;
use twin_automation::{
    Activation, Agenda, BehaviourOutput, Completion, DefinitionKind, DefinitionSet, Definitions, Environment,
    GatewayConnection, Item, ItemContent, KeptCall, MailBytes, MailItem, Message, OfflineGateway, OutageChange,
    SeriesPoints, SiteTime, TwinAutomation, TwinFields, TwinRequest, TwinResponse,
};
use twin_core::availability::{Declaration, DeviceAvailability};
use twin_core::command::{ChangeKind, CommandAnswer, MessageSender, Precondition, SectionChange, TwinCommand};
use twin_core::fleet_change::FleetChangedProperty;
use twin_core::history::{Author, Writer};
use twin_core::ids::{DefinitionName, GatewayId, SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::later_writes::OpenChanges;
use twin_core::loss::{Consent, LossKind};
use twin_core::merge::ops_of_patch;
use twin_core::numbers::{AttachmentNo, Boot, Floor, OutboxId, Seq, Stay, WallTime};
use twin_core::once::OwnerTime;
use twin_core::path::Path;
use twin_core::provenance::Provenance;
use twin_core::refusal::Refusal;
use twin_core::report::PackedReport;
use twin_core::section::Section;
use twin_core::twin::{HookedTurn, StepContext, Twin};
use twin_core::value::Value;

/// The Unix time at the test's second 0, which falls exactly on the hour.
pub(crate) const EPOCH_S: i64 = 1_800_000_000;

pub(crate) fn json(text: &str) -> Value {
    twin_core::json::parse(text.as_bytes(), "test").unwrap()
}

pub(crate) fn name(text: &str) -> DefinitionName {
    text.parse().unwrap()
}

#[derive(Clone)]
pub(crate) struct Cell {
    now_ms: u64,
    /// Whether the gateway is connected, and since when.
    connection: (bool, u64),
    mail_bytes: MailBytes,
    has_system_alarms: bool,
    /// The second at which the offset from UTC changes, and the offsets before and after.
    zone: Option<(i64, i32, i32)>,
}

impl Environment for Cell {
    fn site_time(&self, _: &SiteId) -> SiteTime {
        SiteTime::START.plus(self.now_ms)
    }

    fn gateway(&self, _: &GatewayId) -> GatewayConnection {
        GatewayConnection { is_connected: self.connection.0, for_ms: self.now_ms - self.connection.1 }
    }

    fn serves(&self, _: &GatewayId, _: &TwinId) -> bool {
        self.connection.0
    }

    fn has_system_alarms(&self, _: &SiteId) -> bool {
        self.has_system_alarms
    }

    fn utc_offset_s(&self, _: &SiteId, at: WallTime) -> Option<i32> {
        self.zone.map(|(change_s, before, after)| if at.get() / 1000 - EPOCH_S < change_s { before } else { after })
    }

    fn mail_bytes(&self, _: &SiteId) -> MailBytes {
        self.mail_bytes
    }
}

#[derive(Clone)]
pub(crate) struct Fridge {
    pub(crate) twin: Twin,
    pub(crate) set: DefinitionSet,
    pub(crate) open_changes: OpenChanges,
    pub(crate) edits: Vec<EditRecord>,
    cell: Cell,
    seq: u64,
    declarations: u64,
    pub(crate) outages: Vec<(String, OutageChange)>,
    /// The serialised agenda. Each turn reloads it, as after a failover.
    pub(crate) agenda: Vec<u8>,
    pub(crate) is_site_token: bool,
    /// The properties that the last turn changed, if it was a step of a fleet change.
    pub(crate) changed: Vec<FleetChangedProperty>,
    pub(crate) wakes: BTreeSet<SiteTime>,
    /// The names of the open alarms that have rows, by alarm number.
    open: BTreeMap<u64, String>,
    pub(crate) points: SeriesPoints,
    pub(crate) items: Vec<Item>,
    pub(crate) offline: Vec<OfflineGateway>,
    /// The twin's mailbox, with sequence numbers.
    pub(crate) mailbox: VecDeque<(u64, MailItem)>,
    posted: u64,
    pub(crate) messages: Vec<Message>,
    pub(crate) kept_calls: Vec<(SiteTime, KeptCall)>,
    /// The number of turns that changed automation's rows.
    pub(crate) writes: usize,
    /// How often an edit of the definitions has woken the twin.
    pub(crate) sweeps: usize,
}

impl Fridge {
    /// An attached twin with the tag `kind = 'fridge'`, and a sink for all its alarms, events and reminders.
    pub(crate) fn new() -> Self {
        let mut fridge = Self {
            twin: Twin::absent("fridge-3".parse().unwrap()),
            set: DefinitionSet::first(),
            open_changes: OpenChanges::NONE,
            edits: Vec::new(),
            cell: Cell {
                now_ms: 0,
                connection: (true, 0),
                mail_bytes: MailBytes::default(),
                has_system_alarms: true,
                zone: None,
            },
            seq: 0,
            declarations: 0,
            outages: Vec::new(),
            agenda: rmp_serde::to_vec(&Agenda::default()).unwrap(),
            is_site_token: false,
            changed: Vec::new(),
            wakes: BTreeSet::new(),
            open: BTreeMap::new(),
            points: SeriesPoints::default(),
            items: Vec::new(),
            offline: Vec::new(),
            mailbox: VecDeque::new(),
            posted: 0,
            messages: Vec::new(),
            kept_calls: Vec::new(),
            writes: 0,
            sweeps: 0,
        };
        let (site, tags, desired) = (Some(sender().gateway.site), json(r#"{"kind": "fridge"}"#), json("{}"));
        fridge.turn(TwinCommand::put(site, tags, desired)).unwrap();
        fridge.turn(TwinCommand::attach(sender(), AttachmentNo::new(0))).unwrap();
        fridge.define(DefinitionKind::Sink, "all", r#"{"format": "webhook", "send": ["alarm", "event", "reminder"]}"#);
        fridge
    }

    pub(crate) fn with_rule(rule: &str) -> Self {
        let mut fridge = Self::new();
        fridge.define(DefinitionKind::Rule, "warm", rule);
        fridge
    }

    /// A twin whose template describes the temperature with these JSON members.
    pub(crate) fn with_limit(members: &str) -> Self {
        let mut fridge = Self::new();
        fridge.describe(members);
        fridge
    }

    pub(crate) fn describe(&mut self, members: &str) {
        let template = format!(r#"{{"id": "fridge-*", "properties": {{"temperature": {{{members}}}}}}}"#);
        self.define(DefinitionKind::Template, "fridge", &template);
    }

    pub(crate) fn with_definitions(set: DefinitionSet) -> Self {
        Self { set, ..Self::new() }
    }

    /// Lets the gateway `g2` take over the device.
    pub(crate) fn attach_other_gateway(&mut self) {
        let other =
            MessageSender { gateway: GatewayId { name: "g2".parse().unwrap(), ..sender().gateway }, ..sender() };
        self.turn(TwinCommand::Detach { sender: sender() }).unwrap();
        self.turn(TwinCommand::attach(other, AttachmentNo::new(1))).unwrap();
    }

    /// Puts a definition, and returns its number.
    pub(crate) fn define(&mut self, kind: DefinitionKind, called: &str, body: &str) -> u64 {
        let swept = self.set.revision;
        self.set.put(kind, name(called), json(body), None).unwrap();
        self.sweep(swept);
        self.set.get(kind, &name(called)).unwrap().number
    }

    pub(crate) fn undefine(&mut self, kind: DefinitionKind, called: &str) {
        let swept = self.set.revision;
        assert!(self.set.remove(kind, &name(called)));
        self.sweep(swept);
    }

    /// Sends the twin a `Sweep` if the cell would do so for the definitions edited after revision `swept`.
    pub(crate) fn sweep(&mut self, swept: u64) {
        let definitions = Definitions::compile(&self.set).unwrap();
        let agenda = rmp_serde::from_slice(&self.agenda).unwrap();
        if definitions.affect(TwinFields::Live(&self.twin), &agenda, swept)
            || self.twin.availability().is_some_and(|stored| stored.declared.has_fault())
        {
            self.sweeps += 1;
            self.ask(TwinRequest::Sweep).unwrap();
        }
    }

    pub(crate) fn now(&self) -> WallTime {
        WallTime::new(EPOCH_S * 1000 + self.cell.now_ms.cast_signed())
    }

    pub(crate) fn turn(&mut self, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        self.turn_of(&mut self.activate(), command)
    }

    /// Loads the twin's automation from its stored agenda.
    pub(crate) fn activate(&self) -> TwinAutomation {
        let definitions = Arc::new(Definitions::compile(&self.set).unwrap());
        TwinAutomation::new(definitions, rmp_serde::from_slice(&self.agenda).unwrap())
    }

    /// Like [`Self::turn`], for a twin that stays active between turns.
    pub(crate) fn turn_of(
        &mut self,
        automation: &mut TwinAutomation,
        command: TwinCommand,
    ) -> Result<CommandAnswer, Refusal> {
        let now = self.now();
        let context = StepContext {
            now,
            floor: Floor::new(0),
            observed: true,
            holder_is_offline: false,
            open_changes: self.open_changes,
        };
        let time = || OwnerTime { owner: <_>::default(), begun: Duration::ZERO, now: Duration::ZERO };
        let open_changes = || context.open_changes;
        let mut hooked =
            HookedTurn::new(&mut self.twin, context, &time, self.is_site_token).with_open_changes(&open_changes);
        let effects = automation.take_turn(&mut hooked, command, &self.cell);
        self.changed = hooked.changed_properties_mut().to_vec();
        let answer = hooked.finish().0.answer;
        if let Some((_, effects)) = effects {
            self.writes += 1;
            if effects.is_agenda_changed {
                self.agenda = rmp_serde::to_vec(automation.agenda()).unwrap();
            }
            self.wakes.retain(|wake| !effects.wakes_removed.contains(wake));
            self.wakes.extend(effects.wake_added);
            for (alarm, is_put) in effects.alarms.into_iter().filter(|(alarm, _)| alarm.is_open()) {
                drop(if is_put { self.open.insert(alarm.number, alarm.name) } else { self.open.remove(&alarm.number) });
            }
            for (number, point) in effects.points {
                match point {
                    Some(point) => self.points.add(number, point, now.get() / 1000),
                    None => self.points.remove(number),
                }
            }
            self.items.extend(effects.items.into_iter().map(|(item, _)| item));
            self.outages.extend(effects.outages);
            self.offline.extend(effects.offline_gateways);
            self.edits.extend(effects.edit.map(|record| *record));
            self.mailbox.retain(|(sequence, _)| effects.consumed.is_none_or(|(consumed, _)| consumed != *sequence));
            for item in effects.mail {
                self.posted += 1;
                self.mailbox.push_back((self.posted, item));
            }
            self.messages.extend(effects.sent);
            self.kept_calls.extend(effects.kept_call.map(|kept| *kept));
        }
        assert_eq!(
            rmp_serde::to_vec(automation.agenda()).unwrap(),
            self.agenda,
            "every change of the agenda is stored"
        );
        assert!(self.wakes.len() <= 1, "a twin has at most one wake-up row");
        answer
    }

    pub(crate) fn ask(&mut self, request: TwinRequest) -> Result<TwinResponse, Refusal> {
        TwinResponse::decode(&self.turn(request.command())?)
    }

    /// Runs all mailbox items as a behaviour runner would in one round. `code` maps a turn's input to its output.
    /// Commits nothing.
    pub(crate) fn run(&self, code: impl Fn(&str) -> String) -> Vec<Completion> {
        let definitions = Definitions::compile(&self.set).unwrap();
        let agenda: Agenda = rmp_serde::from_slice(&self.agenda).unwrap();
        let mut activation = Activation::new(&definitions, &self.twin, &agenda).unwrap();
        let run = |(sequence, item): &(u64, MailItem)| {
            assert!(activation.takes(*sequence, item));
            let output = code(&activation.snapshot.input(&item.cause, WallTime::new(0)));
            let outcome = BehaviourOutput::parse(output.as_bytes(), &item.cause).map_err(|refusal| refusal.to_string());
            activation.complete(*sequence, 0, &item.cause, outcome)
        };
        self.mailbox.iter().map(run).collect()
    }

    pub(crate) fn commit(&mut self, completions: Vec<Completion>) -> Vec<TwinResponse> {
        completions
            .into_iter()
            .map(|completion| self.ask(TwinRequest::Complete(Box::new(completion))).unwrap())
            .collect()
    }

    pub(crate) fn set_mailbox_bytes(&mut self, bytes: u64) {
        self.cell.mail_bytes.mailbox = bytes;
    }

    /// Lets time pass, and delivers each wake-up twice, as may happen at a failover.
    pub(crate) fn wait(&mut self, seconds: u64) {
        let end = SiteTime::START.plus(self.cell.now_ms + seconds * 1000);
        while let Some(due) = self.wakes.first().copied().filter(|due| *due <= end) {
            self.cell.now_ms = self.cell.now_ms.max(due.since(SiteTime::START));
            for _ in 0..2 {
                self.ask(TwinRequest::Wake { site: sender().gateway.site, due }).unwrap();
            }
        }
        self.cell.now_ms = end.since(SiteTime::START);
    }

    /// Lets time pass without wake-ups.
    pub(crate) fn stall(&mut self, seconds: u64) {
        self.cell.now_ms += seconds * 1000;
    }

    pub(crate) fn set_connected(&mut self, is_connected: bool) {
        self.cell.connection = (is_connected, self.cell.now_ms);
    }

    pub(crate) fn report(&mut self, temperature: i64) {
        self.report_aged(&format!(r#"{{"temperature": {temperature}}}"#), 0);
    }

    /// Sends a report that was measured the given number of seconds ago.
    pub(crate) fn report_aged(&mut self, patch: &str, age_s: u32) {
        self.report_with(patch, Provenance { age_ms: u64::from(age_s) * 1000, ..Provenance::default() });
    }

    pub(crate) fn report_with(&mut self, patch: &str, provenance: Provenance) {
        self.seq += 1;
        let seq = Seq::new(self.seq);
        let report = PackedReport::from(&ops_of_patch(json(patch))[..]).with_provenance(provenance);
        self.turn(TwinCommand::Report { sender: sender(), first: seq, last: seq, report }).unwrap();
    }

    /// Declares an availability that began `age_s` seconds ago, and lasted for `lasted_s` seconds.
    pub(crate) fn declare(&mut self, availability: DeviceAvailability, age_s: u64, lasted_s: u64) {
        self.declarations += 1;
        let declaration = Box::new(Declaration {
            attachment: self.twin.document().unwrap().attachment,
            number: self.declarations,
            age_ms: age_s * 1000,
            lasted_ms: lasted_s * 1000,
            availability,
        });
        self.turn(TwinCommand::Declare { gateway: self.twin.last_gateway().unwrap().clone(), declaration }).unwrap();
    }

    pub(crate) fn set_zone(&mut self, change_s: i64, hours_before: i32, hours_after: i32) {
        self.cell.zone = Some((change_s, hours_before * 3600, hours_after * 3600));
    }

    /// The reported value at a JSON pointer, as text; `null` if there is none.
    pub(crate) fn reported(&self, pointer: &str) -> String {
        let value = self
            .twin
            .scalar(twin_core::section::SectionKind::Reported, &twin_core::path::Path::from_pointer(pointer).unwrap());
        to_compact(&value.and_then(twin_core::view::Scalar::to_value).unwrap_or_default())
    }

    /// Does `reported` have a member of any type at the pointer?
    pub(crate) fn reports(&self, pointer: &str) -> bool {
        let path = twin_core::path::Path::from_pointer(pointer).unwrap();
        self.twin.scalar(twin_core::section::SectionKind::Reported, &path).is_some()
    }

    /// All points of a series, including its current step, each as (seconds since the test's start, minimum, maximum).
    pub(crate) fn series(&self, number: u64) -> Vec<(i64, f64, f64)> {
        let mut all = self.points.clone();
        let agenda: Agenda = rmp_serde::from_slice(&self.agenda).unwrap();
        agenda.step_of(number).into_iter().for_each(|point| all.add(number, point, i64::MAX));
        all.of(number).iter().map(|point| (point.start_s - EPOCH_S, point.min, point.max)).collect()
    }

    pub(crate) fn set_system_alarms(&mut self, is_on: bool) {
        self.cell.has_system_alarms = is_on;
    }

    /// Merges patches into `tags` and `desired`.
    pub(crate) fn patch(&mut self, tags: &str, desired: &str) -> Result<(), Refusal> {
        let change = |patch| Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(patch)) });
        self.turn(TwinCommand::Steer { tags: change(tags), desired: change(desired), precondition: Precondition::None })
            .map(drop)
    }

    /// Merges a patch into `tags`, with the scope `operate` and with consent to a loss of coverage.
    pub(crate) fn retag(&mut self, tags: &str) {
        let tags = Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json(tags)) });
        let command = TwinCommand::Steer { tags, desired: None, precondition: Precondition::None };
        let author = Arc::new(Author { may_operate: true, ..Author::default() });
        let consent = Consent::default().with(LossKind::Coverage);
        self.turn(command.by(Writer { consent, ..author.into() })).unwrap();
    }

    pub(crate) fn desired(&self) -> String {
        to_compact(&Section::get(self.twin.desired().unwrap(), &Path::root()).unwrap())
    }

    pub(crate) fn open_alarms(&self) -> Vec<&str> {
        self.open.values().map(String::as_str).collect()
    }

    /// Drains the sink's items, each as its time in seconds and a short description.
    pub(crate) fn sent(&mut self) -> Vec<String> {
        let line = |Item { at, content, is_approximate, .. }: Item| {
            let what = match content {
                ItemContent::Alarm(change, alarm) => {
                    format!("{} {}{}", alarm.name, change.name(), if alarm.is_late { " late" } else { "" })
                }
                ItemContent::Reminder { name, missed, .. } => format!("{name} missed {missed}"),
                ItemContent::Reading(values) => {
                    values.iter().map(|(name, value)| name.clone() + "=" + &to_compact(value)).collect()
                }
                other => other.type_name().to_owned(),
            };
            format!("{}{}: {what}", if is_approximate { "~" } else { "" }, at.get() / 1000 - EPOCH_S)
        };
        self.items.drain(..).map(line).collect()
    }
}

pub(crate) fn sender() -> MessageSender {
    let gateway = GatewayId { site: "store-17".parse().unwrap(), name: "g1".parse().unwrap() };
    MessageSender { gateway, outbox: OutboxId([1; 16]), stay: Stay { boot: Boot::new(1), counter: 1 } }
}
