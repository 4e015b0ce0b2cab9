//! The handshake, which authenticates a connection and yields a verified hello.

use twin_core::ids::GatewayId;
use twin_core::numbers::WallTime;

use super::accept::session_refusal;
use super::backend::{GatewayCredential, SessionBackend, VerifiedHello};
use super::enrolment::enrol;
use crate::auth::{GatewayKey, GatewaySecret, hex, proof_input, read_certificate, verify};
use crate::codec::{Frame, FrameError, FrameReader, FrameWriter};
use crate::entropy::{Entropy, EntropyError, random_array};
use crate::frames::fleet::EnrolAnswer;
use crate::frames::session::{Challenge, Hello, Open, PROTOCOL_VERSION, Proof, StreamClass};
use crate::limits::{AGENT_BYTES_MAX, LAN_ADDRESS_BYTES_MAX, PRODUCT_KEY_BYTES_MAX};
use crate::link::{Link, RecvStream, SendStream};
use crate::refuse::{RefusalCode, SessionRefusal};

/// Why the handshake did not lead to a session.
pub(super) enum HandshakeError {
    /// The connection is refused, and the gateway is told why.
    Refused(SessionRefusal),
    /// A box requested enrolment instead of a session. Holds the answer to send to the box.
    Enrolment(Box<EnrolAnswer>),
    /// The link failed, or the gateway closed the stream or the link.
    Gone,
}

