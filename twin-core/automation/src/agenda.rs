//! A twin's agenda: all of automation's state for the twin. A twin that no automation affects has no agenda.

use serde::{Deserialize, Serialize};
use twin_core::ids::{DefinitionName, GatewayName};
use twin_core::numbers::{Version, WallTime};
use twin_core::path::Path;
use twin_core::record;
use twin_core::recovery::CounterRaise;
use twin_core::value::Value;
use twin_mapping::{Freshness, UnknownValues};

use crate::alarm::{Alarm, AlarmSource};
use crate::behaviour::{CauseKind, MethodOutcome};
use crate::evaluator::Limits;
use crate::phase::RulePhase;
use crate::points::{Point, step_of, withdraw_confirmation};
use crate::store::{EditId, Outcome};
use crate::time::SiteTime;
use crate::turn::Mark;

record! {
    /// A twin's reminders, rule states, alarms, and the current step of each series.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct Agenda {
        /// The wake-up time that is stored in the twin's wake-up row. Never later than the twin's earliest deadline.
        pub(crate) wake_at: Option<SiteTime>,
        /// The twin's reminders, ordered by name.
        pub(crate) reminders: Vec<Reminder>,
        /// The states of the rules that are not idle, ordered by name.
        pub(crate) rules: Vec<RuleState>,
        /// Open alarms and the latest cleared ones, in the order of their last opening or clearing.
        pub(crate) alarms: Vec<Alarm>,
        /// For each series: its number, and the point (minimum and maximum) of its current time step.
        pub(crate) steps: Vec<(u64, Point)>,
        /// An upper bound on when the device was last heard from. Kept while a rule watches for silence.
        pub(crate) heard_until: Option<SiteTime>,
        /// While a backlog of reports is arriving, the time at which the backlog counts as finished.
        pub(crate) backlog_until: Option<SiteTime>,
        /// For deduplication: the latest processed edit of each run of a box. A run (`EditId::run`) lasts from one
        /// start of the box to the next. Oldest first.
        pub(crate) edit_marks: Vec<EditMark> = Vec::new(),
        /// The active store rules, as reported by their box. A stored agenda may lack their states in `rules`.
        pub(crate) store_rules: Vec<DefinitionName> = Vec::new(),
        /// The state of the twin's behaviour. Boxed, since most twins have no behaviour.
        pub(crate) behaviour: Option<Box<BehaviourState>> = None,
        /// Set from when the device is declared offline until there is evidence of its return.
        pub(crate) offline: Option<Box<OfflinePeriod>> = None,
        /// The count and size of the twin's stored call responses, grouped by expiry, earliest first. The responses
        /// outlive the behaviour, since retries of a call may still arrive after it is removed.
        pub(crate) kept_calls: Vec<KeptCallsStep> = Vec::new(),
        /// When the cluster's own `sensor-fault` alarm is due to open. While that alarm is open: when it is due to
        /// clear because the property has neither a fault nor a value.
        pub(crate) sensor_alarm_due: Option<SiteTime> = None,
        /// The numbers of the series whose values may be outdated, after a restore or the loss of a box's state. A poll
        /// does not confirm such a value until it is reported again.
        pub(crate) unconfirmed: Vec<u64> = Vec::new(),
        /// The states of the rules whose phase was recently changed by late readings.
        pub(crate) history: Vec<HistoryState> = Vec::new(),
        /// The cluster's monitoring state for a device that reports without a gateway. Set while the cluster expects to
        /// hear from the device.
        pub(crate) watch: Option<Box<DeviceWatch>> = None,
        /// The open alarms that redated readings would clear: each alarm's number, and the time of the first such
        /// reading. A reading is redated if its unusable timestamp is replaced by its arrival time.
        pub(crate) recoveries: Vec<(u64, WallTime)> = Vec::new(),
        /// The properties that have been under a binding limit.
        pub(crate) mark: Option<Box<Mark>> = None,
    }
}

record! {
    /// The state of one rule's evaluation over a twin's late readings.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct HistoryState {
        pub(crate) name: DefinitionName,
        pub(crate) revision: u64,
        /// The rule's phase, timed by the readings' timestamps.
        pub(crate) phase: RulePhase,
        pub(crate) measured_at: WallTime,
        /// When this state is discarded, unless an alarm is pending in `waiting`.
        pub(crate) kept_until: SiteTime,
        /// The rule raises no further alarm for late readings before this time.
        pub(crate) quiet_until: SiteTime,
        /// The rule activations whose alarm is deferred until `quiet_until`: the times of the first and the last
        /// activation, and their count.
        pub(crate) waiting: Option<(WallTime, WallTime, u64)>,
    }
}

