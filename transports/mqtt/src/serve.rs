//! Takes a connection through the TLS handshake, routing and authentication, and starts its session.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use mqtt_proto::Error;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::view::{Office, TwinView, ViewAudience};
use twin_transports::auth::read_certificate;
use twin_transports::link::ByteStream;
use twin_transports::server::SessionBackend;

use crate::admission::LoginEvidence;
use crate::commands::{TwinCommandSender, unexpected};
use crate::disconnect::SiteDeviceGuard;
use crate::ended::{DisconnectReason, REPLACED};
use crate::frame::FrameError;
use crate::kept_wills::RefusedWills;
use crate::limits::CONNECT_TIMEOUT;
use crate::listening::StoredSubscriptions;
use crate::login::{ConnectRefusal, DeviceLogin, LoginContext, login};
use crate::options::{DeviceRouting, MqttIncident, MqttOptions, ServeHttp, TlsClient};
use crate::packet::{ClientPacket, ConnackFailure, ConnectPacket};
use crate::session::DeviceSession;
use crate::site::{SiteGateway, SiteGateways};
use crate::slots::{ClientSlots, RejectionReason};
use crate::tls_failure::TlsFailure;
use crate::unauthenticated::PreLoginSlot;
use crate::unconfirmed::LastUnacked;
use crate::websocket::{self, SniffedConnection};
use crate::wire::PacketStream;
use crate::{aws, groups, provisioning};

/// The state that all connections share.
pub(crate) struct MqttServerState<B: SessionBackend> {
    pub(crate) options: MqttOptions,
    pub(crate) addr: SocketAddr,
    pub(crate) backend: Arc<B>,
    pub(crate) sites: SiteGateways<B>,
    pub(crate) slots: ClientSlots,
    /// Memory budget for large messages of devices, in bytes.
    pub(crate) messages: Arc<Semaphore>,
    /// Memory budget for caching the thing states last sent to AWS clients, in bytes.
    pub(crate) last_sent_budget: Arc<Semaphore>,
    pub(crate) refused_wills: Arc<RefusedWills>,
    pub(crate) last_unacked: Arc<LastUnacked>,
}

/// The protocols that a port serves.
#[derive(Clone)]
pub(crate) struct PortProtocols {
    pub(crate) tls: TlsAcceptor,
    /// The handler for clients that send HTTP instead of MQTT; `None` if the port does not serve HTTP.
    pub(crate) http: Option<ServeHttp>,
}

/// A connection that has not authenticated yet.
pub(crate) struct PreLoginConnection<S> {
    pub(crate) stream: S,
    pub(crate) client: TlsClient,
    /// Whether another node has forwarded the connection. A connection is forwarded at most once.
    pub(crate) is_forwarded: bool,
    pub(crate) slot: PreLoginSlot,
    /// The deadline for authentication.
    pub(crate) until: Instant,
}

/// An authenticated device or AWS client.
enum AuthenticatedClient {
    Device(Box<DeviceLogin>),
    /// A client of AWS's shadows and jobs.
    Client(aws::AwsClient),
}

impl<B: SessionBackend> MqttServerState<B> {
    /// Serves a TCP connection until it ends.
    pub(crate) async fn serve_tcp(
        &self,
        port: &PortProtocols,
        stream: TcpStream,
        peer: SocketAddr,
        slot: PreLoginSlot,
    ) {
        let until = Instant::now() + CONNECT_TIMEOUT;
        let agreed = tokio::select! {
            () = slot.evicted() => return self.record_eviction(peer),
            agreed = timeout_at(until, tls_handshake(&port.tls, stream)) => agreed,
        };
        let stream = match agreed {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                tracing::debug!(%peer, %error, "MQTT connection closed during the TLS handshake");
                return self.tls_failed(peer, TlsFailure::of(&error));
            }
            Err(_) => return,
        };

