//! Computes the delay before reconnecting. The functions are pure, so that every case can be tested.

use std::time::Duration;

use twin_backoff::{Backoff, jitter_up};
use twin_transports::refuse::RefusalCode;

use crate::limits::{
    HANDED_OVER_MAX, RECONNECT_BASE, RECONNECT_CAP_MIN, RECONNECT_MAX, RECONNECT_REFUSED_MIN, RETRY_AFTER_MAX,
    SESSION_GOOD_AFTER, STANDBY_PAUSE_MAX, STANDBY_PAUSE_MIN,
};
use crate::session::end::SessionEnd;

/// Timing of the current outage, during which no node has been available.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutageDuration {
    /// The maximum reconnect delay for an outage of this length.
    pub(crate) longest: Duration,
    /// The time since a node last announced a leadership transfer; `None` if no node has.
    pub(crate) handed_over: Option<Duration>,
}

/// The maximum reconnect delay: a quarter of the outage's length, clamped to fixed bounds, so that a gateway reconnects
/// soon after a node restarts.
pub(crate) fn longest_after(outage: Duration) -> Duration {
    (outage / 4).clamp(RECONNECT_CAP_MIN, RECONNECT_MAX)
}

/// Returns the reconnect delay after a failed attempt, or after a session that lasted for `lived`. `absence.longest`
/// caps the delay if the node did not respond; a refusal can lead to a longer delay. `backoff` holds the previous
/// backoff delay, or zero.
pub(crate) fn pause(
    end: &SessionEnd,
    lived: Duration,
    absence: OutageDuration,
    backoff: &mut Duration,
    random: u64,
) -> Duration {
    let longest = absence.longest;
    if lived >= SESSION_GOOD_AFTER {
        *backoff = Duration::ZERO;
    }

    let mut back_off = |max| {
        *backoff = Backoff::new(RECONNECT_BASE, max).decorrelated(*backoff, random);
        *backoff
    };

    if end.is(RefusalCode::StaleBoot) {
        // The outbox gets a new identity, so a prompt retry should succeed.
        return back_off(RECONNECT_MAX);
    }

    match end.decisive() {
        // The node already staggers its gateways' redirects, so use its delay without jitter. After a short session,
        // back off instead: the nodes may be redirecting in a loop.
        SessionEnd::Refused { retry_after: Some(after), next: Some(_), .. } if lived >= SESSION_GOOD_AFTER => {
            (*after).min(RETRY_AFTER_MAX)
        }
        SessionEnd::Refused { retry_after: Some(after), .. } => {
            // Treat an unavailable node as if it were down, since another node will take over soon.
            let longest = if end.is(RefusalCode::Unavailable) { longest } else { RECONNECT_MAX };
            // Wait at least as long as the node asks, with jitter.
            jitter_up((*after).min(RETRY_AFTER_MAX), random).max(back_off(longest))
        }
        // A refusal without a retry delay needs an operator's action. Keep retrying slowly, so that the gateway
        // reconnects by itself once the cause is fixed.
        SessionEnd::Refused { retry_after: None, .. } => jitter_up(RECONNECT_REFUSED_MIN, random),
        SessionEnd::Standby(_) => standby_pause(absence, random),
        // A node of an abandoned lineage responds to every attempt but will not recover by itself, so do not cap the
        // delay by the outage's length. Keep retrying, since another node may serve the newer lineage.
        SessionEnd::GivenUp(_) => back_off(RECONNECT_MAX),
        SessionEnd::Failed(_) | SessionEnd::NoneServes { .. } | SessionEnd::Stopped => back_off(longest),
    }
}

