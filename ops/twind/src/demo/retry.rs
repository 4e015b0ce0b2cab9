//! Repeats steps that a failover, a site's move or a busy machine can interrupt.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use twin_client::Client;
use twin_core::clock::{Clock as _, SystemClock};

/// Pause between two attempts. It also limits the precision of durations that are measured by polling.
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Retries a step until it succeeds, blocking the thread. Returns the last error after `timeout`.
pub(crate) fn insist<T>(timeout: Duration, attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let clock = SystemClock::new();
    let begun = clock.monotonic();
    loop {
        match attempt() {
            Err(_) if clock.monotonic().saturating_sub(begun) < timeout => std::thread::sleep(POLL_PAUSE),
            outcome => return outcome,
        }
    }
}

/// Polls the REST API until `poll` returns a value. There is no timeout, so a caller continues only after the outcome
/// is observed.
pub(crate) async fn observe<T: Send + 'static>(
    rest: &Client,
    poll: impl Fn(&Client) -> anyhow::Result<Option<T>> + Clone + Send + 'static,
) -> T {
    loop {
        let rest = rest.clone();
        let poll = poll.clone();
        match tokio::task::spawn_blocking(move || poll(&rest)).await.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(Some(seen)) => return seen,
            Ok(None) => {}
            Err(error) => tracing::warn!("a request of the demo failed; retrying: {error:#}"),
        }
        pause(POLL_PAUSE).await;
    }
}

/// Sleeps for `duration`.
pub(crate) async fn pause(duration: Duration) {
    sleep_until(Instant::now() + duration).await;
}
