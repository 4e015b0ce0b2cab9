//! Transient gateways, which connect, attach a few devices, send a heartbeat and leave. Some vanish without closing.
//!
//! They use raw sessions (see `raw_session`), each visit on its own socket. A vanishing gateway's runtime is dropped,
//! so that nothing more is sent and the node must detect the loss by timeout.

use std::sync::Arc;
use std::time::Duration;

use quinn::{ConnectionError, TransportErrorCode};
use tokio::task::JoinSet;
use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, Boot, Stay, Version};
use twin_core::refusal::Refusal;
use twin_gateway::Credentials;
use twin_transports::codec::encode_datagram;
use twin_transports::endpoint::{EndpointError, client_endpoint};
use twin_transports::frames::device::AttachItem;
use twin_transports::frames::session::Heartbeat;

use super::shared_state::{SoakContext, SoakCounters, between_ms};
use crate::raw_session::{GatewayBootIdentity, RawGatewaySession};

/// Number of transient gateways that close their sessions properly, each in its own task.
pub(super) const POLITE: u32 = 12;
/// Number of transient gateways that vanish. They connect in rotation, a few at a time, so that the node detects a
/// gateway's loss before that gateway reconnects.
pub(super) const VANISHING: u32 = 60;
const VANISH_TOGETHER: usize = 3;
/// Number of devices per transient gateway.
const DEVICES: u32 = 5;
/// Ranges, in milliseconds, for how long a gateway stays connected, and how long it stays disconnected.
const STAY_MS: (u64, u64) = (300, 4_000);
const AWAY_MS: (u64, u64) = (50, 1_000);
/// The `Stay` used for every attach. Reusing it makes the node return the same attachment number each time.
const STAY: Stay = Stay { boot: Boot::new(1), counter: 1 };

/// A gateway that connects briefly and leaves.
struct TransientGateway {
    credentials: Credentials,
    run: GatewayBootIdentity,
    number: u32,
}

impl TransientGateway {
    fn new((number, credentials): (u32, Credentials)) -> Self {
        Self { credentials, run: GatewayBootIdentity::random(), number }
    }

    /// Connects with the same outbox id as before, as a new boot.
    async fn come(&mut self, scene: &SoakContext) -> anyhow::Result<(quinn::Endpoint, RawGatewaySession)> {
        let endpoint = client_endpoint(scene.quic)?;
        self.run.boot = self.run.boot.next();
        self.run.boot_nonce = rand::random();
        let agent = format!("passer/{}", self.number);
        let mut session = RawGatewaySession::open(&endpoint, scene.quic, &self.credentials, self.run, agent).await?;
        let item = |device: u32| {
            let twin = TwinId::new(&format!("passer-{}-{device}", self.number))?;
            anyhow::Ok(AttachItem { twin, stay: STAY, saw: AttachmentNo::default(), knows: Version::new(1) })
        };
        session.attach((0..DEVICES).map(item).collect::<anyhow::Result<_>>()?).await?;
        let heartbeat = Heartbeat { number: 1, ..Heartbeat::default() };
        session.connection.send_datagram(encode_datagram(&heartbeat))?;
        SoakCounters::add(&scene.tally.passed, 1);
        Ok((endpoint, session))
    }
}

/// Spawns the gateways, which run until the soak ends. The first [`POLITE`] credentials are for the gateways that close
/// their sessions properly.
pub(super) fn spawn(scene: &Arc<SoakContext>, credentials: Vec<Credentials>, tasks: &mut JoinSet<anyhow::Result<()>>) {
    let mut passers: Vec<TransientGateway> = (0..).zip(credentials).map(TransientGateway::new).collect();
    let vanishing = passers.split_off((POLITE as usize).min(passers.len()));
    for passer in passers {
        tasks.spawn(pass_by(Arc::clone(scene), passer));
    }
    let scene = Arc::clone(scene);
    tasks.spawn_blocking(move || vanish(&scene, vanishing));
}

async fn pass_by(scene: Arc<SoakContext>, mut passer: TransientGateway) -> anyhow::Result<()> {
    while !scene.pause(between_ms(AWAY_MS.0, AWAY_MS.1)).await {
        match passer.come(&scene).await {
            Ok((endpoint, session)) => {
                scene.pause(between_ms(STAY_MS.0, STAY_MS.1)).await;
                drop(session);
                endpoint.close(0_u32.into(), b"bye");
                endpoint.wait_idle().await;
            }
            Err(error) => refused(scene.as_ref(), &passer, &error),
        }
    }
    Ok(())
}

/// Counts a retryable refusal by a busy node. Records any other error as unexpected.
fn refused(scene: &SoakContext, passer: &TransientGateway, error: &anyhow::Error) {
    if is_busy(error) {
        SoakCounters::add(&scene.tally.refused, 1);
    } else {
        scene.tally.unexpected(|| format!("passer {}: {error:#}", passer.number));
    }
}

/// Whether the node has asked for a retry. A node that is behind refuses connections before their handshake, as it does
/// after the soak has paused it to copy its state file.
fn is_busy(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(EndpointError::Connection { source: ConnectionError::ConnectionClosed(close), .. }) => {
            close.error_code == TransportErrorCode::CONNECTION_REFUSED
        }
        _ => error.downcast_ref::<Refusal>().is_some_and(|refusal| refusal.retry_after().is_some()),
    }
}

fn vanish(scene: &SoakContext, mut passers: Vec<TransientGateway>) -> anyhow::Result<()> {
    while !scene.rest_a_while(Duration::from_secs(2)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let together = VANISH_TOGETHER.min(passers.len());
        let mut sessions = Vec::new();
        for passer in &mut passers[..together] {
            match runtime.block_on(passer.come(scene)) {
                Ok(session) => sessions.push(session),
                Err(error) => refused(scene, passer, &error),
            }
        }
        // Drop the runtime first, and its sockets with it, so that the sessions cannot send a close frame.
        drop(runtime);
        SoakCounters::add(&scene.tally.vanished, sessions.len() as u64);
        drop(sessions);
        passers.rotate_left(together);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shed_connection_is_busy_but_a_failed_one_is_not() {
        let closed = |error_code| {
            let close = quinn::ConnectionClose { error_code, frame_type: None, reason: bytes::Bytes::new() };
            EndpointError::Connection {
                addr: ([127, 0, 0, 1], 1).into(),
                source: ConnectionError::ConnectionClosed(close),
            }
            .into()
        };
        assert!(is_busy(&closed(TransportErrorCode::CONNECTION_REFUSED)));
        assert!(!is_busy(&closed(TransportErrorCode::INTERNAL_ERROR)));
    }
}
