//! Hooks for clocks and sleeps. Reading a clock does not advance time, unless a thread reads clocks very often without
//! blocking.

use libc::{c_int, c_void, clockid_t, timespec, timeval};
use twin_sim_kernel_macros::intercept;

use super::memory::nanos;
use crate::kernel::with;
use crate::limits::{CLOCK_READS_PER_TURN, LONG_TURN, MICROSECOND, SECOND};
use crate::scheduler::Wait;
use crate::turn::{block, yield_now};

pub(super) fn read_clock(clock: clockid_t) -> u64 {
    with(|kernel| {
        let now = kernel.now;
        match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => kernel.host().clock.wall(now),
            // CPU time is always zero, because computation takes no simulated time.
            libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID => 0,
            _ => kernel.host().clock.monotonic(now),
        }
    })
}

fn sleep(timeout: Option<u64>) -> c_int {
    block(Wait::Nothing, with(|kernel| kernel.deadline(timeout)));
    0
}

#[intercept]
fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let is_long_turn = with(|kernel| {
        kernel.clock_reads += 1;
        kernel.clock_reads >= CLOCK_READS_PER_TURN
    });
    if is_long_turn {
        with(|kernel| kernel.now += LONG_TURN);
        yield_now();
    }
    let now = read_clock(clock);
    // SAFETY: the caller provides room for the time.
    unsafe { time.write(timespec { tv_sec: (now / SECOND) as _, tv_nsec: (now % SECOND) as _ }) };
    0
}

#[intercept(!time.is_null())]
fn gettimeofday(time: *mut timeval, zone: *mut c_void) -> c_int {
    let now = read_clock(libc::CLOCK_REALTIME);
    // SAFETY: the caller provides room for the time.
    unsafe { time.write(timeval { tv_sec: (now / SECOND) as _, tv_usec: (now % SECOND / MICROSECOND) as _ }) };
    0
}

#[intercept]
fn nanosleep(time: *const timespec, remaining: *mut timespec) -> c_int {
    // SAFETY: the caller passes a valid time.
    sleep(unsafe { nanos(time) })
}

#[intercept]
fn clock_nanosleep(clock: clockid_t, flags: c_int, time: *const timespec, remaining: *mut timespec) -> c_int {
    let start = if flags & libc::TIMER_ABSTIME == 0 { 0 } else { read_clock(clock) };
    // SAFETY: the caller passes a valid time.
    sleep(unsafe { nanos(time) }.map(|time| time.saturating_sub(start)))
}
