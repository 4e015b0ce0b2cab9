//! How a gateway is.

use std::time::Duration;

use twin_core::ids::{GatewayName, TwinId};
use twin_core::numbers::{Boot, OutboxId};

pub use crate::core::counters::Counters;

/// A gateway's status at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Status {
    /// Is a session open?
    pub connected: bool,
    /// The session's number on the node.
    pub session: Option<u64>,
    /// The gateway that the session goes through, if it does; see [`crate::Lan`]. Where that one passes it on, the node names the next one.
    pub through: Option<GatewayName>,
    /// Why other gateways cannot go through this one, though [`crate::Lan`] says where: its box does not have the address yet, or another
    /// program listens there. It is tried again every second.
    pub lan_failure: Option<String>,
    /// Code and message of the last refusal of a session, until one is open.
    pub refusal: Option<(String, String)>,
    /// Code and message of the last thing that the node wanted its people to know (`credential-conflict`: these credentials are used
    /// elsewhere, too), in this run.
    pub notice: Option<(String, String)>,
    /// Why the last session or attempt ended (no route, a certificate that is not trusted, a refusal), until one is open.
    pub failure: Option<String>,
    /// Identity of the outbox.
    pub outbox: OutboxId,
    /// The outbox's boot number.
    pub boot: Boot,
    /// Messages in the outbox: not acked yet.
    pub backlog_messages: u64,
    /// Bytes that the messages in the outbox count against the cap.
    pub backlog_bytes: u64,
    /// The cap.
    pub backlog_bytes_max: u64,
    /// Dead letters kept.
    pub dead_letters: u64,
    /// Dead letters dropped for room, ever.
    pub dead_letters_dropped: u64,
    /// Dead letters ever: the next one's [number](crate::DeadLetterId::number) is one higher.
    pub dead_letters_ever: u64,
    /// Devices known.
    pub devices: u64,
    /// Devices attached in this session.
    pub attached: u64,
    /// Devices that another gateway serves; see [`crate::TwinLink::Conflict`].
    pub conflicts: u64,
    /// Devices that the node does not know; their messages wait.
    pub unregistered: u64,
    /// Why the outbox cannot be written, if so.
    pub disk_failure: Option<String>,
    /// Does the outbox wait for room on its disk?
    pub disk_full: bool,
    /// Bytes written to the outbox file in this run, in blocks of 4 KiB: what it costs of the flash's life, before what the file system
    /// adds.
    pub flash_written_bytes: u64,
    /// The remaining flash budget, in bytes; `None` if there is no budget.
    pub flash_left_bytes: Option<u64>,
    /// Counters since the gateway started.
    pub counters: Counters,
    /// Alarms in the outbox: not acked yet.
    pub backlog_alarms: u64,
    /// The credit that this gateway has left for sending; `None` if there is no session or its node gives no credit.
    pub credit: Option<CreditLeft>,
    /// Devices that have waited for the node for more than five seconds though there is a session, and why: those that have waited
    /// longest, at most 16.
    pub waiting: Vec<WaitingDevice>,
}

impl Status {
    /// Why messages wait, in a line for people; `None`: nothing is known to hold them up.
    pub fn why_waiting(&self) -> Option<String> {
        if !self.connected {
            return Some(match &self.failure {
                Some(failure) => format!("there is no session with the node: {failure}"),
                None => "there is no session with the node yet".into(),
            });
        }
        let first = self.waiting.first()?;
        let more = match self.waiting.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more devices wait"),
        };
        Some(format!("{}: {}{more}", first.twin, first.why))
    }
}

/// A device that waits for the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingDevice {
    /// The device.
    pub twin: TwinId,
    /// Time for which the device has waited.
    pub waited: Duration,
    /// The reason for the wait, in human-readable words.
    pub why: String,
}

/// A session's remaining credit, in bytes by [`twin_transports::credit::cost`]. State credit that stays at zero for long means that the
/// node is full: messages wait in the outbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreditLeft {
    /// Credit for state, in bytes.
    pub state_bytes: u64,
    /// Credit for events, in bytes.
    pub event_bytes: u64,
    /// Credit for alarms, in bytes: a share of its own.
    pub alarm_bytes: u64,
}
