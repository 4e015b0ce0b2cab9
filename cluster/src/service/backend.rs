//! The cluster as gateway sessions see it.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use twin_consensus::refusals::owner_changed;
use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::OwnerOrder;
use twin_core::refusal::Refusal;
use twin_transports::credit::NodeLoad;
use twin_transports::frames::device::CallResult;
use twin_transports::frames::session::Heartbeat;
use twin_transports::frames::survey::SurveyAnswer;
use twin_transports::frames::uplink::{Claim, HolderAnswer, Release};
use twin_transports::link::LinkRoute;
use twin_transports::server::{
    Downlink, GatewayCredential, SessionBackend, SessionGrant, SubmittedMessage, TwinWatcher, VerifiedHello, WatchGuard,
};

use super::claim_queue::SubmittedCommand;
use super::cluster::Cluster;
use super::questions::MemberRequest;
use crate::FIRST_CELL;
use crate::directory::{EnrolmentPolicy, gateway_address};
use crate::events::SecurityEvent;
use crate::gateways::GatewayRow;
use crate::limits::{GATEWAY_ELECTION_LOOK_INTERVAL, GATEWAY_ELECTION_WAIT};
use crate::routing::NodeRole;

impl Cluster {
    fn enrolment(&self, site: &SiteId) -> EnrolmentPolicy {
        self.inner.directory.open_site(site).map(|row| row.enrolment).unwrap_or_default()
    }

    /// May the first attach of a device, or the first update of its shadow, register it?
    fn enrols(&self, site: &SiteId, twin: &TwinId) -> bool {
        match self.enrolment(site) {
            EnrolmentPolicy::Open => true,
            EnrolmentPolicy::List => self.is_listed(site, twin),
            EnrolmentPolicy::Registered => false,
        }
    }

    pub(crate) fn notify(&self, event: SecurityEvent) {
        if let Some(notify) = &self.inner.node.options.on_security_event {
            notify(event);
        }
    }

    /// **Both sides hear of it:** the newer one by its refusal or by a notice, the older one by a notice or by how its session ends.
    fn conflict(&self, hello: &VerifiedHello, standing: String, denied: bool) {
        let gateway = &hello.gateway;
        tracing::warn!(%gateway, peer = hello.peer, standing, denied, "two gateways with one credential");
        if denied {
            let message = format!(
                "another gateway came from {} with the credentials of {gateway} and was refused; if it is not yours, rotate them",
                hello.peer
            );
            self.inner.sessions.notice(gateway, CREDENTIAL_CONFLICT, &message);
        }
        let (gateway, peer) = (gateway.clone(), hello.peer.clone());
        let standing = match &hello.way {
            LinkRoute::Via(through) => format!("{standing}; the newer one came through gateway {through}"),
            LinkRoute::Direct | LinkRoute::Tcp => standing,
        };
        self.notify(SecurityEvent::CredentialConflict { gateway, peer, standing, denied });
    }
}

impl Cluster {
    /// An attach that finds no twin, and may not make one, is a device that nobody knows; and another site's device is not this
    /// gateway's to attach.
    fn watched(&self, twin: TwinId, gateway: GatewayId, reply: ReplyHandle) -> ReplyHandle {
        let cluster = self.clone();
        ReplyHandle::once(move |answer| {
            if let Err(refusal @ (Refusal::NotFound { .. } | Refusal::OtherSite { .. })) = &answer {
                let how = refusal.to_string();
                cluster.notify(SecurityEvent::DeviceRefused { gateway, twin, how });
            }
            reply.send(answer);
        })
    }
}

impl Cluster {
    fn submit_as(&self, twin: &TwinId, mut command: TwinCommand, bytes: usize, mut reply: ReplyHandle, urgent: bool) {
        if let TwinCommand::Attach { sender, may_create, .. } = &mut command {
            let inside = match self.inner.gates.enter(&sender.gateway.site) {
                Ok(inside) => inside,
                Err(refusal) => return reply.send(Err(refusal)),
            };
            // As the site is now, not as it was when the session was opened.
            *may_create = self.enrols(&sender.gateway.site, twin);
            if *may_create {
                reply = inside.until_answered(reply);
            }
            reply = self.watched(twin.clone(), sender.gateway.clone(), reply);
        }
        if let TwinCommand::ChangeBoth { site, may_create: may_create @ true, .. } = command.bare_mut() {
            match self.inner.gates.enter(site).ok().filter(|_| self.enrols(site, twin)) {
                Some(inside) => reply = inside.until_answered(reply),
                // A twin that there is may be changed all the same.
                None => *may_create = false,
            }
        }
        if urgent {
            self.give(twin, SubmittedCommand { command, bytes, reply, urgent: true });
        } else {
            self.give(twin, SubmittedCommand { command, bytes, reply, urgent: false });
        }
    }
}

