//! Decides gateways' claims to their site's shared uplink, and tells the gateways which of them holds the uplink.
//!
//! **Invariant:** an uplink's epoch is committed with its holder before any gateway learns of that epoch. So each epoch
//! has one holder, even across changes of leader.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};
use twin_core::availability::clipped;
use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_transports::frames::uplink::{Claim, HolderAnswer, HolderAsked, LanStatus, Neighbour, Release, Uplink};
use twin_transports::limits::NEIGHBOURS_MAX;
use twin_transports::link::LinkRoute;
use twin_transports::uplink::claiming::YOUNG_FOR;
use twin_transports::uplink::granting::{
    ClaimDecision, ContestedClaim, GrantReason, HOLDER_ANSWER_TIMEOUT, rule, rule_by_answer,
};

use super::backend::GatewayBackend;
use crate::cell::gateways::GatewaySession;
use crate::cell::sites::GatewayView;
use crate::limits::{LAN_PROBLEM_BYTES_MAX, NEIGHBOUR_BROADCAST_DELAY};
use crate::registry::directory::SiteRow;

/// The reason recorded for an uplink change when the holder shuts down, and again when the next gateway takes over the
/// uplink.
const HOLDER_LEFT: &str = "holder-left";

/// The state of a site's uplink, through which the site's gateways reach the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UplinkView {
    /// Whether the site's gateways share one uplink, held by a single gateway.
    pub one: bool,
    /// The preferred holder, which holds the uplink whenever it is able to.
    pub pinned: Option<GatewayName>,
    /// The gateway that holds the uplink.
    pub holder: Option<GatewayName>,
    /// The uplink's epoch, which increases with each change of holder.
    pub epoch: u64,
    /// The time of the uplink's last change; `None` if it has never changed.
    pub since: Option<WallTime>,
    /// The reason for the last change.
    pub why: Option<String>,
    /// The number of the site's gateways that are connected directly to this node.
    pub connections: usize,
    /// The requirement for holding the uplink that the pinned gateway does not meet. `None` if it meets all of them, or
    /// no gateway is pinned.
    pub pinned_lacks: Option<UnmetUplinkRequirement>,
}

/// A requirement for holding a site's uplink that a gateway does not meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnmetUplinkRequirement {
    /// The gateway has no session.
    Session,
    /// The gateway has no LAN address at which other gateways can reach it.
    LanAddress,
    /// The gateway is reachable by fewer neighbours than the current holder.
    Neighbours,
}

impl UplinkView {
    /// Builds the view. `is_reached_by_fewer` returns whether the pinned gateway's claim was refused because that
    /// gateway is reachable by fewer neighbours than the current holder.
    pub(crate) fn new(
        row: &SiteRow,
        gateways: &[GatewayView],
        is_reached_by_fewer: impl FnOnce(&GatewayName) -> bool,
    ) -> Self {
        let uplink = &row.uplink;
        Self {
            one: uplink.one,
            pinned: uplink.pinned.clone(),
            holder: uplink.holder.clone(),
            epoch: uplink.epoch,
            since: (uplink.epoch > 0).then_some(uplink.since),
            why: (uplink.epoch > 0).then(|| uplink.why.clone()),
            connections: gateways.iter().filter(|gateway| gateway.has_own_link).count(),
            pinned_lacks: uplink.pinned.as_ref().and_then(|pinned| {
                let gateway = gateways.iter().find(|gateway| gateway.name == *pinned && gateway.connected);
                match gateway {
                    None => Some(UnmetUplinkRequirement::Session),
                    Some(gateway) if !gateway.is_on_lan => Some(UnmetUplinkRequirement::LanAddress),
                    Some(_) => {
                        let is_kept_out = uplink.holder.as_ref() != Some(pinned) && is_reached_by_fewer(pinned);
                        is_kept_out.then_some(UnmetUplinkRequirement::Neighbours)
                    }
                }
            }),
        }
    }
}

impl GatewayBackend {
    /// Returns the uplink's state, and the number of gateways with LAN addresses. The state lists at most
    /// [`NEIGHBOURS_MAX`] gateways, in the order in which they should claim the uplink: the pinned gateway, the holder,
    /// then the remaining gateways in random order.
    fn uplink(&self, site: &SiteId) -> Result<(Uplink, usize), Refusal> {
        let row = self.cell.directory.open_site(site)?;
        let mut uplink = row.uplink.to_frame();
        let mut neighbours = Vec::new();
        let mut all_young = true;

        for (name, _) in self.cell.gateways.of_site(site)? {
            let gateway = GatewayId { site: site.clone(), name };
            let place = |name: &GatewayName| {
                (Reverse(uplink.pinned.as_ref() == Some(name)), Reverse(uplink.holder.as_ref() == Some(name)))
            };

            let found = self.cell.sessions.inspect(&gateway, |session, heard| {
                let hello = &session?.hello;
                let neighbour = Neighbour { name: gateway.name.clone(), address: hello.lan.clone()? };
                let status = heard.and_then(|heard| heard.status);
                let is_young = status.is_some_and(|status| Duration::from_millis(status.uptime_ms) < YOUNG_FOR);
                Some((is_young, (place(&gateway.name), hello.boot_nonce, neighbour)))
            });

            if let Some((is_young, neighbour)) = found {
                all_young &= is_young;
                neighbours.push(neighbour);
            }
        }

        uplink.all_young = all_young;
        neighbours.sort_by_key(|(place, by_chance, _)| (*place, *by_chance));
        let on_lan = neighbours.len();
        uplink.neighbours = neighbours.into_iter().take(NEIGHBOURS_MAX).map(|(.., neighbour)| neighbour).collect();
        Ok((uplink, on_lan))
    }

