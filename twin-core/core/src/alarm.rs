//! Alarms: short, numbered messages that an operator must see soon. They have their own message class, so they never
//! queue behind high-volume traffic (state and events). They do not write `reported`, which belongs to the twin-state
//! class.
//!
//! An alarm remains valid after the device has left the gateway that raised it. So, unlike state, alarms are accepted
//! from every `Stay` (a gateway's period of serving the device) for which the twin stores a deduplication mark, not
//! only from the latest attachment.

use std::collections::VecDeque;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::GatewayId;
use crate::limits::{ALARM_PAYLOAD_BYTES_MAX, ALARMS_BYTES_MAX, ALARMS_MAX};
use crate::numbers::{AlarmNo, WallTime};
use crate::recovery::CounterRaise;
use crate::refusal::Refusal;
use crate::rules::{check_name, check_payload};
use crate::value::Value;

/// The severity of an alarm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Severity {
    /// Informational, such as the end of an earlier alarm.
    #[serde(rename = "i")]
    Info,
    /// An operator should look at the alarm.
    #[default]
    #[serde(rename = "w")]
    Warning,
    /// Something has stopped working.
    #[serde(rename = "m")]
    Major,
    /// An operator must act now.
    #[serde(rename = "c")]
    Critical,
}

impl Severity {
    /// All severities, in ascending order.
    pub const ALL: [Self; 4] = [Self::Info, Self::Warning, Self::Major, Self::Critical];

    /// The severity's name in documents and events.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Major => "major",
            Self::Critical => "critical",
        }
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

crate::record! {
    /// An alarm as a gateway sends it.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Alarm {
        /// The alarm's name, such as `freezer-too-warm`. At most [`NAME_BYTES_MAX`](crate::limits::NAME_BYTES_MAX)
        /// bytes.
        pub name: String,
        /// The alarm's severity.
        pub severity: Severity,
        /// When the alarm was raised, by the gateway's clock, which may be wrong.
        pub raised_at: WallTime,
        /// Details, at most [`ALARM_PAYLOAD_BYTES_MAX`] bytes as JSON.
        pub payload: Value,
    }
}

impl Alarm {
    /// Validates the name and payload.
    ///
    /// **Invariant:** a valid alarm always fits in a frame, a log entry and the twin's row.
    pub fn check(&self) -> Result<(), Refusal> {
        check_name(&self.name, "alarm")?;
        check_payload(&self.payload, "alarm")?;
        let size_bytes = crate::json::compact_len(&self.payload);
        if size_bytes > ALARM_PAYLOAD_BYTES_MAX {
            return Err(Refusal::TooLarge {
                what: "the alarm's payload".to_owned(),
                pointer: "/payload".to_owned(),
                size_bytes: size_bytes as u64,
                limit_bytes: ALARM_PAYLOAD_BYTES_MAX as u64,
            });
        }
        Ok(())
    }
}

crate::record! {
    /// An alarm that the twin has recorded.
    #[derive(Clone, Debug, PartialEq)]
    pub struct RecordedAlarm {
        /// Increases by one with each alarm of the twin, whichever gateway raised it. A gap in the numbers means that
        /// alarms were evicted.
        pub number: AlarmNo,
        /// The gateway that raised the alarm.
        pub gateway: GatewayId,
        /// Time at which the twin recorded the alarm, by the node's clock.
        pub taken_at: WallTime,
        /// The alarm as the gateway sent it.
        pub alarm: Alarm,
    }
}

impl RecordedAlarm {
    /// The alarm's size, as counted against [`ALARMS_BYTES_MAX`].
    fn weight_bytes(&self) -> usize {
        self.alarm.name.len() + crate::json::compact_len(&self.alarm.payload)
    }
}

crate::record! {
    /// A twin's alarms row: the latest alarms, and the last number assigned. Only alarms write this row.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct Alarms {
        /// Number of the last alarm; 0 if this incarnation has had none.
        last: AlarmNo,
        /// The latest alarms, oldest first; at most [`ALARMS_MAX`].
        kept: VecDeque<RecordedAlarm>,
    }
}

impl Alarms {
    /// Adds an alarm, and evicts the oldest alarms as needed to stay within the count and size limits. This
    /// incarnation's alarm numbers start above `base`.
    pub(crate) fn take(&mut self, base: u64, gateway: GatewayId, taken_at: WallTime, alarm: Alarm) -> &RecordedAlarm {
        self.last = self.last.max(AlarmNo::new(base)).next();
        self.kept.push_back(RecordedAlarm { number: self.last, gateway, taken_at, alarm });
        let mut bytes: usize = self.kept.iter().map(RecordedAlarm::weight_bytes).sum();
        // The newest alarm always fits: see `Alarm::check`.
        while self.kept.len() > ALARMS_MAX || (bytes > ALARMS_BYTES_MAX && self.kept.len() > 1) {
            bytes -= self.kept.pop_front().map_or(0, |gone| gone.weight_bytes());
        }
        &self.kept[self.kept.len() - 1]
    }

    /// Number of the last alarm; 0 if this incarnation has had none.
    pub fn last(&self) -> AlarmNo {
        self.last
    }

    /// The stored alarms, oldest first.
    pub fn kept(&self) -> impl DoubleEndedIterator<Item = &RecordedAlarm> + ExactSizeIterator {
        self.kept.iter()
    }

    /// The newest alarm recorded at or after `since` that is still open. An alarm of severity `info` clears earlier
    /// alarms of the same name.
    pub fn latest_open(&self, since: WallTime) -> Option<&RecordedAlarm> {
        let is_newest = |taken: &&RecordedAlarm| {
            let of_that_name = self.kept.iter().rev().find(|other| other.alarm.name == taken.alarm.name);
            of_that_name.is_some_and(|newest| newest.number == taken.number)
        };
        let is_open = |taken: &&RecordedAlarm| taken.alarm.severity > Severity::Info && is_newest(taken);
        self.kept.iter().rev().take_while(|taken| taken.taken_at >= since).find(is_open)
    }

    /// Returns whether this incarnation has had no alarm, in which case no row is stored.
    pub fn is_empty(&self) -> bool {
        self.last.get() == 0
    }

    /// Raises the alarm counter for a new lineage, so that the next alarm number exceeds every number that the older
    /// lineage may have assigned.
    pub(crate) fn recover(&mut self, raise: CounterRaise) {
        if !self.is_empty() {
            self.last = AlarmNo::new(raise.number(self.last.get()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{GatewayName, SiteId};

    #[test]
    fn an_info_alarm_clears_open_alarms_of_the_same_name() {
        let gateway = GatewayId { site: SiteId::new("s").unwrap(), name: GatewayName::new("g").unwrap() };
        let mut alarms = Alarms::default();
        let mut take = |name: &str, severity, at| {
            let alarm = Alarm { name: name.into(), severity, raised_at: WallTime::new(0), payload: Value::Null };
            alarms.take(0, gateway.clone(), WallTime::new(at), alarm);
            [0, 15].map(|since| alarms.latest_open(WallTime::new(since)).map(|taken| taken.alarm.name.clone()))
        };
        assert_eq!(take("warm", Severity::Major, 10), [Some("warm".into()), None]);
        assert_eq!(take("door", Severity::Warning, 20), [Some("door".into()), Some("door".into())]);
        assert_eq!(take("door", Severity::Info, 30), [Some("warm".into()), None]);
        assert_eq!(take("warm", Severity::Info, 40), [None, None]);
    }
}
