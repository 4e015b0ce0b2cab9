//! Implements [`SessionBackend`] for a cell: the interface through which gateway sessions reach the cluster.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::{OwnerOrder, WallTime};
use twin_core::refusal::Refusal;
use twin_core::twin::{ConfirmedAttach, RepeatedAttach};
use twin_transports::credit::NodeLoad;
use twin_transports::frames::device::CallResult;
use twin_transports::frames::fleet::{Enrol, EnrolAnswer};
use twin_transports::frames::session::Heartbeat;
use twin_transports::frames::survey::SurveyAnswer;
use twin_transports::frames::uplink::{Claim, HolderAnswer, LanStatus, Release};
use twin_transports::link::LinkRoute;
use twin_transports::server::{
    Downlink, FeatureReply, GatewayCredential, SessionBackend, SessionGrant, SubmittedMessage, TwinWatcher,
    VerifiedHello, WatchGuard,
};

use super::new_devices::{Admitted, undecided};
use crate::FIRST_CELL;
use crate::cell::events::SecurityEvent;
use crate::cell::{CellHandle, SubmittedCommand};
use crate::limits::ADMISSION_TIMEOUT;
use crate::node::member_request;
use crate::node::membership::voters_and_current;
use crate::node::routing::NodeRole;
use crate::registry::directory::{EnrolmentPolicy, gateway_address};
use crate::registry::fleet::Fleet;

/// A cell as the [`SessionBackend`] of gateways. Cheap to clone.
#[derive(Clone)]
pub struct GatewayBackend {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// The cell as the backend of gateway sessions.
    pub fn gateway_backend(&self) -> GatewayBackend {
        GatewayBackend { cell: self.clone() }
    }
}

impl GatewayBackend {
    /// A site's enrolment policy. A missing site gets the default, which enrols no device. A transient failure is
    /// returned as an error, so that it is not mistaken for a refusal to enrol.
    fn enrolment(&self, site: &SiteId) -> Result<EnrolmentPolicy, Refusal> {
        match self.cell.directory.open_site(site) {
            Err(refusal) if refusal.retry_after().is_some() => Err(refusal),
            row => Ok(row.map_or_default(|row| row.enrolment)),
        }
    }

    /// Whether a device's first attach, or the first update of its shadow, may register it.
    fn enrols(&self, site: &SiteId, twin: &TwinId) -> Result<bool, Refusal> {
        match self.enrolment(site)? {
            EnrolmentPolicy::Open => Ok(true),
            EnrolmentPolicy::List => self.cell.sites().is_listed(site, twin),
            EnrolmentPolicy::Registered => Ok(false),
        }
    }

    /// Logs that two gateways use the same credentials, and emits a security event. If the newer gateway was refused
    /// (`denied`), also sends a notice to the older gateway, whose origin is `standing`.
    fn conflict(&self, hello: &VerifiedHello, standing: String, denied: bool) {
        let gateway = &hello.gateway;
        tracing::warn!(%gateway, peer = hello.peer, standing, denied, "two gateways are using the same credentials");
        if denied {
            let message = format!(
                "another gateway connected from {} with the credentials of {gateway} and was refused; if it is not \
                 yours, rotate the credentials",
                hello.peer
            );
            self.cell.sessions.notice(gateway, CREDENTIAL_CONFLICT, &message);
        }
        let gateway = gateway.clone();
        let peer = hello.peer.clone();
        let standing = match &hello.way {
            LinkRoute::Via(through) => format!("{standing}; the newer session connected through gateway {through}"),
            LinkRoute::Direct | LinkRoute::Tcp => standing,
        };
        self.cell.notify(SecurityEvent::CredentialConflict { gateway, peer, standing, denied });
    }

