//! Links: the connections that sessions run on.
//!
//! A [`Link`] opens and accepts streams, carries small unreliable messages, and can be closed. Sessions use only this
//! interface, on the node and on the gateway.
//!
//! One kind of link is a QUIC connection. The other runs over any byte stream, such as a TCP connection: TLS 1.3 with
//! the same checks and proofs, and [Yamux](https://github.com/hashicorp/yamux/blob/master/spec.md) inside it. Closing a
//! proxied link does not close the proxy's link.

mod byte_stream;
mod carrier;
mod closing;
mod halves;
mod multiplexed;
mod multiplexer;
mod over_tls;
mod own_stream;
mod stream_link;
mod tcp;

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use quinn::{Connection, ConnectionError, SendDatagramError, VarInt};
use rustls_pki_types::CertificateDer;
use twin_core::ids::{GatewayId, GatewayName};

pub(crate) use self::byte_stream::BoxedStream;
pub use self::byte_stream::ByteStream;
pub use self::carrier::{ProxyUplink, ProxyUplinkPermit};
pub use self::halves::{RecvStream, SendStream};
pub use self::over_tls::HandshakeFailure;
use self::over_tls::refusal_in;
use self::own_stream::LinkControlMessage;
pub use self::stream_link::StreamLink;
pub use self::tcp::set_tcp_options;
use crate::auth::{EXPORTER_BYTES, ExportError, export};
use crate::codec::{FrameError, FrameReader, FrameWriter};
use crate::frames::session::{Open, Refused, StreamClass};
use crate::limits::FRAME_BYTES_MAX;
use crate::refuse::SessionRefusal;

/// A link between a gateway and its node. Cheap to clone.
#[derive(Clone, Debug)]
pub enum Link {
    /// A QUIC connection.
    Quic(Connection),
    /// A link over a byte stream.
    Stream(StreamLink),
}

/// The route that a link takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkRoute {
    /// QUIC, from the gateway to its node.
    Direct,
    /// TCP, for networks that block QUIC.
    Tcp,
    /// Relayed over the link of the named gateway, which is in the same site.
    Via(GatewayName),
}

/// Why a link has ended.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LinkError {
    /// The peer refused or ended the session, with this reason.
    #[error("{}: {}", .0.code, .0.message)]
    Refused(Refused),
    /// The link failed, or one side closed it.
    #[error("{0}")]
    Lost(String),
}

impl From<ConnectionError> for LinkError {
    fn from(error: ConnectionError) -> Self {
        match SessionRefusal::from_connection_error(&error) {
            Some(refusal) => Self::Refused(refusal.to_frame()),
            None => Self::Lost(error.to_string()),
        }
    }
}

/// A link's statistics about the network path to the other side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PathStats {
    /// The smoothed round-trip time.
    pub round_trip: Duration,
    /// A counter that increases whenever data is sent.
    pub sent: u64,
    /// A counter that increases whenever data is received.
    pub received: u64,
    /// Packet counts; only a QUIC link has them.
    pub packets: Option<PacketCounts>,
}

/// The packet counts of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketCounts {
    /// Packets that were sent.
    pub sent: u64,
    /// Packets that were lost.
    pub lost: u64,
}

/// The close reason that a gateway sends to a stale leader, after the gateway has already reported to a newer leader of
/// its site.
const STALE_OWNER: &str = "stale owner";

/// QUIC priority of alarm streams. Higher priorities are sent first, and all other streams have 0.
const ALARM_PRIORITY: i32 = 1;

impl Link {
    /// Opens a stream of this class. Its `Open` frame is only buffered, and is sent with the first flush. Over QUIC, an
    /// alarm stream has priority over all other data that this side sends.
    pub async fn open(
        &self,
        class: StreamClass,
    ) -> Result<(FrameWriter<SendStream>, FrameReader<RecvStream>), LinkError> {
        let (send, recv) = match self {
            Self::Quic(connection) => {
                let (send, recv) = connection.open_bi().await?;
                if class == StreamClass::Alarms {
                    // Ignore the error: a closed stream also fails the first write.
                    drop(send.set_priority(ALARM_PRIORITY));
                }
                (SendStream::Quic(send), RecvStream::Quic(recv))
            }
            Self::Stream(link) => link.open().await?,
        };
        let mut writer = FrameWriter::new(send, FRAME_BYTES_MAX);
        writer.put(&Open { class }.into()).map_err(|error| LinkError::Lost(error.to_string()))?;
        Ok((writer, FrameReader::new(recv, FRAME_BYTES_MAX)))
    }

