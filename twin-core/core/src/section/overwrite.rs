//! Merges a report into the stored form of a section in a single pass, producing the new stored bytes.

use smallvec::SmallVec;

use super::encode::STAMP_KEY;
use crate::limits::{DEPTH_MAX, INTEGER_MAX, STRING_BYTES_MAX};
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};
use crate::report::{EffectiveOps, OpCursor, PackedReport, RawOp};
use crate::value::Number;

/// The MessagePack marker of a stored leaf: an array of two elements, its timestamp and its value.
const LEAF_HEAD: u8 = 0x92;
/// Maximum number of operations in a report on this fast path, which searches them linearly. A longer report is applied
/// to the decoded tree.
const OVERWRITES_MAX: usize = EffectiveOps::OPS_MAX;

/// Appends the stored root object to `out`, with the report's values merged in. Changed values get a timestamp that is
/// `later_ms` milliseconds after the stored section's last change. Returns the effective operations. If there are none,
/// the appended bytes must be discarded.
pub(super) fn merge(
    root: &[u8],
    report: &PackedReport,
    later_ms: i64,
    out: &mut Vec<u8>,
) -> Result<EffectiveOps, InPlaceUpdateImpossible> {
    let mut merge = InPlaceMerge { ops: PendingOps::new(report.cursor())?, root, copied: 0, out: Some(out), later_ms };
    let mut stored = MsgpackReader::new(root);
    merge.object(&mut stored, 0, &[])?;
    merge.copy_upto(stored.at());
    if merge.ops.left > 0 {
        return Err(InPlaceUpdateImpossible);
    }
    Ok(merge.ops.effective)
}

/// The report cannot be merged into the stored bytes, typically because it does more than overwrite leaves with
/// scalars.
#[derive(Debug)]
pub(super) struct InPlaceUpdateImpossible;

impl From<MalformedMsgpack> for InPlaceUpdateImpossible {
    fn from(_: MalformedMsgpack) -> Self {
        Self
    }
}

/// A scalar that obeys the document rules and is encoded as this crate would encode it, so its bytes can be stored
/// unchanged.
#[derive(Clone, Copy, Debug)]
struct CanonicalScalar<'a>(&'a [u8]);

impl<'a> CanonicalScalar<'a> {
    /// Checks `raw`, which is one value of a validated report. Fails if the value is null or not a scalar, breaks a
    /// document rule, or is not in this crate's encoding. The report is then applied to the tree instead.
    fn read(raw: &'a [u8]) -> Result<Self, InPlaceUpdateImpossible> {
        let marker = raw.first().copied().unwrap_or(0xc1);
        let stands = match marker {
            // Small integers, booleans, short strings and 64-bit floats.
            0x00..=0x7f | 0xe0..=0xff | 0xc2 | 0xc3 | 0xa0..=0xbf | 0xcb => true,
            0xcc..=0xd3 => match MsgpackReader::new(raw).next_item()? {
                MsgpackToken::Integer(integer) => {
                    (-INTEGER_MAX..=INTEGER_MAX).contains(&integer)
                        && raw.len() == shortest_bytes(integer)
                        && (marker >= 0xd0) == (integer < 0)
                }
                _ => false,
            },
            0xd9 => raw.len() > 2 + 31,
            0xda => raw.len() > 3 + 255 && raw.len() <= 3 + STRING_BYTES_MAX,
            _ => false,
        };
        if stands { Ok(Self(raw)) } else { Err(InPlaceUpdateImpossible) }
    }

    /// Does the scalar equal a stored value? Numbers are compared by value.
    #[inline]
    fn equals(self, stored: &[u8]) -> Result<bool, InPlaceUpdateImpossible> {
        if self.0 == stored {
            return Ok(true);
        }
        // Fast path: most values that change are floats.
        if let (Some(new), Some(old)) = (float(self.0), float(stored)) {
            return Ok(new == old);
        }
        match (is_integer(self.0), is_integer(stored)) {
            // Both integers are in their shortest encoding, so different bytes mean different values.
            (true, true) => Ok(false),
            _ if !is_number(self.0) || !is_number(stored) => Ok(false),
            _ => self.equals_by_value(stored),
        }
    }

