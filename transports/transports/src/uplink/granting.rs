//! The node's rules for deciding a claim of the uplink.

use std::time::Duration;

use twin_backoff::Backoff;
use twin_core::ids::GatewayName;

use crate::frames::uplink::{Claim, HolderAnswer, Uplink};

/// How long the present holder has to answer, beyond its usual round trips.
pub const HOLDER_ANSWER_TIMEOUT: Duration = Duration::from_millis(300);
/// A node that has begun to lead within this time has not heard all gateways yet: the holder may be on its way.
pub const NEW_LEADER_FOR: Duration = Duration::from_secs(10);
/// The number of changes of a site's holder that need no pause between them.
const QUICK_CHANGES: u32 = 4;
/// First pause before a further change of holder; it doubles with each.
const CALM_MIN: Duration = Duration::from_secs(1);
/// Longest pause between changes of holder. After twice as long without a change all is forgotten.
const CALM_MAX: Duration = Duration::from_secs(5 * 60);

/// Why a gateway holds the uplink. The words are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantReason {
    /// No gateway held the uplink.
    Free,
    /// The operator pinned the gateway.
    Pinned,
    /// The previous holder did not answer.
    HolderSilent,
    /// More of the others reach it than the one before.
    ReachedByMore,
}

impl GrantReason {
    /// The reason's name, as it is shown.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Free => "free",
            Self::Pinned => "pinned",
            Self::HolderSilent => "holder-silent",
            Self::ReachedByMore => "reached-by-more",
        }
    }
}

/// The node's decision on a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimDecision {
    /// The claim is refused: the claimant hears how things are.
    Refused,
    /// The holder is asked first.
    AskHolder,
    /// The claimant holds the uplink.
    Granted(GrantReason),
}

/// Rules on a claim by what is committed.
pub fn rule(uplink: &Uplink, claimant: &GatewayName, claim: &Claim) -> ClaimDecision {
    // One that was granted already is repeated, or another was quicker.
    if !uplink.one || claim.epoch != uplink.epoch || uplink.holder.as_ref() == Some(claimant) {
        return ClaimDecision::Refused;
    }
    if uplink.holder.is_none() { ClaimDecision::Granted(GrantReason::Free) } else { ClaimDecision::AskHolder }
}

/// The facts about a claim once the node has asked the holder.
#[derive(Clone, Copy, Debug)]
pub struct ContestedClaim {
    /// The holder's answer, if one came in time.
    pub answer: Option<HolderAnswer>,
    /// The holder has no link of its own, and nobody waits for it any more.
    pub holder_is_lost: bool,
    /// The operator wants the claimant to hold the uplink.
    pub is_pinned: bool,
    /// Other gateways of the LAN that have sessions.
    pub others: usize,
    /// How long the node has led.
    pub leading_for: Duration,
}

/// Rules on a claim against a holder.
///
/// This comes to rest: against a holder that answers, each change raises the number of gateways that reach the holder, except one to the pinned
/// gateway, which nobody else takes back from it with the same number.
pub fn rule_by_answer(claim: &Claim, contest: ContestedClaim) -> ClaimDecision {
    let ContestedClaim { answer, holder_is_lost, is_pinned, others, leading_for } = contest;
    match answer {
        Some(answer) if is_pinned && claim.reached_by >= answer.reached_by => {
            ClaimDecision::Granted(GrantReason::Pinned)
        }
        Some(answer) if claim.reached_by > answer.reached_by => ClaimDecision::Granted(GrantReason::ReachedByMore),
        // It is the claimant that is cut off, and the holder's answer may only be late.
        None if claim.reached_by == 0 && others >= 2 && !holder_is_lost => ClaimDecision::Refused,
        None if is_pinned && !claim.silent && leading_for >= NEW_LEADER_FOR => {
            ClaimDecision::Granted(GrantReason::Pinned)
        }
        None if claim.silent || leading_for >= NEW_LEADER_FOR => ClaimDecision::Granted(GrantReason::HolderSilent),
        Some(_) | None => ClaimDecision::Refused,
    }
}