/// Returns the delay before standbys are retried. The delay grows with the time without an active node, not with the
/// number of attempts. So each gateway reconnects soon after an election, which takes about two seconds, while
/// thousands of gateways still put little load on a standby. Retries are faster after a leadership transfer, which
/// takes only a few round trips.
pub(crate) fn standby_pause(absence: OutageDuration, random: u64) -> Duration {
    if let Some(since) = absence.handed_over.filter(|since| *since < HANDED_OVER_MAX) {
        return jitter_up(RECONNECT_BASE.max(since / 2), random);
    }
    let spread = absence.longest.max(STANDBY_PAUSE_MAX).saturating_sub(STANDBY_PAUSE_MIN);
    STANDBY_PAUSE_MIN + Duration::from_millis(random % spread.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn away(longest: Duration) -> OutageDuration {
        OutageDuration { longest, handed_over: None }
    }

    #[test]
    fn standbys_are_retried_quickly_just_after_a_leadership_transfer() {
        let (mut now, mut asked) = (Duration::ZERO, 0);
        while now < HANDED_OVER_MAX {
            let absence = OutageDuration { longest: RECONNECT_CAP_MIN, handed_over: Some(now) };
            let pause = standby_pause(absence, u64::MAX / 3);
            assert!(pause <= RECONNECT_BASE.max(now) * 3 / 2);
            (now, asked) = (now + pause, asked + 1);
        }
        assert!((4..10).contains(&asked), "{asked}");
        assert!(
            standby_pause(OutageDuration { longest: RECONNECT_CAP_MIN, handed_over: Some(now) }, 0)
                >= STANDBY_PAUSE_MIN
        );
    }

    fn refused(code: RefusalCode, retry_after: Option<Duration>) -> SessionEnd {
        SessionEnd::Refused { code: code.as_str().into(), message: String::new(), retry_after, next: None }
    }

    #[test]
    fn redirect_uses_the_nodes_delay_unless_the_session_was_short() {
        let turn = Duration::from_millis(3);
        let sent_on = SessionEnd::Refused {
            code: RefusalCode::Unavailable.as_str().into(),
            message: String::new(),
            retry_after: Some(turn),
            next: Some("n2:8443".into()),
        };
        let pause_after = |lived| pause(&sent_on, lived, away(RECONNECT_CAP_MIN), &mut Duration::default(), 7);
        assert_eq!(pause_after(SESSION_GOOD_AFTER), turn);
        assert!(pause_after(SESSION_GOOD_AFTER / 2) >= RECONNECT_BASE);
    }

    #[test]
    fn nodes_retry_delay_is_honoured_but_capped() {
        let mut backoff = Duration::default();
        let end = refused(RefusalCode::Busy, Some(Duration::from_secs(5)));
        assert!(pause(&end, Duration::ZERO, away(RECONNECT_MAX), &mut backoff, 7) >= Duration::from_secs(5));
        let end = refused(RefusalCode::Busy, Some(Duration::from_secs(1_000_000)));
        assert!(pause(&end, Duration::ZERO, away(RECONNECT_MAX), &mut backoff, 7) <= RETRY_AFTER_MAX * 2);
    }

    #[test]
    fn standby_delay_grows_with_the_outage_not_with_the_attempts() {
        let mut backoff = Duration::default();
        let standby = SessionEnd::NoneServes {
            decisive: Box::new(SessionEnd::Standby(String::new())),
            text: String::new(),
            again_at: None,
        };
        let mut pauses = |longest, randoms: std::ops::Range<u64>| -> Vec<Duration> {
            randoms.map(|random| pause(&standby, Duration::ZERO, away(longest), &mut backoff, random)).collect()
        };
        let soon = pauses(RECONNECT_CAP_MIN, 0..10_000);
        assert!(soon.iter().all(|pause| (STANDBY_PAUSE_MIN..STANDBY_PAUSE_MAX).contains(pause)));
        let late = pauses(RECONNECT_MAX, 0..30_000);
        assert!(late.iter().all(|pause| (STANDBY_PAUSE_MIN..RECONNECT_MAX).contains(pause)));
        assert!(
            late.iter().max().unwrap() > &(RECONNECT_MAX / 2),
            "without an active node for long they are left alone"
        );
    }

    #[test]
    fn revoked_gateway_keeps_retrying_slowly() {
        let delay = pause(
            &refused(RefusalCode::Revoked, None),
            Duration::ZERO,
            away(RECONNECT_MAX),
            &mut Duration::default(),
            1,
        );
        assert!(delay >= RECONNECT_REFUSED_MIN && delay < RECONNECT_REFUSED_MIN * 2);
    }

    #[test]
    fn node_of_an_abandoned_lineage_is_retried_with_backoff() {
        let (mut backoff, end) = (Duration::default(), SessionEnd::GivenUp("it is older".into()));
        let mut next = |random| pause(&end, Duration::ZERO, away(RECONNECT_CAP_MIN), &mut backoff, random);
        let (first, last) = (next(7), (1..100_u64).map(|n| next(n.wrapping_mul(0x9E37_79B9_7F4A_7C15))).max());
        assert!(first < Duration::from_secs(1) && last > Some(RECONNECT_MAX / 2), "{first:?} {last:?}");
    }

    #[test]
    fn reconnect_after_a_stale_boot_refusal_is_prompt() {
        let delay = pause(
            &refused(RefusalCode::StaleBoot, None),
            Duration::ZERO,
            away(RECONNECT_MAX),
            &mut Duration::default(),
            1,
        );
        assert!(delay < Duration::from_secs(1));
    }

    #[test]
    fn short_sessions_increase_the_backoff() {
        let mut backoff = Duration::default();
        let failed = SessionEnd::Failed("cut".into());
        let sum = |backoff: &mut Duration, lived| {
            (0..20).map(|n| pause(&failed, lived, away(RECONNECT_MAX), backoff, u64::MAX - n)).sum::<Duration>()
        };
        assert!(sum(&mut backoff, Duration::ZERO) > sum(&mut Duration::default(), SESSION_GOOD_AFTER));
    }

    #[test]
    fn maximum_reconnect_delay_grows_with_the_outage() {
        assert_eq!(longest_after(Duration::ZERO), RECONNECT_CAP_MIN);
        assert_eq!(longest_after(Duration::from_secs(20)), Duration::from_secs(5));
        assert_eq!(longest_after(Duration::from_secs(3600)), RECONNECT_MAX);
    }
}
