//! An AWS client's session: one task that reads and handles one packet at a time, and sends notifications in between.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;

use mqtt_proto::QosPid;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};
use twin_core::clock::Clock;
use twin_core::command::{CommandAnswer, DeviceNote, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::json::to_compact;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_core::view::{TwinView, ViewAudience, ViewError};
use twin_transports::server::SessionBackend;

use super::client::AwsClient;
use super::own_topics::OwnTopics;
use super::persistent_session::SessionPersistence;
use super::thing::{ChangedThings, SubscribedThing};
use super::topic;
use crate::commands::{TwinCommandSender, unexpected};
use crate::disconnect::SiteDeviceGuard;
use crate::ended::DisconnectReason;
use crate::link::DeviceMailbox;
use crate::options::{ClaimedIdentity, CredentialLookup, DeviceRouting};
use crate::packet::ClientPacket;
use crate::publish::publish_span;
use crate::serve::MqttServerState;
use crate::site::SiteGateway;
use crate::wire::PacketStream;

/// The session of an authenticated AWS client.
pub(crate) struct AwsClientSession<S, B: SessionBackend> {
    pub(super) wire: PacketStream<S>,
    pub(super) backend: Arc<B>,
    pub(super) certificates: Arc<dyn CredentialLookup>,
    nodes: Arc<dyn DeviceRouting>,
    pub(super) clock: Arc<dyn Clock>,
    /// The memory budget, in bytes, for caching the thing states last sent to clients. Shared by all clients.
    pub(super) budget: Arc<Semaphore>,
    pub(super) client: AwsClient,
    pub(super) site: Arc<SiteGateway>,
    pub(super) link: Arc<DeviceMailbox>,
    /// The attachment of this client's thing, if the client is that thing's device and currently holds the attachment.
    pub(super) attachment: Option<SiteDeviceGuard<B>>,
    /// The earliest time for the next attempt to attach.
    pub(super) attach_at: Instant,
    last_packet_at: Instant,
    /// The things that the client subscribes to.
    pub(super) things: HashMap<TwinId, SubscribedThing>,
    pub(super) own_topics: OwnTopics,
    pub(super) changes: Arc<ChangedThings>,
    /// Whether the refusal of a topic has already been audited for this connection.
    pub(super) has_refused_topic: bool,
    pub(super) persistence: SessionPersistence,
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    pub(crate) fn new(
        wire: PacketStream<S>,
        server: &MqttServerState<B>,
        client: AwsClient,
        site: Arc<SiteGateway>,
        link: Arc<DeviceMailbox>,
    ) -> Self {
        let claimed_identity = ClaimedIdentity::Client(client.key.certificate);
        Self {
            wire,
            backend: server.backend.serving(&client.site).unwrap_or_else(|| server.backend.clone()),
            certificates: server.options.certificates.clone(),
            nodes: server
                .options
                .nodes
                .of_client(&mut || Some(claimed_identity.clone()))
                .unwrap_or_else(|| server.options.nodes.clone()),
            clock: server.options.clock.clone(),
            budget: server.last_sent_budget.clone(),
            client,
            site,
            link,
            attachment: None,
            attach_at: Instant::now(),
            last_packet_at: Instant::now(),
            things: HashMap::new(),
            own_topics: OwnTopics::default(),
            changes: Arc::default(),
            has_refused_topic: false,
            persistence: SessionPersistence::new(server.options.client_sessions.clone()),
        }
    }

    /// Serves the client until the session ends, and closes the connection.
    pub(crate) async fn run(mut self) -> DisconnectReason {
        let ended = loop {
            if let Err(ended) = self.turn().await {
                break ended;
            }
        };
        if matches!(ended, DisconnectReason::Forbidden(_) | DisconnectReason::QoS2) {
            self.refused(&ended.to_string());
        }
        if let Some(attachment) = self.attachment.take() {
            // A failed write can end the session while the client's DISCONNECT is still unread. That counts as a clean
            // disconnect.
            let has_left = matches!(ended, DisconnectReason::Lost) && self.wire.has_unread_disconnect().await;
            attachment.declare_end(if has_left { &DisconnectReason::Left } else { &ended });
        }
        self.leave().await;
        self.wire.end(&ended).await;
        ended
    }

    /// Reports a refused message to the audit log.
    pub(super) fn refused(&self, how: &str) {
        let client = format!("AWS client {}", self.client.key.id);
        self.backend.device_message_refused(self.site.gateway(), &client, how);
    }

    async fn turn(&mut self) -> Result<(), DisconnectReason> {
        if let Some(why) = self.link.why_ended() {
            return Err(DisconnectReason::Closed(why));
        }

        // Handle one change, one call and one packet per iteration, so that none of them starves the others.
        if let Some(thing) = self.changes.next() {
            self.changed(&thing).await?;
        }

        let is_displaced = self.attachment.as_ref().is_some_and(|guard| guard.commands.link.why_ended().is_some());
        if is_displaced && !self.own_topics.filters.is_empty() {
            self.attach(false).await?;
        }

        let mailbox = self.attachment.as_ref().map(|attachment| attachment.commands.link.clone());
        let call = mailbox.as_ref().and_then(|mailbox| mailbox.next_call());
        let had_call = call.is_some();
        if let Some(call) = call {
            self.deliver(call).await?;
        }

        if let Some(packet) = self.wire.take()? {
            self.last_packet_at = Instant::now();
            self.attach(false).await?;
            self.confirm_jobs().await?;
            return self.handle(packet).await;
        }

        let called = async {
            match &mailbox {
                // One wake-up may stand for several calls, so check the queue again without waiting.
                Some(_) if had_call => {}
                Some(mailbox) => mailbox.woken().await,
                None => std::future::pending().await,
            }
        };

        let silence_max = self.client.silence_max;
        tokio::select! {
            // Check for received packets before the keep-alive timeout. A slow commit may have kept this task from
            // reading for longer than that timeout.
            biased;
            _ = self.link.ended() => Ok(()),
            read = self.wire.fill() => read,
            () = self.changes.some() => Ok(()),
            () = called => Ok(()),
            () = self.persistence.due() => self.keep().await,
            () = sleep_until(self.last_packet_at + silence_max) => Err(DisconnectReason::Silent(silence_max)),
        }
    }

    async fn handle(&mut self, packet: ClientPacket) -> Result<(), DisconnectReason> {
        match packet {
            ClientPacket::Publish(publish) => {
                publish_span(self.site.gateway()).instrument(pin!(self.publish(publish))).await
            }
            ClientPacket::Puback(packet) => {
                self.acknowledged(packet);
                Ok(())
            }
            ClientPacket::Subscribe { packet, filters } => self.subscribe(packet, &filters).await,
            ClientPacket::Unsubscribe { packet, filters } => {
                let before = self.stored_filters();
                for filter in &filters {
                    self.unsubscribe(filter);
                }
                if self.stored_filters() != before {
                    self.keep().await?;
                }
                self.wire.unsuback(packet, filters.len()).await
            }
            ClientPacket::Pingreq => self.wire.pingresp().await,
            ClientPacket::Disconnect | ClientPacket::DisconnectWithWill => Err(DisconnectReason::Left),
            ClientPacket::Connect(_) => Err(DisconnectReason::Forbidden("received a second CONNECT packet".to_owned())),
        }
    }

    /// Reads a thing's twin. If its shadows still share one version, first tries to give each shadow its own version.
    pub(super) async fn view(&mut self, thing: &TwinId) -> Result<Result<TwinView, Refusal>, DisconnectReason> {
        let view = self.read_twin(thing).await?;
        match &view {
            Ok(view) if self.separate_versions(thing, view).await? => self.read_twin(thing).await,
            _ => Ok(view),
        }
    }

    async fn read_twin(&mut self, thing: &TwinId) -> Result<Result<TwinView, Refusal>, DisconnectReason> {
        let audience = ViewAudience::Site(self.client.site.clone());
        match self.command_sender(thing).ask(TwinCommand::View { audience }, 0).await? {
            Ok(CommandAnswer::View { view, .. }) => Ok(Ok(view)),
            Ok(other) => Err(DisconnectReason::NotTaken(unexpected(&other))),
            Err(refusal) => Ok(Err(refusal)),
        }
    }

    /// Gives each of a thing's shadows its own version, if `view` shows that they still share a version. Returns
    /// whether the versions were separated.
    pub(super) async fn separate_versions(
        &mut self,
        thing: &TwinId,
        view: &TwinView,
    ) -> Result<bool, DisconnectReason> {
        if view.shadow_versions().map_err(unreadable)?.is_some() {
            return Ok(false);
        }

        let answer = self.command_sender(thing).ask(TwinCommand::Note(DeviceNote::OwnShadowVersions), 0).await?;
        if let Err(refusal) = &answer {
            tracing::debug!(%thing, %refusal, "the thing's shadows still share one version");
        }
        Ok(answer.is_ok())
    }

    pub(super) fn command_sender(&self, thing: &TwinId) -> TwinCommandSender<B> {
        let backend = self.backend.clone();
        let link = self.link.clone();
        TwinCommandSender { backend, device: thing.clone(), sender: self.site.sender(&link), link }
    }

    /// Returns whether the client may read and change this thing.
    ///
    /// **Invariant:** access is denied only after this node has confirmed that its replica holds every certificate
    /// registration committed before the request. The node may have lost its leadership without noticing, and the next
    /// leader may have granted the access.
    pub(super) async fn may_access_thing(&mut self, thing: &TwinId) -> Result<bool, DisconnectReason> {
        if self.has_access(thing) {
            return Ok(true);
        }
        self.nodes.committed_before().await.map_err(DisconnectReason::NotTaken)?;
        Ok(self.has_access(thing))
    }

    /// Returns the thing for which the client's certificate is authorized, if there is exactly one. As in
    /// [`Self::may_access_thing`], `None` is returned only after confirming that the replica is up to date. If the
    /// certificate has lost all access, the connection is closed.
    pub(super) async fn only_thing(&mut self) -> Result<Option<TwinId>, DisconnectReason> {
        let certificate = self.client.key.certificate;
        if let Some(thing) = self.certificates.only_thing(&certificate) {
            return Ok(Some(thing));
        }
        self.nodes.committed_before().await.map_err(DisconnectReason::NotTaken)?;
        if !self.has_any_access() {
            return Err(DisconnectReason::Forbidden("the certificate no longer has access to any thing".to_owned()));
        }
        Ok(self.certificates.only_thing(&certificate))
    }

    /// Whether the client's certificate may access the thing, according to this node's current state.
    pub(super) fn has_access(&self, thing: &TwinId) -> bool {
        self.certificates.may_access_thing(&self.client.key.certificate, thing)
    }

    pub(super) fn has_any_access(&self) -> bool {
        self.certificates.site_of_client(&self.client.key.certificate).is_some()
    }

    /// Publishes to a thing's subtopic, if the client subscribes to it. QoS 0 suffices, because the next connection is
    /// sent the outstanding deltas, and a resumed session is sent any job that it has missed.
    pub(super) async fn send(&mut self, thing: &TwinId, subtopic: &str, body: &Value) -> Result<(), DisconnectReason> {
        if !self.things.get(thing).is_some_and(|thing| thing.is_subscribed_to(subtopic)) {
            return Ok(());
        }
        self.send_unasked(thing, subtopic, body).await
    }

    /// Publishes like [`Self::send`], whether or not the client subscribes.
    pub(super) async fn send_unasked(
        &mut self,
        thing: &TwinId,
        subtopic: &str,
        body: &Value,
    ) -> Result<(), DisconnectReason> {
        let payload = to_compact(body).into_bytes();
        if !self.wire.publish(QosPid::Level0, &topic::of(thing, subtopic), payload).await? {
            tracing::info!(client = %self.client.key.id, %thing, subtopic, "dropping message that exceeds the AWS client's maximum packet size");
        }
        Ok(())
    }
}

/// Builds the disconnect reason for a client that sends a request for a thing that it may not access.
pub(super) fn unauthorized_thing(thing: &TwinId) -> DisconnectReason {
    DisconnectReason::Forbidden(format!("the client's certificate is not authorized for thing {thing}"))
}

pub(super) fn unreadable(error: ViewError) -> DisconnectReason {
    DisconnectReason::NotTaken(Refusal::Invalid { message: error.to_string() })
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use twin_core::clock::ManualClock;
    use twin_core::credentials::DeviceCredentials;
    use twin_core::ids::{GatewayId, GatewayName, SiteId};
    use twin_core::numbers::{OutboxId, WallTime};

    use super::*;
    use crate::options::{
        BoxedFuture, ClientSession, ClientSessions, ForwardingConnection, SessionKey, TlsClient as Shown,
    };
    use crate::scripted::ScriptedBackend;
    use crate::site::ClientKey;

    /// A mock node that tracks whether one certificate has access.
    struct Node {
        /// The certificate may access every thing.
        has_access: AtomicBool,
        /// The value of `has_access` after the node's replica has caught up; `None` if the node cannot confirm that its
        /// replica is up to date.
        committed: Option<bool>,
    }

    impl Node {
        fn knowing(has_access: bool, committed: Option<bool>) -> Arc<Self> {
            Arc::new(Self { has_access: AtomicBool::new(has_access), committed })
        }
    }

    impl DeviceRouting for Node {
        fn serves(&self) -> bool {
            true
        }

        fn committed_before(&self) -> BoxedFuture<Result<(), Refusal>> {
            let proven = match self.committed {
                Some(has_access) => {
                    self.has_access.store(has_access, Ordering::Relaxed);
                    Ok(())
                }
                None => Err(unavailable()),
            };
            Box::pin(async move { proven })
        }

        fn open(&self, _: Shown) -> BoxedFuture<io::Result<ForwardingConnection>> {
            Box::pin(async { Err(io::Error::from(io::ErrorKind::NotConnected)) })
        }
    }

    fn unavailable() -> Refusal {
        Refusal::Unavailable { message: "no leader".to_owned(), retry_after_ms: 50 }
    }

    impl CredentialLookup for Node {
        fn of_device(&self, _: &TwinId) -> Option<DeviceCredentials> {
            None
        }

        fn site_of_client(&self, _: &[u8; 32]) -> Option<SiteId> {
            None
        }

        fn may_access_thing(&self, _: &[u8; 32], _: &TwinId) -> bool {
            self.has_access.load(Ordering::Relaxed)
        }
    }

    /// A session store that must not be called, since the test client has no persistent session.
    struct NoSessions;

    impl ClientSessions for NoSessions {
        fn find(&self, _: SessionKey) -> BoxedFuture<Result<Option<ClientSession>, Refusal>> {
            unreachable!()
        }

        fn keep(&self, _: SessionKey, _: ClientSession) -> BoxedFuture<Result<bool, Refusal>> {
            unreachable!()
        }

        fn forget(&self, _: SessionKey) -> BoxedFuture<Result<(), Refusal>> {
            unreachable!()
        }

        fn sweep(&self) -> BoxedFuture<Result<(), Refusal>> {
            unreachable!()
        }
    }

    /// Returns the bytes sent to a client that updates a shadow with QoS 1 and then disconnects, if the twin responds
    /// with `answer`.
    async fn sent_after(answer: Refusal) -> Vec<u8> {
        served(Node::knowing(true, None), answer).await.1
    }

    /// Serves a client that updates a shadow with QoS 1 and then disconnects. Returns how the session ended, and the
    /// bytes sent.
    async fn served(node: Arc<Node>, answer: Refusal) -> (DisconnectReason, Vec<u8>) {
        let (stream, mut device) = duplex(4096);
        let mut wire = PacketStream::new(stream);
        wire.signed_in();
        let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("mqtt").unwrap() };
        let (budget, peer) = (Arc::new(Semaphore::new(0)), ([10, 0, 0, 1], 1).into());
        let site = Arc::new(SiteGateway::new(gateway, OutboxId([7; 16]), budget.clone()));
        let key = ClientKey { certificate: [7; 32], id: "app".into() };
        let (link, _) = site.enter_client(&key, peer).unwrap();
        let session = AwsClientSession {
            wire,
            backend: Arc::new(ScriptedBackend(move |_| Err(answer.clone()))),
            certificates: node.clone(),
            nodes: node,
            clock: Arc::new(ManualClock::new(WallTime::new(0))),
            budget,
            client: AwsClient {
                key,
                site: SiteId::default_site(),
                silence_max: Duration::from_secs(60),
                clean: true,
                can_persist: false,
            },
            site,
            link,
            attachment: None,
            attach_at: Instant::now(),
            last_packet_at: Instant::now(),
            things: HashMap::new(),
            own_topics: OwnTopics::default(),
            changes: Arc::default(),
            has_refused_topic: false,
            persistence: SessionPersistence::new(Arc::new(NoSessions)),
        };
        let topic = "$aws/things/lamp/shadow/update";
        let body = [&[0, topic.len() as u8], topic.as_bytes(), &[0, 9], br#"{"state":{"desired":{"a":1}}}"#].concat();
        device.write_all(&[&[0x32, body.len() as u8], &body[..], &[0xE0, 0]].concat()).await.unwrap();
        let ended = session.run().await;
        let mut sent = Vec::new();
        device.read_to_end(&mut sent).await.unwrap();
        (ended, sent)
    }

    #[tokio::test(start_paused = true)]
    async fn update_of_a_thing_recreated_in_another_site_gets_no_response() {
        let refusal = Refusal::OtherSite { site: SiteId::new("other").unwrap() };
        assert_eq!(sent_after(refusal).await, [0; 0], "no PUBACK, and not the site's name");
    }

    #[tokio::test(start_paused = true)]
    async fn update_with_unknown_outcome_gets_no_puback() {
        assert_eq!(sent_after(Refusal::Invalid { message: "no".to_owned() }).await, [0x40, 2, 0, 9]);
        assert_eq!(sent_after(Refusal::OutcomeUnknown).await, [0; 0]);
        assert_eq!(sent_after(unavailable()).await, [0; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn access_is_denied_only_by_an_up_to_date_replica() {
        let asks = async |committed| {
            let refusal = Refusal::Invalid { message: "no".to_owned() };
            served(Node::knowing(false, committed), refusal).await
        };
        let (ended, sent) = asks(Some(true)).await;
        assert!(
            matches!(ended, DisconnectReason::Left) && sent == [0x40, 2, 0, 9],
            "its twin answers: {ended}, {sent:?}"
        );
        let (ended, sent) = asks(Some(false)).await;
        assert!(matches!(ended, DisconnectReason::Forbidden(_)) && sent.is_empty(), "{ended}, {sent:?}");
        let (ended, sent) = asks(None).await;
        assert!(matches!(ended, DisconnectReason::NotTaken(_)) && sent.is_empty(), "it comes again: {ended}, {sent:?}");
    }
}
