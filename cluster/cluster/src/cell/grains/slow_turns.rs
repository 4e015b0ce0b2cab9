//! Keeps slow turns off the threads that all sites share.
//!
//! A turn's cost grows with the twin, its rules and the readings in a message, and one request can ask for thousands of
//! turns. So each thread meters the turns that it runs. Once it is in debt, or if a turn is likely to be long, the
//! commands stay queued and run in their site's slow lane, on a blocking thread.
//!
//! **Invariant:** beyond a short burst, slow turns take at most half the time of a shared thread.

use std::cell::Cell;

use tokio::time::Instant;
use twin_core::command::TwinCommand;
use twin_core::grain::OwningCell;
use twin_core::ids::MQTT_GATEWAY;

use crate::limits::{LONG_TURN_BYTES_SQUARED, ORDINARY_TURN, READING_COST_BYTES, TURN_DEBT_MAX};

thread_local! {
    /// When this thread's debt ends. The debt is per thread, since a caller may submit many batches without yielding.
    static DEBT_ENDS_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Measures consecutive turns on the current thread.
pub(super) struct TurnMeter {
    since: Instant,
    /// Whether the turns that were charged last were ordinary. False until some have been charged.
    pub(super) is_fast: bool,
}

impl TurnMeter {
    pub(super) fn start() -> Self {
        Self { since: Instant::now(), is_fast: false }
    }

    /// Charges the time since the previous call, beyond that of `turns` ordinary turns. The excess counts twice: once
    /// for the time that has passed, and once as debt.
    pub(super) fn charge(&mut self, turns: usize) {
        let begun = std::mem::replace(&mut self.since, Instant::now());
        let excess = (self.since - begun).saturating_sub(ORDINARY_TURN * turns as u32);
        self.is_fast = excess.is_zero();
        if !self.is_fast {
            DEBT_ENDS_AT.set(Some(DEBT_ENDS_AT.get().map_or(begun, |at| at.max(begun)) + 2 * excess));
        }
    }

    /// Whether this thread may run further turns.
    pub(super) fn has_time(&self) -> bool {
        DEBT_ENDS_AT.get().is_none_or(|at| at <= self.since + TURN_DEBT_MAX)
    }
}

/// Whether a single turn may be too long for a shared thread. A hook may find hundreds of readings in a message, and
/// each costs time in proportion to the twin's `reported` and the hooks' rules.
pub(super) fn is_long(owner: &impl OwningCell, command: &TwinCommand, reported_bytes: impl Fn() -> usize) -> bool {
    let has_hooks = || owner.hooks().iter().any(|hook| hook.is_active());
    let message_bytes = match command {
        TwinCommand::InSite { command, .. } => return is_long(owner, command, reported_bytes),
        TwinCommand::Hook(request) => request.body.len(),
        TwinCommand::Event { sender, .. } if sender.gateway.name.as_str() != MQTT_GATEWAY => return false,
        TwinCommand::Event { payload, .. } | TwinCommand::UnnumberedEvent { payload, .. } if has_hooks() => {
            payload.len()
        }
        _ => return false,
    };
    let hooks_bytes: usize = owner.hooks().iter().map(|hook| hook.reading_cost_bytes()).sum();
    message_bytes.saturating_mul(reported_bytes() + hooks_bytes + READING_COST_BYTES) > LONG_TURN_BYTES_SQUARED
}
