//! A report in wire format: path operations that stay in the bytes of the frame in which they arrived.
//!
//! On the wire a report is an array of `[path, operation]`. `path` is an index into the stream's path table, and
//! `operation` is `{"s": leaf}` (set), `"d"` (remove) or `{"o": object}` (replace). A report is validated once on
//! arrival. Applying it needs no unpacking if it can be merged directly into the stored bytes.

use std::sync::Arc;

use bytes::Bytes;

use crate::limits::NESTING_MAX;
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};
use crate::op::Op;
use crate::path::Path;
use crate::provenance::Provenance;
use crate::value::Value;

/// Why bytes are not a valid report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReportError {
    /// The bytes do not have the form of a report.
    #[error("a report's operations cannot be read: {0}")]
    Malformed(#[from] MalformedMsgpack),
    /// A path index is not in the path table.
    #[error(
        "malformed report from the gateway: it refers to property number {index}, but has declared only {known} property names"
    )]
    UnknownPath {
        /// The unknown path index.
        index: u64,
        /// The number of entries in the path table.
        known: usize,
    },
    /// A string is not valid UTF-8.
    #[error("a report contains a string that is not UTF-8")]
    Utf8,
    /// A number is infinite or NaN.
    #[error("a reported number must be finite")]
    NotFinite,
    /// A value exceeds the nesting limit.
    #[error("a reported value nests deeper than {NESTING_MAX} levels")]
    Nesting,
}

/// A report's path operations in packed form. Cheap to clone, since the path table and the bytes are shared.
#[derive(Clone, Debug)]
pub struct PackedReport {
    paths: Arc<[Path]>,
    ops: Bytes,
    provenance: Provenance,
}

impl PartialEq for PackedReport {
    fn eq(&self, other: &Self) -> bool {
        self.unpack() == other.unpack()
    }
}

/// A report's validated operations, whose path indexes have not yet been checked against a path table.
#[derive(Clone, Debug, PartialEq)]
pub struct PackedOps {
    ops: Bytes,
    /// The highest path index that the operations use.
    highest: Option<u64>,
}

impl PackedOps {
    /// Reads the next report from `reader`, which must be reading `bytes`. The result shares the buffer of `bytes`.
    /// Checks that all strings are UTF-8, all numbers finite, and all values within the nesting limit. The document
    /// rules are not checked here.
    pub fn read(reader: &mut MsgpackReader<'_>, bytes: &Bytes) -> Result<Self, ReportError> {
        let from = reader.at();
        let mut highest = None;
        for _ in 0..reader.array()? {
            highest = highest.max(Some(path_index(reader)?));
            match raw_op(reader)? {
                RawOp::Set(value) | RawOp::Replace(value) if is_plain(value) => {}
                RawOp::Set(value) | RawOp::Replace(value) => check_value(&mut MsgpackReader::new(value), NESTING_MAX)?,
                RawOp::Remove => {}
            }
        }
        Ok(Self { ops: bytes.slice(from..reader.at()), highest })
    }
}

/// A bit set of the operations of a report that had an effect, by their indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EffectiveOps(u64);

impl EffectiveOps {
    /// Maximum number of operations that the bit set can represent.
    pub(crate) const OPS_MAX: usize = u64::BITS as usize;