    /// Sends the uplink's state to all of the site's connected gateways that can share the uplink.
    pub(crate) fn broadcast_uplink(&self, site: &SiteId) {
        match self.uplink(site).and_then(|(uplink, _)| Ok((uplink, self.cell.gateways.of_site(site)?))) {
            Ok((uplink, gateways)) => {
                for (name, _) in gateways {
                    let gateway = GatewayId { site: site.clone(), name };
                    if self
                        .cell
                        .sessions
                        .inspect(&gateway, |session, _| session.is_some_and(GatewaySession::can_share_uplink))
                    {
                        self.cell.sessions.send_uplink(&gateway, uplink.clone());
                    }
                }
            }
            Err(refusal) => {
                tracing::debug!(%site, %refusal, "failed to tell a site's gateways which of them is their proxy to the cluster");
            }
        }
    }

    /// Sends the uplink's state at once to a newly connected gateway that can share the uplink, and schedules a
    /// broadcast to the site's other gateways.
    pub(crate) fn neighbour_connected(&self, gateway: &GatewayId) {
        if let Ok((uplink, _)) = self.uplink(&gateway.site) {
            self.cell.sessions.send_uplink(gateway, uplink);
        }
        let this = self.clone();
        let site = gateway.site.clone();
        if !self.cell.uplinks.schedule_broadcast(&site) {
            return;
        }
        self.cell.node.tasks.spawn(async move {
            tokio::select! {
                () = this.cell.node.stop.cancelled() => {}
                () = sleep_until(Instant::now() + NEIGHBOUR_BROADCAST_DELAY) => {}
            }
            this.cell.uplinks.clear_scheduled_broadcast(&site);
            this.broadcast_uplink(&site);
        });
    }

    /// Stores a gateway's LAN status. If the gateway has no LAN address and this is its first status, also tells it
    /// whether its site shares an uplink.
    pub(crate) fn handle_lan_status(&self, gateway: &GatewayId, status: LanStatus) {
        let problem = status.problem.map(|problem| clipped(&problem, LAN_PROBLEM_BYTES_MAX));
        if !self.cell.sessions.set_lan_status(gateway, LanStatus { problem }) {
            return;
        }

        // Every agent sends its LAN status, so build the list of neighbours only for sites that share an uplink.
        let uplink = match self.cell.directory.open_site(&gateway.site) {
            Ok(row) if !row.uplink.one => Ok(row.uplink.to_frame()),
            _ => self.uplink(&gateway.site).map(|(uplink, _)| uplink),
        };
        if let Ok(uplink) = uplink {
            self.cell.sessions.send_uplink(gateway, uplink);
        }
    }

    /// Decides a claim to the uplink in the background. The new state is broadcast if the claim is granted; if it is
    /// denied, only the claimant is sent the state.
    pub(crate) fn handle_claim(&self, gateway: &GatewayId, claim: Claim) {
        let this = self.clone();
        let gateway = gateway.clone();
        self.cell.node.tasks.spawn(async move {
            // Drop this claim if another one is in progress. The gateway claims again if necessary.
            let Some(_claiming) = this.cell.uplinks.claim(&gateway.site) else { return };
            match this.grant(&gateway, claim).await {
                Ok(true) => this.broadcast_uplink(&gateway.site),
                Ok(false) => {
                    if let Ok((uplink, _)) = this.uplink(&gateway.site) {
                        this.cell.sessions.send_uplink(&gateway, uplink);
                    }
                }
                Err(refusal) => {
                    tracing::info!(%gateway, %refusal, "failed to make a gateway its site's proxy to the cluster");
                }
            }
        });
    }

