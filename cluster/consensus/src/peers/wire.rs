//! The format of frames between nodes: a four-byte big-endian length, then MessagePack.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use quinn::{RecvStream, SendStream};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twin_core::credentials::IssuedCertificate;
use twin_core::record;
use twin_storage::consensus::ReplicaId;

use crate::limits::{PEER_FRAME_BYTES_MAX, PEER_HEADER_BYTES_MAX};

/// A random id of the cluster, which changes with each restore and recovery.
pub type ClusterIncarnation = [u8; 16];

/// The header at the start of every stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerStreamHeader {
    pub(crate) life: ClusterIncarnation,
    pub(crate) group: u32,
    pub(crate) from: ReplicaId,
    pub(crate) to: ReplicaId,
    pub(crate) ask: PeerRequest,
}

impl PeerStreamHeader {
    /// Creates the header for a request whose target may belong to another cluster, or whose sender is not a member
    /// yet. The incarnation and the target replica are unknown, and left zero.
    pub fn to_unknown_node(from: ReplicaId, ask: PeerRequest) -> Self {
        Self { life: [0; 16], group: 0, from, to: 0, ask }
    }
}

/// The request that a stream carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Requests to append entries, and their results in the same order.
    Append,
    /// A vote request.
    Vote,
    /// Asks whether a vote would be granted.
    PreVote,
    /// Transfers the leadership to another replica.
    TransferLeader,
    /// A snapshot: its header, its chunks, and an empty chunk that marks the end.
    Snapshot,
    /// Asks for the current commit index. Each standby sends this once a second.
    ReadIndex {
        /// The sender is drained, and avoids leadership.
        is_drained: bool,
    },
    /// The sender's disk condition, sent to each other node once a second. There is no response.
    Condition(DiskCondition),
    /// A forwarded REST connection.
    Rest {
        /// The client's address, if known.
        client: Option<SocketAddr>,
    },
    /// The connection of a device that reached a standby.
    Device(DeviceConnectionInfo),
    /// An application-level request, such as a query about a cell, and its response.
    Question,
    /// Asks to join the cluster. The only request that is open to any peer.
    Join,
    /// Asks for the node's lineage and whether it leads. Any node with a certificate of the CA may ask, even one of
    /// another lineage.
    Presence,
    /// Asks for the highest committed index that the sender has acknowledged, as recorded by the receiver. The response
    /// is that index, or 0 if unknown.
    Acknowledged,
}

record! {
    /// The state of a node's disk. The active node checks a peer's disk before it hands over leadership to the peer, or
    /// relies on the peer as a voter.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct DiskCondition {
        /// Whether the disk has space for writes, and has had space for some time.
        pub has_room: bool,
        /// The recent peak of the median log write latency (write and fsync), in microseconds. `None` if the node has
        /// written too little to measure it.
        pub log_round_us: Option<u64> = None,
        /// Whether the disk has space at this moment. `None` if that is unknown.
        pub has_room_now: Option<bool> = None,
        /// True if a log write or its fsync has been running for so long that the disk may be hung.
        pub hangs: bool = false,
    }
}

impl DiskCondition {
    /// Whether the node's disk accepts writes at this moment.
    pub fn takes_writes(&self) -> bool {
        self.has_room_now.unwrap_or(self.has_room) && !self.hangs
    }

    /// The recent peak of the node's median log write latency (write and fsync), if known.
    pub fn log_round(&self) -> Option<Duration> {
        self.log_round_us.map(Duration::from_micros)
    }
}

/// Metadata of a device connection that a standby forwards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceConnectionInfo {
    /// The device's address.
    pub addr: SocketAddr,
    /// The SHA-256 of the client certificate's key, and the certificate's expiry in Unix milliseconds. The device has
    /// proven that it holds the key.
    pub certificate: Option<([u8; 32], Option<i64>)>,
    /// The protocol negotiated by ALPN.
    pub alpn: Option<Vec<u8>>,
    /// SHA-1 and SHA-256 of the client certificate.
    #[serde(default)]
    pub thumbprints: Option<([u8; 20], [u8; 32])>,
    /// The result of verifying the certificate against the CAs that admit groups of devices (`--group-ca`); `None` if
    /// there is no certificate or no such CA.
    #[serde(default)]
    pub issued: Option<IssuedCertificate>,
    /// The host name that the device asked for in TLS (SNI).
    #[serde(default)]
    pub server_name: Option<String>,
}

/// Encodes one frame, with its length.
pub(super) fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; 4];
    rmp_serde::encode::write(&mut frame, message).map_err(io::Error::other)?;
    let length = u32::try_from(frame.len() - 4).map_err(io::Error::other)?;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Writes one frame.
pub async fn write(stream: &mut SendStream, message: &impl Serialize) -> io::Result<()> {
    Ok(stream.write_all(&encode(message)?).await?)
}

/// Writes one frame with field names, so that any release can read the fields that it knows.
pub async fn write_named(stream: &mut SendStream, message: &impl Serialize) -> io::Result<()> {
    write_bytes(stream, &rmp_serde::to_vec_named(message).map_err(io::Error::other)?).await
}

/// Writes already encoded bytes as a frame.
pub async fn write_bytes(stream: &mut SendStream, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_all(&length.to_be_bytes()).await?;
    Ok(stream.write_all(bytes).await?)
}

/// Reads a frame's bytes; `None` at the end of the stream.
pub async fn read_bytes(stream: &mut RecvStream, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length).await {
        Ok(()) => {}
        Err(quinn::ReadExactError::FinishedEarly(0)) => return Ok(None),
        Err(error) => return Err(io::Error::other(error)),
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > bytes_max {
        let message = format!("peer frame of {length} bytes exceeds the limit of {bytes_max}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await.map_err(io::Error::other)?;
    Ok(Some(frame))
}

/// Reads one frame; `None` at the end of the stream.
pub async fn read<T: DeserializeOwned>(stream: &mut RecvStream) -> io::Result<Option<T>> {
    read_at_most(stream, PEER_FRAME_BYTES_MAX).await
}

/// Reads the frame that a stream begins with.
pub async fn read_header(stream: &mut RecvStream) -> io::Result<PeerStreamHeader> {
    read_at_most(stream, PEER_HEADER_BYTES_MAX).await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Reads one frame of at most `bytes_max` bytes; `None` at the end of the stream.
pub async fn read_at_most<T: DeserializeOwned>(stream: &mut RecvStream, bytes_max: usize) -> io::Result<Option<T>> {
    let frame = read_bytes(stream, bytes_max).await?;
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    frame.map(|frame| rmp_serde::from_slice(&frame).map_err(invalid)).transpose()
}

/// Runs `work` for a peer, but fails once the peer has stopped waiting for the response. `stopped` is
/// [`SendStream::stopped`] of the response's stream.
pub(super) async fn unless_abandoned(
    stopped: impl Future,
    work: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    tokio::select! {
        biased;
        done = work => done,
        _ = stopped => Err(io::ErrorKind::ConnectionAborted.into()),
    }
}