    /// Returns true if no operation had an effect.
    pub fn is_none(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn add(&mut self, at: usize) {
        debug_assert!(at < Self::OPS_MAX, "longer reports are for the tree");
        self.0 |= 1 << at;
    }

    fn has(self, at: usize) -> bool {
        at < Self::OPS_MAX && self.0 & 1 << at != 0
    }

    fn count(self) -> usize {
        self.0.count_ones() as usize
    }
}

/// An operation whose value is borrowed, still encoded, from the report.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RawOp<'a> {
    Set(&'a [u8]),
    Remove,
    Replace(&'a [u8]),
}

impl PackedReport {
    /// Parses `ops` as exactly one report whose path indexes refer to `paths`. Validates it as [`PackedOps::read`]
    /// does.
    pub fn new(paths: Arc<[Path]>, ops: &Bytes) -> Result<Self, ReportError> {
        let mut reader = MsgpackReader::new(ops);
        let read = PackedOps::read(&mut reader, ops)?;
        if !reader.is_at_end() {
            return Err(MalformedMsgpack::Expected("the end of the report").into());
        }
        Self::over(paths, read)
    }

    /// Builds a report from operations and the path table that their indexes refer to.
    pub fn over(paths: Arc<[Path]>, PackedOps { ops, highest }: PackedOps) -> Result<Self, ReportError> {
        match highest {
            Some(index) if index >= paths.len() as u64 => Err(ReportError::UnknownPath { index, known: paths.len() }),
            _ => Ok(Self { paths, ops, provenance: Provenance::default() }),
        }
    }

    /// The report's age and origin.
    pub fn provenance(&self) -> Provenance {
        self.provenance
    }

    /// Sets the report's age and origin.
    #[must_use]
    pub fn with_provenance(self, provenance: Provenance) -> Self {
        Self { provenance, ..self }
    }

    /// The report with only those operations that `keep` accepts.
    #[must_use]
    pub fn filtered(&self, keep: impl FnMut(&Op) -> bool) -> Self {
        let mut ops = self.unpack();
        ops.retain(keep);
        Self::from(&ops[..]).with_provenance(self.provenance)
    }

    /// The report's encoded length as received, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.ops.len()
    }

    /// Decodes the operations.
    pub fn unpack(&self) -> Vec<Op> {
        let mut ops = Vec::new();
        let mut cursor = self.cursor();
        while let Some((path, op)) = cursor.next_op() {
            let path = path.clone();
            ops.push(match op {
                RawOp::Set(value) => Op::Set { path, value: decode(value) },
                RawOp::Remove => Op::Remove { path },
                RawOp::Replace(value) => Op::Replace { path, value: decode(value) },
            });
        }
        ops
    }

    /// Returns a report with only the effective operations, in order, and the default provenance. The result has its
    /// own buffer and path table, since sharing would keep the frame's much larger buffer and table in memory.
    #[must_use]
    pub fn only(&self, effective: EffectiveOps) -> Self {
        let mut paths = Vec::with_capacity(effective.count());
        let mut ops = Vec::with_capacity(self.ops.len());
        write_marker(rmp::encode::write_array_len(&mut ops, effective.count() as u32));
        let mut cursor = self.cursor();
        let mut at = 0;
        while let Some((path, op)) = cursor.next_op() {
            if effective.has(at) {
                write_op(&mut ops, paths.len() as u32, op);
                paths.push(path.clone());
            }
            at += 1;
        }
        // Drop the spare capacity: the effective operations may be a small part of the report.
        Self { paths: paths.into(), ops: ops.into_boxed_slice().into(), provenance: Provenance::default() }
    }

    /// The paths of the report's operations, in order.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        let mut cursor = self.cursor();
        std::iter::from_fn(move || Some(cursor.next_op()?.0))
    }

    /// Returns whether `is_wanted` accepts the top-level key of any path in the report's path table.
    pub(crate) fn may_write(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.paths.iter().any(|path| path.keys().first().is_some_and(|key| is_wanted(key)))
    }

    /// The number of paths in the report's table.
    #[cfg(test)]
    pub(crate) fn table_paths(&self) -> usize {
        self.paths.len()
    }

    pub(crate) fn cursor(&self) -> OpCursor<'_> {
        let mut reader = MsgpackReader::new(&self.ops);
        let left = reader.array().unwrap_or(0);
        OpCursor { paths: &self.paths, reader, left }
    }
}