/// The code of the notice about two gateways with the same credentials.
const CREDENTIAL_CONFLICT: &str = "credential-conflict";

impl Cluster {
    /// Credential that a gateway of this cell must prove.
    pub(super) async fn credential_row(&self, gateway: &GatewayId) -> Result<Option<GatewayRow>, Refusal> {
        // A leader that is cut off does not know of new ones.
        self.inner.cell.lead()?.proven().await?;
        if self.has_further_cells() {
            // Where the site is on its way, the cell may not have its gateways yet, or no more: that refuses no credential.
            self.inner.directory.site(&gateway.site).map_err(|refusal| match refusal {
                // Gateways take a busy node for overloaded, and let their pauses grow to half a minute.
                Refusal::Busy { retry_after_ms, .. } => Refusal::Unavailable {
                    message: format!("site {} moves to this cell", gateway.site),
                    retry_after_ms,
                },
                other => other,
            })?;
        }
        self.inner.gateways.get(gateway)
    }

    /// Credential that a gateway must prove, from whichever node leads its cell. During an election the gateway waits here for the next leader:
    /// a question to the one that is gone would last until the link to it ends.
    async fn credential_in_any_cell(&self, gateway: &GatewayId) -> Result<Option<GatewayRow>, Refusal> {
        let until = Instant::now() + GATEWAY_ELECTION_WAIT;
        loop {
            let cell = self.cell_of_site(&gateway.site)?.unwrap_or(FIRST_CELL);
            let role = self.role_in(cell);
            let asked = async {
                match (&role, self.part_of(cell)) {
                    (NodeRole::Active, Some(part)) => part.credential_row(gateway).await,
                    (NodeRole::Standby { active: Some(leader) }, _) => {
                        self.ask_node(leader.replica, &MemberRequest::Credential(gateway.clone())).await
                    }
                    _ => {
                        sleep_until(until).await;
                        Err(owner_changed())
                    }
                }
            };
            let role_changed = async {
                while self.role_in(cell) == role {
                    sleep_until(Instant::now() + GATEWAY_ELECTION_LOOK_INTERVAL).await;
                }
            };
            tokio::select! {
                row = asked => return row,
                () = role_changed => if Instant::now() >= until { return Err(owner_changed()) },
            }
        }
    }

    /// The position of this owner of the site's twins.
    pub(super) async fn proven_owner(&self, site: &SiteId) -> Result<OwnerOrder, Refusal> {
        self.inner.directory.proven(|| self.owner_order(site)).await
    }

    /// Ends the session of a gateway whose site another node serves as soon as it is open, with the address of that node. `None`: it is served
    /// here.
    ///
    /// The gateway has proven who it is: where a site is served is no stranger's business. And a session that is welcomed tells it of all nodes.
    async fn send_on(&self, site: &SiteId, downlink: &dyn Downlink) -> Result<Option<SessionGrant>, Refusal> {
        let cell =
            if self.has_further_cells() { self.cell_of_site(site)?.unwrap_or(FIRST_CELL) } else { self.inner.id };
        let NodeRole::Standby { active: Some(leader) } = self.role_in(cell) else { return Ok(None) };
        if cell == self.inner.id && !self.has_further_cells() {
            return Ok(None);
        }
        let owner = self.ask_leader(cell, &MemberRequest::Owner(site.clone())).await?;
        downlink.hand_on(gateway_address(leader).as_deref());
        Ok(Some(SessionGrant { session: self.inner.sessions.next_number(), owner, enrolment_open: false }))
    }
}

impl SessionBackend for Cluster {
    fn serving(&self, site: &SiteId) -> Option<Arc<Self>> {
        if !self.has_further_cells() {
            return None;
        }
        self.leads_site(site).filter(|cell| cell.inner.id != self.inner.id).map(Arc::new)
    }

    async fn credential(&self, gateway: &GatewayId) -> Result<Option<GatewayCredential>, Refusal> {
        let row = if self.has_further_cells() {
            self.credential_in_any_cell(gateway).await?
        } else {
            self.credential_row(gateway).await?
        };
        Ok(row.map(|row| row.credential(self.inner.node.clock.wall())))
    }

    fn credential_refused(&self, gateway: &GatewayId, peer: SocketAddr, how: &str) {
        let (gateway, peer, how) = (gateway.clone(), peer.ip().to_string(), how.to_owned());
        self.notify(SecurityEvent::CredentialRefused { gateway, peer, how });
    }

    fn certificate_distrusted(&self, peer: SocketAddr, how: &str) {
        self.notify(SecurityEvent::CertificateDistrusted { peer: peer.ip().to_string(), how: how.to_owned() });
    }

    fn messages_refused(&self, gateway: &GatewayId, count: u64, how: &str) {
        let (gateway, how) = (gateway.clone(), how.to_owned());
        self.notify(SecurityEvent::MessagesRefused { gateway, count, how });
    }

