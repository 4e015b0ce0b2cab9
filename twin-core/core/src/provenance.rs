//! The age of a message's values, and whether they come from the device itself.

/// The source of a report's values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ReportOrigin {
    /// The device itself. The report counts as evidence that the device is alive.
    #[default]
    Device,
    /// A third party's notice about the device, such as an MQTT last will or a bridge's `offline` message.
    Notice,
    /// A cached value of unknown age, such as a retained MQTT message. It sets only properties that the twin lacks and
    /// that are not known to be faulty. It does not clear any rule's alarm, and is not passed to series or sinks.
    Retained,
    /// A late reading, whose own timestamp is older than the property's newest reading. It is passed to series and
    /// sinks, and may raise an alarm, but does not change a property or end an alarm.
    History,
    /// A reading whose own timestamp is unreadable, implausible, or from a clock that was set back, so its arrival time
    /// is used instead. The reading may be stale, so it does not end an alarm immediately.
    Redated,
}

impl ReportOrigin {
    /// The origin's number in files and frames.
    pub const fn code(self) -> u8 {
        match self {
            Self::Device => 0,
            Self::Notice => 1,
            Self::Retained => 2,
            Self::History => 3,
            Self::Redated => 4,
        }
    }

    /// The origin with this number. An unknown number, from a later release, becomes `Notice`, so that it does not
    /// count as evidence from the device.
    pub const fn from_code(code: u8) -> Self {
        match code {
            0 => Self::Device,
            2 => Self::Retained,
            3 => Self::History,
            4 => Self::Redated,
            _ => Self::Notice,
        }
    }
}

/// The age and the origin of a message. The default is a fresh message from the device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// Time since the measurement, in milliseconds.
    pub age_ms: u64,
    /// The age is an estimate: the gateway had no trustworthy clock.
    pub is_approximate: bool,
    /// The source of the values.
    pub origin: ReportOrigin,
}
