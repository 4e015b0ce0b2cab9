//! The gateway's rules: which route it takes, and when it claims the uplink.

use std::time::Duration;

use twin_backoff::Backoff;
use twin_core::ids::GatewayName;

use crate::frames::uplink::{Neighbour, Uplink};

/// How long a holder may be without a link to the node before it counts as lost. Longer than a node failover takes.
pub const HOLDER_AWAY_MAX: Duration = Duration::from_secs(5);
/// Delay between successive gateways' turns to claim the uplink: long enough for the next gateway to learn that the
/// previous claim was granted.
pub const CLAIM_TURN: Duration = Duration::from_millis(300);
/// Uptime below which a gateway counts as recently started. Such a gateway may be a new box or in a restart loop, so it
/// claims the uplink only after all longer-running gateways.
pub const YOUNG_FOR: Duration = Duration::from_secs(60);
/// How long a pinned gateway must have been connected before it takes the uplink from a working holder.
pub const PINNED_AFTER: Duration = Duration::from_secs(60);
/// Minimum delay after a refused claim of the uplink. A gateway claims twice in quick succession, and the delay after
/// each such pair of claims doubles.
pub const CLAIM_AGAIN_MIN: Duration = Duration::from_secs(1);
/// Longest pause after a claim that was not granted.
pub const CLAIM_AGAIN_MAX: Duration = Duration::from_secs(60);

/// The holder's status, as observed on the LAN.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HolderStatus {
    /// This gateway has not probed the holder yet.
    #[default]
    Unasked,
    /// The holder has a link to the node.
    Linked,
    /// The holder responds, but has had no link to the node for this long.
    Away(Duration),
    /// The holder has not answered for this long.
    Silent(Duration),
}

/// The state of a gateway's open session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenSessionInfo {
    /// The session is relayed by another gateway.
    pub is_carried: bool,
    /// How long the gateway has been connected without interruption, across sessions.
    pub open_for: Duration,
}

/// The input to the gateway's rules for routing and claiming: what the gateway knows about its site's uplink and about
/// itself.
#[derive(Clone, Copy, Debug)]
pub struct UplinkKnowledge<'a> {
    /// The gateway's own name.
    pub me: &'a GatewayName,
    /// The uplink's state as the node last announced it.
    pub uplink: &'a Uplink,
    /// Time since `uplink` last changed.
    pub known_for: Duration,
    /// The holder's status, if another gateway is the holder.
    pub holder: HolderStatus,
    /// How long attempts to reach the node through the holder have been failing, although the holder answers on the
    /// LAN.
    pub not_carried_for: Option<Duration>,
    /// The gateway's open session, if any.
    pub session: Option<OpenSessionInfo>,
    /// Time for which the gateway has been running.
    pub up_for: Duration,
    /// The number of this gateway's refused claims in the current epoch, and the time since the last such claim.
    pub claimed: Option<(u32, Duration)>,
}

/// The route that a gateway's session should take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedRoute<'a> {
    /// The gateway's own link to the node.
    Own,
    /// A link relayed through this neighbour.
    Through(&'a Neighbour),
    /// Keep the current route for now, until more is known.
    Same,
}

