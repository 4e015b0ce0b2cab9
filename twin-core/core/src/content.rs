//! Contents: immutable files that are identified by their SHA-256.
//!
//! A twin refers to a content by any string that contains `content/<64 hex digits>`, including a URL. This module
//! computes no hashes.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::value::Value;

/// Size of a chunk, the unit of verification. Only a content's last chunk is shorter. Part of the stored and wire
/// formats.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// Maximum size of a content. The index of a content of this size takes 512 KiB, which fits into one frame.
pub const CONTENT_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// Maximum size of a signature file. A minisign signature has about 300 bytes.
pub const SIGNATURE_BYTES_MAX: usize = 1024;
/// The text before the hash in a string that names a content.
pub const NAME_PREFIX: &str = "content/";

const HASH_BYTES: usize = 32;

/// The SHA-256 of a content. Displayed as 64 lowercase hex digits, and serialized as that text in JSON and as 32 bytes
/// in MessagePack.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContentId([u8; HASH_BYTES]);

/// The error for a text that is not a valid [`ContentId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a content id is a SHA-256 of 64 hex digits")]
#[non_exhaustive]
pub struct InvalidContentId;

impl ContentId {
    /// The id of the content with this SHA-256.
    pub const fn new(sha256: [u8; 32]) -> Self {
        Self(sha256)
    }

    /// Creates an id from a SHA-256; `None` unless the slice has 32 bytes.
    pub fn from_slice(sha256: &[u8]) -> Option<Self> {
        sha256.try_into().ok().map(Self)
    }

    /// The SHA-256.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    fn from_hex(digits: &[u8]) -> Option<Self> {
        let digits: &[u8; 2 * HASH_BYTES] = digits.try_into().ok()?;
        let digit = |at: usize| char::from(digits[at]).to_digit(16);
        let mut sha256 = [0; HASH_BYTES];
        for (at, byte) in sha256.iter_mut().enumerate() {
            *byte = (digit(2 * at)? * 16 + digit(2 * at + 1)?) as u8;
        }
        Some(Self(sha256))
    }
}

impl FromStr for ContentId {
    type Err = InvalidContentId;

    fn from_str(text: &str) -> Result<Self, InvalidContentId> {
        Self::from_hex(text.as_bytes()).ok_or(InvalidContentId)
    }
}

impl fmt::Display for ContentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ContentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for ContentId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() { serializer.collect_str(self) } else { serializer.serialize_bytes(&self.0) }
    }
}

impl<'de> Deserialize<'de> for ContentId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Deserializing `Bytes` also accepts a string, so this handles both the binary and the hex form.
        let bytes = Bytes::deserialize(deserializer)?;
        Self::from_slice(&bytes).or_else(|| Self::from_hex(&bytes)).ok_or_else(|| D::Error::custom(InvalidContentId))
    }
}

/// A content's size and the SHA-256 of each of its chunks. Cheap to clone. Deserialization validates that the number of
/// hashes matches the size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "(u64, Bytes)", into = "(u64, Bytes)")]
pub struct ContentIndex {
    size_bytes: u64,
    hashes: Bytes,
}

/// The error for a size and hashes that do not form a valid [`ContentIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a content index needs one SHA-256 for each chunk, and a size of at most {CONTENT_BYTES_MAX} bytes")]
#[non_exhaustive]
pub struct InvalidContentIndex;

impl ContentIndex {
    /// Creates an index from the concatenated hashes of the chunks. An empty content has no chunks.
    pub fn new(size_bytes: u64, hashes: Bytes) -> Result<Self, InvalidContentIndex> {
        let is_valid = size_bytes <= CONTENT_BYTES_MAX && hashes.len() == chunk_count(size_bytes) as usize * HASH_BYTES;
        is_valid.then_some(Self { size_bytes, hashes }).ok_or(InvalidContentIndex)
    }

    /// The content's size.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// The number of chunks.
    pub fn chunks(&self) -> u32 {
        chunk_count(self.size_bytes)
    }

    /// The size of a chunk; 0 if `chunk` is past the last chunk.
    pub fn chunk_bytes(&self, chunk: u32) -> usize {
        self.size_bytes.saturating_sub(chunk_offset(chunk)).min(CHUNK_BYTES as u64) as usize
    }

    /// The SHA-256 of a chunk; `None` if `chunk` is past the last chunk.
    pub fn chunk_hash(&self, chunk: u32) -> Option<&[u8]> {
        self.hashes.chunks(HASH_BYTES).nth(chunk as usize)
    }

