//! The node's rules for deciding a claim of the uplink.

use std::time::Duration;

use twin_backoff::Backoff;
use twin_core::ids::GatewayName;

use crate::frames::uplink::{Claim, HolderAnswer, Uplink};

/// How long the current holder has to respond, in addition to its usual round-trip times.
pub const HOLDER_ANSWER_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a node counts as a new leader. During this time it may not have heard from all gateways yet, so the holder
/// may still be reconnecting.
pub const NEW_LEADER_FOR: Duration = Duration::from_secs(10);
/// The number of times in a row that a site's uplink may change holder before backoff begins.
const QUICK_CHANGES: u32 = 4;
/// Initial minimum interval between changes of holder once backoff has begun. It doubles with each change.
const CHANGE_PAUSE_MIN: Duration = Duration::from_secs(1);
/// Longest pause between changes of holder. After twice this time without a change, the count of changes is reset.
const CHANGE_PAUSE_MAX: Duration = Duration::from_mins(5);

/// Why a gateway was granted the uplink. The reason is shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantReason {
    /// No gateway held the uplink.
    Free,
    /// The operator pinned the gateway.
    Pinned,
    /// The previous holder did not answer.
    HolderSilent,
    /// More neighbours can reach the claimant than the previous holder.
    ReachedByMore,
}

impl GrantReason {
    /// The reason's display name.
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
    /// The claim is refused, and the claimant gets the current state.
    Refused,
    /// The node must query the current holder before it decides.
    AskHolder,
    /// The claim is granted, and the claimant becomes the holder.
    Granted(GrantReason),
}

/// Decides a claim from the committed state of the uplink.
pub fn rule(uplink: &Uplink, claimant: &GatewayName, claim: &Claim) -> ClaimDecision {
    // Refuse if the site has no shared uplink, another claim came first, or this claim was already granted.
    if !uplink.one || claim.epoch != uplink.epoch || uplink.holder.as_ref() == Some(claimant) {
        return ClaimDecision::Refused;
    }
    if uplink.holder.is_none() { ClaimDecision::Granted(GrantReason::Free) } else { ClaimDecision::AskHolder }
}

/// The inputs for deciding a claim, after the node has queried the current holder.
#[derive(Clone, Copy, Debug)]
pub struct ContestedClaim {
    /// The holder's answer, if one came in time.
    pub answer: Option<HolderAnswer>,
    /// The holder has no link of its own to the node, and the node has stopped waiting for it to reconnect.
    pub holder_is_lost: bool,
    /// The operator wants the claimant to hold the uplink.
    pub is_pinned: bool,
    /// The number of gateways on the LAN, other than the claimant, that have sessions.
    pub others: usize,
    /// How long this node has been the leader of the site's cell.
    pub leading_for: Duration,
}

/// Decides a claim against a holder, once the holder has answered or timed out.
///
/// The choice of holder converges: as long as holders answer, each change of holder increases the number of gateways
/// that can reach the holder. The exception is a change to the pinned gateway, which also wins a tie. A tie never takes
/// the uplink from the pinned gateway, so the holder does not flap.
pub fn rule_by_answer(claim: &Claim, contest: ContestedClaim) -> ClaimDecision {
    let ContestedClaim { answer, holder_is_lost, is_pinned, others, leading_for } = contest;
    match answer {
        Some(answer) if is_pinned && claim.reached_by >= answer.reached_by => {
            ClaimDecision::Granted(GrantReason::Pinned)
        }
        Some(answer) if claim.reached_by > answer.reached_by => ClaimDecision::Granted(GrantReason::ReachedByMore),
        // No neighbour can reach the claimant, so the claimant is probably the gateway that is cut off, and the
        // holder's answer may only be late.
        None if claim.reached_by == 0 && others >= 2 && !holder_is_lost => ClaimDecision::Refused,
        None if is_pinned && !claim.silent && leading_for >= NEW_LEADER_FOR => {
            ClaimDecision::Granted(GrantReason::Pinned)
        }
        None if claim.silent || leading_for >= NEW_LEADER_FOR => ClaimDecision::Granted(GrantReason::HolderSilent),
        Some(_) | None => ClaimDecision::Refused,
    }
}

/// Rate-limits changes of a site's uplink holder: after several consecutive changes, further changes are subject to
/// exponential backoff.
#[derive(Clone, Copy, Debug, Default)]
pub struct HolderChanges {
    count: u32,
    last: Duration,
    /// The operator pinned a gateway, which has not taken the uplink yet.
    pin_is_new: bool,
}

impl HolderChanges {
    /// Whether the holder may change now. A change to a newly pinned gateway is always allowed.
    pub fn may_change(&self, is_pinned: bool, now: Duration) -> bool {
        (is_pinned && self.pin_is_new) || self.since(now) >= self.pause()
    }

    /// Records a change of holder. `is_pinned` indicates that the new holder is the pinned gateway.
    pub fn changed(&mut self, is_pinned: bool, now: Duration) {
        if is_pinned && std::mem::take(&mut self.pin_is_new) {
            return;
        }
        if self.since(now) >= CHANGE_PAUSE_MAX * 2 {
            self.count = 0;
        }
        (self.count, self.last) = (self.count.saturating_add(1), now);
    }

    /// Records that the operator has pinned another gateway.
    pub fn pinned(&mut self) {
        self.pin_is_new = true;
    }

    fn since(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last)
    }

    fn pause(&self) -> Duration {
        let Some(beyond) = self.count.checked_sub(QUICK_CHANGES) else { return Duration::ZERO };
        Backoff::new(CHANGE_PAUSE_MIN, CHANGE_PAUSE_MAX).nth(beyond)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_changes_of_holder_back_off_and_reset_after_a_quiet_period() {
        let (mut changes, mut now, mut times) = (HolderChanges::default(), Duration::ZERO, Vec::new());
        while times.len() < 16 {
            if changes.may_change(false, now) {
                changes.changed(false, now);
                times.push(now);
            }
            now += Duration::from_millis(100);
        }
        let pauses: Vec<Duration> = times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
        assert!(pauses[0] < CHANGE_PAUSE_MIN && pauses[14] == CHANGE_PAUSE_MAX, "{pauses:?}");
        assert!(pauses.windows(2).all(|pair| pair[0] <= pair[1]), "{pauses:?}");
        assert!(!changes.may_change(true, now), "a pin of old is no reason");
        changes.pinned();
        assert!(changes.may_change(true, now) && !changes.may_change(false, now));
        changes.changed(true, now);
        assert!(!changes.may_change(true, now), "a new pin counts once");
        now += CHANGE_PAUSE_MAX * 2;
        changes.changed(false, now);
        assert!(changes.may_change(false, now));
    }

    #[test]
    fn a_contested_claim_is_decided_by_how_many_neighbours_reach_each_side() {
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
        // No neighbour can reach the claimant: either the holder is its only neighbour, or the claimant is partitioned
        // from the LAN.
        assert_eq!(ruling(0, None, false, 1, false), ClaimDecision::Granted(GrantReason::HolderSilent));
        assert_eq!(ruling(0, None, true, 2, false), ClaimDecision::Refused);
        assert_eq!(ruling(0, None, false, 2, true), ClaimDecision::Granted(GrantReason::HolderSilent));
    }
}
