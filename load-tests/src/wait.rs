//! Helpers for waiting with a deadline.

use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::anyhow;

/// Timeout of a step whose duration does not depend on the amount of data.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Retries until an attempt succeeds. On timeout, returns the last attempt's error, with context that names the awaited
/// condition `what`.
pub(crate) fn until<T>(
    what: &str,
    timeout: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if begun.elapsed() > timeout => {
                return Err(error.context(format!("waited {timeout:.0?} for {what}")));
            }
            Err(_) => std::thread::sleep(RETRY_INTERVAL),
        }
    }
}

/// Joins a thread without a timeout. The thread must apply its own deadlines.
pub(crate) fn join<T>(thread: ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the load test panicked"))?
}