record! {
    /// The state that the cluster keeps for a device that reports to it without a gateway.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct DeviceWatch {
        /// An upper bound on when the device was last heard from.
        pub(crate) heard_until: SiteTime,
        pub(crate) freshness: Freshness,
        pub(crate) unknown: UnknownValues,
        /// The number of messages and readings that the template's message map could not parse. `last_error` has the
        /// time and reason of the latest failure.
        pub(crate) unreadable: u64,
        pub(crate) last_error: Option<(WallTime, String)>,
        /// The latest readings were late or duplicates, so they do not count as hearing from the device.
        pub(crate) is_stale: bool = false,
    }
}

record! {
    /// The count and total size of a twin's stored call responses that expire at the same time.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct KeptCallsStep {
        pub(crate) until: SiteTime,
        pub(crate) keys: u64,
        pub(crate) bytes: u64,
    }
}

record! {
    /// A device method invocation by a behaviour, tracked until its outcome is in the mailbox.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct OpenInvocation {
        pub(crate) id: String,
        /// The deadline after which the invocation ends with the fallback outcome stored in the field `unknown`.
        pub(crate) until: SiteTime,
        pub(crate) unknown: MethodOutcome,
    }
}

record! {
    /// A period in which a device is offline.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct OfflinePeriod {
        /// The failed component that this device shares with other devices, as the cause of the outage. Empty if the
        /// fault is the device's own.
        pub(crate) cause: String,
        /// When the offline alarm is due.
        pub(crate) due: SiteTime,
    }
}

record! {
    /// The latest edit that the twin has processed from one run of a box (`EditId::run`), which lasts from one start of
    /// the box to the next. Edits with the same `run` up to this id are duplicates.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct EditMark {
        pub(crate) gateway: GatewayName,
        pub(crate) id: EditId,
        pub(crate) outcome: Outcome,
    }
}

record! {
    /// The state of a behaviour for one twin.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct BehaviourState {
        /// The number of the behaviour's definition.
        pub(crate) number: u64,
        /// The sequence number of the last mailbox item that was consumed.
        pub(crate) consumed: u64,
        /// The number of turns that succeeded, which is also the version of `state`.
        pub(crate) turns: u64,
        /// The state that the behaviour's code keeps between turns, as JSON text.
        pub(crate) state: Option<String>,
        /// The time and the message of the latest failure.
        pub(crate) last_error: Option<(WallTime, String)>,
        /// For each section, the number of changes that were coalesced and not yet posted to the mailbox.
        pub(crate) merged: Vec<(CauseKind, u64)>,
        /// The time at which to retry posting the merged changes.
        pub(crate) merged_until: Option<SiteTime>,
        /// The number of changes to `desired` that reports have caused in the rate-limit window that ends at
        /// `writes_until`.
        pub(crate) writes: u16,
        pub(crate) writes_until: SiteTime,
        /// The time since which the twin's turns have been postponed because there is no capacity for the messages that
        /// they send.
        pub(crate) postponed_since: Option<SiteTime>,
        pub(crate) invocations: Vec<OpenInvocation> = Vec::new(),
    }
}

record! {
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct Reminder {
        pub(crate) name: DefinitionName,
        pub(crate) due: SiteTime,
        pub(crate) every_ms: Option<u64>,
        pub(crate) payload: Value,
        /// Whether the twin's behaviour set the reminder.
        pub(crate) is_of_behaviour: bool = false,
    }
}

/// The state of one rule for one twin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "StoredRuleState", into = "StoredRuleState")]
pub(crate) struct RuleState {
    pub(crate) name: DefinitionName,
    /// The revision of the rule that was last evaluated.
    pub(crate) revision: u64,
    pub(crate) phase: RulePhase,
    /// The timer that reopens the alarm after an operator has cleared it while the rule is still active.
    pub(crate) rearm: Option<RulePhase>,
    /// The desired properties that the rule has written and still holds. `None` if the rule has not written since it
    /// last became inactive.
    pub(crate) held: Option<Vec<HeldProperty>>,
    /// Whether the active rule's write was refused. For a store rule, this means that the property was not editable.
    pub(crate) has_failed: bool,
    /// Whether the rule runs on the twin's box, which then determines the phase.
    pub(crate) runs_in_store: bool,
    /// A fingerprint of the limits under which the active rule's condition last held. `None` if unknown, as after an
    /// upgrade.
    pub(crate) limits: Option<Limits>,
}

/// A [`RuleState`]'s `phase`, `rearm` and `held`.
type RuleProgress = (RulePhase, Option<RulePhase>, Option<Vec<HeldProperty>>);

record! {
    /// The stored form of a [`RuleState`]. A store rule's progress has a field of its own.
    struct StoredRuleState {
        name: DefinitionName,
        revision: u64,
        phase: RulePhase,
        rearm: Option<RulePhase>,
        held: Option<Vec<HeldProperty>>,
        has_failed: bool,
        in_store: Option<RuleProgress> = None,
        limits: Option<Limits> = None,
    }
}

