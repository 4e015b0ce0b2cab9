//! Authenticates the gateway: hello, challenge, proof, welcome. A gateway with a client certificate is authenticated by
//! TLS, and skips the challenge.

use twin_core::numbers::{Boot, OutboxId};
use twin_transports::auth::{Credentials, proof_input};
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::entropy::{Entropy, random_array};
use twin_transports::frames::session::{Hello, Proof, StreamClass, Welcome};
use twin_transports::limits::FRAME_BYTES_MAX;
use twin_transports::link::{Link, RecvStream, SendStream};

use crate::session::end::SessionEnd;

/// The identity of this run of the gateway.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayBootIdentity {
    pub(crate) outbox: OutboxId,
    pub(crate) boot: Boot,
    pub(crate) boot_nonce: [u8; 16],
    /// See [`Hello::follows_outage`].
    pub(crate) follows_outage: bool,
}

/// The control stream of an open session.
pub(crate) struct ControlStream {
    pub(crate) welcome: Welcome,
    pub(crate) writer: FrameWriter<SendStream>,
    pub(crate) reader: FrameReader<RecvStream>,
}

/// Opens the control stream and the session.
pub(crate) async fn handshake(
    link: &Link,
    credentials: &Credentials,
    run: GatewayBootIdentity,
    agent: &str,
    lan: Option<&str>,
    entropy: &dyn Entropy,
) -> Result<ControlStream, SessionEnd> {
    let (mut writer, mut reader) = link.open(StreamClass::Control).await?;
    let hello = Hello {
        agent: agent.to_owned(),
        credit: true,
        by_certificate: credentials.identity.certificate().is_some(),
        lan: lan.map(ToOwned::to_owned),
        follows_outage: run.follows_outage,
        ..Hello::new(
            credentials,
            random_array(entropy).map_err(SessionEnd::failed)?,
            run.outbox,
            run.boot,
            run.boot_nonce,
        )
    };
    writer.put(&hello.clone().into())?;
    writer.flush().await?;

    if !hello.by_certificate {
        let challenge = match next(&mut reader, link).await? {
            Frame::Challenge(challenge) => challenge,
            other => return Err(unexpected("challenge", &other)),
        };
        let exporter = link.export().map_err(SessionEnd::failed)?;
        let signature = credentials.identity.sign(&proof_input(&hello, &challenge, &exporter)).unwrap_or_default();
        writer.send(Proof { signature }).await?;
    }

    match next(&mut reader, link).await? {
        Frame::Welcome(welcome) => {
            let limit_bytes = (welcome.frame_bytes_max as usize).min(FRAME_BYTES_MAX);
            let (reader, mut writer) = link.welcomed(reader, writer).await?;
            writer.set_limit(limit_bytes);
            Ok(ControlStream { welcome, writer, reader })
        }
        other => Err(unexpected("welcome", &other)),
    }
}

/// Reads the next frame, and turns a refusal into an error.
async fn next(reader: &mut FrameReader<RecvStream>, link: &Link) -> Result<Frame, SessionEnd> {
    match reader.next().await {
        Ok(Some(Frame::Refused(refused))) => Err(refused.into()),
        Ok(Some(frame)) => Ok(frame),
        // If no frame arrived, the link's close reason explains why.
        Ok(None) => Err(link.lost(None).await.into()),
        Err(error) => Err(link.lost(Some(error)).await.into()),
    }
}

fn unexpected(wanted: &str, frame: &Frame) -> SessionEnd {
    SessionEnd::Failed(format!("protocol error: expected a {wanted} frame from the node, got {}", frame.kind_name()))
}