/// The changes of one site's holder: one that changes all the time is left as it is for a while.
#[derive(Clone, Copy, Debug, Default)]
pub struct HolderChanges {
    count: u32,
    last: Duration,
    /// The operator pinned a gateway, which has not taken the uplink yet.
    pin_is_new: bool,
}

impl HolderChanges {
    /// May the holder change now? What the operator has just asked for always may.
    pub fn may_change(&self, is_pinned: bool, now: Duration) -> bool {
        (is_pinned && self.pin_is_new) || self.since(now) >= self.pause()
    }

    /// Records a change of holder, by a claim of the pinned gateway or of another.
    pub fn changed(&mut self, is_pinned: bool, now: Duration) {
        if is_pinned && std::mem::take(&mut self.pin_is_new) {
            return;
        }
        if self.since(now) >= CALM_MAX * 2 {
            self.count = 0;
        }
        (self.count, self.last) = (self.count.saturating_add(1), now);
    }

    /// The operator has pinned another gateway.
    pub fn pinned(&mut self) {
        self.pin_is_new = true;
    }

    fn since(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last)
    }

    fn pause(&self) -> Duration {
        let Some(beyond) = self.count.checked_sub(QUICK_CHANGES) else { return Duration::ZERO };
        Backoff::new(CALM_MIN, CALM_MAX).nth(beyond)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_that_changes_all_the_time_changes_ever_more_seldom_until_it_is_calm() {
        let (mut changes, mut now, mut times) = (HolderChanges::default(), Duration::ZERO, Vec::new());
        while times.len() < 16 {
            if changes.may_change(false, now) {
                changes.changed(false, now);
                times.push(now);
            }
            now += Duration::from_millis(100);
        }
        let pauses: Vec<Duration> = times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
        assert!(pauses[0] < CALM_MIN && pauses[14] == CALM_MAX, "{pauses:?}");
        assert!(pauses.windows(2).all(|pair| pair[0] <= pair[1]), "{pauses:?}");
        assert!(!changes.may_change(true, now), "a pin of old is no reason");
        changes.pinned();
        assert!(changes.may_change(true, now) && !changes.may_change(false, now));
        changes.changed(true, now);
        assert!(!changes.may_change(true, now), "a new pin counts once");
        now += CALM_MAX * 2;
        changes.changed(false, now);
        assert!(changes.may_change(false, now));
    }

    #[test]
    fn against_a_holder_that_answers_a_claim_wins_by_those_who_reach_the_claimant() {
        let ruling = |reached_by, holder: Option<u32>, is_pinned, others, holder_is_lost| {
            let answer = holder.map(|reached_by| HolderAnswer { epoch: 1, reached_by });
            let contest = ContestedClaim { answer, holder_is_lost, is_pinned, others, leading_for: NEW_LEADER_FOR };
            rule_by_answer(&Claim { epoch: 1, reached_by, silent: true }, contest)
        };
        assert_eq!(ruling(3, Some(3), false, 9, false), ClaimDecision::Refused);
        assert_eq!(ruling(4, Some(3), false, 9, false), ClaimDecision::Granted(GrantReason::ReachedByMore));
        assert_eq!(ruling(3, Some(3), true, 9, false), ClaimDecision::Granted(GrantReason::Pinned));
        assert_eq!(ruling(2, Some(3), true, 9, false), ClaimDecision::Refused);
        assert_eq!(ruling(1, None, false, 9, false), ClaimDecision::Granted(GrantReason::HolderSilent));
        // Nobody reaches the claimant: it is alone with the holder, or cut off.
        assert_eq!(ruling(0, None, false, 1, false), ClaimDecision::Granted(GrantReason::HolderSilent));
        assert_eq!(ruling(0, None, true, 2, false), ClaimDecision::Refused);
        assert_eq!(ruling(0, None, false, 2, true), ClaimDecision::Granted(GrantReason::HolderSilent));
    }
}