    /// The concatenated hashes of all chunks.
    pub fn hashes(&self) -> &Bytes {
        &self.hashes
    }
}

impl TryFrom<(u64, Bytes)> for ContentIndex {
    type Error = InvalidContentIndex;

    fn try_from((size_bytes, hashes): (u64, Bytes)) -> Result<Self, InvalidContentIndex> {
        Self::new(size_bytes, hashes)
    }
}

impl From<ContentIndex> for (u64, Bytes) {
    fn from(index: ContentIndex) -> Self {
        (index.size_bytes, index.hashes)
    }
}

/// The number of chunks in a content of `size_bytes`, which must not exceed [`CONTENT_BYTES_MAX`].
pub fn chunk_count(size_bytes: u64) -> u32 {
    size_bytes.div_ceil(CHUNK_BYTES as u64) as u32
}

/// The position of a chunk's first byte.
pub fn chunk_offset(chunk: u32) -> u64 {
    u64::from(chunk) * CHUNK_BYTES as u64
}

/// The ids of the contents that a string refers to, in order and including duplicates.
pub fn names_in(text: &str) -> impl Iterator<Item = ContentId> {
    names_in_bytes(text.as_bytes())
}

/// The ids of the contents that raw bytes refer to. Works on MessagePack and JSON encodings, in which such references
/// appear verbatim.
pub fn names_in_bytes(bytes: &[u8]) -> impl Iterator<Item = ContentId> {
    bytes
        .windows(NAME_PREFIX.len() + 2 * HASH_BYTES)
        .filter(|window| window[NAME_PREFIX.len() - 1] == b'/')
        .filter_map(|window| ContentId::from_hex(window.strip_prefix(NAME_PREFIX.as_bytes())?))
}

/// The contents that are named in the strings of a value, at any depth. Object keys are not searched.
pub fn names_in_value(value: &Value) -> BTreeSet<ContentId> {
    let mut names = BTreeSet::new();
    collect_from_value(value, &mut names);
    names
}

fn collect_from_value(value: &Value, names: &mut BTreeSet<ContentId>) {
    match value {
        Value::String(text) => names.extend(names_in(text)),
        Value::Array(items) => items.iter().for_each(|item| collect_from_value(item, names)),
        Value::Object(members) => members.values().for_each(|member| collect_from_value(member, names)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ContentId = ContentId::new([0xab; 32]);

    #[test]
    fn content_names_are_found_in_urls_arrays_and_messagepack() {
        let other = ContentId::new([1; 32]);
        let text = format!("http://lan/content/{ID}/a.mp4 content/{other}");
        assert_eq!(names_in(&text).collect::<Vec<_>>(), [ID, other]);
        assert_eq!(names_in(&format!("content/{}", &ID.to_string()[1..])).count(), 0);
        assert_eq!(names_in(&ID.to_string()).count(), 0);
        let value = Value::Array(vec![Value::Null, Value::from(text.as_str())]);
        assert_eq!(names_in_value(&value), BTreeSet::from([ID, other]));
        assert_eq!(names_in_bytes(&rmp_serde::to_vec(&value).unwrap()).count(), 2);
    }

    #[test]
    fn an_id_survives_text_json_and_messagepack() {
        assert_eq!("AB".repeat(32).parse(), Ok(ID));
        assert_eq!("+b".repeat(32).parse::<ContentId>(), Err(InvalidContentId));
        assert_eq!(serde_json::from_str::<ContentId>(&serde_json::to_string(&ID).unwrap()).unwrap(), ID);
        assert_eq!(rmp_serde::from_slice::<ContentId>(&rmp_serde::to_vec(&ID).unwrap()).unwrap(), ID);
    }

    #[test]
    fn an_index_has_one_hash_for_each_chunk() {
        let index = ContentIndex::new(CHUNK_BYTES as u64 + 1, vec![7; 64].into()).unwrap();
        assert_eq!([0, 1, 2].map(|chunk| index.chunk_bytes(chunk)), [CHUNK_BYTES, 1, 0]);
        assert_eq!((index.chunks(), index.chunk_hash(2)), (2, None));
        assert_eq!(rmp_serde::from_slice::<ContentIndex>(&rmp_serde::to_vec(&index).unwrap()).unwrap(), index);
        assert!(rmp_serde::from_slice::<ContentIndex>(&rmp_serde::to_vec(&(1_u64, Bytes::new())).unwrap()).is_err());
    }
}