    /// Accepts the next stream that the peer opens. The stream's first frame declares its class.
    pub async fn accept(&self) -> Result<(SendStream, RecvStream), LinkError> {
        match self {
            Self::Quic(connection) => {
                let (send, recv) = connection.accept_bi().await?;
                Ok((SendStream::Quic(send), RecvStream::Quic(recv)))
            }
            Self::Stream(link) => link.accept().await,
        }
    }

    /// Finishes setting up the link after the welcome. Takes the control stream, and returns the reader and writer to
    /// use for it from now on. A link over a byte stream starts its multiplexer here, and cannot open further streams
    /// before then.
    pub async fn welcomed(
        &self,
        reader: FrameReader<RecvStream>,
        writer: FrameWriter<SendStream>,
    ) -> Result<(FrameReader<RecvStream>, FrameWriter<SendStream>), LinkError> {
        match self {
            Self::Quic(_) => Ok((reader, writer)),
            Self::Stream(link) => link.welcomed(reader, writer).await,
        }
    }

    /// Sends an unreliable message of at most [`DATAGRAM_BYTES_MAX`](crate::limits::DATAGRAM_BYTES_MAX) bytes. If the
    /// link is congested or cannot carry the message at all, the message is dropped without an error.
    pub fn send_message(&self, message: Bytes) -> Result<(), LinkError> {
        match self {
            Self::Quic(connection) => match connection.send_datagram(message) {
                Err(SendDatagramError::ConnectionLost(error)) => Err(error.into()),
                Ok(())
                | Err(
                    SendDatagramError::TooLarge | SendDatagramError::UnsupportedByPeer | SendDatagramError::Disabled,
                ) => Ok(()),
            },
            Self::Stream(link) => link.send_message(LinkControlMessage { bytes: message, is_answered: true }),
        }
    }

    /// Sends a message like `send_message`, for a caller that already knows that the path to the peer works. Over a
    /// byte stream no ping follows the message, and the next keep-alive is postponed. QUIC acknowledges every message
    /// anyway.
    pub fn send_unanswered(&self, message: Bytes) -> Result<(), LinkError> {
        match self {
            Self::Quic(_) => self.send_message(message),
            Self::Stream(link) => link.send_message(LinkControlMessage { bytes: message, is_answered: false }),
        }
    }

    /// Receives the next message. Messages that arrived before the link ended are still returned.
    pub async fn read_message(&self) -> Result<Bytes, LinkError> {
        match self {
            Self::Quic(connection) => Ok(connection.read_datagram().await?),
            Self::Stream(link) => link.read_message().await,
        }
    }

    /// Closes the link, but not a proxy's link that carries it. Data that was written but not yet sent may be lost.
    /// `reason` is human-readable.
    pub fn close(&self, reason: &str) {
        match self {
            Self::Quic(connection) => connection.close(VarInt::from_u32(0), reason.as_bytes()),
            Self::Stream(link) => link.close(None),
        }
    }

    /// Closes the link with a refusal, whose code reaches the gateway even if it never reads the `Refused` frame on the
    /// control stream.
    pub fn refuse(&self, refusal: &SessionRefusal) {
        match self {
            Self::Quic(connection) => {
                connection.close(VarInt::from_u32(refusal.code.close_number()), refusal.code.as_str().as_bytes());
            }
            Self::Stream(link) => link.close(Some(refusal.to_frame())),
        }
    }

    /// Closes a gateway's link to a stale leader: the gateway has already reported to a later leader of its site.
    pub fn close_as_stale(&self) {
        match self {
            Self::Quic(_) => self.close(STALE_OWNER),
            Self::Stream(link) => link.close(Some(Refused {
                code: STALE_OWNER.to_owned(),
                message: String::new(),
                retry_after_ms: None,
                next: None,
            })),
        }
    }

