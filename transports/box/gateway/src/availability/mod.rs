//! Declaring whether devices are reachable, and which of their values are unknown.
//!
//! Declarations are state, not queued messages: `tracker` keeps them in memory, and `sender` resends a device's current
//! declaration after each attach.

mod sender;
mod tracker;

use std::time::Duration;

use twin_core::availability::{AvailabilityState, DeviceAvailability, UnknownValue};
use twin_core::ids::TwinId;

pub(crate) use sender::run;
pub(crate) use tracker::Tracker;

use crate::core::attaching::TwinLink;
use crate::error::ReportError;
use crate::gateway::Gateway;

/// Whether a device is reachable; see [`Gateway::declare`]. The default value is empty, and declaring it withdraws the
/// previous declaration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    declared: DeviceAvailability,
    lease: Option<Duration>,
    lapse_cause: Option<Box<str>>,
}

impl Availability {
    /// The device has just answered a poll, which confirms its unchanged values. Declare this again after each answer.
    /// If `lease` passes without a new declaration, the device becomes offline, so that a hung program cannot keep
    /// stale values looking valid.
    pub fn polled(lease: Duration) -> Self {
        Self {
            declared: DeviceAvailability::new(Some(AvailabilityState::Polled), "", ""),
            lease: Some(lease),
            lapse_cause: None,
        }
    }

    /// Declares no state yet, but the device becomes offline unless another declaration follows within `lease`. Use
    /// this after a gateway restart, for a device that was being polled before the restart.
    pub fn awaiting_poll(lease: Duration) -> Self {
        Self { declared: DeviceAvailability::default(), lease: Some(lease), lapse_cause: None }
    }

    /// Sets the offline cause to use when the lease expires, instead of `Polling`. Devices with the same cause share
    /// one alarm, so use the name of the program that polls them. The cause is truncated to 96 bytes.
    #[must_use]
    pub fn with_lapse_cause(self, cause: Option<&str>) -> Self {
        Self { lapse_cause: cause.map(Box::from), ..self }
    }

    /// The device is reachable. Unlike `polled`, this does not confirm that its reported values are current.
    pub fn online() -> Self {
        Self { declared: DeviceAvailability::new(Some(AvailabilityState::Online), "", ""), ..Self::default() }
    }

    /// The device is unreachable because of a fault of its own. The reason is cut to 200 bytes.
    pub fn offline(reason: &str) -> Self {
        Self::offline_behind("", reason)
    }

    /// The device is unreachable because a component that it shares with other devices has failed. `cause` names the
    /// component, such as `Modbus bus cold`, and is truncated to 96 bytes. All devices with the same cause share one
    /// alarm.
    pub fn offline_behind(cause: &str, reason: &str) -> Self {
        Self { declared: DeviceAvailability::new(Some(AvailabilityState::Offline), cause, reason), ..Self::default() }
    }

    /// Declares that the device reports to the twin `to` from now on. This ends the old twin's offline alarm without
    /// counting as a recovery, and the site shows the new id.
    pub fn renamed(to: &TwinId) -> Self {
        Self {
            declared: DeviceAvailability::new(None, "", &format!("the device now reports as {to}")),
            ..Self::default()
        }
    }

    /// The declared state; `None` for the default value, `awaiting_poll` and `renamed`.
    pub fn state(&self) -> Option<AvailabilityState> {
        self.declared.state
    }

    /// The lease: the duration after which the device becomes offline, unless its availability is declared again.
    pub fn lease(&self) -> Option<Duration> {
        self.lease
    }

    /// The cause that [`Self::with_lapse_cause`] has set.
    pub fn lapse_cause(&self) -> Option<&str> {
        self.lapse_cause.as_deref()
    }

    /// The failed component that an offline device shares with other devices; empty if there is no such component.
    pub fn cause(&self) -> &str {
        &self.declared.cause
    }

    /// Why the device is offline, or the note that it was renamed; otherwise empty.
    pub fn reason(&self) -> &str {
        &self.declared.reason
    }
}

impl Gateway {
    /// Declares whether a device is reachable, and starts serving the device. Returns immediately, and is cheap to
    /// repeat. Declaring the default `Availability` withdraws a declaration, and does not start serving.
    ///
    /// An offline device shows as disconnected, and gets an alarm after five minutes. Changes declared while the
    /// gateway is offline are delivered later, with their original times. A flapping device stays offline until it has
    /// been reachable for a minute.
    ///
    /// Declarations are kept in memory, so declare again after a restart.
    pub fn declare(&self, twin: &TwinId, availability: Availability) -> Result<(), ReportError> {
        let Availability { declared, lease, lapse_cause } = availability;
        self.change_declaration(twin, !declared.is_empty() || lease.is_some(), |tracker, now| {
            tracker.set_lapse_cause(twin, lapse_cause);
            tracker.declare(twin, declared, lease, now)
        })
    }

    /// Returns a device's latest declaration with the remaining lease, or offline if the lease has expired.
    pub fn availability(&self, twin: &TwinId) -> Availability {
        let shared = self.shared();
        shared.availability.lock().current(twin, shared.clock.monotonic())
    }

    /// Returns whether the node has yet to confirm the latest declaration about a device. Detaching the device would
    /// discard that declaration.
    pub fn has_pending_declaration(&self, twin: &TwinId) -> bool {
        self.shared().availability.lock().is_pending(twin)
    }

    /// Declares the reported properties for which the device gives no valid value, replacing the previous list. Also
    /// remove each of them from `reported`, by reporting `null`.
    ///
    /// # Errors
    /// [`ReportError::Invalid`] for more than 32 properties, or an invalid path. `ReportError::Append` if the gateway
    /// cannot start serving the device, because of shutdown or the device limit.
    pub fn declare_unknown(&self, twin: &TwinId, unknown: Vec<UnknownValue>) -> Result<(), ReportError> {
        let mut declared = DeviceAvailability::default();
        declared.unknown = unknown;
        declared.check()?;
        self.change_declaration(twin, !declared.is_empty(), |tracker, now| {
            tracker.declare_unknown(twin, declared.unknown, now)
        })
    }

    /// Applies `change` to the tracker; `change` returns whether there is something new to send. If the gateway does
    /// not serve the device yet, it starts serving the device if `attaches` is set, and otherwise does nothing.
    fn change_declaration(
        &self,
        twin: &TwinId,
        attaches: bool,
        change: impl FnOnce(&mut Tracker, Duration) -> bool,
    ) -> Result<(), ReportError> {
        if self.link(twin) == TwinLink::NotServed {
            if !attaches {
                return Ok(());
            }
            self.shared().with(|core, now| core.serve(twin, now))?;
        }
        let shared = self.shared();
        if change(&mut shared.availability.lock(), shared.clock.monotonic()) {
            shared.with(|core, now| core.mark_declared(twin, now));
            shared.availability_wake.notify_one();
        }
        Ok(())
    }
}