    /// Compares a float and another number by value.
    fn equals_by_value(self, stored: &[u8]) -> Result<bool, InPlaceUpdateImpossible> {
        let number = |item| match item {
            MsgpackToken::Integer(integer) => Some(Number::Integer(integer)),
            MsgpackToken::Float(float) => Some(Number::Float(float)),
            _ => None,
        };
        let a = number(MsgpackReader::new(self.0).next_item()?);
        let b = number(MsgpackReader::new(stored).next_item()?);
        Ok(a.is_some() && a == b)
    }
}

#[inline]
fn float(value: &[u8]) -> Option<Number> {
    let (0xcb, bytes) = value.split_first()? else { return None };
    Some(Number::Float(f64::from_be_bytes(bytes.try_into().ok()?)))
}

fn is_integer(value: &[u8]) -> bool {
    matches!(value.first(), Some(0x00..=0x7f | 0xe0..=0xff | 0xcc..=0xd3))
}

fn is_number(value: &[u8]) -> bool {
    is_integer(value) || matches!(value.first(), Some(0xca | 0xcb))
}

/// The length of an integer's shortest encoding. Non-negative integers use the unsigned encodings.
fn shortest_bytes(integer: i64) -> usize {
    match integer {
        -32..=0x7f => 1,
        -0x80..=0xff => 2,
        -0x8000..=0xffff => 3,
        -0x8000_0000..=0xffff_ffff => 5,
        _ => 9,
    }
}

/// A report's operations, and which of them have yet to be matched to a stored leaf.
#[derive(Clone)]
struct PendingOps<'a> {
    list: SmallVec<OverwriteOp<'a>, 16>,
    /// The number of operations not yet matched.
    left: usize,
    effective: EffectiveOps,
    /// The index at which the search for the next operation starts. Reports usually list their properties in the
    /// document's order, so the next match is probably here.
    hint: usize,
}

#[derive(Clone, Copy)]
struct OverwriteOp<'a> {
    keys: &'a [Box<str>],
    scalar: CanonicalScalar<'a>,
    done: bool,
}

impl<'a> PendingOps<'a> {
    fn new(mut cursor: OpCursor<'a>) -> Result<Self, InPlaceUpdateImpossible> {
        let mut list = SmallVec::new();
        while let Some((path, op)) = cursor.next_op() {
            match op {
                RawOp::Set(value) if path.keys().len() <= DEPTH_MAX && list.len() < OVERWRITES_MAX => {
                    list.push(OverwriteOp { keys: path.keys(), scalar: CanonicalScalar::read(value)?, done: false });
                }
                _ => return Err(InPlaceUpdateImpossible),
            }
        }
        Ok(Self { left: list.len(), list, effective: EffectiveOps::default(), hint: 0 })
    }

    /// Finds the operation, if any, that targets the member `key` of the object at path `trail`, or a property inside
    /// that member. Marks the operation as done if it sets the member itself.
    #[inline]
    fn take(&mut self, trail: &[&[u8]], key: &[u8]) -> MemberEffect<'a> {
        for at in (self.hint..self.list.len()).chain(0..self.hint.min(self.list.len())) {
            let op = &mut self.list[at];
            let Some(first) = op.keys.get(trail.len()) else { continue };
            if op.done || first.as_bytes() != key || !op.keys.iter().zip(trail).all(|(a, b)| a.as_bytes() == *b) {
                continue;
            }
            if op.keys.len() > trail.len() + 1 {
                return MemberEffect::ContainsTarget;
            }
            op.done = true;
            let scalar = op.scalar;
            self.left -= 1;
            self.hint = at + 1;
            return MemberEffect::SetTo(at, scalar);
        }
        MemberEffect::Nothing
    }
}

/// The effect of the report's operations on a member.
enum MemberEffect<'a> {
    Nothing,
    /// An operation targets a property nested inside the member.
    ContainsTarget,
    /// The operation at this index sets the member to this scalar.
    SetTo(usize, CanonicalScalar<'a>),
}

/// A single pass that merges a report into the stored object. The unchanged bytes between two changes are copied as one
/// block. Every timestamp is rewritten, since all are relative to the section's last change.
struct InPlaceMerge<'a, 'o> {
    ops: PendingOps<'a>,
    root: &'a [u8],
    /// The offset in `root` up to which the stored bytes have been copied or replaced.
    copied: usize,
    /// The output; `None` in a dry run that only checks whether anything changes.
    out: Option<&'o mut Vec<u8>>,
    /// The new section's time minus the stored section's, in milliseconds.
    later_ms: i64,
}

