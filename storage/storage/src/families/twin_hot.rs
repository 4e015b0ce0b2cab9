//! A twin's hot row, normally the only row that a report writes. Holds the attachment, the reported section and the
//! current gateway's high-water mark.
//!
//! Key: the twin id as text. Key format version 1.

use bytes::Bytes;
use twin_core::ids::TwinId;

use super::{Family, KeyError};

/// The key family that this module describes.
pub const FAMILY: Family = Family::TwinHot;

/// The key of a twin's row.
pub fn key(twin: &TwinId) -> Bytes {
    Bytes::copy_from_slice(twin.as_str().as_bytes())
}

/// The twin that a row belongs to.
pub fn decode(key: &[u8]) -> Result<TwinId, KeyError> {
    super::twin_id(FAMILY, key)
}
