//! Alarms with a lifecycle: open, acknowledged, cleared.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use twin_core::alarm::{Alarms, RecordedAlarm, Severity};
use twin_core::json::compact_len;
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};

use crate::definitions::{Definitions, LinkedAlarm};
use crate::ending::Ending;
use crate::limits::{ACKNOWLEDGEMENT_MS, ALARM_DETAILS_BYTES_MAX, LINK_ACKNOWLEDGEMENT_MS};
use crate::record::Note;

/// The gateway name under which the cluster's own alarms appear in a twin's latest alarms and in event streams.
pub(crate) const CLUSTER_GATEWAY: &str = "cluster";

/// The name of the default site's alarm for device ids that post readings but have no twin.
pub const UNKNOWN_DEVICES_ALARM: &str = "unknown-devices";

/// The code of the refusal to clear an alarm whose value is still beyond a binding limit.
pub const STILL_OUTSIDE_CODE: &str = "still-outside";

/// The source that opened an alarm. Apart from an operator, only the source can clear it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmSource {
    /// The device or its gateway.
    Device,
    /// The rule with the same name as the alarm.
    Rule,
    /// The cluster itself, for alarms such as `rule-flapping`, `rule-failed`, `behaviour-failed`, `edit-overruled`,
    /// `unknown-devices` and the alarms about health.
    System,
    /// The twin's behaviour.
    Behaviour,
}

impl AlarmSource {
    /// All sources.
    pub const ALL: [Self; 4] = [Self::Device, Self::Rule, Self::System, Self::Behaviour];

    /// The source's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Device => "device",
            Self::Rule => "rule",
            Self::System => "system",
            Self::Behaviour => "behaviour",
        }
    }
}

/// A change of an alarm's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmChange {
    /// The alarm opened.
    Opened,
    /// The device raised an open alarm again.
    Repeated,
    /// An operator acknowledged the alarm.
    Acknowledged,
    /// The alarm cleared.
    Cleared,
    /// The device sent severity `info` for an alarm that was not open.
    Notice,
}

impl AlarmChange {
    /// The change's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Opened => "opened",
            Self::Repeated => "repeated",
            Self::Acknowledged => "acknowledged",
            Self::Cleared => "cleared",
            Self::Notice => "notice",
        }
    }
}

/// An operator's action on an open alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlarmAction {
    /// Marks the alarm as seen. It stays open.
    Acknowledge,
    /// Clears the alarm. A rule that is still active reopens the alarm after its `for` duration.
    Clear,
}

record! {
    /// The time and author of an action on an alarm.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Stamp {
        /// The time, by the node's wall clock.
        pub at: WallTime,
        /// The name of the person or token, or `None` if the alarm's source acted.
        pub by: Option<String>,
    }
}

impl Stamp {
    /// The suffix appended to the name of a person who acted through a link in an e-mail, so that every list, export
    /// and sink shows that a link was used.
    pub const BY_LINK: &'static str = " (by link)";

    fn is_by_link(&self) -> bool {
        self.by.as_ref().is_some_and(|by| by.ends_with(Self::BY_LINK))
    }
}

record! {
    /// The additional receivers of the alarm about a coverage lapse, beyond the policies and sinks that select the
    /// alarm directly. Receivers are identified by definition number.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Audience {
        /// The policies that would handle the alarms of the unwatched twins.
        pub policies: BTreeSet<u64>,
        /// The sinks that would send the alarms of the unwatched twins.
        pub sinks: BTreeSet<u64>,
        /// The policies whose fallbacks are notified immediately, because an alarm of an unwatched twin would reach
        /// nobody.
        pub fallbacks: BTreeSet<u64>,
        /// Whether all the unwatched twins are muted.
        pub is_muted: bool,
    }
}

impl Audience {
    /// Adds the receivers of another alarm.
    pub fn add(&mut self, other: &Self) {
        self.policies.extend(&other.policies);
        self.sinks.extend(&other.sinks);
        self.fallbacks.extend(&other.fallbacks);
    }

    /// Whether this audience includes all receivers of `other`.
    pub fn includes(&self, other: &Self) -> bool {
        self.policies.is_superset(&other.policies)
            && self.sinks.is_superset(&other.sinks)
            && self.fallbacks.is_superset(&other.fallbacks)
    }
}