impl From<&[Op]> for PackedReport {
    /// Packs the operations as a gateway would send them.
    fn from(ops: &[Op]) -> Self {
        let mut bytes = Vec::new();
        let wire: Vec<(u32, WireOp<'_>)> =
            ops.iter().enumerate().map(|(at, op)| (at as u32, WireOp::from(op))).collect();
        if let Err(error) = rmp_serde::encode::write(&mut bytes, &wire) {
            unreachable!("plain operations always encode to memory: {error}");
        }
        Self {
            paths: ops.iter().map(|op| op.path().clone()).collect(),
            ops: bytes.into(),
            provenance: Provenance::default(),
        }
    }
}

#[derive(serde::Serialize)]
enum WireOp<'a> {
    #[serde(rename = "s")]
    Set(&'a Value),
    #[serde(rename = "d")]
    Remove,
    #[serde(rename = "o")]
    Replace(&'a Value),
}

impl<'a> From<&'a Op> for WireOp<'a> {
    fn from(op: &'a Op) -> Self {
        match op {
            Op::Set { value, .. } => Self::Set(value),
            Op::Remove { .. } => Self::Remove,
            Op::Replace { value, .. } => Self::Replace(value),
        }
    }
}

/// An iterator over the operations of a validated report. Copy it to look ahead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpCursor<'a> {
    paths: &'a [Path],
    reader: MsgpackReader<'a>,
    left: usize,
}

impl<'a> OpCursor<'a> {
    #[inline]
    pub(crate) fn next_op(&mut self) -> Option<(&'a Path, RawOp<'a>)> {
        self.left = self.left.checked_sub(1)?;
        let path = self.paths.get(path_index(&mut self.reader).ok()? as usize)?;
        Some((path, raw_op(&mut self.reader).ok()?))
    }
}

/// Appends `[path, operation]`.
fn write_op(out: &mut Vec<u8>, path: u32, op: RawOp<'_>) {
    write_marker(rmp::encode::write_array_len(out, 2));
    write_marker(rmp::encode::write_uint(out, path.into()));
    let (kind, value) = match op {
        RawOp::Set(value) => (b's', value),
        RawOp::Replace(value) => (b'o', value),
        RawOp::Remove => return out.extend_from_slice(&[0xa1, b'd']),
    };
    out.extend_from_slice(&[0x81, 0xa1, kind]);
    out.extend_from_slice(value);
}

fn write_marker<T, E>(written: Result<T, E>) {
    debug_assert!(written.is_ok(), "a Vec takes every byte");
}

/// Reads the array header and the path index of `[path, operation]`.
#[inline]
fn path_index(reader: &mut MsgpackReader<'_>) -> Result<u64, MalformedMsgpack> {
    if reader.array()? != 2 {
        return Err(MalformedMsgpack::Expected("[path, operation]"));
    }
    reader.unsigned()
}

#[inline]
fn raw_op<'a>(reader: &mut MsgpackReader<'a>) -> Result<RawOp<'a>, MalformedMsgpack> {
    // Fast path: nearly all operations are sets.
    if reader.pass(&[0x81, 0xa1, b's']) {
        return Ok(RawOp::Set(reader.raw()?));
    }
    match reader.next_item()? {
        MsgpackToken::Text(b"d") => Ok(RawOp::Remove),
        MsgpackToken::Map(1) => match reader.text()? {
            b"s" => Ok(RawOp::Set(reader.raw()?)),
            b"o" => Ok(RawOp::Replace(reader.raw()?)),
            _ => Err(MalformedMsgpack::Expected("an operation")),
        },
        _ => Err(MalformedMsgpack::Expected("an operation")),
    }
}

/// Fast check: is this complete value a simple scalar that [`check_value`] would certainly accept?
#[inline]
fn is_plain(value: &[u8]) -> bool {
    match value {
        [..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0..] => true,
        // Finite: not all bits of the exponent are set.
        [0xcb, high, low, ..] => high & 0x7f != 0x7f || low & 0xf0 != 0xf0,
        [0xa0..=0xbf, text @ ..] => text.is_ascii(),
        _ => false,
    }
}