    /// Whether the gateway closed the link with [`Self::close_as_stale`].
    pub fn was_left_as_stale(&self) -> bool {
        match self {
            Self::Quic(connection) => {
                let reason = connection.close_reason();
                matches!(reason, Some(ConnectionError::ApplicationClosed(close)) if close.reason == STALE_OWNER.as_bytes())
            }
            Self::Stream(link) => {
                matches!(link.state().error(), Some(LinkError::Refused(refused)) if refused.code == STALE_OWNER)
            }
        }
    }

    /// Waits until the link has ended, and returns the reason.
    pub async fn closed(&self) -> LinkError {
        match self {
            Self::Quic(connection) => connection.closed().await.into(),
            Self::Stream(link) => link.closed().await,
        }
    }

    /// Returns why the link ended. Call it after one of the link's streams has ended unexpectedly, with that stream's
    /// `error` if it had one.
    pub async fn lost(&self, error: Option<FrameError>) -> LinkError {
        if let (Self::Stream(_), Some(FrameError::Io(error))) = (self, &error)
            && let Some(refused) = refusal_in(error)
        {
            return refused;
        }
        self.closed().await
    }

    /// Waits until a closed link has sent its remaining data. Returns at once for QUIC, where the endpoint sends that
    /// data.
    pub async fn gone(&self) {
        match self {
            Self::Quic(_) => {}
            Self::Stream(link) => link.gone().await,
        }
    }

    /// Why the link has ended; `None` while it is open.
    pub fn close_reason(&self) -> Option<LinkError> {
        match self {
            Self::Quic(connection) => connection.close_reason().map(Into::into),
            Self::Stream(link) => link.state().error(),
        }
    }

    /// The smoothed round-trip time.
    pub fn round_trip(&self) -> Duration {
        match self {
            Self::Quic(connection) => connection.rtt(),
            Self::Stream(link) => link.state().traffic.round_trip(),
        }
    }

    /// The statistics of the network path.
    pub fn path(&self) -> PathStats {
        match self {
            Self::Quic(connection) => {
                let stats = connection.stats();
                PathStats {
                    round_trip: stats.path.rtt,
                    sent: stats.udp_tx.datagrams,
                    received: stats.udp_rx.datagrams,
                    packets: Some(PacketCounts { sent: stats.path.sent_packets, lost: stats.path.lost_packets }),
                }
            }
            Self::Stream(link) => {
                let traffic = &link.state().traffic;
                let round_trip = traffic.round_trip();
                let sent = traffic.sent();
                let received = traffic.received();
                PathStats { round_trip, sent, received, packets: None }
            }
        }
    }

    /// The link's route, as the node sees it.
    pub fn way(&self) -> LinkRoute {
        match (self, self.carried_by()) {
            (Self::Quic(_), _) => LinkRoute::Direct,
            (Self::Stream(_), Some(gateway)) => LinkRoute::Via(gateway.name.clone()),
            (Self::Stream(_), None) => LinkRoute::Tcp,
        }
    }

    /// The gateway that relays this link, as the node sees it.
    pub(crate) fn carried_by(&self) -> Option<&GatewayId> {
        match self {
            Self::Quic(_) => None,
            Self::Stream(link) => link.peer().carrier.as_ref(),
        }
    }

    /// The other side's address.
    pub fn remote_address(&self) -> SocketAddr {
        match self {
            Self::Quic(connection) => connection.remote_address(),
            Self::Stream(link) => link.peer().address,
        }
    }

    /// The certificate that the peer presented, and whose key it has proven to hold.
    pub fn peer_certificate(&self) -> Option<CertificateDer<'static>> {
        match self {
            Self::Quic(connection) => {
                let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
                chain.into_iter().next()
            }
            Self::Stream(link) => link.peer().certificate.clone(),
        }
    }

    /// The channel binding of the link's TLS session: the same on both ends, different for every link.
    pub fn export(&self) -> Result<[u8; EXPORTER_BYTES], ExportError> {
        match self {
            Self::Quic(connection) => export(connection),
            Self::Stream(link) => Ok(link.peer().exporter),
        }
    }
}
