//! Validates a stored section without building its tree, since tens of thousands of cold twins are loaded per second.

use std::str;

use super::SectionKind;
use super::encode::STAMP_KEY;
use crate::limits::DEPTH_MAX;
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};

/// Returns true if `stored`, an encoded `[version, updated, root]`, is certain to decode as a section of this kind.
/// `false` is inconclusive: the caller must decode the tree to find out.
pub(crate) fn is_certainly_valid(stored: &[u8], kind: SectionKind) -> bool {
    let mut reader = MsgpackReader::new(stored);
    let head = reader.array().and_then(|parts| reader.unsigned().and(reader.integer()).map(|_| parts));
    head == Ok(3) && reader.map().is_ok_and(|pairs| object(&mut reader, kind, pairs, 0).is_ok()) && reader.is_at_end()
}

struct ValidityUnknown;

impl From<MalformedMsgpack> for ValidityUnknown {
    fn from(_: MalformedMsgpack) -> Self {
        Self
    }
}

fn object(
    reader: &mut MsgpackReader<'_>,
    kind: SectionKind,
    pairs: usize,
    depth: usize,
) -> Result<(), ValidityUnknown> {
    let mut has_stamp = false;
    for _ in 0..pairs {
        if key(reader)? == STAMP_KEY.as_bytes() {
            stamp(reader, kind, 3)?;
            has_stamp = true;
            continue;
        }
        match reader.next_item()? {
            MsgpackToken::Map(pairs) if depth < DEPTH_MAX => object(reader, kind, pairs, depth + 1)?,
            MsgpackToken::Array(2) => {
                stamp(reader, kind, 2)?;
                value(reader, 0)?;
            }
            _ => return Err(ValidityUnknown),
        }
    }
    if has_stamp { Ok(()) } else { Err(ValidityUnknown) }
}

/// Checks a tree node's metadata. In `desired`, the metadata is an array of integers, whose length must be `integers`.
fn stamp(reader: &mut MsgpackReader<'_>, kind: SectionKind, integers: usize) -> Result<(), ValidityUnknown> {
    match kind {
        SectionKind::Tags if matches!(reader.next_item()?, MsgpackToken::Null) => Ok(()),
        SectionKind::Reported => Ok(reader.integer().map(drop)?),
        SectionKind::Desired if reader.array()? == integers => {
            Ok((0..integers).try_for_each(|_| reader.integer().map(drop))?)
        }
        SectionKind::Tags | SectionKind::Desired => Err(ValidityUnknown),
    }
}

fn key<'a>(reader: &mut MsgpackReader<'a>) -> Result<&'a [u8], ValidityUnknown> {
    text(reader.text()?)
}

fn text(text: &[u8]) -> Result<&[u8], ValidityUnknown> {
    str::from_utf8(text).map(|_| text).map_err(|_| ValidityUnknown)
}

fn value(reader: &mut MsgpackReader<'_>, depth: usize) -> Result<(), ValidityUnknown> {
    match reader.next_item()? {
        MsgpackToken::Null | MsgpackToken::Bool(_) | MsgpackToken::Integer(_) => {}
        MsgpackToken::Float(float) if float.is_finite() => {}
        MsgpackToken::Text(found) => drop(text(found)?),
        MsgpackToken::Array(items) if depth < DEPTH_MAX => {
            for _ in 0..items {
                value(reader, depth + 1)?;
            }
        }
        MsgpackToken::Map(pairs) if depth < DEPTH_MAX => {
            for _ in 0..pairs {
                key(reader)?;
                value(reader, depth + 1)?;
            }
        }
        _ => return Err(ValidityUnknown),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::json::parse;
    use crate::numbers::{Version, WallTime};
    use crate::op::Op;
    use crate::path::Path;
    use crate::section::{NoMetadata, PropertyMetadata, Section, TimestampMetadata, Versioned};

    fn stored<S: PropertyMetadata>(json: &str) -> Vec<u8> {
        let mut section = Section::<S>::new(Version::new(1), WallTime::new(1000));
        let value = parse(json.as_bytes(), "test").unwrap();
        section.apply(vec![Op::Replace { path: Path::root(), value }], WallTime::new(5000)).unwrap();
        rmp_serde::to_vec(&section).unwrap()
    }

    const DOCUMENT: &str =
        r#"{"a": 1, "b": {"c": "ü", "d": {"e": true}}, "f": -2.5, "g": [1, [null, "x"], 3000000000], "h": {}}"#;

    fn passes<S: PropertyMetadata>(json: &str) -> bool {
        is_certainly_valid(&stored::<S>(json), S::KIND)
    }

    /// Corrupts one byte of a stored section, and optionally truncates it. Returns whether the quick check accepts
    /// bytes that fail to decode.
    fn misses_damage<S: PropertyMetadata>(at: prop::sample::Index, byte: u8, cut: Option<prop::sample::Index>) -> bool {
        let mut bytes = stored::<S>(DOCUMENT);
        *at.get_mut(&mut bytes) = byte;
        bytes.truncate(cut.map_or(bytes.len(), |cut| cut.index(bytes.len())));
        is_certainly_valid(&bytes, S::KIND) && rmp_serde::from_slice::<Section<S>>(&bytes).is_err()
    }

    #[test]
    fn stored_sections_pass_the_quick_check_and_incomplete_ones_fail() {
        for json in [DOCUMENT, "{}", r#"{"only": -70000}"#] {
            assert!(
                passes::<NoMetadata>(json) && passes::<Versioned>(json) && passes::<TimestampMetadata>(json),
                "{json}"
            );
        }
        for wrong in [&b""[..], &[0x93, 1, 2, 0x80], &[0x93, 1, 2, 0x81, 0xa1, b'$'], &[0x92, 1, 2]] {
            assert!(!is_certainly_valid(wrong, SectionKind::Reported), "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn bytes_that_pass_the_quick_check_decode_as_a_tree(at: prop::sample::Index, byte: u8, cut: Option<prop::sample::Index>) {
            prop_assert!(!misses_damage::<NoMetadata>(at, byte, cut));
            prop_assert!(!misses_damage::<Versioned>(at, byte, cut));
            prop_assert!(!misses_damage::<TimestampMetadata>(at, byte, cut));
        }
    }
}
