//! The configuration and counters that all cells of a node share.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use twin_core::clock::Clock;
use twin_sinks::{AllowedHost, MailPace};

use crate::behaviours::RunnerPool;

/// A node's settings, for [`Features::with_settings`](twin_cluster::feature::Features::with_settings).
#[derive(Debug, Default)]
pub struct AutomationSettings {
    /// The hosts that sinks may connect to.
    pub sink_hosts: Vec<AllowedHost>,
    /// The processes that run behaviours.
    pub runners: RunnerPool,
    /// This node's counters.
    pub counters: AutomationCounters,
    /// Paces this node's attempts to send e-mail.
    pub mail_pace: MailPace,
    /// For simulations: a factor that speeds up backoffs, audits, the heartbeat, and the delays before a lapse's alarm
    /// and before a fallback.
    pub delivery_speedup: Option<u32>,
    /// For simulations that test the twins' marks alone: no write is refused as a loss. Has no flag.
    pub skips_loss_checks: bool,
}

impl AutomationSettings {
    /// The monotonic time on which delivery delays are measured, scaled by `delivery_speedup`.
    pub fn delivery_time(&self, clock: &dyn Clock) -> Duration {
        clock.monotonic() * self.delivery_speedup.unwrap_or(1)
    }
}

/// Counters since the node started. The effects of a turn are counted when they are proposed.
#[derive(Debug, Default)]
pub struct AutomationCounters {
    /// Transitions of rules between active and inactive.
    pub rule_transitions: AtomicU64,
    /// Alarms that opened.
    pub alarms_opened: AtomicU64,
    /// Reminders that fired.
    pub reminders_fired: AtomicU64,
    /// Writes that a filter refused.
    pub filter_refusals: AtomicU64,
    /// Items that receivers accepted.
    pub items_delivered: AtomicU64,
    /// Items that were dropped from a full queue, were rejected by their receiver, or kept failing.
    pub items_dropped: AtomicU64,
    /// Deliveries that failed and are retried.
    pub delivery_failures: AtomicU64,
    /// Completed turns of behaviours, including failed turns. A successful call that has no effect is not counted.
    pub behaviour_turns: AtomicU64,
    /// Turns of behaviours that failed.
    pub behaviour_failures: AtomicU64,
    /// Messages from twins or the back office that were removed from a queue because no behaviour accepts them.
    pub messages_undeliverable: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64, more: u64) {
    if more > 0 {
        counter.fetch_add(more, Ordering::Relaxed);
    }
}