    /// Wraps the reply to an attach, in order to report refused devices. If the twin does not exist and `attach` is
    /// given, [`Self::admit`] decides whether to admit the device.
    fn on_refused_attach(
        &self,
        twin: TwinId,
        gateway: GatewayId,
        attach: Option<TwinCommand>,
        reply: ReplyHandle,
    ) -> ReplyHandle {
        let this = self.clone();
        let runtime = tokio::runtime::Handle::current();
        ReplyHandle::once(move |answer| {
            if answer.is_err() {
                this.cell.note_if_waiting(&twin, &gateway);
            }
            match (answer, attach) {
                (Err(Refusal::NotFound { .. }), Some(attach)) => {
                    drop(runtime.spawn(this.admit(twin, gateway, attach, reply)));
                }
                (Err(refusal @ (Refusal::NotFound { .. } | Refusal::OtherSite { .. })), _) => {
                    this.refuse_device(twin, gateway, refusal, reply);
                }
                (answer, _) => reply.send(answer),
            }
        })
    }

    fn refuse_device(&self, twin: TwinId, gateway: GatewayId, refusal: Refusal, reply: ReplyHandle) {
        self.cell.notify(SecurityEvent::DeviceRefused { gateway, twin, how: refusal.to_string() });
        reply.send(Err(refusal));
    }

    /// Retries an attach with permission to create the twin, if a hook admits the device. Otherwise records the device
    /// as unknown.
    async fn admit(self, twin: TwinId, gateway: GatewayId, attach: TwinCommand, reply: ReplyHandle) {
        let deciding = tokio::time::timeout(ADMISSION_TIMEOUT, Box::pin(self.decide_admission(&twin, &gateway.site)));
        let Ok(Ok(admitted)) = deciding.await else { return reply.send(Err(undecided(&twin))) };
        match admitted {
            Ok(()) => self.submit_as(&twin, SubmittedCommand { command: attach, bytes: 0, reply, urgent: false }, true),
            Err(reason) => {
                self.cell.note_unknown_device(&twin, &gateway, reason);
                let refusal = Refusal::NotFound { twin: twin.to_string() };
                self.refuse_device(twin, gateway, refusal, reply);
            }
        }
    }

    async fn decide_admission(&self, twin: &TwinId, site: &SiteId) -> Result<Admitted, Refusal> {
        if self.enrolment(site)? == EnrolmentPolicy::List {
            return Ok(Err("the id is not on the site's list"));
        }
        let find_terms = || self.cell.store.hooks().iter().find_map(|hook| hook.admission(twin, site));
        let mut terms = find_terms();
        // A further cell's hooks may not have loaded a new template yet, so catch up with the registry and retry.
        if terms.is_none() && self.cell.id != FIRST_CELL {
            self.cell.registry().wait_until_current().await?;
            self.cell.store.hooks().iter().try_for_each(|hook| hook.follow_registry())?;
            terms = find_terms();
        }
        // Check that this node is still the leader. A former leader has no hooks, and their absence must not be
        // mistaken for "no template admits the id".
        self.cell.store.lead()?;
        match terms {
            Some(terms) => self.cell.admit_device(twin, site, terms).await,
            None => Ok(Err("no template admits the id")),
        }
    }

    fn submit_as(&self, twin: &TwinId, submitted: SubmittedCommand, is_admitted: bool) {
        let SubmittedCommand { mut command, bytes, mut reply, urgent } = submitted;
        if let Err(refusal) = self.cell.check_box_twin(twin, &command) {
            if let (TwinCommand::Attach { sender, .. }, Refusal::OtherSite { .. }) = (command, &refusal) {
                let gateway = sender.gateway;
                let twin = twin.clone();
                let how = "the twin represents another gateway, so this gateway cannot serve it as a device".to_owned();
                self.cell.notify(SecurityEvent::DeviceRefused { gateway, twin, how });
            }
            return reply.send(Err(refusal));
        }

        if let TwinCommand::Attach { sender, may_create, .. } = &mut command {
            let inside = match self.cell.gates.enter(&sender.gateway.site) {
                Ok(inside) => inside,
                Err(refusal) => return reply.send(Err(refusal)),
            };

            // Use the site's current enrolment, which may have changed since the session opened.
            let enrols = self.enrols(&sender.gateway.site, twin);
            *may_create = match enrols.and_then(|enrols| Ok(enrols || self.cell.box_of(twin)?.is_some())) {
                Ok(enrols) => is_admitted || enrols,
                Err(refusal) => return reply.send(Err(refusal)),
            };
            if *may_create {
                reply = inside.until_answered(reply);
            }

            let gateway = sender.gateway.clone();
            let attach = (!*may_create).then(|| command.clone());
            reply = self.on_refused_attach(twin.clone(), gateway, attach, reply);
        }

        if let TwinCommand::ChangeBoth { site, may_create: may_create @ true, .. } = command.bare_mut() {
            match self.cell.gates.enter(site).and_then(|inside| Ok(self.enrols(site, twin)?.then_some(inside))) {
                Ok(Some(inside)) => reply = inside.until_answered(reply),
                Err(refusal) if refusal.retry_after().is_some() => return reply.send(Err(refusal)),
                // Forbid the command to create the twin. It can still update an existing twin.
                _ => *may_create = false,
            }
        }

        self.cell.dispatch(twin, SubmittedCommand { command, bytes, reply, urgent });
    }
}

