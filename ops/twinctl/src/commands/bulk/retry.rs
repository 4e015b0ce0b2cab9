//! Limits how long a bulk command retries without progress.

use std::thread;
use std::time::{Duration, Instant};

use twin_backoff::Backoff;

use crate::failure::CommandError;
use crate::limits::{BULK_PATIENCE, RECONNECT_DELAY_FIRST, RECONNECT_DELAY_MAX};

/// The time left for retries. Any progress resets it.
pub(crate) struct RetryBudget {
    delay: Duration,
    waiting_since: Option<Instant>,
    has_connected: bool,
    /// The node's most recent refusal. Cleared by any progress.
    told: Option<String>,
}

impl RetryBudget {
    pub(crate) fn new() -> Self {
        Self { delay: RECONNECT_DELAY_FIRST, waiting_since: None, has_connected: false, told: None }
    }

    /// Records that the node is reachable, so that connection failures are retried.
    pub(crate) fn reached(&mut self) {
        self.has_connected = true;
    }

    /// Records progress, which resets the budget.
    pub(crate) fn refill(&mut self) {
        *self = Self { has_connected: true, ..Self::new() };
    }

    /// Waits before a retry. Returns the error instead if it is permanent, if no node was ever reached, or if the
    /// budget is exhausted.
    #[allow(clippy::disallowed_methods, reason = "an operator waits here, and no decision rests on it")]
    pub(crate) fn wait(&mut self, failure: CommandError, say: impl FnOnce(&str)) -> Result<(), CommandError> {
        let said = failure.to_string();
        let wait = self.pause(failure, Instant::now())?;
        say(&format!("twinctl: {said}; retrying in {:.1} s", wait.as_secs_f64()));
        thread::sleep(wait);
        Ok(())
    }

    /// Returns the delay before the next retry. **Invariant:** the delays without progress add up to at most
    /// [`BULK_PATIENCE`], whatever `Retry-After` says.
    fn pause(&mut self, failure: CommandError, now: Instant) -> Result<Duration, CommandError> {
        let asked = match &failure {
            CommandError::Refused(problem) if problem.is_transient() => {
                self.told = Some(problem.to_string());
                Duration::from_secs(problem.retry_after_s.unwrap_or(0))
            }
            CommandError::Unreachable { .. } if self.has_connected => Duration::ZERO,
            _ => return Err(failure),
        };
        let waited = now.duration_since(*self.waiting_since.get_or_insert(now));
        let left = BULK_PATIENCE.saturating_sub(waited);
        if left.is_zero() {
            return Err(self.given_up(failure));
        }
        let pause = self.delay.max(asked).min(left);
        self.delay = Backoff::new(RECONNECT_DELAY_FIRST, RECONNECT_DELAY_MAX).after(self.delay);
        Ok(pause)
    }

    /// Adds the node's last refusal to a connection error, which by itself does not show the cause.
    fn given_up(&mut self, failure: CommandError) -> CommandError {
        let CommandError::Unreachable { url, reason, was_sent } = failure else { return failure };
        let seconds = BULK_PATIENCE.as_secs();
        let told = self.told.take().map_or_default(|told| format!("; last response from the node: {told}"));
        let reason = format!("{reason}; gave up after {seconds} s without progress{told}");
        CommandError::Unreachable { url, reason, was_sent }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "where time begins does not matter")]
mod tests {
    use twin_client::Problem;

    use super::*;

    fn gone() -> CommandError {
        CommandError::Unreachable { url: "http://node".to_owned(), reason: "refused".to_owned(), was_sent: false }
    }

    fn refused(status: u16, code: &str, retry_after_s: Option<u64>) -> CommandError {
        let problem = Problem { status, code: Some(code.to_owned()), retry_after_s, ..Problem::default() };
        CommandError::Refused(Box::new(problem))
    }

    /// Retries until the budget is exhausted. Returns the total delay and the final error.
    fn given_up(patience: &mut RetryBudget, mut failure: impl FnMut(Duration) -> CommandError) -> (Duration, String) {
        let begun = Instant::now();
        let mut waited = Duration::ZERO;
        loop {
            match patience.pause(failure(waited), begun + waited) {
                Ok(pause) => waited += pause,
                Err(why) => return (waited, why.to_string()),
            }
        }
    }

    #[test]
    fn retries_outlast_a_restart_and_then_fail_with_last_response() {
        let mut patience = RetryBudget::new();
        patience.reached();
        let (waited, why) =
            given_up(
                &mut patience,
                |waited| {
                    if waited.is_zero() { refused(503, "unavailable", Some(1)) } else { gone() }
                },
            );
        assert_eq!(waited, BULK_PATIENCE);
        assert!(waited > Duration::from_secs(60), "a restart takes less");
        for text in ["refused", "gave up after 120 s", "503", "unavailable"] {
            assert!(why.contains(text), "{text}: {why}");
        }
        // `Retry-After` does not extend the budget.
        let mut patience = RetryBudget::new();
        let (waited, _) = given_up(&mut patience, |_| refused(503, "not-ready", Some(100_000)));
        assert_eq!(waited, BULK_PATIENCE);
    }

    #[test]
    fn permanent_errors_are_not_retried() {
        let mut patience = RetryBudget::new();
        assert!(given_up(&mut patience, |_| gone()).0.is_zero(), "no node was ever reached");
        patience.refill();
        for failure in [(500, "storage-failed"), (503, "storage-failed")] {
            let (waited, why) = given_up(&mut patience, |_| refused(failure.0, failure.1, Some(1)));
            assert!(waited.is_zero() && why.contains("storage-failed"), "{why}");
        }
    }
}
