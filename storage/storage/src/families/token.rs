//! The rows of admin tokens in the directory (the cluster's metadata), with each token's scope, expiry and hash. The
//! token itself is never stored.
//!
//! Key: the token's name as text. Key format version 1.

use bytes::Bytes;
use twin_core::ids::TokenName;

use super::{Family, KeyError};

/// The key family that this module describes.
pub const FAMILY: Family = Family::Token;

/// The key of a token's row.
pub fn key(name: &TokenName) -> Bytes {
    Bytes::copy_from_slice(name.as_str().as_bytes())
}

/// The token that a row belongs to.
pub fn decode(key: &[u8]) -> Result<TokenName, KeyError> {
    TokenName::new(super::text(FAMILY, key)?).map_err(|why| KeyError::new(FAMILY, key, why))
}
