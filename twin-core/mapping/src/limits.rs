//! Limits on maps and on a device's state, with their reasons.

use std::time::Duration;

use twin_core::numbers::WallTime;

/// Default timeout (`expect`) for a device's messages, and for values that the device resends even when they are
/// unchanged. Battery-powered sensors report at least once a day.
pub const EXPECT_DEFAULT: &str = "25h";
/// Maximum `expect` timeout, in hours: a year.
pub const EXPECT_HOURS_MAX: u64 = 365 * 24;
/// Maximum number of readings in the list that `each` or `history` names: a day of readings at six-minute intervals.
pub const EACH_MAX: usize = 256;
/// Maximum number of unknown values kept for one device. Also the maximum number of properties whose newest timestamp
/// is tracked separately; further properties share one entry. (Expiry checks may track up to twice as many properties.)
pub const DEVICE_ENTRIES_MAX: usize = 64;
/// Maximum length of the JSON pointer of a property whose newest time is tracked separately.
pub const POINTER_BYTES_MAX: usize = 100;
/// The earliest plausible timestamp: the start of 2020. An earlier time comes from a clock that was never set.
pub const PLAUSIBLE_FROM: WallTime = WallTime::new(1_577_836_800_000);
/// Maximum tolerated clock skew between a reading's timestamp and the cluster's clock.
pub const CLOCK_SKEW: Duration = Duration::from_secs(300);
/// Tolerance when comparing a timestamp with an arrival time, since the timestamp may be in whole seconds. A reading
/// does not count as late if its timestamp is at most this long before the arrival of a reading without a timestamp.
pub const ARRIVAL_PRECISION_MS: u64 = 5000;
/// Maximum interval between the arrivals of two readings that are assumed to come from the same message's list of
/// readings.
pub const LIST_ARRIVAL_MS: u64 = 1000;

/// How long possibly stale (`Redated`) readings must stay within a rule's limit before they end the rule's alarm or its
/// firing state. Equal to the default delay of a watch.
pub const DOUBTFUL_RECOVERY_MS: u64 = 15 * 60_000;

/// Number of consecutive late readings that indicate a clock that was set back, if their timestamps advance at the same
/// rate as their arrivals.
pub const SET_BACK_READINGS: u8 = 3;
/// Minimum time over which the `SET_BACK_READINGS` late readings must arrive to indicate a clock that was set back. A
/// probe that resends its stored readings sends them in less time.
pub const SET_BACK_MS: u64 = 15_000;
