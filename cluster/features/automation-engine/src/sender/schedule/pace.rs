//! Finds a receiver's rate limit, and spaces requests to stay just below it.
//!
//! Without spacing, a rate limiter that allows no burst and demands a pause of a whole second would pass only one
//! request per second.
//!
//! A **cycle** runs from the end of one throttling episode to the end of the next. A cycle's mean request interval is
//! sustainable, while its final interval was too short. So the next cycle's interval starts at that mean, approaches a
//! value slightly above that final interval, and after a long time keeps shrinking to test for a higher limit.

use std::time::Duration;

use super::turn::{Failure, FailureKind};
use crate::limits::{PACE_INTERVAL_MAX, PACE_MARGIN, PACE_PLATEAU, THROTTLE_PAUSE_MIN, THROTTLE_WINDOW};

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Minimum time between the starts of two requests.
    interval: Duration,
    started_at: Duration,
    accepted_at: Option<Duration>,
    /// The time until which requests are paused because of the receiver's responses.
    held_until: Duration,
    throttling: Option<Throttling>,
    cycle: Option<Cycle>,
}

/// The period from a throttled request to the next accepted request.
#[derive(Debug)]
struct Throttling {
    since: Duration,
    /// The receiver answered 429, or sent `Retry-After`.
    is_explicit: bool,
    /// The length of the latest pause, which is also the interval between retries. Zero once the throttling has lasted
    /// longer than `THROTTLE_WINDOW` plus the request interval.
    pause: Duration,
    /// The next cycle's [`Cycle::first`] and [`Cycle::target`].
    first: Duration,
    target: Duration,
}

#[derive(Debug)]
struct Cycle {
    since: Duration,
    /// The time scale on which the interval changes. It grows with the time lost to the last throttling, so that costly
    /// throttling recurs less often.
    unit: Duration,
    /// The interval at the start of the cycle. It then approaches `target`.
    first: Duration,
    target: Duration,
    accepted: u32,
    /// The sum of the cycle's intervals and the duration of the preceding throttling. Excludes idle time.
    busy: Duration,
}

impl Pace {
    /// The earliest start of the next request.
    pub(super) fn open_at(&self) -> Duration {
        let spacing =
            self.throttling.as_ref().map_or(self.interval, |throttling| throttling.pause.min(THROTTLE_WINDOW));
        self.held_until.max(self.started_at + spacing)
    }

    /// Whether requests may be sent back to back.
    pub(super) const fn is_unlimited(&self) -> bool {
        self.interval.is_zero() && self.throttling.is_none()
    }

    pub(super) const fn start(&mut self, now: Duration) {
        self.started_at = now;
    }

    /// Allows no request before this time.
    pub(super) fn hold(&mut self, until: Duration) {
        self.held_until = self.held_until.max(until);
    }

    /// Notes the accepted requests of a turn.
    pub(super) fn accept(&mut self, started_at: Duration, requests: u32, now: Duration) {
        self.accepted_at = Some(now);
        if let Some(Throttling { since, is_explicit, first, target, .. }) =
            self.throttling.take_if(|throttling| throttling.since <= started_at)
        {
            let lost = started_at.saturating_sub(since).max(THROTTLE_PAUSE_MIN);
            // Sporadic 503s must not slow the sink down for long.
            let unit = if is_explicit { lost.max(first) } else { lost / 4 };
            // Start no cycle if the throttling lasted longer than `PACE_INTERVAL_MAX`. Such a pause was an outage or
            // the remainder of a fixed rate-limit window, and spacing helps with neither.
            let cycle = Cycle { since: started_at, unit, first, target, accepted: 0, busy: lost };
            self.cycle = (lost <= PACE_INTERVAL_MAX).then_some(cycle);
        }
        self.interval = Duration::ZERO;
        let Some(cycle) = &mut self.cycle else { return };
        let age = started_at.saturating_sub(cycle.since);
        let units = age.div_duration_f64(cycle.unit);
        let approached = cycle.target + cycle.first.saturating_sub(cycle.target).mul_f64((-units).exp2());
        self.interval = approached.mul_f64((-(units / PACE_PLATEAU).powi(3)).exp2());
        cycle.accepted = cycle.accepted.saturating_add(requests);
        cycle.busy += self.interval;
        if self.interval.is_zero() && age > PACE_INTERVAL_MAX {
            self.cycle = None;
        }
    }

    /// Pauses all requests if the failure looks like a rate limit, unless the throttling has already outlasted its
    /// window. Returns true if requests were paused.
    pub(super) fn throttle(&mut self, failure: &Failure, now: Duration) -> bool {
        let window = THROTTLE_WINDOW + self.interval;
        let is_too_many = failure.kind == FailureKind::TooManyRequests;
        let is_explicit = is_too_many || failure.retry_after.is_some();
        let is_implied = failure.kind == FailureKind::Unavailable
            && failure.retry_after.is_none_or(|asked| asked <= THROTTLE_WINDOW)
            && (self.throttling.is_some() || self.accepted_at.is_some_and(|at| now <= at + 2 * window));
        if !is_too_many && !is_implied {
            self.throttling = None;
            return false;
        }
        let mut throttling = self.throttling.take().unwrap_or_else(|| self.begin_throttling(is_explicit, now));
        let lasted = now.saturating_sub(throttling.since);
        let is_brief = lasted < window;
        throttling.pause =
            (2 * lasted).max(self.interval / 8).max(THROTTLE_PAUSE_MIN).min(window.saturating_sub(lasted));
        if is_brief {
            self.hold(now + failure.retry_after.unwrap_or_default().max(throttling.pause));
        }
        self.throttling = Some(throttling);
        is_brief
    }

    fn begin_throttling(&self, is_explicit: bool, since: Duration) -> Throttling {
        // The first throttling sets no interval, since its cause may be a restart of the receiver.
        let (first, target) = self.cycle.as_ref().map_or_else(Default::default, |cycle| {
            let mean = (cycle.busy / cycle.accepted.max(1)).min(PACE_INTERVAL_MAX);
            let target = self.interval.mul_f64(PACE_MARGIN).min(mean);
            (if self.interval.is_zero() { mean } else { cycle.first.clamp(target, mean) }, target)
        });
        Throttling { since, is_explicit, pause: Duration::ZERO, first, target }
    }
}
