//! A session: the state that its tasks share, and its life cycle.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tracing::{Instrument as _, Span};
use twin_core::command::MessageSender;
use twin_core::ids::GatewayId;
use twin_core::numbers::{Boot, OutboxId, Stay};
use twin_core::trace::{self, SpanKind};

use super::backend::{SessionBackend, SessionGrant};
use super::background::pace_attaches;
use super::control::read_control;
use super::downlink::{SessionDownlink, fetch_desired};
use super::outgoing::{OutgoingFrame, write_outgoing};
use super::proxied::RelayedLinkAcceptor;
use super::readings::{QueuedViewBytes, readings};
use super::uplink::uplink;
use crate::codec::{Frame, FrameReader, FrameWriter, decode_datagram};
use crate::frames::session::{FirstCredit, Open, StreamClass};
use crate::limits::{FAREWELL_TIMEOUT, FRAME_BYTES_MAX, FRAME_BYTES_MAX_UNAUTHENTICATED};
use crate::link::{Link, RecvStream, SendStream};
use crate::refuse::{RefusalCode, SessionRefusal};

/// The state that the tasks of one session share.
pub(super) struct ServerSession<B: SessionBackend> {
    pub(super) backend: Arc<B>,
    pub(super) gateway: GatewayId,
    pub(super) outbox: OutboxId,
    /// The outbox's current boot number.
    pub(super) boot: Boot,
    pub(super) grant: SessionGrant,
    pub(super) downlink: Arc<SessionDownlink>,
    pub(super) views_waiting: Arc<QueuedViewBytes>,
    /// A node-wide semaphore with one permit for each idle device that may be attached concurrently.
    pub(super) attach_quotas: Arc<Semaphore>,
    /// The credit that the welcome grants each stream; `None` if the gateway does not use credit.
    pub(super) first_credit: Option<FirstCredit>,
    /// Accepts proxied links; `None` if this gateway cannot be a proxy.
    pub(super) carrying: Option<RelayedLinkAcceptor>,
}

impl<B: SessionBackend> ServerSession<B> {
    /// Builds the `MessageSender` for a message that the gateway sent during `stay`.
    ///
    /// **Invariant:** a message's gateway and outbox are always the authenticated ones, whatever its frame says.
    pub(super) fn sender(&self, stay: Stay) -> MessageSender {
        MessageSender { gateway: self.gateway.clone(), outbox: self.outbox, stay }
    }

    /// Starts the span of a batch or another request from the gateway, if it is sampled.
    pub(super) fn start_span(&self, name: &'static str, traceparent: Option<&str>) -> trace::Span {
        let span = trace::Span::start(name, SpanKind::Server, traceparent);
        span.set_gateway(&self.gateway);
        span
    }
}

/// Closes the session in the backend when dropped, however the session ended.
pub(super) struct SessionCloseGuard<B: SessionBackend> {
    pub(super) backend: Arc<B>,
    pub(super) gateway: GatewayId,
    pub(super) grant: SessionGrant,
}

impl<B: SessionBackend> Drop for SessionCloseGuard<B> {
    fn drop(&mut self) {
        self.backend.close_session(&self.gateway, self.grant.session);
    }
}

/// Runs the session until it ends, then sends the refusal, if any, and closes the link.
pub(super) async fn run_session<B: SessionBackend>(
    session: Arc<ServerSession<B>>,
    open: SessionCloseGuard<B>,
    link: &Link,
    reader: FrameReader<RecvStream>,
    writer: FrameWriter<SendStream>,
    queue: mpsc::Receiver<OutgoingFrame>,
) {
    let ending = &session.downlink.ending;

    let mut tasks = JoinSet::new();
    let here = Span::current();
    tasks.spawn(read_control(session.clone(), reader).instrument(here.clone()));
    tasks.spawn(accept_streams(session.clone(), link.clone()).instrument(here.clone()));
    let mut heartbeats = JoinSet::new();
    heartbeats.spawn(read_heartbeats(session.clone(), link.clone()).instrument(here.clone()));
    tasks.spawn(pace_attaches(session.downlink.clone(), session.attach_quotas.clone()));
    let fetching = session.clone();
    tasks.spawn(async move { fetch_desired(&fetching).await }.instrument(here));

    let writer = tokio::select! {
        biased;
        _ = link.closed() => {
            ending.gone();
            None
        }
        writer = write_outgoing(writer, queue, &session.downlink) => Some(writer),
    };
    if link.close_reason().is_some() {
        // Read the last heartbeat, which reports the gateway's state at shutdown, and may have arrived together with
        // the close.
        heartbeats.join_next().await;
    }

    // The writer also returns if its queue is closed, and that must end the session too.
    ending.gone();
    drop(open);
    if link.was_left_as_stale() {
        session.backend.left_as_stale(&session.gateway);
    }

    let refusal = ending.refusal();
    if let Some(refusal) = &refusal {
        tracing::info!(code = refusal.code.as_str(), message = refusal.message, "session ended");
        session.downlink.stats.count_refusal(refusal.code);
        if let Some(writer) = writer {
            send_refusal(writer, refusal).await;
        }
    } else {
        tracing::info!("session ended: gateway disconnected");
    }

    // Keep the link open until the gateways that it proxies have moved to this gateway's next link.
    if let Some(carrying) = session.carrying.as_ref().filter(|carrying| carrying.passengers() > 0)
        && (refusal.as_ref().is_none_or(|refusal| refusal.code != RefusalCode::Revoked)
            // Rotating credentials also ends a session as `revoked`, and that gateway may keep relaying. A gateway that
            // has no credentials left must stop relaying at once.
            || !matches!(session.backend.credential(&session.gateway).await, Ok(None)))
    {
        heartbeats.shutdown().await;
        tasks.shutdown().await;
        carrying.until_left().await;
    }

    match refusal {
        Some(refusal) => link.refuse(&refusal),
        None => link.close(""),
    }
    heartbeats.shutdown().await;
    tasks.shutdown().await;
}

