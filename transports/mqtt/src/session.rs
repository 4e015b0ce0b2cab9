//! A device's session: one task that reads and handles one packet at a time.
//!
//! Between packets it sends method calls and desired changes (`desired.rs`). The twin stores the last delivered
//! version, so a device that was offline gets the changes that it missed. The twin also stores the subscriptions, which
//! therefore outlive the connection and the node (`listening.rs`).

use std::pin::pin;
use std::sync::Arc;

use mqtt_proto::{Pid, QoS, QosPid};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};
use twin_core::clock::Clock;
use twin_core::command::{DeviceNote, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::numbers::{Seq, Version};
use twin_core::refusal::Refusal;
use twin_transports::frames::device::{Call, CallOutcome, CallResult};
use twin_transports::server::SessionBackend;

use crate::commands::TwinCommandSender;
use crate::desired::UnackedDesiredChange;
use crate::ended::DisconnectReason;
use crate::kept_wills::RefusedWills;
use crate::limits::FILTERS_MAX;
use crate::listening::{StoredSubscriptions, Subscriptions};
use crate::login::{DeviceLogin, TopicDialect};
use crate::packet::{ClientPacket, RetainPolicy, SessionState, SubscriptionRequest};
use crate::publish::publish_span;
use crate::unconfirmed::{LastUnacked, UnackedPublishes};
use crate::wire::PacketStream;
use crate::{azure, plain};

/// The session of an authenticated device.
pub(crate) struct DeviceSession<S, B> {
    pub(crate) wire: PacketStream<S>,
    pub(crate) commands: TwinCommandSender<B>,
    pub(crate) login: DeviceLogin,
    pub(crate) clock: Arc<dyn Clock>,
    last_packet_at: Instant,
    /// Whether this connection resumes the session of an earlier one.
    pub(crate) is_resumed: bool,
    /// The sequence number of the last report that the twin has accepted on this connection. `events` and `alarms` hold
    /// the corresponding numbers for events and alarms.
    pub(crate) reports: Seq,
    pub(crate) events: Seq,
    pub(crate) alarms: Seq,
    pub(crate) listening: Subscriptions,
    /// The subscriptions of all dialects, as stored in the twin.
    pub(crate) stored: StoredSubscriptions,
    /// The version of `desired` that the twin records as delivered.
    pub(crate) delivered: Version,
    /// The version of `desired` that the device has, or will have once it has read all messages sent to it.
    pub(crate) known: Version,
    /// The version of the first Azure patch that exceeded the device's maximum packet size. Later patches are sent, but
    /// do not count as delivered, because they do not contain the skipped change.
    pub(crate) first_skipped_patch: Option<Version>,
    pub(crate) unconfirmed: UnackedPublishes,
    pub(crate) last_unacked: Arc<LastUnacked>,
    /// The change that a resumed session has left unacknowledged. Only the session's first change can redeliver it.
    pub(crate) redelivery: Option<Version>,
    pub(crate) unacked_qos0: Option<UnackedDesiredChange>,
    /// Set while handling a SUBSCRIBE in which the client asks not to receive the current `desired`.
    skips_current: bool,
    /// Whether the cluster has stored the device's will.
    pub(crate) has_stored_will: bool,
    /// The queue to which the stored will is added for a retry, if the cluster temporarily refuses to publish or
    /// discard it.
    pub(crate) refused_wills: Arc<RefusedWills>,
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> DeviceSession<S, B> {
    /// Creates a session from the twin's `delivered` version of `desired` and its stored subscriptions.
    pub(crate) fn new(
        wire: PacketStream<S>,
        commands: TwinCommandSender<B>,
        login: DeviceLogin,
        clock: Arc<dyn Clock>,
        delivered: Version,
        stored: StoredSubscriptions,
    ) -> Self {
        let known = if login.clean { Version::default() } else { stored.known(login.dialect, delivered) };
        let session = stored.session(login.dialect).filter(|_| !login.clean);
        let listening = session.unwrap_or_default();

        commands.link.takes_calls(listening.calls);
        commands.link.takes_updates(login.dialect == TopicDialect::Azure && listening.desired.is_some());
        commands.link.desired_changed();

        Self {
            wire,
            commands,
            login,
            clock,
            last_packet_at: Instant::now(),
            is_resumed: session.is_some(),
            reports: Seq::default(),
            events: Seq::default(),
            alarms: Seq::default(),
            listening,
            stored,
            delivered,
            known,
            first_skipped_patch: None,
            unconfirmed: UnackedPublishes::default(),
            last_unacked: Arc::default(),
            redelivery: None,
            unacked_qos0: None,
            skips_current: false,
            has_stored_will: false,
            refused_wills: Arc::default(),
        }
    }

    /// Serves the device until the session ends, then closes the connection and handles the will.
    pub(crate) async fn run(mut self) -> DisconnectReason {
        let mut ended = loop {
            if let Err(ended) = self.turn().await {
                break ended;
            }
        };

        if matches!(ended, DisconnectReason::Forbidden(_) | DisconnectReason::QoS2) {
            self.commands.audit_refusal(&ended.to_string());
        }

        if self.subscriptions_to_store() != self.stored {
            // The subscriptions to store have changed, as when an MQTT 5 client's DISCONNECT sets the session expiry
            // interval to 0.
            self.commands.backend.submit(
                &self.login.device,
                self.listens(self.subscriptions_to_store()),
                0,
                ReplyHandle::once(|_| ()),
            );
        }

        // The device's DISCONNECT may still be unread, if a failed write or the device's immediate reconnect ended this
        // session first. Even an unread DISCONNECT discards the will.
        let was_cut_short =
            matches!(ended, DisconnectReason::Closed(_) | DisconnectReason::Lost | DisconnectReason::NotTaken(_));
        if was_cut_short && self.wire.has_unread_disconnect().await {
            self.login.will = None;
            ended = DisconnectReason::Left;
        }

        self.wire.end(&ended).await;
        self.publish_will(&ended).await;
        ended
    }

    async fn turn(&mut self) -> Result<(), DisconnectReason> {
        if let Some(why) = self.commands.link.why_ended() {
            return Err(DisconnectReason::Closed(why));
        }

        if let Some(call) = self.commands.link.next_call() {
            return self.send_call(call).await;
        }

        if let Some(qos) = self.listening.desired
            && self.unconfirmed.has_room(self.wire.parameters().receive_max)
            && self.commands.link.take_desired()
        {
            return self.send_desired(qos).await;
        }

        if let Some(packet) = self.wire.take()? {
            self.last_packet_at = Instant::now();
            self.confirm_qos0_delivery().await?;
            return self.handle(packet).await;
        }

        let silent_at = self.last_packet_at + self.login.silence_max;
        tokio::select! {
            // Check for received packets before the keep-alive timeout. A slow commit may have kept this task from
            // reading for longer than that timeout.
            biased;
            _ = self.commands.link.ended() => Ok(()),
            () = self.commands.link.woken() => Ok(()),
            read = self.wire.fill() => read,
            () = sleep_until(silent_at) => Err(DisconnectReason::Silent(self.login.silence_max)),
        }
    }

    async fn handle(&mut self, packet: ClientPacket) -> Result<(), DisconnectReason> {
        match packet {
            ClientPacket::Publish(publish) => {
                publish_span(&self.commands.sender.gateway).instrument(pin!(self.publish(publish))).await
            }
            ClientPacket::Puback(packet) => self.confirmed(packet).await,
            ClientPacket::Subscribe { packet, filters } => self.subscribe(packet, filters).await,
            ClientPacket::Unsubscribe { packet, filters } => {
                check_filters(filters.len())?;
                for filter in &filters {
                    self.listen(filter, None, RetainPolicy::Never);
                }
                self.store_subscriptions(self.subscriptions_to_store()).await?;
                self.wire.unsuback(packet, filters.len()).await
            }
            ClientPacket::Pingreq => self.wire.pingresp().await,
            ClientPacket::Disconnect => {
                self.login.will = None;
                Err(DisconnectReason::Left)
            }
            ClientPacket::DisconnectWithWill => Err(DisconnectReason::Left),
            ClientPacket::Connect(_) => Err(DisconnectReason::Forbidden("received a second CONNECT packet".to_owned())),
        }
    }

    async fn subscribe(&mut self, packet: Pid, filters: Vec<SubscriptionRequest>) -> Result<(), DisconnectReason> {
        check_filters(filters.len())?;
        let grant = |wanted: &SubscriptionRequest| {
            let qos = wanted.qos.min(QoS::Level1);
            self.listen(&wanted.filter, Some(qos), wanted.current).then_some(qos)
        };
        let granted: Vec<Option<QoS>> = filters.iter().map(grant).collect();
        for (wanted, _) in filters.iter().zip(&granted).filter(|(_, granted)| granted.is_none()) {
            self.commands.audit_refusal(&format!("the device may not subscribe to {:?}", &*wanted.filter));
        }
        if std::mem::take(&mut self.skips_current) {
            // Read the version of `desired` before sending the SUBACK, so that every later change is delivered.
            self.known = self.commands.view().await?.desired_version().map_err(unreadable)?;
        }
        self.store_subscriptions(self.subscriptions_to_store()).await?;
        self.wire.suback(packet, &granted).await
    }

    /// Returns the subscriptions to store in the twin. The subscriptions of this connection's dialect are included only
    /// if the session outlives the connection.
    fn subscriptions_to_store(&self) -> StoredSubscriptions {
        let lasts = self.wire.parameters().session_seconds > 0;
        self.stored.with(lasts.then_some(self.listening), self.login.dialect)
    }

    fn listens(&self, StoredSubscriptions(listens): StoredSubscriptions) -> TwinCommand {
        TwinCommand::Listens { gateway: self.commands.sender.gateway.clone(), listens }
    }

    /// Stores the subscriptions in the twin if they have changed, and waits for the commit. Must complete before the
    /// SUBACK is sent.
    pub(crate) async fn store_subscriptions(&mut self, stored: StoredSubscriptions) -> Result<(), DisconnectReason> {
        if stored != self.stored {
            self.commands.ask(self.listens(stored), 0).await?.map_err(DisconnectReason::NotTaken)?;
            self.stored = stored;
        }
        Ok(())
    }

    /// Subscribes to a filter, or unsubscribes if `qos` is `None`. Returns `false` if this device may not subscribe to
    /// the filter.
    fn listen(&mut self, filter: &str, qos: Option<QoS>, current: RetainPolicy) -> bool {
        let wants_desired = match self.login.dialect {
            TopicDialect::Azure if filter.starts_with(azure::TWIN_ANSWERS) => return true,
            TopicDialect::Azure if azure::CALLS.contains(&filter) => {
                self.listening.calls = qos.is_some();
                self.commands.link.takes_calls(qos.is_some());
                return true;
            }
            // The node never sends cloud-to-device messages. It still grants the subscription, because many device
            // programs request it at startup and stop if it is refused.
            TopicDialect::Azure if azure::is_for_messages(filter, &self.login.device) => return true,
            TopicDialect::Azure => filter == azure::DESIRED,
            TopicDialect::Plain => match plain::own(filter, &self.login.device) {
                Some("methods/#") => {
                    self.listening.calls = qos.is_some();
                    self.commands.link.takes_calls(qos.is_some());
                    return true;
                }
                Some("refused") => {
                    self.listening.refusals = qos.is_some();
                    return true;
                }
                own => own == Some("desired"),
            },
        };

        if wants_desired {
            self.skips_current = qos.is_some() && current == RetainPolicy::Never;
            let is_new = self.listening.desired.is_none();
            self.listening.desired = qos;
            self.commands.link.takes_updates(self.login.dialect == TopicDialect::Azure && qos.is_some());

            if self.login.dialect == TopicDialect::Plain {
                // Send the current `desired` on each subscription, unless the client's retain handling option says
                // otherwise.
                match current {
                    RetainPolicy::Always => self.known = Version::default(),
                    RetainPolicy::IfNew if is_new => self.known = Version::default(),
                    RetainPolicy::IfNew | RetainPolicy::Never => {}
                }
            }
            self.commands.link.desired_changed();
        }

        wants_desired
    }

    async fn send_call(&mut self, call: Call) -> Result<(), DisconnectReason> {
        // The method name is part of the topic. If it contains `/`, `+`, `#`, `?` or `%`, the device could parse the
        // topic as a call of another method.
        if call.method.contains(['/', '+', '#', '?', '%']) {
            let result = CallResult { twin: call.twin, call: call.call, outcome: CallOutcome::NoSuchMethod };
            self.commands.backend.call_answered(&self.commands.sender.gateway, result);
            return Ok(());
        }
        let topic = match self.login.dialect {
            TopicDialect::Azure => format!("$iothub/methods/POST/{}/?$rid={}", call.method, call.call),
            TopicDialect::Plain => plain::topic(&self.login.device, &format!("methods/{}/{}", call.method, call.call)),
        };
        let payload = if call.payload.is_empty() { String::new() } else { call.payload.to_text() };
        self.send_publish(&topic, payload.into_bytes()).await
    }

    /// Publishes a response or a method call. Uses QoS 0, because these messages are meaningful only on this
    /// connection.
    pub(crate) async fn send_publish(&mut self, topic: &str, payload: Vec<u8>) -> Result<(), DisconnectReason> {
        if !self.wire.publish(QosPid::Level0, topic, payload).await? {
            tracing::info!(device = %self.login.device, topic, "dropping message that exceeds the device's maximum packet size");
        }
        Ok(())
    }

    /// Stores the will, subscriptions and model id, and sends the CONNACK. `had_will` is true if a will of an earlier
    /// connection is stored.
    pub(crate) async fn begin(&mut self, had_will: bool) -> Result<(), DisconnectReason> {
        self.store_will(had_will).await?;
        self.store_subscriptions(self.subscriptions_to_store()).await?;
        if self.login.dialect == TopicDialect::Azure {
            let model = DeviceNote::Model(std::mem::take(&mut self.login.model_id));
            self.commands.ask(TwinCommand::Note(model), 0).await?.map_err(DisconnectReason::NotTaken)?;
        }
        let state = SessionState { is_resumed: self.is_resumed, kept_seconds: u32::MAX };
        self.wire.accept_connect(state, self.login.device.as_str()).await
    }
}

fn check_filters(filters: usize) -> Result<(), DisconnectReason> {
    if filters <= FILTERS_MAX {
        return Ok(());
    }
    Err(DisconnectReason::Forbidden(format!("{filters} topic filters in one packet, the limit is {FILTERS_MAX}")))
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> DisconnectReason {
    DisconnectReason::NotTaken(Refusal::Invalid { message: error.to_string() })
}
