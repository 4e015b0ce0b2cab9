//! A raw gateway session: sends frames directly over QUIC, without the SDK's outbox and threads.
//!
//! For scenarios that need more sessions, or more twins per session, than a gateway in a store would have.

use std::net::SocketAddr;

use anyhow::{Context as _, bail};
use quinn::{Connection, Endpoint, RecvStream, SendStream};
use twin_core::numbers::{Boot, OutboxId};
use twin_gateway::Credentials;
use twin_transports::auth::{export, proof_input};
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::endpoint::connect;
use twin_transports::frames::device::{Attach, AttachItem};
use twin_transports::frames::session::{Hello, Open, Proof, StreamClass};
use twin_transports::limits::FRAME_BYTES_MAX;

/// A gateway's identity besides its name: its outbox id, and the boot number that counts how often the outbox was
/// opened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayBootIdentity {
    pub(crate) outbox: OutboxId,
    pub(crate) boot: Boot,
    pub(crate) boot_nonce: [u8; 16],
}

impl GatewayBootIdentity {
    /// A fresh, random identity.
    pub(crate) fn random() -> Self {
        Self { outbox: OutboxId(rand::random()), boot: Boot::new(1), boot_nonce: rand::random() }
    }
}

/// An open session, which closes on drop.
pub(crate) struct RawGatewaySession {
    pub(crate) connection: Connection,
    pub(crate) control: (FrameWriter<SendStream>, FrameReader<RecvStream>),
    requests: u64,
}

impl RawGatewaySession {
    /// Connects and authenticates.
    pub(crate) async fn open(
        endpoint: &Endpoint,
        node: SocketAddr,
        credentials: &Credentials,
        run: GatewayBootIdentity,
        agent: String,
    ) -> anyhow::Result<Self> {
        let connection = connect(endpoint, node, credentials).await?;
        let (send, recv) = connection.open_bi().await?;
        let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX);
        let mut reader = FrameReader::new(recv, FRAME_BYTES_MAX);

        let hello = Hello { agent, ..Hello::new(credentials, rand::random(), run.outbox, run.boot, run.boot_nonce) };
        writer.put(&Open { class: StreamClass::Control }.into())?;
        writer.put(&hello.clone().into())?;
        writer.flush().await?;

        let challenge = match reader.next().await? {
            Some(Frame::Challenge(challenge)) => challenge,
            other => bail!("the node said {other:?} where a challenge was due"),
        };
        let exporter = export(&connection)?;
        let signature = credentials
            .identity
            .sign(&proof_input(&hello, &challenge, &exporter))
            .context("these credentials hold no secret")?;
        writer.send(Proof { signature }).await?;

        match reader.next().await? {
            Some(Frame::Welcome(_)) => {}
            other => bail!("the node said {other:?} where a welcome was due"),
        }
        Ok(Self { connection, control: (writer, reader), requests: 0 })
    }

    /// Attaches the devices. Fails if the node refuses any of them.
    pub(crate) async fn attach(&mut self, items: Vec<AttachItem>) -> anyhow::Result<()> {
        self.requests += 1;
        let (writer, reader) = &mut self.control;
        writer.send(Attach { request: self.requests, items, urgent: false, background: false }).await?;
        loop {
            match reader.next().await?.context("the session ended")? {
                Frame::AttachResults(results) if results.request == self.requests => {
                    for result in results.results {
                        result.context("an attach was refused")?;
                    }
                    return Ok(());
                }
                // Ignore deltas of `desired`, and other frames that a real gateway would handle.
                _ => {}
            }
        }
    }

    /// Opens a new state stream on the session.
    pub(crate) async fn state_stream(&self) -> anyhow::Result<(FrameWriter<SendStream>, FrameReader<RecvStream>)> {
        let (send, recv) = self.connection.open_bi().await?;
        let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX);
        writer.send(Open { class: StreamClass::State }).await?;
        Ok((writer, FrameReader::new(recv, FRAME_BYTES_MAX)))
    }
}
