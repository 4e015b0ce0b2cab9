//! Why a session is refused or ended. The codes must stay stable, because gateways act on them and metrics use them as
//! labels.

use std::time::Duration;

use crate::codec::FrameError;
use crate::frames::session::Refused;

macro_rules! codes {
    ($( $(#[$doc:meta])* $variant:ident = $number:literal, $code:literal, $retry:expr; )*) => {
        /// Stable code of a refusal.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum RefusalCode {
            $( $(#[$doc])* $variant, )*
        }

        impl RefusalCode {
            /// All codes, in a fixed order.
            pub const ALL: &'static [Self] = &[$( Self::$variant ),*];

            /// The code's text in the frame and in metrics.
            pub const fn as_str(self) -> &'static str {
                match self { $( Self::$variant => $code, )* }
            }

            /// The QUIC application error code with which the connection is closed after this refusal.
            pub const fn close_number(self) -> u32 {
                match self { $( Self::$variant => $number, )* }
            }

            /// Parses the code in a `Refused` frame. Returns `None` for an unknown code, such as a newer release may
            /// send.
            pub fn from_code(code: &str) -> Option<Self> {
                match code { $( $code => Some(Self::$variant), )* _ => None }
            }

            /// The delay after which a retry makes sense. `None`: a retry is useless until something changes on the
            /// gateway's side.
            pub const fn retry_after(self) -> Option<Duration> {
                match self { $( Self::$variant => $retry, )* }
            }
        }
    };
}

/// Short retry delay, for when another node may already be serving gateways.
const AT_ONCE: Option<Duration> = Some(Duration::from_millis(100));
const SOON: Option<Duration> = Some(Duration::from_secs(1));
const LATER: Option<Duration> = Some(Duration::from_secs(5));

codes! {
    /// Unknown gateway, wrong product key, wrong secret or wrong site. All share one code and one message, so that a
    /// client cannot learn which gateways exist.
    BadCredential = 0x100, "bad-credential", Some(Duration::from_secs(60));
    /// The backend does not allow the gateway to act for that site.
    OtherSite = 0x101, "other-site", None;
    /// The node does not support this protocol version.
    UnsupportedProtocol = 0x102, "unsupported-protocol", None;
    /// A frame violates the protocol.
    BadFrame = 0x103, "bad-frame", LATER;
    /// A frame longer than the limit.
    FrameTooLong = 0x104, "frame-too-long", LATER;
    /// The handshake took too long.
    HandshakeTimeout = 0x105, "handshake-timeout", SOON;
    /// The gateway sent an unexpected frame, or opened another stream, before the handshake was complete.
    NotAuthenticated = 0x106, "not-authenticated", LATER;
    /// The hello is stale: its boot number is lower than the outbox's committed boot number, or is equal with a
    /// different boot nonce, or its outbox was already replaced by another. The gateway must give its outbox a new id.
    StaleBoot = 0x107, "stale-boot", None;
    /// A newer session of the same gateway took over.
    Replaced = 0x108, "replaced", LATER;
    /// The credentials were revoked or rotated.
    Revoked = 0x109, "revoked", None;
    /// The node is shutting down.
    ShuttingDown = 0x10a, "shutting-down", SOON;
    /// The node has too many connections, or has exhausted another budget.
    Busy = 0x10b, "busy", LATER;
    /// The node cannot serve the site now (no leader, or leadership lost).
    Unavailable = 0x10c, "unavailable", AT_ONCE;
    /// An internal error on the node.
    Internal = 0x10d, "internal", LATER;
    /// Another gateway has a session with these credentials, and the site does not allow a second one.
    CredentialInUse = 0x10e, "credential-in-use", Some(Duration::from_secs(30));
    /// A batch arrived on a stream that had no credit left.
    CreditExceeded = 0x10f, "credit-exceeded", LATER;
    /// The hello asks for authentication by certificate, but the client presented none in TLS.
    CertificateMissing = 0x120, "certificate-missing", Some(Duration::from_secs(60));
    /// The certificate's key is not the one that is registered for this gateway, or there is no such gateway.
    CertificateUnknown = 0x121, "certificate-unknown", Some(Duration::from_secs(60));
    /// The certificate has expired.
    CertificateExpired = 0x122, "certificate-expired", Some(Duration::from_secs(60));
    /// The certificate or its chain is not acceptable: too large, not X.509, or with an unsupported type of key.
    BadCertificate = 0x123, "bad-certificate", Some(Duration::from_secs(60));
}

/// A refusal of a connection or a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", code.as_str())]
pub struct SessionRefusal {
    /// The reason for the refusal, as a code.
    pub code: RefusalCode,
    /// A human-readable explanation.
    pub message: String,
    /// The delay after which a retry makes sense. `None`: a retry is useless until something changes on the gateway's
    /// side.
    pub retry_after: Option<Duration>,
    /// The `host:port` of the node that serves gateways instead, if known.
    pub next: Option<String>,
}

impl SessionRefusal {
    /// Creates a refusal with the code's default retry delay.
    pub fn new(code: RefusalCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_after: code.retry_after(), next: None }
    }

    /// Creates the refusal for invalid credentials, whose message is the same for every cause.
    pub fn bad_credential() -> Self {
        Self::new(
            RefusalCode::BadCredential,
            "the site, name, product key or secret is wrong, or the gateway was revoked; ask an administrator for new credentials",
        )
    }

    /// Converts the refusal to its frame.
    pub fn to_frame(&self) -> Refused {
        Refused {
            code: self.code.as_str().to_owned(),
            message: self.message.clone(),
            retry_after_ms: self.retry_after.map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX)),
            next: self.next.clone(),
        }
    }

    /// Creates the refusal for a frame that could not be read. Returns `None` after an I/O error, since a failed link
    /// cannot carry a refusal.
    pub fn from_frame_error(error: &FrameError) -> Option<Self> {
        match error {
            FrameError::TooLong { .. } => Some(Self::new(RefusalCode::FrameTooLong, error.to_string())),
            FrameError::Truncated { .. } | FrameError::Malformed { .. } => {
                Some(Self::new(RefusalCode::BadFrame, error.to_string()))
            }
            FrameError::Io(_) => None,
        }
    }

    /// Extracts the refusal from the peer's connection close reason. Used when the `Refused` frame was not received.
    pub fn from_connection_error(error: &quinn::ConnectionError) -> Option<Self> {
        use quinn::ConnectionError::{ApplicationClosed, ConnectionClosed};
        let close = match error {
            ApplicationClosed(close) => close,
            // TLS refuses a certificate before any frame can be sent, so the reason arrives only in the connection
            // close.
            ConnectionClosed(close) if is_certificate_alert(close.error_code) => {
                let told = String::from_utf8_lossy(&close.reason);
                return Some(Self::new(
                    RefusalCode::BadCertificate,
                    format!("the node refused the certificate: {told}"),
                ));
            }
            _ => return None,
        };
        let code = RefusalCode::from_code(std::str::from_utf8(&close.reason).ok()?)?;
        Some(Self::new(code, "the node closed the connection"))
    }
}

/// TLS alerts about the peer's certificate: bad, unsupported, revoked, expired, unknown, unknown CA, and bad signature.
/// A bad signature means that the peer lacks the certificate's key, or that another CA signed the certificate (all
/// nodes' CAs have the same name, so it is not reported as an unknown CA).
pub(crate) const CERTIFICATE_ALERTS: [u8; 7] = [42, 43, 44, 45, 46, 48, 51];

/// The TLS alert that a server sends if it supports none of the client's ALPN protocols.
const NO_APPLICATION_PROTOCOL: u8 = 120;

/// Whether the code is the ALPN alert with which a standby refuses gateways, so that they try the next node.
pub(crate) fn is_standby_refusal(code: quinn::TransportErrorCode) -> bool {
    code == quinn::TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL)
}

/// Whether the code is a TLS alert that refuses a certificate.
pub(crate) fn is_certificate_alert(code: quinn::TransportErrorCode) -> bool {
    CERTIFICATE_ALERTS.iter().any(|alert| code == quinn::TransportErrorCode::crypto(*alert))
}
