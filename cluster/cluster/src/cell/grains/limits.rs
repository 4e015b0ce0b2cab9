//! The limits of slow turns, each with the reason for its value.

use std::time::Duration;

/// Time that a turn may take without counting as slow. Several times that of a report to which rules apply.
pub const ORDINARY_TURN: Duration = Duration::from_micros(100);
/// Debt of slow turns above which a thread runs no further turn. Well above a time slice of the OS scheduler, so that a
/// preempted thread keeps running its turns inline.
pub const TURN_DEBT_MAX: Duration = Duration::from_millis(10);
/// Product of a message's size and the size of its twin's `reported`, both in bytes, above which the message's turn may
/// take tens of milliseconds.
pub const LONG_TURN_BYTES_SQUARED: usize = 4 << 20;
/// Size that is added to `reported` in that product, for the cost of a reading that does not depend on the twin.
pub const READING_COST_BYTES: usize = 1024;
/// Number of slow lanes per cell. Each uses at most one thread, and sites seldom share a lane.
pub const SLOW_LANES: usize = 64;
/// Maximum number of twins in a transaction that runs on its caller's thread. For more twins, the switch to a blocking
/// thread costs little beside their turns.
pub const TRANSACTION_INLINE_TWINS_MAX: usize = 4;