/// The code of the notice about two gateways with the same credentials.
const CREDENTIAL_CONFLICT: &str = "credential-conflict";

impl GatewayBackend {
    /// This leader's fencing token for the site's twins. A refusal is returned only after this node has confirmed that
    /// it is still the leader.
    pub(crate) async fn proven_owner(&self, site: &SiteId) -> Result<OwnerOrder, Refusal> {
        self.cell.directory.proven(|| self.cell.owner_order(site)).await
    }

    /// If another node serves the gateway's site, grants a session that ends at once with a redirect to that node.
    /// `None` if the site is served here, its cell's leader is unknown, or the cluster has only one cell.
    ///
    /// The redirect follows authentication, since an unauthenticated client must not learn where a site is served. The
    /// session's welcome also tells the gateway the addresses of all nodes.
    async fn redirect(&self, gateway: &GatewayId, downlink: &dyn Downlink) -> Result<Option<SessionGrant>, Refusal> {
        let site = &gateway.site;
        let cell = if self.cell.registry().has_further_cells() {
            self.cell.registry().cell_of_site(site)?.unwrap_or(FIRST_CELL)
        } else {
            self.cell.id
        };
        let NodeRole::Standby { active: Some(leader) } = self.cell.node().role_in(cell) else { return Ok(None) };
        if cell == self.cell.id && !self.cell.registry().has_further_cells() {
            return Ok(None);
        }
        let node = self.cell.node();
        // Tell the cell's leader about the redirect before the gateway reconnects.
        let (owner, _noted) = tokio::join!(
            node.ask_leader(cell, member_request::Owner(site.clone())),
            node.ask_leader(
                cell,
                member_request::Redirected { gateway: gateway.clone(), by: node.membership.own.replica }
            )
        );
        let owner = owner?;
        downlink.hand_on(gateway_address(leader).as_deref());
        Ok(Some(SessionGrant { session: self.cell.sessions.next_number(), owner, enrolment_open: false }))
    }
}

impl SessionBackend for GatewayBackend {
    fn serving(&self, site: &SiteId) -> Option<Arc<Self>> {
        if !self.cell.registry().has_further_cells() {
            return None;
        }
        self.cell
            .node()
            .led_cell_of_site(site)
            .filter(|cell| cell.id != self.cell.id)
            .map(|cell| Arc::new(Self { cell }))
    }

    async fn credential(&self, gateway: &GatewayId) -> Result<Option<GatewayCredential>, Refusal> {
        let row = if self.cell.registry().has_further_cells() {
            self.credential_in_any_cell(gateway).await?
        } else {
            self.credential_row(gateway).await?
        };
        Ok(row.map(|row| row.credential(self.cell.node.clock.wall())))
    }