        let tls = stream.get_ref().1;
        let alpn = tls.alpn_protocol().map(<[u8]>::to_vec);
        let server_name = tls.server_name().map(str::to_owned);
        let client = self.tls_client(peer, tls.peer_certificates().unwrap_or_default(), alpn, server_name);

        let stream: Box<dyn ByteStream> = match &port.http {
            Some(serve) if matches!(client.alpn.as_deref(), None | Some(b"http/1.1")) => {
                let opened = tokio::select! {
                    () = slot.evicted() => return self.record_eviction(peer),
                    opened = timeout_at(until, websocket::open(stream)) => opened,
                };
                match opened {
                    Ok(Ok(SniffedConnection::Mqtt(stream))) => Box::new(stream),
                    Ok(Ok(SniffedConnection::Bare(stream))) => Box::new(stream),
                    Ok(Ok(SniffedConnection::Http(stream))) => return serve(stream, peer),
                    Ok(Ok(SniffedConnection::Refused(why))) => return self.websocket_refused(peer, why),
                    Ok(Err(_)) | Err(_) => {
                        return tracing::debug!(%peer, "HTTPS connection closed before its first request");
                    }
                }
            }
            _ => Box::new(stream),
        };

        self.serve(PreLoginConnection { stream, client, is_forwarded: false, slot, until }).await;
    }

    /// Builds the `TlsClient` from the results of a handshake. The first certificate of `chain` is the client's own.
    pub(crate) fn tls_client(
        &self,
        addr: SocketAddr,
        chain: &[CertificateDer<'_>],
        alpn: Option<Vec<u8>>,
        server_name: Option<String>,
    ) -> TlsClient {
        let certificate = chain.first().and_then(|own| read_certificate(own).ok());
        let groups = certificate.and_then(|_| self.options.certificates.groups());
        let issued = groups.and_then(|groups| groups::verify_chain(&groups, chain, self.options.clock.wall()));
        TlsClient { addr, certificate, alpn, issued, server_name }
    }

    /// Serves a client from its CONNECT packet until its connection ends.
    ///
    /// The stream is boxed so that the session code is compiled once, rather than monomorphized for TLS, WebSocket,
    /// QUIC and forwarded streams.
    pub(crate) async fn serve(&self, connection: PreLoginConnection<Box<dyn ByteStream>>) {
        let PreLoginConnection { stream, client, is_forwarded, slot, until } = connection;
        let mut wire = PacketStream::new(stream);
        let peer = client.addr;

        let begun = tokio::select! {
            () = slot.evicted() => return self.record_eviction(peer),
            begun = timeout_at(until, wire.wait_for_first_packet()) => begun,
        };
        if !matches!(begun, Ok(Ok(()))) {
            return tracing::debug!(%peer, "MQTT connection did not start with a CONNECT packet");
        }

        let nodes = self.nodes_of(&wire, client.certificate);
        if !is_forwarded && !nodes.serves() {
            return self.forward(PreLoginConnection { stream: wire, client, is_forwarded, slot, until }, &*nodes).await;
        }

        let login = tokio::select! {
            () = slot.evicted() => return self.record_eviction(peer),
            login = timeout_at(until, self.sign_in(&mut wire, &client, &*nodes)) => login,
        };
        let Ok(Some(signed_in)) = login else { return };
        drop(slot);

        let login = match signed_in {
            AuthenticatedClient::Device(login) => *login,
            AuthenticatedClient::Client(client) => return self.serve_client(wire, client, peer).await,
        };

        let device = login.device.clone();
        let Some(_slot) = self.slots.take() else { return wire.deny(ConnackFailure::Unavailable).await };
        let entered = match self.admit(&login).await {
            Ok((site, _)) if login.is_provisioning => {
                let Ok(link) = site.enter_provisioning(&device, peer) else {
                    return wire.deny(ConnackFailure::Unavailable).await;
                };
                let hub = self.options.hub_name.as_deref().or(client.server_name.as_deref()).unwrap_or("localhost");
                let audit = |how: &str| self.backend.device_message_refused(site.gateway(), device.as_str(), how);
                let ended = provisioning::serve(&mut wire, &link, &device, hub, audit).await;
                site.leave_provisioning(&device, &link);
                return tracing::info!(%device, %peer, hub, reason = %ended, "provisioning connection ended");
            }
            Ok((site, view)) => match self.enter(&login, site, peer).await {
                Ok(entered) => Ok((entered, view)),
                Err(refusal) => Err(refused(&device, &refusal)),
            },
            Err(refusal) => Err(refusal),
        };

        let (entered, view) = match entered {
            Ok(entered) => entered,
            Err(ConnectRefusal { denial, device, why }) => {
                tracing::info!(%device, %peer, refusal = %why, "MQTT device connection refused");
                self.count(denial);
                if denial == ConnackFailure::Unauthorized {
                    (self.options.on_incident)(MqttIncident::Refused { device, peer, why });
                }
                return wire.deny(denial).await;
            }
        };

        let TwinCommandSender { backend, device, link, sender } = &entered.commands;
        let commands = TwinCommandSender {
            backend: backend.clone(),
            device: device.clone(),
            link: link.clone(),
            sender: sender.clone(),
        };
        let delivered = view.delivered().unwrap_or_default();
        let stored = StoredSubscriptions(view.office().ok().flatten().map_or(0, |office| office.listens));
        wire.takes_messages(self.messages.clone());
        let mut session = DeviceSession::new(wire, commands, login, self.options.clock.clone(), delivered, stored);
        session.refused_wills = Arc::clone(&self.refused_wills);
        session.last_unacked = Arc::clone(&self.last_unacked);
        session.redelivery = self.last_unacked.get(&session.login.device).filter(|_| session.is_resumed);

        let had_will = self.options.nodes.will(&session.login.device).is_some();
        if let Err(ended) = session.begin(had_will).await {
            session.forget_will().await;
            entered.declare_end(&ended);
            return tracing::info!(%device, %peer, reason = %ended, "MQTT device disconnected during session setup");
        }

        tracing::info!(%device, %peer, resumed = session.is_resumed, "MQTT device connected");
        let ended = session.run().await;
        entered.declare_end(&ended);
        tracing::info!(%device, %peer, reason = %ended, "MQTT device disconnected");
    }

    /// Authenticates the buffered CONNECT. Returns `None` if it was refused, or the packet is not a CONNECT.
    ///
    /// **Invariant:** a client is refused as unauthorized only after this node has confirmed that its replica holds
    /// every registration committed before the client connected. This node may have lost its leadership without
    /// noticing, and the next leader may have registered the client.
    async fn sign_in<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        wire: &mut PacketStream<S>,
        client: &TlsClient,
        nodes: &dyn DeviceRouting,
    ) -> Option<AuthenticatedClient> {
        let peer = client.addr;
        let connect = match wire.take() {
            Ok(Some(ClientPacket::Connect(connect))) => connect,
            Err(FrameError::Malformed(Error::InvalidProtocol(..))) => {
                wire.deny(ConnackFailure::Version).await;
                return None;
            }
            Ok(_) | Err(_) => {
                tracing::debug!(%peer, "MQTT connection did not start with a CONNECT packet");
                return None;
            }
        };

        if !nodes.serves() {
            self.count(ConnackFailure::Unavailable);
            wire.deny(ConnackFailure::Unavailable).await;
            return None;
        }
        if wire.parameters().wants_enhanced_auth {
            wire.deny(ConnackFailure::EnhancedAuth).await;
            return None;
        }

        let mut signed_in = self.look_up(&connect, client);
        if matches!(&signed_in, Err(refused) if refused.denial == ConnackFailure::Unauthorized) {
            if let Err(refusal) = nodes.committed_before().await {
                tracing::debug!(%peer, %refusal, "MQTT authentication is temporarily unavailable");
                self.count(ConnackFailure::Unavailable);
                wire.deny(ConnackFailure::Unavailable).await;
                return None;
            }
            signed_in = self.look_up(&connect, client);
        }

        match signed_in {
            Ok(signed_in) => {
                wire.signed_in();
                Some(signed_in)
            }
            Err(ConnectRefusal { denial, device, why }) => {
                (self.options.on_incident)(MqttIncident::Refused { device, peer, why });
                self.count(denial);
                wire.deny(denial).await;
                None
            }
        }
    }

    /// Authenticates a CONNECT against the local replica, which may be stale.
    fn look_up(&self, connect: &ConnectPacket, client: &TlsClient) -> Result<AuthenticatedClient, ConnectRefusal> {
        let TlsClient { addr: peer, certificate, .. } = *client;
        let known = LoginContext {
            keys: (self.options.master_key)(),
            certificates: &*self.options.certificates,
            issued: client.issued.as_ref(),
            now: self.options.clock.wall(),
        };
        if aws::is_client(connect, certificate) {
            aws::sign_in(connect, certificate, &known, peer).map(AuthenticatedClient::Client)
        } else {
            login(connect, certificate, &known).map(Box::new).map(AuthenticatedClient::Device)
        }
    }

    /// Counts a refused client.
    pub(crate) fn count(&self, denial: ConnackFailure) {
        let is_unavailable = denial == ConnackFailure::Unavailable;
        self.options.stats.count(if is_unavailable {
            RejectionReason::Unavailable
        } else {
            RejectionReason::Credentials
        });
    }

    /// Counts and reports a failed TLS handshake. `None` means that the connection merely closed, which is ignored.
    pub(crate) fn tls_failed(&self, peer: SocketAddr, failure: Option<TlsFailure>) {
        if let Some(TlsFailure { distrusts, why }) = failure {
            self.options.stats.count(RejectionReason::Tls);
            (self.options.on_incident)(MqttIncident::TlsFailed { peer, distrusts, why });
        }
    }

    /// Counts and reports a refused WebSocket upgrade.
    fn websocket_refused(&self, peer: SocketAddr, why: String) {
        tracing::info!(%peer, %why, "WebSocket request refused");
        self.count(ConnackFailure::Unauthorized);
        (self.options.on_incident)(MqttIncident::Refused { device: "WebSocket client".to_owned(), peer, why });
    }

    pub(crate) fn record_eviction(&self, peer: SocketAddr) {
        self.options.stats.count(RejectionReason::Crowded);
        tracing::debug!(%peer, "dropped an unauthenticated MQTT connection to make room for a new one");
    }

    /// Checks that an authenticated device is registered and, if it logged in with a group credential, that it belongs
    /// to the group. Returns the gateway of the device's site, and the device's twin.
    async fn admit(&self, login: &DeviceLogin) -> Result<(Arc<SiteGateway>, TwinView), ConnectRefusal> {
        let device = &login.device;
        let failed = |refusal: Refusal| refused(device, &refusal);
        let view = self.view(device).await.map_err(failed)?;
        let office = view.office().ok().flatten().ok_or_else(|| {
            failed(Refusal::Invalid { message: "internal error: the twin was read without its site".to_owned() })
        })?;
        self.check_group(device, &login.admission, &office).await?;
        Ok((self.sites.open(&office.site, self.addr).await.map_err(failed)?, view))
    }

    /// Checks that a group credential admits the device, unless the device logged in with its own credential. If the
    /// device presented an imported certificate that a group would also admit, marks that certificate as dependent on
    /// group credentials from now on.
    async fn check_group(&self, device: &TwinId, login: &LoginEvidence, twin: &Office) -> Result<(), ConnectRefusal> {
        if login.group.is_none() && login.thumbprints.is_none() {
            return Ok(());
        }
        let refusal = |denial, why: &str| ConnectRefusal { denial, device: device.to_string(), why: why.to_owned() };
        let unauthorized = |why: &str| refusal(ConnackFailure::Unauthorized, why);
        let unavailable = || refusal(ConnackFailure::Unavailable, "the group credentials are temporarily unavailable");

        let credentials = &self.options.certificates;
        let following =
            credentials.following().and_then(|rule| rule(device, Some(&twin.site), &login.credentials.proof));
        let following = following.ok_or_else(unavailable)?;
        let groups = credentials.groups().ok_or_else(unavailable)?;

        let stored = match (login.group_needed(&following).map_err(unauthorized)?, &login.group, login.thumbprints) {
            (Some(evidence), ..) => {
                evidence.check(&groups, device, twin).map_err(|why| unauthorized(&why))?;
                credentials.serve_site(&twin.site).await
            }
            // Store both the SHA-1 and the SHA-256 thumbprint, since a later import may identify the certificate by
            // either.
            (None, Some(evidence), Some(shown)) if evidence.check(&groups, device, twin).is_ok() => {
                credentials.follow(device, vec![shown.sha1.to_vec(), shown.sha256.to_vec()]).await
            }
            (None, ..) => Ok(()),
        };
        stored.map_err(|refusal| refused(device, &refusal))
    }

    /// Registers the device with its site's gateway, closes any older connection of the device, and attaches its twin
    /// through this connection.
    async fn enter(
        &self,
        login: &DeviceLogin,
        site: Arc<SiteGateway>,
        peer: SocketAddr,
    ) -> Result<SiteDeviceGuard<B>, Refusal> {
        let device = login.device.clone();
        let (link, before) = site.enter(&device, peer)?;
        link.admit(login.admission.clone());

        let sender = site.sender(&link);
        let backend = self.backend.serving(&site.gateway().site).unwrap_or_else(|| self.backend.clone());
        let commands = TwinCommandSender { backend, device: device.clone(), link, sender };
        // From here on, the guard unregisters the device on every path.
        let entered = SiteDeviceGuard { site, commands };

        if let Some(before) = before {
            before.end(REPLACED);
            if entered.commands.link.take_over(&before) {
                let device = device.to_string();
                (self.options.on_incident)(MqttIncident::Replaced { device, peer, previous_peer: before.peer });
            }
        }

        entered.commands.attach().await.map_err(|ended| match ended {
            DisconnectReason::NotTaken(refusal) => refusal,
            other => Refusal::Unavailable { message: other.to_string(), retry_after_ms: 100 },
        })?;
        Ok(entered)
    }

    async fn view(&self, device: &TwinId) -> Result<TwinView, Refusal> {
        let (reply, answered) = oneshot::channel();
        let view = TwinCommand::View { audience: ViewAudience::BackOffice };
        self.backend.submit(device, view, 0, ReplyHandle::once(move |answer| drop(reply.send(answer))));
        match answered.await.unwrap_or(Err(Refusal::OutcomeUnknown))? {
            CommandAnswer::View { view, .. } => Ok(view),
            other => Err(unexpected(&other)),
        }
    }
}

/// Converts the cluster's refusal of an authenticated device into a refusal of its CONNECT.
fn refused(device: &TwinId, refusal: &Refusal) -> ConnectRefusal {
    let denial = match refusal {
        Refusal::NotFound { .. } | Refusal::GatewayNotFound { .. } => ConnackFailure::Unauthorized,
        _ => ConnackFailure::Unavailable,
    };
    let why = match refusal {
        // Replace the refusal's usual advice, which is meant for gateways. That advice does not apply here, because a
        // site's enrolment policy never admits MQTT devices.
        Refusal::NotFound { .. } => format!("there is no twin {device}: register or import the device first"),
        refusal => refusal.to_string(),
    };
    ConnectRefusal { denial, device: device.to_string(), why }
}

/// Runs the TLS handshake. No TLS state is allocated until the client has sent its first byte.
async fn tls_handshake(tls: &TlsAcceptor, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    if stream.peek(&mut [0]).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    tls.accept(stream).await
}