impl<'a> InPlaceMerge<'a, '_> {
    /// Copies the next object in `stored`, overwriting the leaves that the operations set. Returns whether any
    /// operation had an effect.
    fn object(
        &mut self,
        stored: &mut MsgpackReader<'a>,
        depth: usize,
        trail: &[&'a [u8]],
    ) -> Result<bool, InPlaceUpdateImpossible> {
        if depth > DEPTH_MAX {
            return Err(InPlaceUpdateImpossible);
        }

        let pairs = stored.map()?;
        if pairs == 0 || stored.text()? != STAMP_KEY.as_bytes() {
            return Err(InPlaceUpdateImpossible);
        }

        let age_at = stored.at();
        let age_ms = stored.integer()?;
        // An object's timestamp is stored before its members but depends on whether they change, so look ahead. The
        // root needs no look-ahead: if nothing changes, the output is discarded.
        let changes = depth == 0 || self.out.is_some() && self.would_change(*stored, pairs - 1, depth, trail)?;
        self.age(age_at, stored.at(), if changes { 0 } else { age_ms.wrapping_add(self.later_ms) });

        let mut changed = false;
        for _ in 1..pairs {
            let key = stored.text()?;
            changed |= self.member(stored, key, depth, trail)?;
        }
        Ok(changed)
    }

    #[inline]
    fn member(
        &mut self,
        stored: &mut MsgpackReader<'a>,
        key: &'a [u8],
        depth: usize,
        trail: &[&'a [u8]],
    ) -> Result<bool, InPlaceUpdateImpossible> {
        if !stored.pass(&[LEAF_HEAD]) {
            let mut below = trail.to_vec();
            below.push(key);
            return self.object(stored, depth + 1, &below);
        }

        let age_at = stored.at();
        let age_ms = stored.integer()?;
        let value_at = stored.at();
        let value = stored.raw()?;

        let change = match self.ops.take(trail, key) {
            MemberEffect::Nothing => None,
            MemberEffect::ContainsTarget => return Err(InPlaceUpdateImpossible),
            MemberEffect::SetTo(at, scalar) => (!scalar.equals(value)?).then_some((at, scalar)),
        };
        let Some((at, scalar)) = change else {
            self.age(age_at, value_at, age_ms.wrapping_add(self.later_ms));
            return Ok(false);
        };

        self.ops.effective.add(at);
        self.age(age_at, stored.at(), 0);
        if let Some(out) = &mut self.out {
            out.extend_from_slice(scalar.0);
        }
        Ok(true)
    }

    /// Returns whether any operation that targets this object would have an effect. Scans ahead without writing.
    fn would_change(
        &self,
        mut stored: MsgpackReader<'a>,
        members: usize,
        depth: usize,
        trail: &[&'a [u8]],
    ) -> Result<bool, InPlaceUpdateImpossible> {
        let mut ahead =
            InPlaceMerge { ops: self.ops.clone(), root: self.root, copied: 0, out: None, later_ms: self.later_ms };
        let mut changed = false;
        for _ in 0..members {
            let key = stored.text()?;
            changed |= ahead.member(&mut stored, key, depth, trail)?;
        }
        Ok(changed)
    }

    /// Copies the stored bytes from offset `copied` up to offset `at` to the output.
    #[inline]
    fn copy_upto(&mut self, at: usize) {
        if let Some(out) = &mut self.out {
            out.extend_from_slice(self.root.get(self.copied..at).unwrap_or_default());
        }
        self.copied = at;
    }

    /// Copies the stored bytes up to `from`, and writes the timestamp `age_ms` in place of the bytes `from..to`.
    #[inline]
    fn age(&mut self, from: usize, to: usize, age_ms: i64) {
        self.copy_upto(from);
        self.copied = to;
        let Some(out) = &mut self.out else { return };
        if let Ok(short @ 0..=0x7f) = u8::try_from(age_ms) {
            return out.push(short);
        }
        let written = rmp::encode::write_sint(*out, age_ms);
        debug_assert!(written.is_ok(), "a Vec takes every byte");
    }
}