    /// Decides a claim, and commits the new holder if it is granted. Returns whether it was granted.
    async fn grant(&self, gateway: &GatewayId, claim: Claim) -> Result<bool, Refusal> {
        let site = &gateway.site;
        let row = self.cell.directory.open_site(site)?;

        // Only a directly connected gateway with a LAN address may hold the uplink. The gateway's link needs no
        // liveness check, since the claim has just arrived over that link.
        let has_own = |way: &LinkRoute| matches!(way, LinkRoute::Direct | LinkRoute::Tcp);
        let may = self.cell.sessions.inspect(gateway, |session, _| {
            session.is_some_and(|session| session.hello.lan.is_some() && has_own(&session.hello.way))
        });
        if !may {
            return Ok(false);
        }

        let time = self.cell.directory.time()?;
        let is_pinned = row.uplink.pinned.as_ref() == Some(&gateway.name);
        let mut ruling = rule(&row.uplink.to_frame(), &gateway.name, &claim);

        if let (ClaimDecision::AskHolder, Some(holder)) = (ruling, row.uplink.holder) {
            if !self.cell.uplinks.may_change(site, is_pinned, time.now) {
                tracing::info!(%gateway, "the site's proxy gateway has changed too often; keeping the current proxy for now");
                return Ok(false);
            }

            let holder = GatewayId { site: site.clone(), name: holder };
            let answer = self.ask_holder(&holder, claim.epoch).await;
            let contest = ContestedClaim {
                answer,
                holder_is_lost: self.cell.sessions.has_lost_link(&holder, time.begun),
                is_pinned,
                others: self.uplink(site)?.1.saturating_sub(1),
                leading_for: time.now.saturating_sub(time.begun),
            };
            ruling = rule_by_answer(&claim, contest);
            if ruling == ClaimDecision::Granted(GrantReason::HolderSilent) && !contest.holder_is_lost {
                self.cell.sessions.set_silent(&holder);
            }

            if is_pinned {
                self.cell.uplinks.pin_ruled(gateway, answer.is_some() && ruling == ClaimDecision::Refused);
            }
        }

        let ClaimDecision::Granted(why) = ruling else { return Ok(false) };
        let holder = Some(gateway.name.clone());
        let is_successor = why == GrantReason::Free && row.uplink.why == HOLDER_LEFT;
        let shown = if is_successor { HOLDER_LEFT } else { why.as_str() };
        let passed = self.cell.directory.pass_uplink(site, claim.epoch, holder, shown).await?;

        if passed {
            tracing::info!(%gateway, epoch = claim.epoch + 1, why = shown, "gateway is now the proxy that connects its site to the cluster");
            // Taking a free uplink does not count towards the rate limit. An uplink is free only after an operator's
            // change, or after its holder has stopped.
            if why != GrantReason::Free {
                self.cell.uplinks.changed(site, is_pinned, time.now);
            }
        }
        Ok(passed)
    }

    /// Asks the holder whether it still holds the uplink in `epoch`. The timeout is extended by twice the holder's
    /// round-trip time, to allow for slow links. `None` if the holder has no direct link, or gives no answer for that
    /// epoch in time.
    async fn ask_holder(&self, holder: &GatewayId, epoch: u64) -> Option<HolderAnswer> {
        let answered = self.cell.uplinks.asked(holder);
        let answer = match self.cell.sessions.ask_holder(holder, HolderAsked { epoch }) {
            Some(round_trip_us) => {
                let patience = HOLDER_ANSWER_TIMEOUT + 2 * Duration::from_micros(round_trip_us.into());
                timeout(patience, answered).await.ok().and_then(Result::ok)
            }
            None => None,
        };
        self.cell.uplinks.answered(holder, None);
        answer.filter(|answer| answer.epoch == epoch)
    }

    /// Handles a stopping gateway's release of the uplink. If the gateway is the holder, frees the uplink, so that the
    /// next claim need not wait for the holder's answer.
    pub(crate) fn handle_release(&self, gateway: &GatewayId, release: Release) {
        let this = self.clone();
        let gateway = gateway.clone();
        self.cell.sessions.leaves_lan(&gateway);
        self.cell.node.tasks.spawn(async move {
            // Ignore a duplicate release while the first is in progress, since the uplink state that is sent afterwards
            // answers both.
            let Some(_releasing) = this.cell.uplinks.release(&gateway) else { return };
            let freed = this.free(&gateway, Some(release.epoch), HOLDER_LEFT).await;
            match freed.and_then(|()| this.uplink(&gateway.site)) {
                Ok((uplink, _)) => this.cell.sessions.send_uplink(&gateway, uplink),
                Err(refusal) => {
                    tracing::info!(%gateway, %refusal, "failed to end a gateway's role as its site's proxy to the cluster");
                }
            }
        });
    }

    /// Frees the uplink if this removed gateway holds it, so that a later claim need not wait for an answer from that
    /// gateway.
    pub(crate) async fn free_uplink(&self, gateway: &GatewayId) -> Result<(), Refusal> {
        self.free(gateway, None, "holder-removed").await
    }

    /// Frees the uplink if `gateway` holds it. If `epoch` is given, it must also match the uplink's current epoch.
    async fn free(&self, gateway: &GatewayId, epoch: Option<u64>, why: &str) -> Result<(), Refusal> {
        let Some(row) = self.cell.directory.site(&gateway.site)? else { return Ok(()) };
        let is_held = row.uplink.holder.as_ref() == Some(&gateway.name);
        let epoch = epoch.unwrap_or(row.uplink.epoch);
        if is_held && self.cell.directory.pass_uplink(&gateway.site, epoch, None, why).await? {
            self.broadcast_uplink(&gateway.site);
        }
        Ok(())
    }
}