record! {
    /// An occurrence of an alarm, from its opening to its clearing.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Alarm {
        /// Identifies the occurrence within its twin or site.
        pub number: u64,
        /// The source that opened the alarm.
        pub source: AlarmSource,
        /// The name. A twin has at most one open alarm per source and name.
        pub name: String,
        /// The severity.
        pub severity: Severity,
        /// When the alarm opened, by the node's wall clock.
        pub opened_at: WallTime,
        /// Whether the alarm was detected in delayed reports, and so was raised later than `opened_at`.
        pub is_late: bool,
        /// The device's payload, or the values that the rule read.
        pub details: Value,
        /// Whether the details were too large, and were replaced by null.
        pub is_cut: bool,
        /// Number of times that the alarm was raised.
        pub count: u64,
        /// When and by whom the alarm was acknowledged, if it was.
        pub acknowledged: Option<Stamp>,
        /// When and by whom the alarm was cleared. `None` while it is open.
        pub cleared: Option<Stamp>,
        /// Whether the time at which the alarm opened or cleared is an estimate.
        pub is_approximate: bool = false,
        /// The numbers of the sinks that have been notified of the alarm. These sinks also get the alarm's later
        /// changes, even if they no longer select the alarm.
        pub sinks: Vec<u64> = Vec::new(),
        /// The alarm's notes. They are stored in the site's record, so this field is filled only in alarm lists and
        /// sink items.
        pub notes: Vec<Note> = Vec::new(),
        /// Why the alarm ended. `None` if the alarm is still open, or was stored without a reason.
        pub ending: Option<Ending> = None,
        /// The additional receivers of a lapse's alarm.
        pub audience: Option<Box<Audience>> = None,
        /// For each property in `details` that was beyond a limit when the alarm opened, that limit.
        pub limits: Members = Members::new(),
    }
}

impl Alarm {
    /// Creates an open alarm.
    pub fn new(number: u64, source: AlarmSource, name: String, severity: Severity, opened_at: WallTime) -> Self {
        let details = Value::Null;
        let acknowledged = None;
        let cleared = None;
        Self {
            number,
            source,
            name,
            severity,
            opened_at,
            is_late: false,
            details,
            is_cut: false,
            count: 1,
            acknowledged,
            cleared,
            is_approximate: false,
            sinks: Vec::new(),
            notes: Vec::new(),
            ending: None,
            audience: None,
            limits: Members::new(),
        }
    }

    /// Ends the alarm.
    pub fn ended(self, stamp: Stamp, ending: Ending) -> Self {
        Self { cleared: Some(stamp), ending: Some(ending), ..self }
    }

    /// Sets the details. If they are too large to store, stores null instead and sets `is_cut`.
    pub fn with_details(self, details: Value) -> Self {
        let is_cut = compact_len(&details) > ALARM_DETAILS_BYTES_MAX;
        Self { details: if is_cut { Value::Null } else { details }, is_cut, ..self }
    }

    /// Adds the sinks that select the alarm now to [`Self::sinks`], and removes deleted sinks.
    pub fn add_sinks(&mut self, selecting: impl Iterator<Item = u64>, definitions: &Definitions) {
        self.sinks.retain(|sink| definitions.sink(*sink).is_some());
        self.sinks.extend(selecting);
        self.sinks.sort_unstable();
        self.sinks.dedup();
    }

    /// How long the acknowledgement lasts, in milliseconds. `None` if the alarm is not acknowledged, or the
    /// acknowledgement does not expire.
    pub fn acknowledgement_ms(&self) -> Option<u64> {
        if self.acknowledged.as_ref()?.is_by_link() {
            return Some(LINK_ACKNOWLEDGEMENT_MS);
        }
        (self.severity == Severity::Critical || self.linked().is_some()).then_some(ACKNOWLEDGEMENT_MS)
    }

    /// For an alarm of a watch, the other alarm of its side.
    pub(crate) fn linked(&self) -> Option<LinkedAlarm> {
        LinkedAlarm::of(&self.name).filter(|_| self.source == AlarmSource::Rule)
    }

