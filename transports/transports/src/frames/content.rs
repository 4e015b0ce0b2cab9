//! Content delivery: the bodies of a gateway's [requests](super::feature) to the feature [`FEATURE_NAME`].
//!
//! Bodies are MessagePack with field names, so a later release may add fields that have a default.
//!
//! Content delivery uses feature requests because they need no new frame or stream class, and work over TCP and through
//! proxies. Pieces of a content therefore share the control stream with desired changes. The gateway limits the number
//! of pieces in flight, which bounds the delay of desired changes and keeps the queue in the site's router short.

use std::net::SocketAddr;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twin_core::content::ContentId;
use twin_core::ids::{GatewayName, TwinId};
use twin_core::refusal::Refusal;

/// The name of the node's feature.
pub const FEATURE_NAME: &str = "ContentDelivery";

/// A gateway's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryRequest {
    /// Reports the gateway's download state. Answered by a [`SitePlan`].
    Wants(GatewayWants),
    /// Requests a page of the content's chunk index, starting at the given chunk number. Answered by a `Result` of
    /// [`IndexPage`] or [`Denial`].
    Index(ContentClaim, u32),
    /// Requests a byte range of the content, given as offset and length, which must lie within one chunk. Answered by a
    /// `Result` of `Bytes` or [`Denial`].
    Piece(ContentClaim, u64, u32),
}

/// A requested content, and the twin that entitles the gateway to download it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentClaim {
    /// The content.
    pub content: ContentId,
    /// A twin that refers to the content, and thereby entitles the site to download it. If `None`, the node scans the
    /// site's twins for such a twin.
    pub twin: Option<TwinId>,
}

/// Why the node currently denies a gateway's request for a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denial {
    /// No twin of the site refers to the content, and no change is prefetching it to the site.
    NotNamed,
    /// The content has not been uploaded.
    Missing,
}

/// A part of a content's index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexPage {
    /// The content's size.
    pub size_bytes: u64,
    /// The concatenated SHA-256 hashes of consecutive chunks.
    pub hashes: Bytes,
    /// The content's signature file, if it has one.
    pub signature: Option<Bytes>,
}

/// A gateway's complete download state, which replaces the one that it reported before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayWants {
    /// The address of the gateway's HTTP server, or `None` if neighbours cannot copy from this gateway.
    pub address: Option<SocketAddr>,
    /// The unfinished downloads, the most urgent first.
    pub wants: Vec<Want>,
    /// Neighbours from which the gateway has recently failed to copy content.
    pub avoid: Vec<GatewayName>,
    /// The contents of [`SitePlan::prefetch`] that the gateway has downloaded completely.
    pub prefetched: Vec<ContentId>,
    /// Bytes copied from neighbours since the previous report.
    pub copied_bytes: u64,
}

/// An unfinished download.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    /// The content.
    pub content: ContentId,
    /// The length of the verified prefix of the file, in bytes.
    pub have_bytes: u64,
    /// Whether the gateway is only prefetching the content for a bulk change, before its devices need it. Such
    /// downloads have a lower priority.
    pub is_prefetch: bool,
    /// The transfer's state.
    pub state: WantState,
}

/// The state of a [`Want`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WantState {
    /// The gateway is waiting to be assigned a source, or is fetching from the node.
    Ready,
    /// The gateway copies from this neighbour.
    Copying(GatewayName),
    /// The content does not fit in the cache. Holds the number of free bytes.
    NoRoom(u64),
    /// The node has denied the request for the content.
    Denied(Denial),
    /// A disk operation failed on the gateway.
    DiskFailed,
}

/// The node's response to [`GatewayWants`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SitePlan {
    /// The assigned source for each download in the state [`WantState::Ready`].
    pub sources: Vec<(ContentId, ContentSource)>,
    /// The site's other gateways that serve contents.
    pub neighbours: Vec<(GatewayName, SocketAddr)>,
    /// Contents that the gateway should prefetch and keep in its cache.
    pub prefetch: Vec<ContentId>,
    /// Contents that the gateway should keep if it has already cached them.
    pub pinned: Vec<ContentId>,
}

/// The source from which a gateway downloads a content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContentSource {
    /// Download from the node: it is this gateway's turn to use the site's internet connection.
    Node,
    /// Copy from a neighbour that already has more bytes of the content than this gateway.
    Copy(GatewayName),
    /// Copy from a neighbour that is still fetching the content and is not yet ahead of this gateway.
    Follow(GatewayName),
    /// No source yet, for example because another download is using the site's internet connection, or downloads are
    /// paused.
    Wait,
}

/// Encodes a request or a response.
pub fn encode(body: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(body).unwrap_or_else(|error| unreachable!("a record always encodes: {error}")).into()
}

/// Decodes a request or a response.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    rmp_serde::from_slice(body)
        .map_err(|error| Refusal::Invalid { message: format!("invalid content message: {error}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_messages_round_trip() {
        let state = WantState::Copying(GatewayName::new("bs-1").unwrap());
        let want = Want { content: ContentId::new([1; 32]), have_bytes: 7, is_prefetch: false, state };
        let wants = GatewayWants { address: "127.0.0.1:8090".parse().ok(), wants: vec![want], ..Default::default() };
        let request = DeliveryRequest::Wants(wants);
        assert_eq!(decode::<DeliveryRequest>(&encode(&request)).unwrap(), request);
        for piece in [Ok(Bytes::from_static(b"abc")), Err(Denial::Missing)] {
            assert_eq!(decode::<Result<Bytes, Denial>>(&encode(&piece)).unwrap(), piece);
        }
        assert!(decode::<DeliveryRequest>(b"\xc1").is_err());
    }
}