    fn local_credential(&self, gateway: &GatewayId) -> Option<GatewayCredential> {
        let serving = self.serving(&gateway.site);
        let cell = &serving.as_deref().unwrap_or(self).cell;
        cell.store.lead().and_then(|_| cell.directory.open_site(&gateway.site)).ok()?;
        Some(cell.gateways.get(gateway).ok()??.credential(cell.node.clock.wall()))
    }

    async fn confirm_attached(&self, attaches: Vec<RepeatedAttach>) -> Vec<Option<ConfirmedAttach>> {
        super::repeated_attaches::confirm(&self.cell, attaches).await.unwrap_or_default()
    }

    async fn enrol(&self, request: Enrol, peer: SocketAddr) -> Result<EnrolAnswer, Refusal> {
        self.cell.feature::<Fleet>().forward_enrolment(request, peer.ip().to_string()).await
    }

    fn credential_refused(&self, gateway: &GatewayId, peer: SocketAddr, how: &str) {
        let gateway = gateway.clone();
        let peer = peer.ip().to_string();
        let how = how.to_owned();
        self.cell.notify(SecurityEvent::CredentialRefused { gateway, peer, how });
    }

    fn certificate_distrusted(&self, peer: SocketAddr, how: &str) {
        self.cell.notify(SecurityEvent::CertificateDistrusted { peer: peer.ip().to_string(), how: how.to_owned() });
    }

    fn messages_refused(&self, gateway: &GatewayId, count: u64, how: &str) {
        let gateway = gateway.clone();
        let how = how.to_owned();
        self.cell.notify(SecurityEvent::MessagesRefused { gateway, count, how });
    }

    fn device_message_refused(&self, gateway: &GatewayId, device: &str, how: &str) {
        let gateway = gateway.clone();
        let device = device.to_owned();
        let how = how.to_owned();
        self.cell.notify(SecurityEvent::DeviceMessageRefused { gateway, device, how });
    }

    async fn open_session(&self, hello: VerifiedHello, downlink: Arc<dyn Downlink>) -> Result<SessionGrant, Refusal> {
        let gateway = hello.gateway.clone();
        if let Some(grant) = self.redirect(&gateway, &*downlink).await? {
            return Ok(grant);
        }

        self.cell.auto_placement().note_arrival(&gateway);
        self.cell.gateways.count.refresh(self.cell.store.reader(), self.cell.node.clock.monotonic()).await;

        let generation = self.cell.sessions.generation();
        let owner = self.cell.directory.proven(|| self.cell.owner_order(&gateway.site)).await?;
        let policy = self.cell.directory.site(&gateway.site)?.map_or_default(|row| row.conflict);

        // The handshake read the gateway's key before the leadership was confirmed, so check the key again. A gateway
        // with a revoked key must not displace a session that uses the new key.
        if self.cell.gateways.get(&gateway)?.is_some_and(|row| !row.takes(&hello.key, self.cell.node.clock.wall())) {
            return Err(Refusal::GatewayNotFound { site: gateway.site, name: gateway.name });
        }

        let in_use = || self.cell.sessions.other_outbox(&gateway, hello.outbox);
        let welcomed = match self.cell.gateways.hello(&hello, policy, in_use).await {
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
                "an existing session from {standing} with these credentials was closed; if it was not yours, rotate the credentials"
            );
            downlink.notice(CREDENTIAL_CONFLICT, &message);
            self.conflict(&hello, standing, false);
        }

        let number = self.cell.sessions.next_number();
        let key = hello.key;
        let takes_part = hello.lan.is_some();
        // Method calls sent on an older session will not be answered on this one.
        self.cell.methods.link_lost(&gateway);
        self.cell.sessions.open(
            (number, generation),
            hello,
            downlink,
            welcomed.follows_outage,
            self.cell.node.clock.wall(),
        );
        drop(welcomed);

        // The credentials may have been removed or revoked while the hello was being committed. The revocation would
        // then have found no session to close, so check the credentials again now that the session is in the table.
        let row = self.cell.gateways.get(&gateway)?;
        if row.as_ref().is_some_and(|row| row.key() != key) {
            self.cell.sessions.watch_key(&gateway);
        }
        if !row.is_some_and(|row| row.takes(&key, self.cell.node.clock.wall())) {
            self.cell.sessions.revoke(&gateway);
            return Err(Refusal::GatewayNotFound { site: gateway.site, name: gateway.name });
        }