/// Sends the refusal, and waits up to [`FAREWELL_TIMEOUT`] for the gateway to receive it.
pub(super) async fn send_refusal(mut writer: FrameWriter<SendStream>, refusal: &SessionRefusal) {
    let say = async {
        if writer.send(refusal.to_frame()).await.is_ok() && writer.get_mut().finish().await.is_ok() {
            writer.get_mut().delivered().await;
        }
    };
    let _read_or_slow = tokio::time::timeout(FAREWELL_TIMEOUT, say).await;
}

/// Accepts the streams that the gateway opens. The link bounds their number ([`crate::limits::STREAMS_MAX`], plus one
/// for each gateway that it may relay).
async fn accept_streams<B: SessionBackend>(session: Arc<ServerSession<B>>, link: Link) {
    let mut streams = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = session.downlink.ending.over() => return session.downlink.ending.keep_stream_if_over().await,
            // Remove the tasks of finished streams from the set.
            Some(_) = streams.join_next() => continue,
            accepted = link.accept() => accepted,
        };
        let Ok((send, recv)) = accepted else { return session.downlink.ending.gone() };
        streams.spawn(open_stream(session.clone(), send, recv).instrument(Span::current()));
    }
}

async fn open_stream<B: SessionBackend>(session: Arc<ServerSession<B>>, mut send: SendStream, recv: RecvStream) {
    let ending = &session.downlink.ending;
    let mut reader = FrameReader::new(recv, FRAME_BYTES_MAX_UNAUTHENTICATED);
    let first = tokio::select! {
        biased;
        () = ending.over() => Ok(None),
        first = reader.next() => first,
    };

    match first {
        Ok(Some(Frame::Open(Open {
            class: class @ (StreamClass::State | StreamClass::Alarms | StreamClass::Telemetry),
        }))) => {
            reader.set_limit(FRAME_BYTES_MAX);
            uplink(session.clone(), class, &mut reader, &mut send).await;
        }
        Ok(Some(Frame::Open(Open { class: StreamClass::Readings }))) => {
            reader.set_limit(FRAME_BYTES_MAX);
            readings(session.clone(), &mut reader, &mut send).await;
        }
        Ok(Some(Frame::Open(Open { class: StreamClass::Relayed }))) if session.carrying.is_some() => {
            if let Some(carrying) = &session.carrying {
                return carrying.take(&session.gateway, reader, send);
            }
        }
        Ok(Some(other)) => {
            let kind = other.kind_name();
            let message = format!(
                "a new stream must start with Open(State), Open(Alarms), Open(Telemetry) or Open(Readings), got {kind}"
            );
            ending.refuse(SessionRefusal::new(RefusalCode::BadFrame, message));
        }
        Ok(None) => {}
        Err(error) => ending.frame_error(&error),
    }
    ending.keep_stream_if_over().await;
}

/// Passes heartbeats to the backend, until the link has ended and all received heartbeats are read.
async fn read_heartbeats<B: SessionBackend>(session: Arc<ServerSession<B>>, link: Link) {
    let mut last = 0;
    loop {
        let Ok(message) = link.read_message().await else { return session.downlink.ending.gone() };
        match decode_datagram(&message) {
            // Datagrams may be reordered, so ignore older heartbeats.
            Ok(Some(heartbeat)) if heartbeat.number > last => {
                if let Err(error) = heartbeat.health.check() {
                    return session
                        .downlink
                        .ending
                        .refuse(SessionRefusal::new(RefusalCode::BadFrame, error.to_string()));
                }
                last = heartbeat.number;
                session.downlink.stats.heartbeats.add(1);
                session.backend.heartbeat(&session.gateway, session.grant.session, heartbeat);
            }
            Ok(_) => {}
            Err(error) => session.downlink.ending.frame_error(&error),
        }
    }
}
