//! The retry policy: whether and when a request is retried.

use std::thread;
use std::time::{Duration, Instant};

use twin_backoff::{Backoff, jitter_down};

use crate::error::{Cause, Error};
use crate::key::{RetrySafety, random};
use crate::limits::{HANDOVER_PAUSE_MAX, KEY_LIFE, RETRY_DELAY_FIRST, RETRY_DELAY_MAX};
use crate::problem::{KEYS_USED_UP, NO_ACTIVE_NODE, Problem};

/// The retry state of one request or batch item, across its attempts.
#[derive(Debug)]
pub(crate) struct RetryState {
    pub(crate) safety: RetrySafety,
    /// Whether an earlier attempt of a write may have taken effect.
    pub(crate) is_in_doubt: bool,
}

/// The action to take after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Do not retry; return the error.
    GiveUp,
    /// Retry after at least this delay.
    Pause(Duration),
    /// Retry immediately, without the idempotency key.
    WithoutKey,
}

impl RetryState {
    pub(crate) fn new(safety: RetrySafety) -> Self {
        Self { safety, is_in_doubt: false }
    }

    /// Records a failed attempt, which ended `elapsed` after the first attempt began, and decides whether to retry.
    pub(crate) fn failed(&mut self, error: &Error, elapsed: Duration) -> RetryDecision {
        self.is_in_doubt |= self.safety != RetrySafety::Reads && error.may_have_taken_effect();
        // Keep the key if an attempt is in doubt: that attempt may still arrive, and only the key deduplicates it.
        if error.is(KEYS_USED_UP)
            && !self.is_in_doubt
            && matches!(self.safety, RetrySafety::Keyed { is_generated: true, .. })
        {
            self.safety = RetrySafety::Unsafe;
            return RetryDecision::WithoutKey;
        }
        let asked = error.problem().map_or(Duration::ZERO, Problem::retry_after);
        let sent_by = elapsed.saturating_add(asked.max(RETRY_DELAY_MAX));
        if may_pass(error) && self.may_send(sent_by) { RetryDecision::Pause(asked) } else { RetryDecision::GiveUp }
    }

    /// Returns whether an earlier attempt with the request's key could still arrive. A caller-supplied key may have
    /// been sent before the caller restarted.
    pub(crate) fn may_have_earlier_attempt(&self) -> bool {
        matches!(self.safety, RetrySafety::Keyed { is_generated, .. } if self.is_in_doubt || !is_generated)
    }

    /// Returns whether a retry is safe when `elapsed` has passed since the first attempt began.
    pub(crate) fn may_send(&self, elapsed: Duration) -> bool {
        !self.is_in_doubt || may_repeat(&self.safety, elapsed)
    }

    /// Returns the last attempt's error, amended to show whether an earlier attempt may have taken effect.
    pub(crate) fn outcome(&self, mut error: Error) -> Error {
        // The twin stores a `call-refused` or `behaviour-failed` response under the idempotency key and replays it on a
        // retry, so that response is the outcome of all attempts.
        let is_settled = error.is("call-refused") || error.is("behaviour-failed");
        if self.is_in_doubt && !is_settled && !error.may_have_taken_effect() {
            match &mut error {
                Error::Refused(problem) => problem.follows_unknown_outcome = true,
                Error::Unreachable { was_sent, reason, .. } => {
                    *was_sent = true;
                    reason.push_str("; an earlier attempt may have taken effect");
                }
                Error::Invalid(_) | Error::Answer { .. } => {}
            }
        }
        error
    }
}

/// Returns whether a request that may have taken effect is safe to retry, `elapsed` after the first attempt began.
pub(crate) fn may_repeat(safety: &RetrySafety, elapsed: Duration) -> bool {
    match safety {
        RetrySafety::Reads | RetrySafety::Repeatable => true,
        RetrySafety::Keyed { .. } => elapsed < KEY_LIFE,
        RetrySafety::Unsafe => false,
    }
}

/// Returns whether the error may be transient, so that a retry could succeed.
pub(crate) fn may_pass(error: &Error) -> bool {
    match error {
        // 502 and 504 mean that a node or proxy lost its upstream node. A device's method timeout, however, is final.
        Error::Refused(problem) => {
            problem.is_transient() || (matches!(problem.status, 502 | 504) && !problem.is("method-timed-out"))
        }
        Error::Unreachable { cause, .. } => matches!(cause, Cause::Connection | Cause::Timeout),
        Error::Invalid(_) | Error::Answer { .. } => false,
    }
}

/// Returns whether a site move or a leader change may have caused the refusal. Refusals due to overload do not count;
/// they have a longer `Retry-After` delay.
pub(crate) fn is_handover(error: &Error) -> bool {
    let is_brief = error.problem().is_some_and(|problem| problem.retry_after() <= HANDOVER_PAUSE_MAX);
    is_brief && ["busy", "unavailable", NO_ACTIVE_NODE].iter().any(|code| error.is(code))
}

