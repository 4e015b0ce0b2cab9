//! A gateway's declaration of whether a device is reachable, and which of its values are unknown.
//!
//! A declaration is state, not a numbered message: the gateway repeats the current one in each session, and the twin keeps the latest.

use serde::{Deserialize, Serialize};

use crate::ids::TwinId;
use crate::limits::{AVAILABILITY_CAUSE_BYTES_MAX, AVAILABILITY_REASON_BYTES_MAX, UNKNOWN_VALUES_MAX};
use crate::numbers::{AttachmentNo, WallTime};
use crate::path::Path;
use crate::record;
use crate::refusal::Refusal;
use crate::rules::check_path;
use crate::section::SectionKind;

/// The feature to which gateways send a [`DeclarationRequest`]. The response has a `bool` for each item: whether the
/// twin has the declaration.
pub const FEATURE_NAME: &str = "health";

/// The reason why a directly connected device is offline after it has lost its connection.
pub const CONNECTION_LOST: &str = "the device's connection has ended without a DISCONNECT";

/// The reason why a device is online although its twin is disconnected. No other online device has a reason.
pub const WITHOUT_CONNECTION: &str = "the device's messages arrive without a connection of its own";

/// The reason stored for a directly connected device that disconnected on purpose or was locked out, and so has no
/// state.
const LEFT: &str = "the device has disconnected on purpose, or was locked out";

/// The reason that marks an expired value as carried over from an earlier attachment's declaration.
pub(crate) const INHERITED: &str = "the value had stayed away before the device left its gateway";

/// Whether a device is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AvailabilityState {
    /// The device answers polls, which confirms its unchanged values.
    Polled,
    /// The device is reachable, which says nothing about its values.
    Online,
    /// The device is unreachable.
    Offline,
}

impl AvailabilityState {
    /// The state's name in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Polled => "polled",
            Self::Online => "online",
            Self::Offline => "offline",
        }
    }
}

record! {
    /// A reported property for which the gateway gets no valid value.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct UnknownValue {
        /// The property.
        pub path: Path,
        /// A human-readable reason.
        pub reason: String,
        /// The property has had a valid value. The gateway raises the alarm for such a fault, and the cluster for the others.
        pub was_valid: bool,
        /// The value is unknown only because it has not been updated for too long. That raises no `sensor-fault`.
        pub is_expired: bool = false,
    }
}

impl UnknownValue {
    /// Creates an unknown value. The reason is cut to its limit.
    pub fn new(path: Path, reason: &str, was_valid: bool) -> Self {
        Self { path, reason: clipped(reason, AVAILABILITY_REASON_BYTES_MAX), was_valid, is_expired: false }
    }

    /// Is the value listed only because it had expired under an earlier attachment?
    pub fn is_inherited(&self) -> bool {
        self.is_expired && self.reason == INHERITED
    }

    /// Sets whether the value is unknown only because it has not been updated for too long.
    #[must_use]
    pub fn with_expiry(self, is_expired: bool) -> Self {
        Self { is_expired, ..self }
    }
}

record! {
    /// All that a gateway declares about a device. The default declares nothing.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct DeviceAvailability {
        /// The state; `None`: the gateway declares none.
        pub state: Option<AvailabilityState>,
        /// Why the device is offline, or [`WITHOUT_CONNECTION`]. Without a state, says that the device now reports
        /// under another id, or has left on purpose.
        pub reason: String,
        /// The failed part that the device shares with others, such as `Modbus bus cold`. Empty if the fault is the device's own.
        pub cause: String,
        /// The properties without a valid value.
        pub unknown: Vec<UnknownValue>,
    }
}

impl DeviceAvailability {
    /// Declares a state without unknown values. The texts are cut to their limits.
    pub fn new(state: Option<AvailabilityState>, cause: &str, reason: &str) -> Self {
        Self {
            state,
            reason: clipped(reason, AVAILABILITY_REASON_BYTES_MAX),
            cause: clipped(cause, AVAILABILITY_CAUSE_BYTES_MAX),
            unknown: Vec::new(),
        }
    }