impl From<RuleState> for StoredRuleState {
    fn from(RuleState { name, revision, phase, rearm, held, has_failed, runs_in_store, limits }: RuleState) -> Self {
        let mut progress = (phase, rearm, held);
        let in_store = runs_in_store.then(|| std::mem::take(&mut progress));
        let (phase, rearm, held) = progress;
        Self { name, revision, phase, rearm, held, has_failed, in_store, limits }
    }
}

impl From<StoredRuleState> for RuleState {
    fn from(
        StoredRuleState { name, revision, phase, rearm, held, has_failed, in_store, limits }: StoredRuleState,
    ) -> Self {
        let runs_in_store = in_store.is_some();
        let (phase, rearm, held) = in_store.unwrap_or((phase, rearm, held));
        Self { name, revision, phase, rearm, held, has_failed, runs_in_store, limits }
    }
}

impl RuleState {
    /// The state of a rule that was never evaluated.
    pub(crate) fn new(name: DefinitionName) -> Self {
        let phase = RulePhase::default();
        Self {
            name,
            revision: 0,
            phase,
            rearm: None,
            held: None,
            has_failed: false,
            runs_in_store: false,
            limits: None,
        }
    }

    /// Creates the state of a store rule whose latest transition has already been applied elsewhere, including the
    /// rule's writes.
    pub(crate) fn of_store(name: DefinitionName, is_active: bool) -> Self {
        let phase = RulePhase::of_store(is_active, false);
        Self { phase, held: is_active.then(Vec::new), runs_in_store: true, ..Self::new(name) }
    }
}

record! {
    /// A desired property that an active rule has written.
    #[derive(Clone, Debug, PartialEq)]
    pub(crate) struct HeldProperty {
        pub(crate) path: Path,
        /// The property's version after the write, or `None` if the property was removed by the rule or by a write that
        /// replaced all of `desired`. If the current version differs, another writer has changed the property.
        pub(crate) version: Option<Version>,
        /// The value to write when the rule ends. It is stored here because it is needed even if the rule is removed.
        /// Wrapped in a tuple, so that null and `None` serialise differently.
        pub(crate) otherwise: Option<(Value,)>,
        /// The value that the rule wrote. A box compares values, since it has no per-property versions.
        pub(crate) value: Value = Value::Null,
    }
}

impl Agenda {
    /// Returns true if the agenda holds no state that must be stored.
    pub fn is_empty(&self) -> bool {
        let has_lists =
            !(self.reminders.is_empty() && self.rules.is_empty() && self.alarms.is_empty() && self.steps.is_empty());
        let has_lists =
            has_lists || !(self.edit_marks.is_empty() && self.store_rules.is_empty() && self.kept_calls.is_empty());
        !has_lists
            && self.behaviour.is_none()
            && self.history.is_empty()
            && self.watch.is_none()
            && self.mark.is_none()
            && self.offline.is_none()
            && self.sensor_alarm_due.is_none()
            && self.wake_at.is_none()
            && self.heard_until.is_none()
            && self.backlog_until.is_none()
    }

    /// Whether the twin is marked as having had a binding limit, for this property or, without a `path`, for any.
    pub fn is_marked(&self, path: Option<&Path>) -> bool {
        self.mark.as_ref().is_some_and(|mark| path.is_none_or(|path| mark.of(path).is_some()))
    }

    /// The times at which the twin's stored call responses expire, latest first.
    pub fn kept_calls_until(&self) -> impl Iterator<Item = SiteTime> {
        self.kept_calls.iter().rev().map(|step| step.until)
    }

    /// Returns true if this rule has an open alarm.
    pub fn has_open_alarm(&self, rule: &DefinitionName) -> bool {
        self.alarms
            .iter()
            .any(|alarm| alarm.is_open() && alarm.source == AlarmSource::Rule && alarm.name == rule.as_str())
    }

    /// Returns true if the rule is waiting for its `for` duration to elapse before it opens its alarm.
    pub(crate) fn is_about_to_alarm(&self, rule: &DefinitionName) -> bool {
        self.rules.iter().any(|state| state.name == *rule && state.rearm.unwrap_or(state.phase).is_starting())
    }

    /// The point (minimum and maximum) of a series' current time step.
    pub fn step_of(&self, series: u64) -> Option<Point> {
        step_of(&self.steps, series)
    }

    /// Converts the agenda for a restored cluster: raises its stored versions of `desired`, as the restore does in the
    /// twin, and marks all series as unconfirmed.
    pub fn restored(mut self, raise: CounterRaise) -> Self {
        withdraw_confirmation(&self.steps, &mut self.unconfirmed);
        for held in self.rules.iter_mut().flat_map(|rule| rule.held.iter_mut().flatten()) {
            held.version = held.version.map(|version| Version::new(raise.number(version.get())));
        }
        self
    }
}