/// Checks that the next value is one that [`Value`]'s own decoder would accept.
fn check_value(reader: &mut MsgpackReader<'_>, levels: usize) -> Result<(), ReportError> {
    match reader.next_item()? {
        MsgpackToken::Null | MsgpackToken::Bool(_) | MsgpackToken::Integer(_) => Ok(()),
        MsgpackToken::Float(float) if float.is_finite() => Ok(()),
        MsgpackToken::Float(_) => Err(ReportError::NotFinite),
        MsgpackToken::Text(text) => check_text(text),
        MsgpackToken::Binary(_) => Err(MalformedMsgpack::Expected("a JSON value").into()),
        MsgpackToken::Array(elements) => {
            let levels = levels.checked_sub(1).ok_or(ReportError::Nesting)?;
            (0..elements).try_for_each(|_| check_value(reader, levels))
        }
        MsgpackToken::Map(pairs) => {
            let levels = levels.checked_sub(1).ok_or(ReportError::Nesting)?;
            (0..pairs).try_for_each(|_| {
                check_text(reader.text()?)?;
                check_value(reader, levels)
            })
        }
    }
}

fn check_text(text: &[u8]) -> Result<(), ReportError> {
    std::str::from_utf8(text).map(|_| ()).map_err(|_| ReportError::Utf8)
}

fn decode(value: &[u8]) -> Value {
    // The value was validated when the report arrived.
    rmp_serde::from_slice(value).unwrap_or_else(|error| unreachable!("a checked value always decodes: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse;

    fn paths(pointers: &[&str]) -> Arc<[Path]> {
        pointers.iter().map(|pointer| Path::from_pointer(pointer).unwrap()).collect()
    }

    #[test]
    fn a_packed_report_unpacks_to_the_same_operations() {
        let value = parse(br#"{"x": [1, null, "y"], "z": {}}"#, "test").unwrap();
        let ops = [
            Op::Set { path: Path::from_pointer("/b").unwrap(), value: Value::from(2.5) },
            Op::Remove { path: Path::from_pointer("/c/d").unwrap() },
            Op::Replace { path: Path::from_pointer("/a").unwrap(), value },
        ];
        let packed = PackedReport::from(&ops[..]);
        let checked = PackedReport::new(packed.paths.clone(), &packed.ops).unwrap();
        assert_eq!(checked.unpack(), ops);
    }

    #[test]
    fn a_report_reduced_to_its_effective_ops_has_no_spare_capacity() {
        let large = Value::from("x".repeat(60_000).as_str());
        let ops = [
            Op::Set { path: Path::from_pointer("/large").unwrap(), value: large },
            Op::Set { path: Path::from_pointer("/small").unwrap(), value: Value::from(7) },
        ];
        let mut small = EffectiveOps::default();
        small.add(1);
        let kept = PackedReport::from(&ops[..]).only(small);
        assert_eq!(kept.unpack(), ops[1..]);
        let (length, owned) = (kept.size_bytes(), kept.ops.try_into_mut().unwrap());
        assert_eq!(owned.capacity(), length);
    }

    #[test]
    fn malformed_reports_are_refused_on_arrival() {
        let check = |bytes: &[u8]| PackedReport::new(paths(&["/a"]), &Bytes::copy_from_slice(bytes)).map(|_| ());
        assert_eq!(check(&[0x91, 0x92, 0x00, 0x81, 0xa1, b's', 0x01]), Ok(()));
        assert_eq!(check(&[0x91, 0x92, 0x05, 0xa1, b'd']), Err(ReportError::UnknownPath { index: 5, known: 1 }));
        assert_eq!(check(&[0x91, 0x92, 0x00, 0x81, 0xa1, b's', 0xa1, 0xff]), Err(ReportError::Utf8));
        let nan = [&[0x91, 0x92, 0x00, 0x81, 0xa1, b's', 0xcb][..], &f64::NAN.to_be_bytes()].concat();
        assert_eq!(check(&nan), Err(ReportError::NotFinite));
        let deep = [&[0x91, 0x92, 0x00, 0x81, 0xa1, b's'][..], &[0x91; 65], &[0xc0]].concat();
        assert_eq!(check(&deep), Err(ReportError::Nesting));
        for wrong in [
            &[0x91, 0x92, 0x00, 0x81, 0xa1, b'q', 0x01][..],
            &[0x91, 0x92, 0x00, 0x01],
            &[0x91, 0x91, 0x00],
            &[0x90, 0x90],
        ] {
            assert!(matches!(check(wrong), Err(ReportError::Malformed(_))), "{wrong:?}");
        }
    }
}