    /// Is the device declared offline?
    pub fn is_offline(&self) -> bool {
        self.state == Some(AvailabilityState::Offline)
    }

    /// Is nothing declared?
    pub fn is_empty(&self) -> bool {
        self.state.is_none() && self.unknown.is_empty() && self.reason.is_empty()
    }

    /// The declaration for a directly connected device that disconnected on purpose or was locked out, which is not a
    /// fault.
    pub fn left() -> Self {
        Self::new(None, "", LEFT)
    }

    /// Was this declaration created by [`Self::left`]? A device that disconnected under an earlier release has no such
    /// declaration, since it may have failed.
    pub fn has_left(&self) -> bool {
        self.state.is_none() && self.reason == LEFT
    }

    /// Does the device report to another twin now?
    pub fn is_renamed(&self) -> bool {
        self.state.is_none() && !self.reason.is_empty() && !self.has_left()
    }

    /// Is this a directly connected device that has lost its connection?
    pub fn is_lost(&self) -> bool {
        self.is_offline() && self.reason == CONNECTION_LOST
    }

    /// Is the device offline, or one of its values unknown?
    pub fn has_fault(&self) -> bool {
        self.is_offline() || !self.unknown.is_empty()
    }

    /// Checks the limits.
    pub fn check(&self) -> Result<(), Refusal> {
        let is_valid = |text: &str, bytes_max| text.len() <= bytes_max && !text.contains(char::is_control);
        let mut reasons = self.unknown.iter().map(|value| &value.reason).chain([&self.reason]);
        if self.unknown.len() > UNKNOWN_VALUES_MAX
            || !is_valid(&self.cause, AVAILABILITY_CAUSE_BYTES_MAX)
            || !reasons.all(|reason| is_valid(reason, AVAILABILITY_REASON_BYTES_MAX))
            || self.unknown.iter().any(|value| !is_declarable(&value.path))
        {
            let message = format!(
                "a device's availability can have at most {UNKNOWN_VALUES_MAX} unknown values with valid paths, paths and reasons of \
                 {AVAILABILITY_REASON_BYTES_MAX} bytes and a cause of {AVAILABILITY_CAUSE_BYTES_MAX} bytes, without control characters"
            );
            return Err(Refusal::Invalid { message });
        }
        Ok(())
    }
}

/// May the path be that of an [`UnknownValue`]?
pub fn is_declarable(path: &Path) -> bool {
    !path.is_root()
        && path.keys().iter().map(|key| key.len() + 1).sum::<usize>() <= AVAILABILITY_REASON_BYTES_MAX
        && check_path(path, SectionKind::Reported).is_ok()
}

/// Cuts a text to a number of bytes, and replaces control characters.
pub fn clipped(text: &str, bytes_max: usize) -> String {
    let end = (0..=bytes_max.min(text.len())).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    text[..end].replace(char::is_control, " ")
}

record! {
    /// A change of a device's availability, as the gateway sends it to the twin.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Declaration {
        /// The attachment under which the gateway serves the device.
        pub attachment: AttachmentNo,
        /// Rises with each change, from 1. A repeated declaration does nothing.
        pub number: u64,
        /// Time since the change, in milliseconds.
        pub age_ms: u64,
        /// Time for which the declaration has held: less than `age_ms` if a later one follows.
        pub lasted_ms: u64,
        /// The declared availability.
        pub availability: DeviceAvailability,
    }
}

record! {
    /// A gateway's request to [`FEATURE_NAME`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeclarationRequest {
        /// At most [`DECLARATIONS_MAX`](crate::limits::DECLARATIONS_MAX) changes, oldest first.
        pub items: Vec<(TwinId, Declaration)>,
    }
}

record! {
    /// The availability that a twin stores.
    #[derive(Clone, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct StoredAvailability {
        /// The latest declaration.
        pub declared: DeviceAvailability,
        /// When the state began, by the node's clock.
        pub since: WallTime,
        /// The declaration's number. 0 if it dates from before a gateway restart or a restore; it then holds until the
        /// device is heard.
        pub(crate) number: u64,
    }
}