/// Returns whether a node may have received the request and then crashed or hung. A proxy reports that as 502 or 504.
pub(crate) fn may_have_stopped_node(error: &Error) -> bool {
    match error {
        Error::Refused(problem) => matches!(problem.status, 502 | 504),
        Error::Unreachable { cause, was_sent, .. } => *was_sent && matches!(cause, Cause::Connection | Cause::Timeout),
        Error::Invalid(_) | Error::Answer { .. } => false,
    }
}

/// Exponential backoff, limited to a call's retry period.
#[derive(Debug)]
pub(crate) struct RetryTimer {
    begun: Instant,
    retry_for: Duration,
    delay: Duration,
}

impl RetryTimer {
    #[allow(clippy::disallowed_methods, reason = "the caller waits in real time, and no node's decision rests on it")]
    pub(crate) fn begin(retry_for: Duration) -> Self {
        Self { begun: Instant::now(), retry_for, delay: RETRY_DELAY_FIRST }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Sleeps for the next backoff delay, and at least for `asked`. Returns `false` without sleeping if the next
    /// attempt would start after the retry period.
    pub(crate) fn pause(&mut self, asked: Duration) -> bool {
        self.next_pause(asked, self.elapsed()).map(thread::sleep).is_some()
    }

    fn next_pause(&mut self, asked: Duration, elapsed: Duration) -> Option<Duration> {
        let pause = jitter_down(self.delay, random()).max(asked);
        self.delay = Backoff::new(RETRY_DELAY_FIRST, RETRY_DELAY_MAX).after(self.delay);
        (elapsed.saturating_add(pause) < self.retry_for).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;

    const NOW: Duration = Duration::ZERO;

    fn refused(status: u16, code: &str) -> Error {
        Problem { status, code: Some(code.to_owned()), ..Problem::default() }.into()
    }

    fn unreachable(cause: Cause, was_sent: bool) -> Error {
        Error::Unreachable { url: String::new(), reason: String::new(), cause, was_sent }
    }

    #[test]
    fn a_change_without_a_key_is_sent_again_only_where_nothing_was_changed() {
        for (error, without_key, with_key) in [
            (unreachable(Cause::Connection, false), true, true),
            (refused(429, "busy"), true, true),
            (refused(503, "no-active-node"), true, true),
            (unreachable(Cause::Timeout, true), false, true),
            (refused(503, "unavailable"), false, true),
            (refused(503, "of-a-later-release"), false, true),
            (refused(502, ""), false, true),
            (refused(504, "outcome-unknown"), false, true),
            (refused(504, "method-timed-out"), false, false),
            (refused(503, "storage-failed"), false, false),
            (refused(503, "query-interrupted"), false, false),
            (refused(412, "precondition-failed"), false, false),
            (unreachable(Cause::Untrusted, false), false, false),
        ] {
            let is_sent_again = |key: Key| RetryState::new((&key).into()).failed(&error, NOW) != RetryDecision::GiveUp;
            assert_eq!((is_sent_again(Key::None), is_sent_again(Key::Generated)), (without_key, with_key), "{error}");
        }
    }

    #[test]
    fn a_key_that_the_node_may_have_forgotten_allows_no_repeat() {
        let lost = unreachable(Cause::Timeout, true);
        assert_eq!(RetryState::new((&Key::Generated).into()).failed(&lost, KEY_LIFE), RetryDecision::GiveUp);
        assert_eq!(RetryState::new(RetrySafety::Reads).failed(&lost, KEY_LIFE), RetryDecision::Pause(NOW));
    }

    #[test]
    fn only_a_generated_key_of_a_change_that_is_not_in_doubt_is_left_out() {
        let used_up = refused(429, KEYS_USED_UP);
        assert_eq!(RetryState::new((&Key::Generated).into()).failed(&used_up, NOW), RetryDecision::WithoutKey);
        assert_eq!(
            RetryState::new((&Key::Given("k".to_owned())).into()).failed(&used_up, NOW),
            RetryDecision::Pause(NOW)
        );
        let mut tries = RetryState::new((&Key::Generated).into());
        tries.failed(&unreachable(Cause::Timeout, true), NOW);
        assert_eq!(tries.failed(&used_up, NOW), RetryDecision::Pause(NOW));
        assert!(tries.outcome(used_up).may_have_taken_effect());
    }

    #[test]
    fn pauses_grow_are_as_long_as_asked_and_end_with_the_time_for_retries() {
        let minute = Duration::from_secs(60);
        let mut backoff = RetryTimer::begin(minute);
        let pauses: Vec<Duration> = (0..10).map(|_| backoff.next_pause(NOW, NOW).unwrap()).collect();
        assert!(pauses[0] <= RETRY_DELAY_FIRST && (RETRY_DELAY_MAX / 2..=RETRY_DELAY_MAX).contains(&pauses[9]));
        assert_eq!(backoff.next_pause(minute / 2, NOW), Some(minute / 2));
        assert_eq!(backoff.next_pause(minute / 2, minute / 2), None);
        assert_eq!(backoff.next_pause(Duration::MAX, minute), None);
        assert_eq!(RetryTimer::begin(NOW).next_pause(NOW, NOW), None);
    }
}