        if takes_part {
            self.neighbour_connected(&gateway);
        }
        Ok(SessionGrant {
            session: number,
            owner,
            enrolment_open: self.enrolment(&gateway.site) == Ok(EnrolmentPolicy::Open),
        })
    }

    fn wall_time(&self) -> Option<WallTime> {
        Some(self.cell.node.clock.wall())
    }

    fn registered_gateways(&self) -> u64 {
        self.cell.gateways.count.get()
    }

    fn gateway_addresses(&self) -> Vec<String> {
        let voters = self.cell.raft().map_or_default(|raft| voters_and_current(&raft).0);
        self.cell.node.registry.node_table().gateway_addresses(|replica| voters.contains(&replica))
    }

    fn close_session(&self, gateway: &GatewayId, session: u64) {
        if self.cell.sessions.close(gateway, session, self.cell.node.clock.wall()) {
            self.cell.methods.link_lost(gateway);
        }
    }

    fn left_as_stale(&self, gateway: &GatewayId) {
        if self.cell.sessions.left_as_stale(gateway) {
            tracing::warn!(
                %gateway,
                "gateway refuses to report to this cluster, because it has previously connected to a restored copy of it (a newer \
                 lineage), such as a test restore of a backup; run `twinctl doctor` for the remedy"
            );
        }
    }

    fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.submit_as(twin, SubmittedCommand { command, bytes, reply, urgent: false }, false);
    }

    fn submit_urgent(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.submit_as(twin, SubmittedCommand { command, bytes, reply, urgent: true }, false);
    }

    fn submit_all(&self, batch: Vec<SubmittedMessage>) {
        self.cell.store.submit_all(batch);
    }

    fn watch(&self, twin: &TwinId, watcher: Arc<dyn TwinWatcher>) -> Option<WatchGuard> {
        Some(Box::new(self.cell.observers.watchers().watch(twin, watcher)?))
    }

    fn ask_feature(&self, gateway: &GatewayId, feature: &str, body: Bytes, reply: FeatureReply) {
        let Some(hooks) = self.cell.node.options.features.iter().find(|hooks| hooks.request_name == feature) else {
            return reply(Err(Refusal::Invalid {
                message: "this node does not support the feature that the gateway requested: upgrade the node"
                    .to_owned(),
            }));
        };
        let cell = self.cell.feature_context();
        let span = self.cell.store.current_span();
        span.set("twinmesh.feature", hooks.request_name);
        let answer = span.instrument((hooks.answer_gateway)(cell.clone(), gateway.clone(), body));
        drop(cell.spawn(async move { reply(answer.await) }));
    }

    fn call_answered(&self, gateway: &GatewayId, result: CallResult) {
        self.cell.methods.answered(gateway, &result.twin, result.call, result.outcome);
    }

    fn lan_status(&self, gateway: &GatewayId, status: LanStatus) {
        self.handle_lan_status(gateway, status);
    }

    fn uplink_claimed(&self, gateway: &GatewayId, claim: Claim) {
        self.handle_claim(gateway, claim);
    }

    fn uplink_released(&self, gateway: &GatewayId, release: Release) {
        self.handle_release(gateway, release);
    }

    fn holder_answered(&self, gateway: &GatewayId, answer: HolderAnswer) {
        self.cell.uplinks.answered(gateway, Some(answer));
    }

    fn survey_answered(&self, gateway: &GatewayId, answer: SurveyAnswer) {
        self.cell.auto_placement().record_survey_answer(gateway, &answer);
    }

    fn load(&self) -> NodeLoad {
        self.cell.store.load()
    }

    fn heartbeat(&self, gateway: &GatewayId, session: u64, heartbeat: Heartbeat) {
        self.cell.sessions.heartbeat(gateway, session, &heartbeat, self.cell.node.clock.wall());
    }
}
