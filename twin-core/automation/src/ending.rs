//! Why an alarm ended.
//!
//! **Invariant:** an alarm counts as recovered only after a reading that is judged against the alarm's original limits,
//! or a report from the alarm's source.

use serde::{Deserialize, Serialize};

/// The reason for an alarm's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// A reading, or the alarm's source, shows that the cause is gone.
    Recovered,
    /// A person or token cleared the alarm.
    Manual,
    /// The rule, a limit that it reads, or a map of the device's box was edited.
    Edited,
    /// The rule, behaviour or map does not cover the twin any more.
    Deselected,
    /// The rule or behaviour was deleted.
    Deleted,
    /// The twin, its gateway or its site was deleted, replaced or moved.
    DeviceGone,
    /// Another alarm replaced this alarm.
    Superseded,
    /// The alarm was reported after the fact, and its cause is not tracked.
    Past,
    /// The alarm's own cause is gone, but the value is still beyond a binding limit.
    Outside,
}

impl Ending {
    /// The ending's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Recovered => "recovered",
            Self::Manual => "manual",
            Self::Edited => "edited",
            Self::Deselected => "deselected",
            Self::Deleted => "deleted",
            Self::DeviceGone => "device-gone",
            Self::Superseded => "superseded",
            Self::Past => "past",
            Self::Outside => "outside",
        }
    }

    /// A human-readable warning that the alarm's cause may remain; `None` for a recovery. `ending` is `None` for alarms
    /// that were stored without one.
    pub const fn caution(ending: Option<Self>) -> Option<&'static str> {
        Some(match ending {
            Some(Self::Recovered) => return None,
            Some(Self::Manual) => "The alarm was closed by hand. Its cause may remain.",
            Some(Self::Edited) => "The rule or its limit was edited. The cause of the alarm may remain.",
            Some(Self::Deselected) => "The device is no longer checked for this alarm. Its cause may remain.",
            Some(Self::Deleted) => "The rule or behaviour was deleted. The cause of the alarm may remain.",
            Some(Self::DeviceGone) => "The device was replaced, moved or deleted. The cause of the alarm may remain.",
            Some(Self::Superseded) => "Another alarm has replaced this one. Its cause may remain.",
            Some(Self::Past) => "The alarm was reported after the fact. Its cause may remain.",
            Some(Self::Outside) => "The value is still beyond its limit.",
            None => "The reason for the end is unknown. The cause of the alarm may remain.",
        })
    }
}
