//! The rows of nodes in the directory (the cluster's metadata), with each node's role and addresses.
//!
//! Key: the node's number, eight bytes, big-endian. Key format version 1.

use bytes::Bytes;

use super::{Family, KeyError};
use crate::consensus::NodeId;

/// The key family that this module describes.
pub const FAMILY: Family = Family::Node;

/// The key of a node's row.
pub fn key(node: NodeId) -> Bytes {
    Bytes::copy_from_slice(&node.get().to_be_bytes())
}

/// The node that a row belongs to.
pub fn decode(key: &[u8]) -> Result<NodeId, KeyError> {
    <[u8; 8]>::try_from(key)
        .map(|number| NodeId::new(u64::from_be_bytes(number)))
        .map_err(|_| KeyError::new(FAMILY, key, "expected an eight-byte node number"))
}