impl From<SessionRefusal> for HandshakeError {
    fn from(refusal: SessionRefusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<FrameError> for HandshakeError {
    fn from(error: FrameError) -> Self {
        SessionRefusal::from_frame_error(&error).map_or(Self::Gone, Self::Refused)
    }
}

impl From<EntropyError> for HandshakeError {
    fn from(error: EntropyError) -> Self {
        Self::Refused(SessionRefusal::new(RefusalCode::Internal, error.to_string()))
    }
}

/// Verifies the proofs with which gateways answer the handshake's challenge.
pub(super) struct ProofVerifier {
    /// A dummy public key, checked for unknown gateways so that refusing them takes as long as refusing a known
    /// gateway.
    dummy_key: [u8; 32],
}

impl ProofVerifier {
    pub(super) fn new(entropy: &dyn Entropy) -> Result<Self, EntropyError> {
        Ok(Self { dummy_key: GatewaySecret::generate(entropy)?.public_key() })
    }

    /// Reads the control stream's `Open` and the hello, then authenticates the gateway by challenge and proof, or by
    /// its certificate. Also returns whether the gateway uses credit; see [`crate::credit`].
    pub(super) async fn handshake<B: SessionBackend>(
        &self,
        backend: &B,
        entropy: &dyn Entropy,
        link: &Link,
        reader: &mut FrameReader<RecvStream>,
        writer: &mut FrameWriter<SendStream>,
    ) -> Result<(VerifiedHello, bool), HandshakeError> {
        match next(reader).await? {
            Frame::Open(Open { class: StreamClass::Control }) => {}
            Frame::Open(Open { class }) => {
                let message =
                    format!("protocol error: a {class:?} stream was opened before the control stream's handshake");
                return Err(SessionRefusal::new(RefusalCode::NotAuthenticated, message).into());
            }
            other => return Err(unexpected("Open", &other)),
        }

        let hello = match next(reader).await? {
            Frame::Hello(hello) => hello,
            Frame::Enrol(request) => {
                // Boxed, so that this rare case does not enlarge every handshake's future.
                let answer = Box::pin(enrol(backend, link, request)).await?;
                return Err(HandshakeError::Enrolment(Box::new(answer)));
            }
            other => return Err(unexpected("Hello", &other)),
        };

        check_hello(&hello)?;
        let gateway = GatewayId { site: hello.site.clone(), name: hello.name.clone() };
        if link.carried_by().is_some_and(|carrier| carrier.site != hello.site) {
            let message =
                "the relaying gateway belongs to another site: connect through a gateway of the same site, or directly";
            backend.credential_refused(
                &gateway,
                link.remote_address(),
                &with_relay("the relaying gateway belongs to another site", link.carried_by()),
            );
            return Err(SessionRefusal::new(RefusalCode::OtherSite, message).into());
        }

        let (key, ends_at) = if hello.by_certificate {
            // TLS has already verified on this connection that the gateway holds the key, so no challenge is needed.
            by_certificate(backend, link, &gateway, &hello).await?
        } else {
            let challenge = Challenge { nonce: random_array(entropy)? };
            writer.send(challenge.clone()).await?;
            let proof = match next(reader).await? {
                Frame::Proof(proof) => proof,
                other => return Err(unexpected("Proof", &other)),
            };
            (self.verify(backend, link, &gateway, &hello, &challenge, &proof).await?, None)
        };

        let verified = VerifiedHello {
            gateway,
            outbox: hello.outbox,
            boot: hello.boot,
            boot_nonce: hello.boot_nonce,
            agent: hello.agent,
            peer: link.remote_address().to_string(),
            way: link.way(),
            lan: hello.lan,
            follows_outage: hello.follows_outage,
            key,
            ends_at,
        };
        Ok((verified, hello.credit))
    }

    /// Verifies a proof, and returns the key that signed it.
    ///
    /// A refusal must not reveal whether the gateway exists or uses a certificate. So it always has the same message,
    /// and always costs three signature checks: against the local replica's key, and against the confirmed current and
    /// previous keys.
    async fn verify<B: SessionBackend>(
        &self,
        backend: &B,
        link: &Link,
        gateway: &GatewayId,
        hello: &Hello,
        challenge: &Challenge,
        proof: &Proof,
    ) -> Result<GatewayKey, HandshakeError> {
        let exporter = link.export().map_err(|error| SessionRefusal::new(RefusalCode::Internal, error.to_string()))?;
        let input = proof_input(hello, challenge, &exporter);

        let signed = |key: Option<GatewayKey>| {
            let public_key = match key {
                Some(GatewayKey::Secret(public_key)) => Some(public_key),
                Some(GatewayKey::Certificate(_)) | None => None,
            };
            let holds = verify(&public_key.unwrap_or(self.dummy_key), &input, &proof.signature);
            key.filter(|_| holds & public_key.is_some())
        };
        let is_of_product = |credential: Option<&GatewayCredential>| {
            let product_key = credential.map_or("", |credential| credential.product_key.as_str());
            bool::from(subtle::ConstantTimeEq::ct_eq(product_key.as_bytes(), hello.product_key.as_bytes()))
        };

        let local = backend.local_credential(gateway);
        if let Some(key) = signed(local.as_ref().map(|local| local.key)).filter(|_| is_of_product(local.as_ref())) {
            return Ok(key);
        }

        let credential = backend.credential(gateway).await.map_err(session_refusal)?;
        let current = signed(credential.as_ref().map(|credential| credential.key));
        let before = signed(credential.as_ref().and_then(|credential| credential.previous_key));
        if let Some(key) = current.or(before).filter(|_| is_of_product(credential.as_ref())) {
            return Ok(key);
        }

        let how = with_relay("wrong secret or product key", link.carried_by());
        backend.credential_refused(gateway, link.remote_address(), &how);
        Err(SessionRefusal::bad_credential().into())
    }
}

/// Checks that the certificate presented in TLS has the gateway's registered key. Returns the key and the certificate's
/// expiry.
///
/// A gateway that is unknown, is revoked or uses a secret gets the same message as one with the wrong certificate, so
/// that a client cannot learn which gateways exist. The message names only the presented key, which the client knows
/// anyway.
async fn by_certificate<B: SessionBackend>(
    backend: &B,
    link: &Link,
    gateway: &GatewayId,
    hello: &Hello,
) -> Result<(GatewayKey, Option<WallTime>), HandshakeError> {
    let refused = |code: RefusalCode, message: String| {
        backend.credential_refused(gateway, link.remote_address(), &with_relay(&message, link.carried_by()));
        HandshakeError::from(SessionRefusal::new(code, message))
    };

    let Some(certificate) = link.peer_certificate() else {
        let message = "the gateway requested certificate authentication but presented no certificate: configure its certificate and key";
        return Err(refused(RefusalCode::CertificateMissing, message.into()));
    };
    let shown =
        read_certificate(&certificate).map_err(|error| refused(RefusalCode::BadCertificate, error.to_string()))?;
    let key = GatewayKey::Certificate(shown.sha256);
    let sha256 = hex(&shown.sha256);

    let unknown = || {
        let message = format!(
            "the certificate's public key (SHA-256 {sha256}) is not registered for gateway {gateway}: register this \
             certificate, or use the registered one"
        );
        refused(RefusalCode::CertificateUnknown, message)
    };

    let credential = match backend.local_credential(gateway).filter(|local| local.key == key) {
        Some(local) => local,
        None => backend.credential(gateway).await.map_err(session_refusal)?.ok_or_else(unknown)?,
    };
    if credential.key != key && credential.previous_key != Some(key) {
        return Err(unknown());
    }

    if credential.product_key != hello.product_key {
        let message =
            "the certificate is valid, but the credentials file has another cluster's product key: get a new file";
        return Err(refused(RefusalCode::BadCredential, message.into()));
    }
    if shown.ends_at.is_some_and(|ends_at| ends_at <= credential.now) {
        let message = format!(
            "the certificate (public key SHA-256 {sha256}) has expired according to the node's clock: renew it; a \
             renewal with the same key needs no new registration"
        );
        return Err(refused(RefusalCode::CertificateExpired, message));
    }

    Ok((key, shown.ends_at))
}

/// Adds the relaying gateway, if any, to a message for operators, since the peer address that operators see is the
/// relaying gateway's.
pub(super) fn with_relay(how: &str, carrier: Option<&GatewayId>) -> String {
    carrier.map_or_else(|| how.to_owned(), |carrier| format!("{how}; relayed by gateway {carrier}"))
}

async fn next(reader: &mut FrameReader<RecvStream>) -> Result<Frame, HandshakeError> {
    reader.next().await?.ok_or(HandshakeError::Gone)
}

fn unexpected(expected: &str, found: &Frame) -> HandshakeError {
    let message = format!("protocol error: expected a {expected} frame in the handshake, got {}", found.kind_name());
    SessionRefusal::new(RefusalCode::NotAuthenticated, message).into()
}

fn check_hello(hello: &Hello) -> Result<(), SessionRefusal> {
    if hello.protocol != PROTOCOL_VERSION {
        let message = format!(
            "this node uses protocol version {PROTOCOL_VERSION}, but the gateway uses {}; run the same release on both",
            hello.protocol
        );
        return Err(SessionRefusal::new(RefusalCode::UnsupportedProtocol, message));
    }
    let lan = hello.lan.as_deref().unwrap_or_default();
    for (what, text, max) in [
        ("product key", hello.product_key.as_str(), PRODUCT_KEY_BYTES_MAX),
        ("agent", &hello.agent, AGENT_BYTES_MAX),
        ("LAN address", lan, LAN_ADDRESS_BYTES_MAX),
    ] {
        if text.len() > max {
            let message = format!("the {what} in the Hello frame has {} bytes, the limit is {max}", text.len());
            return Err(SessionRefusal::new(RefusalCode::BadFrame, message));
        }
    }
    Ok(())
}
