//! Runs behaviours, and delivers their messages.
//!
//! To run a behaviour, a twin's turn appends an item that describes the cause to the site's `mailbox`. Each runner's
//! `worker` claims twins from a `schedule`, and runs their items in a `round`, without holding any grain's lock.
//! `calls` wait in memory, and run between the items. The `courier` forwards messages to other sites, and the `invoker`
//! sends method calls to devices.
//!
//! **Invariants**
//! - An item is removed from the mailbox in the log entry that holds its effects, or discarded because no behaviour
//!   accepts it.
//! - A message is removed from its site's remote queue after the receiver's cell has committed it, or in the log entry
//!   that returns it to its sender.

mod calls;
mod code;
pub(crate) mod courier;
mod creation;
mod editing;
mod inbox;
mod invoker;
pub(crate) mod kept_calls;
mod logs;
pub(crate) mod mailbox;
mod pool;
mod round;
mod schedule;
mod twins;
mod waiting_calls;
pub(crate) mod worker;

use twin_core::ids::{SiteId, TwinId};
use twin_core::trace::PendingSpans;

pub use calls::{Called, Calls};
pub use logs::LogLine;
pub use pool::RunnerPool;
pub use twins::{DryRun, PostedMessage};

/// The name of the span from the arrival of a call or a mailbox item until its code runs.
const WAIT_FOR_BEHAVIOUR: &str = "wait for behaviour";

/// A leader's in-memory state for behaviours. Apart from calls, logs, spans and overruns, it can be rebuilt from rows.
#[derive(Default)]
pub(crate) struct Behaviours {
    calls: waiting_calls::WaitingCalls,
    /// The twins that have mailbox items or calls.
    mailboxes: schedule::Schedule<TwinId>,
    /// The destination sites for which each site has outgoing messages.
    remote: schedule::Schedule<SiteId>,
    /// The spans of traced mailbox items, by site and sequence number.
    traced_mail: PendingSpans<(SiteId, u64)>,
    code: code::CodeCache,
    creations: creation::Creations,
    logs: logs::Logs,
    overruns: worker::Overruns,
}