    /// Whether the alarm is open, and its acknowledgement has expired.
    pub fn has_lapsed(&self, now: WallTime, definitions: &Definitions) -> bool {
        self.is_open() && self.acknowledged.is_some() && self.takes_acknowledgement(now, definitions)
    }

    /// Whether the alarm accepts an acknowledgement at `now`. An alarm that has escalated again accepts a new
    /// acknowledgement.
    pub fn takes_acknowledgement(&self, now: WallTime, definitions: &Definitions) -> bool {
        let lasts_ms = self.acknowledgement_ms().filter(|_| !definitions.policies.is_empty());
        self.acknowledged.as_ref().is_none_or(|stamp| lasts_ms.is_some_and(|ms| stamp.at <= now.minus_ms(ms)))
    }

    /// Whether the alarm accepts this acknowledgement. A signed-in person's acknowledgement also replaces an
    /// acknowledgement made through an e-mail link, which would expire.
    pub fn takes_stamp(&self, stamp: &Stamp, definitions: &Definitions) -> bool {
        let confirms_link = !stamp.is_by_link() && self.acknowledged.as_ref().is_some_and(Stamp::is_by_link);
        confirms_link || self.takes_acknowledgement(stamp.at, definitions)
    }

    /// Returns true if the alarm has not been cleared.
    pub const fn is_open(&self) -> bool {
        self.cleared.is_none()
    }

    pub(crate) fn of_device(recorded: &RecordedAlarm) -> Self {
        let RecordedAlarm { number, taken_at, alarm, .. } = recorded;
        Self::new(number.get(), AlarmSource::Device, alarm.name.clone(), alarm.severity, *taken_at)
            .with_details(alarm.payload.clone())
    }
}

/// Names an alarm in an operator's request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AlarmSelector {
    /// The alarm's name.
    pub name: String,
    /// The source; needed only if several sources have an open alarm of that name.
    pub source: Option<AlarmSource>,
    /// The occurrence's number. If given, a retried request cannot affect a later occurrence.
    pub number: Option<u64>,
}

impl AlarmSelector {
    /// Finds the index of the selected open alarm.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] if several match.
    pub fn find(&self, alarms: &[Alarm]) -> Result<Option<usize>, Refusal> {
        let mut found = (0..alarms.len()).filter(|at| alarms[*at].is_open() && self.matches(&alarms[*at]));
        match (found.next(), found.next()) {
            (first, None) => Ok(first),
            _ => Err(Refusal::Invalid {
                message: format!(
                    "several sources have an open alarm {:?}; add the parameter source to select one",
                    self.name
                ),
            }),
        }
    }

    /// Finds the cleared alarm that receives an acknowledgement's note: the alarm with the selected number, or the
    /// latest match if no number is given. Returns `None` if no cleared alarm matches, the action is not an
    /// acknowledgement, or the note is empty.
    pub fn find_ended<'a>(&self, alarms: &'a [Alarm], action: AlarmAction, note: &Note) -> Option<&'a Alarm> {
        let is_note = action == AlarmAction::Acknowledge && !note.text.is_empty();
        alarms.iter().rfind(|alarm| is_note && !alarm.is_open() && self.matches(alarm))
    }

    /// Returns whether the selector names the alarm.
    pub fn matches(&self, alarm: &Alarm) -> bool {
        alarm.name == self.name
            && self.source.is_none_or(|source| source == alarm.source)
            && self.number.is_none_or(|number| number == alarm.number)
    }
}

/// Derives a device's open alarms from the twin's list of latest alarms. Used for alarms that were raised by releases
/// that did not store open alarms.
pub fn open_device_alarms(latest: &Alarms) -> impl Iterator<Item = Alarm> {
    let is_open = move |recorded: &&RecordedAlarm| {
        let is_later =
            |other: &RecordedAlarm| other.number > recorded.number && other.alarm.name == recorded.alarm.name;
        recorded.alarm.severity > Severity::Info
            && recorded.gateway.name.as_str() != CLUSTER_GATEWAY
            && !latest.kept().any(is_later)
    };
    latest.kept().filter(is_open).map(Alarm::of_device)
}