impl<'a> UplinkKnowledge<'a> {
    fn other_holder(&self) -> Option<&'a GatewayName> {
        self.uplink.holder.as_ref().filter(|holder| *holder != self.me)
    }

    fn is_pinned(&self) -> bool {
        self.uplink.pinned.as_ref() == Some(self.me)
    }

    /// The route that the gateway's session should take.
    pub fn way(&self) -> WantedRoute<'a> {
        if !self.uplink.one || self.other_holder().is_none() {
            return if self.stays_for().is_zero() { WantedRoute::Own } else { WantedRoute::Same };
        }
        if self.is_pinned() && self.session.is_some_and(|session| session.open_for >= PINNED_AFTER) {
            // The pinned gateway needs its own link to claim the uplink.
            return WantedRoute::Own;
        }
        let Some(holder) = self.uplink.held_by() else { return WantedRoute::Own };
        match self.holder {
            HolderStatus::Linked => WantedRoute::Through(holder),
            HolderStatus::Away(away) if away >= HOLDER_AWAY_MAX => WantedRoute::Own,
            HolderStatus::Silent(_) => WantedRoute::Own,
            HolderStatus::Away(_) | HolderStatus::Unasked => WantedRoute::Same,
        }
    }

    /// How much longer the gateway keeps using a proxy that has released the uplink. The gateway keeps this route until
    /// its own turn to claim, since only the next claimant needs its own link to the node.
    pub fn stays_for(&self) -> Duration {
        let is_carried = self.session.is_some_and(|session| session.is_carried);
        if is_carried && self.uplink.one && self.uplink.holder.is_none() {
            self.turn().saturating_sub(self.known_for)
        } else {
            Duration::ZERO
        }
    }

    /// The time until the gateway claims the uplink, if nothing changes. `None` if it will not claim.
    pub fn claims_in(&self) -> Option<Duration> {
        let session = self.session.filter(|session| !session.is_carried && self.uplink.one)?;
        if self.uplink.holder.as_ref() == Some(self.me) {
            return None;
        }

        let turn = self.turn();
        // How long the holder has been unusable, and the grace period before a claim.
        let gone = match (self.other_holder(), self.holder) {
            (None, _) => Some((self.known_for, Duration::ZERO)),
            // The holder's LAN address is unknown, so only the node can check whether the holder is alive.
            (Some(_), _) if self.uplink.held_by().is_none() => Some((self.known_for, Duration::ZERO)),
            (Some(_), HolderStatus::Silent(silent)) => Some((silent, Duration::ZERO)),
            // A holder that can receive from the node but not send to it alternates between `Away` and `Linked`, so
            // also count how long relaying has failed.
            (Some(_), HolderStatus::Away(away)) => {
                Some((away.max(self.not_carried_for.unwrap_or_default()), HOLDER_AWAY_MAX))
            }
            (Some(_), HolderStatus::Linked) => self.not_carried_for.map(|not_carried| (not_carried, HOLDER_AWAY_MAX)),
            (Some(_), HolderStatus::Unasked) => None,
        };

        let in_turn = gone.map(|(gone_for, grace)| {
            let free_for = gone_for.saturating_sub(grace);
            grace.saturating_sub(gone_for) + turn.saturating_sub(free_for.min(session.open_for))
        });

        let as_pinned = self.is_pinned().then(|| PINNED_AFTER.saturating_sub(session.open_for));
        let due = in_turn.into_iter().chain(as_pinned).min()?;
        let rest = self.claimed.map_or(Duration::ZERO, |(times, ago)| pause_after(times).saturating_sub(ago));
        Some(due.max(rest))
    }

    /// How long this gateway waits before it claims, so that other gateways can claim first. A recently started gateway
    /// goes last, unless all gateways have just started, as after a power cut.
    fn turn(&self) -> Duration {
        let neighbours = &self.uplink.neighbours;
        let others = neighbours.iter().filter(|neighbour| Some(&neighbour.name) != self.uplink.holder.as_ref());
        let before = others.take_while(|neighbour| neighbour.name != *self.me).count();
        let late = if self.up_for < YOUNG_FOR && !self.uplink.all_young { neighbours.len() } else { 0 };
        CLAIM_TURN * u32::try_from(before + late).unwrap_or(u32::MAX)
    }
}

