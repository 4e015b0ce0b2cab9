//! Validates a stored section without building its tree, since tens of thousands of cold twins are loaded per second.

use std::str;

use super::encode::STAMP_KEY;
use crate::limits::DEPTH_MAX;
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};

/// Is `[version, updated, root]` certain to decode as a `reported` tree? `false` is inconclusive: only decoding the
/// tree can tell.
pub(super) fn is_certainly_valid(stored: &[u8]) -> bool {
    let mut reader = MsgpackReader::new(stored);
    let head = reader.array().and_then(|parts| reader.unsigned().and(reader.integer()).map(|_| parts));
    head == Ok(3) && reader.map().is_ok_and(|pairs| object(&mut reader, pairs, 0).is_ok()) && reader.is_at_end()
}

struct ValidityUnknown;

impl From<MalformedMsgpack> for ValidityUnknown {
    fn from(_: MalformedMsgpack) -> Self {
        Self
    }
}

fn object(reader: &mut MsgpackReader<'_>, pairs: usize, depth: usize) -> Result<(), ValidityUnknown> {
    let mut has_stamp = false;
    for _ in 0..pairs {
        if key(reader)? == STAMP_KEY.as_bytes() {
            reader.integer()?;
            has_stamp = true;
            continue;
        }
        match reader.next_item()? {
            MsgpackToken::Map(pairs) if depth < DEPTH_MAX => object(reader, pairs, depth + 1)?,
            MsgpackToken::Array(2) => {
                reader.integer()?;
                value(reader, 0)?;
            }
            _ => return Err(ValidityUnknown),
        }
    }
    if has_stamp { Ok(()) } else { Err(ValidityUnknown) }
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
    use crate::section::Reported;

    fn stored(json: &str) -> Vec<u8> {
        let mut section = Reported::new(Version::new(1), WallTime::new(1000));
        let value = parse(json.as_bytes(), "test").unwrap();
        section.apply(vec![Op::Replace { path: Path::root(), value }], WallTime::new(5000)).unwrap();
        rmp_serde::to_vec(&section).unwrap()
    }

    const DOCUMENT: &str =
        r#"{"a": 1, "b": {"c": "ü", "d": {"e": true}}, "f": -2.5, "g": [1, [null, "x"], 3000000000], "h": {}}"#;

    #[test]
    fn stored_sections_pass_the_quick_check_and_incomplete_ones_fail() {
        for json in [DOCUMENT, "{}", r#"{"only": -70000}"#] {
            assert!(is_certainly_valid(&stored(json)), "{json}");
        }
        for wrong in [&b""[..], &[0x93, 1, 2, 0x80], &[0x93, 1, 2, 0x81, 0xa1, b'$'], &[0x92, 1, 2]] {
            assert!(!is_certainly_valid(wrong), "{wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn bytes_that_pass_the_quick_check_decode_as_a_tree(at: prop::sample::Index, byte: u8, cut: prop::sample::Index, is_cut: bool) {
            let mut bytes = stored(DOCUMENT);
            *at.get_mut(&mut bytes) = byte;
            if is_cut {
                bytes.truncate(cut.index(bytes.len()));
            }
            if is_certainly_valid(&bytes) {
                let read = rmp_serde::from_slice::<Reported>(&bytes);
                prop_assert!(read.is_ok(), "{read:?}");
            }
        }
    }
}
