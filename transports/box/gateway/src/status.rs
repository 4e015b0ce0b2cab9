//! The gateway's status, as shown to the application.

use std::net::IpAddr;
use std::time::Duration;

use twin_core::ids::{GatewayName, TwinId};
use twin_core::numbers::{Boot, OutboxId};

pub use crate::core::counters::Counters;

/// A snapshot of a gateway's status.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// Whether a session is open.
    pub connected: bool,
    /// The session's number on the node.
    pub session: Option<u64>,
    /// The gateway that relays this session, if any; see [`crate::Lan`]. If that gateway forwards the session to a
    /// second relay, this field still names the first relay, whereas the node shows the second.
    pub through: Option<GatewayName>,
    /// The IP address at which other gateways reach this one, while it listens for them; see [`crate::Lan`].
    pub lan_address: Option<IpAddr>,
    /// Why the gateway cannot listen on its [`crate::Lan`] address: for example, the machine has no LAN address
    /// yet, or the port is in use. The gateway retries every second.
    pub lan_failure: Option<String>,
    /// The code and message of the last session refusal. Cleared when a session opens.
    pub refusal: Option<(String, String)>,
    /// The code and message of the node's last notice for operators since the gateway was opened. For example,
    /// `credential-conflict` means that these credentials are also in use elsewhere.
    pub notice: Option<(String, String)>,
    /// Why the last session or connection attempt ended, such as no route, an untrusted certificate or a refusal.
    /// Cleared when a session opens.
    pub failure: Option<String>,
    /// Identity of the outbox.
    pub outbox: OutboxId,
    /// The outbox's boot number.
    pub boot: Boot,
    /// Number of unacknowledged messages in the outbox.
    pub backlog_messages: u64,
    /// The size of the messages in the outbox in bytes, as counted against its size limit.
    pub backlog_bytes: u64,
    /// The outbox's size limit, in bytes.
    pub backlog_bytes_max: u64,
    /// Number of dead letters currently stored.
    pub dead_letters: u64,
    /// Total number of dead letters dropped to make room for newer ones.
    pub dead_letters_dropped: u64,
    /// Total number of dead letters ever created. The next [number](crate::DeadLetterId::number) is one higher.
    pub dead_letters_ever: u64,
    /// Number of devices known to the gateway.
    pub devices: u64,
    /// Number of devices attached in this session.
    pub attached: u64,
    /// Number of devices that another gateway serves; see [`crate::TwinLink::Conflict`].
    pub conflicts: u64,
    /// Number of devices that are not registered on the node. Their messages wait in the outbox.
    pub unregistered: u64,
    /// The error that prevents writing to the outbox, if any.
    pub disk_failure: Option<String>,
    /// Whether the outbox is waiting for free disk space.
    pub disk_full: bool,
    /// Bytes written to the outbox file since the gateway was opened, counted in 4 KiB blocks. This measures flash
    /// wear, excluding file system overhead.
    pub flash_written_bytes: u64,
    /// The remaining flash budget, in bytes; `None` if there is no budget.
    pub flash_left_bytes: Option<u64>,
    /// Number of implausible times of measurement that were ignored since the gateway was opened; see
    /// [`crate::Observation::measured_at`].
    pub ignored_times: u64,
    /// Counters since the gateway started.
    pub counters: Counters,
    /// Number of unacknowledged alarms in the outbox.
    pub backlog_alarms: u64,
    /// The remaining flow-control credit; `None` if there is no session.
    pub credit: Option<CreditLeft>,
    /// Devices that have waited for the node for more than five seconds despite an open session. Lists at most the 16
    /// that have waited longest.
    pub waiting: Vec<WaitingDevice>,
}

impl Status {
    /// Returns a one-line explanation of why messages are waiting, or `None` if there is no known cause.
    pub fn why_waiting(&self) -> Option<String> {
        if !self.connected {
            return Some(match &self.failure {
                Some(failure) => format!("no session with the node: {failure}"),
                None => "no session with the node yet".into(),
            });
        }
        let first = self.waiting.first()?;
        let more = match self.waiting.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more devices are waiting"),
        };
        Some(format!("{}: {}{more}", first.twin, first.why))
    }
}

/// A device whose messages or attachment are waiting for the node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WaitingDevice {
    /// The device.
    pub twin: TwinId,
    /// How long the device has waited.
    pub waited: Duration,
    /// A human-readable reason for the wait.
    pub why: String,
}

/// A session's remaining flow-control credit, in bytes as counted by [`twin_transports::credit::cost`]. If
/// `state_bytes` stays at zero, the node is overloaded, and messages wait in the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CreditLeft {
    /// Credit for state messages, in bytes.
    pub state_bytes: u64,
    /// Credit for events, in bytes.
    pub event_bytes: u64,
    /// Credit for alarms, in bytes, which is reserved separately.
    pub alarm_bytes: u64,
}
