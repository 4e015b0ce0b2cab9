//! A gateway's declaration of whether a device is reachable, and which of its values are unknown.
//!
//! A declaration is state, not a numbered message: the gateway repeats the current one in each session, and the twin
//! keeps the latest.

use serde::{Deserialize, Serialize};

use crate::ids::TwinId;
use crate::limits::{AVAILABILITY_CAUSE_BYTES_MAX, AVAILABILITY_REASON_BYTES_MAX, UNKNOWN_VALUES_MAX};
use crate::numbers::{AttachmentNo, WallTime};
use crate::path::Path;
use crate::record;
use crate::refusal::Refusal;
use crate::rules::check_path;
use crate::section::SectionKind;

/// The name of the node's feature that handles a gateway's [`DeclarationRequest`]. The response has a `bool` for each
/// item: whether the twin has accepted the declaration.
pub const FEATURE_NAME: &str = "health";

/// The reason why a directly connected device is offline after it has lost its connection.
pub const CONNECTION_LOST: &str = "the device's connection has ended without a DISCONNECT";

/// The reason stored for a device that is online although it has no connection or gateway of its own. For all other
/// online devices, the reason is empty.
pub const WITHOUT_CONNECTION: &str = "the device's messages arrive without a connection of its own";

/// The reason stored for a directly connected device that disconnected on purpose or was locked out. Such a device is
/// neither online nor offline: its availability has no state.
const LEFT: &str = "the device has disconnected on purpose, or was locked out";

/// The reason that marks an expired value as carried over from an earlier attachment's declaration.
pub(crate) const INHERITED: &str = "the value had stayed away before the device left its gateway";

/// Whether a device is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AvailabilityState {
    /// The device answers polls, which confirms its unchanged values.
    Polled,
    /// The device is reachable, but its values are not confirmed to be current.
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
        /// Whether the property has had a valid value before. If true, the gateway raises the alarm `sensor-fault`, and
        /// the cluster raises it only if the gateway's alarm is not open after a delay. If false, only the cluster
        /// raises that alarm, and only if a rule or series reads the property.
        pub was_valid: bool,
        /// Whether the value is unknown only because it has not been updated for too long. An expired value does not
        /// raise the alarm `sensor-fault`.
        pub is_expired: bool = false,
    }
}

impl UnknownValue {
    /// Creates an unknown value, truncating `reason` to its maximum length.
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
    /// Everything that a gateway declares about a device's availability. The default declares nothing.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct DeviceAvailability {
        /// The state, or `None` if the gateway declares no state.
        pub state: Option<AvailabilityState>,
        /// The meaning depends on `state`. If the device is offline, this says why it is unreachable. If it is online,
        /// this is empty or [`WITHOUT_CONNECTION`]. Without a state, a non-empty reason means that the device now
        /// reports under another id, or has disconnected on purpose.
        pub reason: String,
        /// The failed component that the device shares with other devices, such as `Modbus bus cold`. Empty if the
        /// fault is the device's own.
        pub cause: String,
        /// The properties without a valid value.
        pub unknown: Vec<UnknownValue>,
    }
}

impl DeviceAvailability {
    /// Declares a state without unknown values, truncating `cause` and `reason` to their maximum lengths.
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

    /// Was this declaration created by [`Self::left`]? False for a device whose disconnect was stored without this
    /// declaration, since that device may have failed.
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

    /// Validates the texts, and the number and paths of the unknown values.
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

/// Is the path valid for an [`UnknownValue`]?
pub fn is_declarable(path: &Path) -> bool {
    !path.is_root()
        && path.keys().iter().map(|key| key.len() + 1).sum::<usize>() <= AVAILABILITY_REASON_BYTES_MAX
        && check_path(path, SectionKind::Reported).is_ok()
}

/// Truncates a text to at most `bytes_max` bytes, and replaces control characters with spaces.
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
        /// The declaration's number, which starts at 1 and increases with each change of the availability. The twin
        /// uses it to ignore a repeated declaration.
        pub number: u64,
        /// Time since the change, in milliseconds.
        pub age_ms: u64,
        /// Time for which the declared availability lasted, in milliseconds. Less than `age_ms` if the availability has
        /// changed again since.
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
        /// The declaration's number. 0 marks a declaration from before a gateway restart or a restore. Such a
        /// declaration is valid only until the next declaration or the next message from the device itself.
        pub(crate) number: u64,
    }
}