/// The delay after `claims` refused claims. Claims come in pairs, and the backoff applies between pairs. The first
/// claim of a pair makes the node query the holder, which then probes its neighbours. So only the second claim can
/// count the holder among the gateways that can reach the claimant.
fn pause_after(claims: u32) -> Duration {
    if claims % 2 == 1 {
        return CLAIM_AGAIN_MIN;
    }
    Backoff::new(CLAIM_AGAIN_MIN, CLAIM_AGAIN_MAX).nth(claims / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> GatewayName {
        GatewayName::new(name).unwrap()
    }

    fn uplink(holder: &str, neighbours: &[&str]) -> Uplink {
        let neighbour = |of: &&str| Neighbour { name: name(of), address: format!("{of}:1") };
        let neighbours = neighbours.iter().map(neighbour).collect();
        Uplink { one: true, epoch: 1, holder: Some(name(holder)), neighbours, ..Uplink::default() }
    }

    const LONG: Duration = Duration::from_secs(3600);

    fn known<'a>(
        me: &'a GatewayName,
        uplink: &'a Uplink,
        holder: HolderStatus,
        session: Option<OpenSessionInfo>,
    ) -> UplinkKnowledge<'a> {
        let (known_for, up_for) = (LONG, LONG);
        UplinkKnowledge { me, uplink, known_for, holder, not_carried_for: None, session, up_for, claimed: None }
    }

    #[test]
    fn the_uplink_is_claimed_from_a_holder_without_a_lan_address_but_not_from_a_connected_one() {
        let me = name("new");
        let session = Some(OpenSessionInfo { is_carried: false, open_for: LONG });
        let claims_in = |uplink: Uplink, holder| {
            let uplink = &uplink;
            known(&me, uplink, holder, session).claims_in()
        };
        assert_eq!(claims_in(uplink("gone", &["new"]), HolderStatus::Unasked), Some(Duration::ZERO));
        assert_eq!(claims_in(uplink("there", &["there", "new"]), HolderStatus::Linked), None);
        assert_eq!(claims_in(uplink("new", &["new"]), HolderStatus::Unasked), None);
    }

    #[test]
    fn a_connected_holder_that_fails_to_relay_counts_as_disconnected() {
        let (me, uplink) = (name("g2"), uplink("g1", &["g1", "g2"]));
        let session = Some(OpenSessionInfo { is_carried: false, open_for: LONG });
        let claims_in = |holder, not_carried_for| {
            UplinkKnowledge { not_carried_for, ..known(&me, &uplink, holder, session) }.claims_in()
        };
        let second = Duration::from_secs(1);
        let left = Some(HOLDER_AWAY_MAX.saturating_sub(second));
        assert_eq!(
            (claims_in(HolderStatus::Linked, Some(second)), claims_in(HolderStatus::Away(second), None)),
            (left, left)
        );
        for says in [HolderStatus::Linked, HolderStatus::Away(second)] {
            assert_eq!(claims_in(says, Some(HOLDER_AWAY_MAX)), Some(Duration::ZERO));
        }
    }

    #[test]
    fn after_the_holder_gives_up_the_uplink_proxied_gateways_switch_to_own_links_in_turn() {
        let mut uplink = uplink("gone", &["g1", "g2"]);
        uplink.holder = None;
        let [first, second] = ["g1", "g2"].map(name);
        let session = Some(OpenSessionInfo { is_carried: true, open_for: LONG });
        let way = |me, known_for, session| {
            let known = UplinkKnowledge { known_for, ..known(me, &uplink, HolderStatus::Unasked, session) };
            known.way()
        };
        assert_eq!(way(&first, Duration::ZERO, session), WantedRoute::Own);
        assert_eq!(way(&second, Duration::ZERO, session), WantedRoute::Same);
        assert_eq!(way(&second, CLAIM_TURN, session), WantedRoute::Own);
        assert_eq!(way(&second, Duration::ZERO, None), WantedRoute::Own, "its link is gone");
    }

    #[test]
    fn a_newly_started_gateway_claims_the_uplink_last_unless_all_are_new() {
        let (me, mut uplink) = (name("g2"), uplink("g1", &["g2", "g3", "g4"]));
        let session = Some(OpenSessionInfo { is_carried: false, open_for: Duration::ZERO });
        let claims_in = |uplink: &Uplink| {
            UplinkKnowledge { up_for: Duration::ZERO, ..known(&me, uplink, HolderStatus::Silent(LONG), session) }
                .claims_in()
        };
        assert_eq!(claims_in(&uplink), Some(3 * CLAIM_TURN));
        uplink.all_young = true;
        assert_eq!(claims_in(&uplink), Some(Duration::ZERO));
    }

    #[test]
    fn refused_claims_are_retried_in_pairs_with_backoff() {
        let pauses: Vec<Duration> = (1..=14).map(pause_after).collect();
        let (again, rests): (Vec<_>, Vec<_>) = pauses.chunks(2).map(|pair| (pair[0], pair[1])).unzip();
        assert!(again.iter().all(|pause| *pause == CLAIM_AGAIN_MIN), "{pauses:?}");
        assert!(rests.windows(2).all(|pair| pair[0] <= pair[1]) && rests[6] == CLAIM_AGAIN_MAX, "{pauses:?}");
    }
}
