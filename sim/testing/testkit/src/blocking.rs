//! Polling for a condition, in synchronous tests.

use std::fmt::Debug;
use std::time::Instant;

use crate::wait::{Outcome, Wait};

/// Calls `probe` until it returns `true`, `Some` or `Ok`, and returns the value.
///
/// Panics after two minutes, with `what`, the caller's location and the last result.
#[track_caller]
#[allow(clippy::disallowed_methods, reason = "a test waits for real processes")]
pub fn until<O: Outcome>(what: &str, mut probe: impl FnMut() -> O) -> O::Value {
    let wait = Wait::new(what);
    let started = Instant::now();
    loop {
        let pause = match probe().into_result() {
            Ok(value) => return value,
            Err(last) => wait.next_pause(started.elapsed(), &last),
        };
        std::thread::sleep(pause);
    }
}

/// Calls `read` until `accept` holds for its value, and returns that value. Panics like [`until`].
#[track_caller]
pub fn wait_for<T: Debug>(what: &str, mut read: impl FnMut() -> T, mut accept: impl FnMut(&T) -> bool) -> T {
    until(what, || {
        let value = read();
        if accept(&value) { Ok(value) } else { Err(value) }
    })
}
