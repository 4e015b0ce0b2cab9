//! The kernel's limits and simulated durations, with their reasons. Times are virtual nanoseconds unless they are a
//! `Duration` or name another unit.

use std::time::Duration;

pub(crate) const MICROSECOND: u64 = 1_000;
pub(crate) const MILLISECOND: u64 = 1_000 * MICROSECOND;
pub(crate) const SECOND: u64 = 1_000 * MILLISECOND;
/// The deadline of a wait without a timeout.
pub(crate) const NEVER: u64 = u64::MAX;

/// The duration of a scheduling step. It is not zero, so that time advances even in a loop that only yields.
pub(crate) const STEP: u64 = MICROSECOND;
/// Number of consecutive scheduling steps with a runnable thread, after which each step takes [`BUSY_STEP`]. This lets
/// a busy loop reach its timeout quickly.
pub(crate) const BUSY_STEPS: u64 = 10_000;
pub(crate) const BUSY_STEP: u64 = 50 * MICROSECOND;
/// Maximum number of clock reads in one turn. A thread that reaches it is assumed to be spinning or in a long
/// computation. The thread is preempted, and time advances by [`LONG_TURN`].
pub(crate) const CLOCK_READS_PER_TURN: u32 = 200;
pub(crate) const LONG_TURN: u64 = 2 * MILLISECOND;
/// One wake-up in this many preempts the thread that issued it. More frequent preemption finds races sooner, but costs
/// context switches.
pub(crate) const PREEMPTION_ONE_IN: u64 = 8;
/// The default time limit. A simulation that lasts longer is considered hung: its timers tick, but its main function
/// never returns.
pub(crate) const DURATION_MAX: u64 = 3_600 * SECOND;
/// Maximum real time, in seconds, that a thread may run without yielding. Only a spin loop, or a wait that is not
/// simulated, takes this long.
pub(crate) const TURN_SECONDS_MAX: u32 = 60;
/// The stack size of a process's main thread, as on Linux.
pub(crate) const MAIN_STACK_BYTES: usize = 8 << 20;

/// The initial value of the monotonic clocks. It is large, so that programs can subtract durations from the current
/// time without underflow.
pub(crate) const MONOTONIC_START: u64 = 1_000_000 * SECOND;
/// The initial value of the wall clocks: 2027-01-15, 08:00 UTC.
pub(crate) const WALL_START: u64 = 1_800_000_000 * SECOND;

/// The first simulated descriptor number, above any real descriptor.
pub(crate) const DESCRIPTOR_FIRST: i32 = 1 << 30;
/// Linux's ephemeral ports.
pub(crate) const EPHEMERAL_PORTS: std::ops::Range<u16> = 32_768..61_000;
/// The default one-way delays: within a host, and in a LAN.
pub(crate) const LOOPBACK_DELAY: Duration = Duration::from_micros(20);
pub(crate) const LAN_DELAY: Duration = Duration::from_micros(250);
/// The largest UDP payloads: within a host, and on Ethernet.
pub(crate) const LOOPBACK_DATAGRAM_BYTES_MAX: usize = 65_507;
pub(crate) const DATAGRAM_BYTES_MAX: usize = 1_472;
/// Maximum number of datagrams queued on a socket: about as many as a 4 MiB receive buffer holds.
pub(crate) const DATAGRAMS_QUEUED_MAX: usize = 2_048;
/// Maximum queueing delay on a link. Datagrams that would wait longer are dropped, as by a router.
pub(crate) const LINK_QUEUE_MAX: u64 = 200 * MILLISECOND;
/// The longest extra delay of a reordered or duplicated datagram.
pub(crate) const REORDERING_MAX: u64 = 50 * MILLISECOND;
/// The default size of a stream's send buffer, and of its receive buffer. Linux grows them to a few MiB.
pub(crate) const STREAM_BUFFER_BYTES: usize = 1 << 20;
/// A stream's bytes travel in segments of this size, so that a low-bandwidth link delivers a large write gradually.
pub(crate) const SEGMENT_BYTES: usize = 16 << 10;
/// The interval at which a stream retries over a cut link: TCP's shortest retransmission timeout.
pub(crate) const RETRANSMISSION: u64 = 200 * MILLISECOND;
/// Linux's timeouts for connecting, and for data that is not acknowledged.
pub(crate) const CONNECT_TIMEOUT: u64 = 127 * SECOND;
pub(crate) const UNACKNOWLEDGED_TIMEOUT: u64 = 924 * SECOND;

/// The unit that a disk writes atomically.
pub(crate) const SECTOR_BYTES: u64 = 512;
/// The default mean duration of a sync, as on an SSD.
pub(crate) const SYNC_TIME: Duration = Duration::from_millis(1);
/// The capacity that every simulated disk reports, regardless of the real disk. Half of it is reported as free, unless
/// the disk's state is `Full`.
pub(crate) const DISK_BYTES: u64 = 200 << 30;