    fn device_message_refused(&self, gateway: &GatewayId, device: &str, how: &str) {
        let (gateway, device, how) = (gateway.clone(), device.to_owned(), how.to_owned());
        self.notify(SecurityEvent::DeviceMessageRefused { gateway, device, how });
    }

    async fn open_session(&self, hello: VerifiedHello, downlink: Arc<dyn Downlink>) -> Result<SessionGrant, Refusal> {
        let gateway = hello.gateway.clone();
        if let Some(grant) = self.send_on(&gateway.site, &*downlink).await? {
            return Ok(grant);
        }
        let generation = self.inner.sessions.generation();
        let owner = self.inner.directory.proven(|| self.owner_order(&gateway.site)).await?;
        let policy = self.inner.directory.site(&gateway.site)?.map(|row| row.conflict).unwrap_or_default();
        let in_use = || self.inner.sessions.other_outbox(&gateway, hello.outbox);
        let welcomed = match self.inner.gateways.hello(&hello, policy, in_use).await {
            Ok(welcomed) => welcomed,
            Err((refusal, standing)) => {
                if let Some(standing) = standing {
                    self.conflict(&hello, standing, true);
                }
                return Err(refusal);
            }
        };
        if let Some(standing) = welcomed.standing.clone() {
            let message = format!(
                "a session with these credentials was open from {standing} and was closed; if it is not yours, rotate them"
            );
            downlink.notice(CREDENTIAL_CONFLICT, &message);
            self.conflict(&hello, standing, false);
        }
        let number = self.inner.sessions.next_number();
        let (key, takes_part) = (hello.key, hello.lan.is_some());
        // Calls that went down an older session will not be answered on this one.
        self.inner.methods.link_lost(&gateway);
        self.inner.sessions.open((number, generation), hello, downlink, self.inner.node.clock.wall());
        drop(welcomed);
        // The credentials may have been removed or their key may have ended while the hello was committed: that request looked
        // for a session before this one was open, so it is this side that must look again.
        let row = self.inner.gateways.get(&gateway)?;
        if row.as_ref().is_some_and(|row| row.key() != key) {
            self.inner.sessions.watch_key(&gateway);
        }
        if !row.is_some_and(|row| row.takes(&key, self.inner.node.clock.wall())) {
            self.inner.sessions.revoke(&gateway);
            return Err(Refusal::GatewayNotFound { site: gateway.site, name: gateway.name });
        }
        if takes_part {
            self.neighbour_came(&gateway);
        }
        Ok(SessionGrant {
            session: number,
            owner,
            enrolment_open: self.enrolment(&gateway.site) == EnrolmentPolicy::Open,
        })
    }

    fn gateway_addresses(&self) -> Vec<String> {
        self.inner.node.registry.gateway_addresses()
    }

    fn close_session(&self, gateway: &GatewayId, session: u64) {
        if self.inner.sessions.close(gateway, session, self.inner.node.clock.wall()) {
            self.inner.methods.link_lost(gateway);
        }
    }

    fn left_as_stale(&self, gateway: &GatewayId) {
        if self.inner.sessions.left_as_stale(gateway) {
            tracing::warn!(
                %gateway,
                "a gateway reports nothing here, as it has met a later life of this cluster, such as a backup that was tried out: `twinctl doctor` \
                 says what to do"
            );
        }
    }

    fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.submit_as(twin, command, bytes, reply, false);
    }

    fn submit_urgent(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.submit_as(twin, command, bytes, reply, true);
    }

    fn submit_all(&self, batch: Vec<SubmittedMessage>) {
        self.inner.cell.submit_all(batch);
    }

    fn watch(&self, twin: &TwinId, watcher: Arc<dyn TwinWatcher>) -> Option<WatchGuard> {
        Some(Box::new(self.inner.observers.watchers().watch(twin, watcher)?))
    }

    fn call_answered(&self, gateway: &GatewayId, result: CallResult) {
        self.inner.methods.answered(gateway, &result.twin, result.call, result.outcome);
    }

    fn uplink_claimed(&self, gateway: &GatewayId, claim: Claim) {
        self.claimed(gateway, claim);
    }

    fn uplink_released(&self, gateway: &GatewayId, release: Release) {
        self.released(gateway, release);
    }

    fn holder_answered(&self, gateway: &GatewayId, answer: HolderAnswer) {
        self.inner.uplinks.answered(gateway, Some(answer));
    }

    fn survey_answered(&self, gateway: &GatewayId, answer: SurveyAnswer) {
        self.take_survey(gateway, &answer);
    }

    fn load(&self) -> NodeLoad {
        self.inner.cell.load()
    }

    fn heartbeat(&self, gateway: &GatewayId, session: u64, heartbeat: Heartbeat) {
        self.inner.sessions.heartbeat(gateway, session, &heartbeat, self.inner.node.clock.wall());
    }
}
