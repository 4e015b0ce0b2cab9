//! A zero-copy MessagePack reader, so that reports can be checked and applied without building a tree.
//!
//! Nothing here allocates or recurses. Unreadable input gives a [`MalformedMsgpack`], never a panic.

/// Why bytes could not be read as the expected MessagePack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedMsgpack {
    /// The bytes end inside a value.
    #[error("the MessagePack data is truncated")]
    Truncated,
    /// An extension type or a reserved marker, neither of which is supported.
    #[error("cannot decode a frame or a stored twin: unsupported MessagePack marker {0:#04x}")]
    Marker(u8),
    /// Another kind of value was expected.
    #[error("{0} was expected")]
    Expected(&'static str),
    /// An integer that does not fit into an `i64`.
    #[error("integer {0} is beyond +-2^52, the supported range")]
    Integer(u64),
}

/// A MessagePack token: a scalar, or the header of an array or map.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MsgpackToken<'a> {
    /// `null`
    Null,
    /// `true`, `false`
    Bool(bool),
    /// An integer.
    Integer(i64),
    /// A float; not checked for being finite.
    Float(f64),
    /// A string; not checked for being UTF-8.
    Text(&'a [u8]),
    /// Binary data, such as an id. Never a value of a document.
    Binary(&'a [u8]),
    /// The header of an array with this many elements, which follow.
    Array(usize),
    /// The header of a map with this many pairs, which follow.
    Map(usize),
}

/// A cursor over MessagePack bytes. Copy it to look ahead.
#[derive(Clone, Copy, Debug)]
pub struct MsgpackReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

/// The encoded length of a scalar, indexed by its marker; 0 if the marker alone does not determine it. A lookup table
/// avoids branching on value types, which the CPU mispredicts.
const SCALAR_BYTES: [u8; 256] = {
    let mut table = [0; 256];
    let mut marker = 0;
    while marker < table.len() {
        table[marker] = match marker as u8 {
            0x00..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0..=0xff => 1,
            text @ 0xa0..=0xbf => 1 + (text & 0x1f),
            0xcc | 0xd0 => 2,
            0xcd | 0xd1 => 3,
            0xca | 0xce | 0xd2 => 5,
            0xcb | 0xcf | 0xd3 => 9,
            _ => 0,
        };
        marker += 1;
    }
    table
};

impl<'a> MsgpackReader<'a> {
    /// Creates a reader at the start of the bytes.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Bytes read so far.
    pub fn at(&self) -> usize {
        self.at
    }

    /// Bytes still to be read.
    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[self.at..]
    }

    /// Have all bytes been read?
    pub fn is_at_end(&self) -> bool {
        self.at == self.bytes.len()
    }

    /// Consumes `bytes` if the input continues with exactly these. Returns whether it did.
    #[inline]
    pub fn pass(&mut self, bytes: &[u8]) -> bool {
        let comes_next = self.bytes[self.at..].starts_with(bytes);
        if comes_next {
            self.at += bytes.len();
        }
        comes_next
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], MalformedMsgpack> {
        let end = self.at.checked_add(length).ok_or(MalformedMsgpack::Truncated)?;
        let taken = self.bytes.get(self.at..end).ok_or(MalformedMsgpack::Truncated)?;
        self.at = end;
        Ok(taken)
    }

    fn uint<const N: usize>(&mut self) -> Result<u64, MalformedMsgpack> {
        let mut wide = [0; 8];
        wide[8 - N..].copy_from_slice(self.take(N)?);
        Ok(u64::from_be_bytes(wide))
    }

    fn sint<const N: usize>(&mut self) -> Result<i64, MalformedMsgpack> {
        let unused = 64 - 8 * N as u32;
        Ok((self.uint::<N>()?.cast_signed() << unused) >> unused)
    }

    fn length<const N: usize>(&mut self) -> Result<usize, MalformedMsgpack> {
        usize::try_from(self.uint::<N>()?).map_err(|_| MalformedMsgpack::Truncated)
    }

    /// Reads the next token.
    pub fn next_item(&mut self) -> Result<MsgpackToken<'a>, MalformedMsgpack> {
        let marker = *self.bytes.get(self.at).ok_or(MalformedMsgpack::Truncated)?;
        self.at += 1;
        Ok(match marker {
            0x00..=0x7f => MsgpackToken::Integer(i64::from(marker)),
            0xe0..=0xff => MsgpackToken::Integer(i64::from(marker.cast_signed())),
            0xa0..=0xbf => MsgpackToken::Text(self.take(usize::from(marker & 0x1f))?),
            0x90..=0x9f => MsgpackToken::Array(usize::from(marker & 0x0f)),
            0x80..=0x8f => MsgpackToken::Map(usize::from(marker & 0x0f)),
            0xc0 => MsgpackToken::Null,
            0xc2 => MsgpackToken::Bool(false),
            0xc3 => MsgpackToken::Bool(true),
            0xca => MsgpackToken::Float(f64::from(f32::from_bits(self.uint::<4>()? as u32))),
            0xcb => MsgpackToken::Float(f64::from_bits(self.uint::<8>()?)),
            0xcc => MsgpackToken::Integer(self.uint::<1>()?.cast_signed()),
            0xcd => MsgpackToken::Integer(self.uint::<2>()?.cast_signed()),
            0xce => MsgpackToken::Integer(self.uint::<4>()?.cast_signed()),
            0xcf => {
                let wide = self.uint::<8>()?;
                MsgpackToken::Integer(i64::try_from(wide).map_err(|_| MalformedMsgpack::Integer(wide))?)
            }
            0xd0 => MsgpackToken::Integer(self.sint::<1>()?),
            0xd1 => MsgpackToken::Integer(self.sint::<2>()?),
            0xd2 => MsgpackToken::Integer(self.sint::<4>()?),
            0xd3 => MsgpackToken::Integer(self.sint::<8>()?),
            0xd9 => self.length::<1>().and_then(|length| self.take(length)).map(MsgpackToken::Text)?,
            0xda => self.length::<2>().and_then(|length| self.take(length)).map(MsgpackToken::Text)?,
            0xdb => self.length::<4>().and_then(|length| self.take(length)).map(MsgpackToken::Text)?,
            0xc4 => self.length::<1>().and_then(|length| self.take(length)).map(MsgpackToken::Binary)?,
            0xc5 => self.length::<2>().and_then(|length| self.take(length)).map(MsgpackToken::Binary)?,
            0xc6 => self.length::<4>().and_then(|length| self.take(length)).map(MsgpackToken::Binary)?,
            0xdc => MsgpackToken::Array(self.length::<2>()?),
            0xdd => MsgpackToken::Array(self.length::<4>()?),
            0xde => MsgpackToken::Map(self.length::<2>()?),
            0xdf => MsgpackToken::Map(self.length::<4>()?),
            _ => return Err(MalformedMsgpack::Marker(marker)),
        })
    }

    /// Consumes and returns the next marker byte if the predicate `known` accepts it. This is the fast path for
    /// one-byte tokens and short strings.
    #[inline]
    fn short(&mut self, known: impl Fn(u8) -> bool) -> Option<u8> {
        let marker = self.bytes.get(self.at).copied().filter(|marker| known(*marker))?;
        self.at += 1;
        Some(marker)
    }

    /// Reads an array header, and returns the number of elements.
    #[inline]
    pub fn array(&mut self) -> Result<usize, MalformedMsgpack> {
        if let Some(marker) = self.short(|marker| marker & 0xf0 == 0x90) {
            return Ok(usize::from(marker & 0x0f));
        }
        match self.next_item()? {
            MsgpackToken::Array(elements) => Ok(elements),
            _ => Err(MalformedMsgpack::Expected("an array")),
        }
    }

    /// Reads a map header, and returns the number of pairs.
    #[inline]
    pub fn map(&mut self) -> Result<usize, MalformedMsgpack> {
        if let Some(marker) = self.short(|marker| marker & 0xf0 == 0x80) {
            return Ok(usize::from(marker & 0x0f));
        }
        match self.next_item()? {
            MsgpackToken::Map(pairs) => Ok(pairs),
            _ => Err(MalformedMsgpack::Expected("a map")),
        }
    }

    /// Reads a string, without checking that it is UTF-8.
    #[inline]
    pub fn text(&mut self) -> Result<&'a [u8], MalformedMsgpack> {
        if let Some(marker) = self.short(|marker| marker & 0xe0 == 0xa0) {
            return self.take(usize::from(marker & 0x1f));
        }
        match self.next_item()? {
            MsgpackToken::Text(text) => Ok(text),
            _ => Err(MalformedMsgpack::Expected("a string")),
        }
    }

    /// Reads a signed integer.
    #[inline]
    pub fn integer(&mut self) -> Result<i64, MalformedMsgpack> {
        match self.bytes[self.at..] {
            [marker @ ..0x80, ..] => {
                self.at += 1;
                return Ok(i64::from(marker));
            }
            [0xcc, value, ..] => {
                self.at += 2;
                return Ok(i64::from(value));
            }
            [0xcd, high, low, ..] => {
                self.at += 3;
                return Ok(i64::from(u16::from_be_bytes([high, low])));
            }
            _ => {}
        }
        match self.next_item()? {
            MsgpackToken::Integer(integer) => Ok(integer),
            _ => Err(MalformedMsgpack::Expected("an integer")),
        }
    }

    /// Reads a non-negative integer, in the full range of `u64`.
    #[inline]
    pub fn unsigned(&mut self) -> Result<u64, MalformedMsgpack> {
        if let Some(marker) = self.short(|marker| marker < 0x80) {
            return Ok(u64::from(marker));
        }
        match self.next_item() {
            Ok(MsgpackToken::Integer(integer)) => {
                u64::try_from(integer).map_err(|_| MalformedMsgpack::Expected("a non-negative integer"))
            }
            Err(MalformedMsgpack::Integer(wide)) => Ok(wide),
            Ok(_) => Err(MalformedMsgpack::Expected("a non-negative integer")),
            Err(error) => Err(error),
        }
    }

    /// Reads a boolean.
    pub fn bool(&mut self) -> Result<bool, MalformedMsgpack> {
        match self.next_item()? {
            MsgpackToken::Bool(bool) => Ok(bool),
            _ => Err(MalformedMsgpack::Expected("true or false")),
        }
    }

    /// The encoded length of the scalar at an offset, if its first two bytes determine it, as they nearly always do.
    #[inline]
    fn scalar_bytes(&self, at: usize) -> Option<usize> {
        let marker = *self.bytes.get(at)?;
        match SCALAR_BYTES[usize::from(marker)] {
            0 if marker == 0xd9 => Some(2 + self.bytes.get(at + 1).map_or(0, |length| usize::from(*length))),
            0 => None,
            length => Some(usize::from(length)),
        }
    }

    /// The encoded length of the next value, if it is an array of two scalars, which is the stored form of a leaf and
    /// its stamp.
    #[inline]
    fn pair_bytes(&self) -> Option<usize> {
        self.bytes.get(self.at).filter(|marker| **marker == 0x92)?;
        let first = 1 + self.scalar_bytes(self.at + 1)?;
        Some(first + self.scalar_bytes(self.at + first)?)
    }

    /// Consumes one value, including everything nested in it, and returns its bytes.
    #[inline]
    pub fn raw(&mut self) -> Result<&'a [u8], MalformedMsgpack> {
        match self.scalar_bytes(self.at).or_else(|| self.pair_bytes()) {
            Some(length) => self.take(length),
            None => self.raw_walk(),
        }
    }

    fn raw_walk(&mut self) -> Result<&'a [u8], MalformedMsgpack> {
        let from = self.at;
        let mut left: usize = 1;
        while left > 0 {
            left -= 1;
            if let Some(length) = self.scalar_bytes(self.at) {
                self.take(length)?;
                continue;
            }
            let inside = match self.next_item() {
                Ok(MsgpackToken::Array(elements)) => elements,
                Ok(MsgpackToken::Map(pairs)) => pairs.checked_mul(2).ok_or(MalformedMsgpack::Truncated)?,
                Ok(_) | Err(MalformedMsgpack::Integer(_)) => 0,
                Err(error) => return Err(error),
            };
            left = left.checked_add(inside).ok_or(MalformedMsgpack::Truncated)?;
            // Each element takes at least one byte, so a larger declared length is refused without walking it.
            if left > self.bytes.len() - self.at {
                return Err(MalformedMsgpack::Truncated);
            }
        }
        Ok(&self.bytes[from..self.at])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse;
    use crate::value::Value;
    use proptest::prelude::*;

    #[test]
    fn integers_at_encoding_boundaries_are_decoded_correctly() {
        for integer in [0, 1, -1, 127, 128, -32, -33, 255, 256, -128, -129, 65_535, 65_536, -32_768, i64::MAX, i64::MIN]
        {
            let bytes = rmp_serde::to_vec(&integer).unwrap();
            assert_eq!(MsgpackReader::new(&bytes).next_item(), Ok(MsgpackToken::Integer(integer)), "{bytes:?}");
        }
        let wide = rmp_serde::to_vec(&u64::MAX).unwrap();
        assert_eq!(MsgpackReader::new(&wide).next_item(), Err(MalformedMsgpack::Integer(u64::MAX)));
        assert_eq!(MsgpackReader::new(&wide).unsigned(), Ok(u64::MAX));
    }

    #[test]
    fn raw_reads_one_whole_value_and_refuses_oversized_lengths() {
        let value = parse(br#"{"a": [1, {"b": "x"}, null], "c": -2.5, "d": {}}"#, "test").unwrap();
        let mut bytes = rmp_serde::to_vec(&value).unwrap();
        let length = bytes.len();
        bytes.push(0xc0);
        let mut reader = MsgpackReader::new(&bytes);
        assert_eq!(reader.raw().map(<[u8]>::len), Ok(length));
        assert_eq!(reader.next_item(), Ok(MsgpackToken::Null));
        assert!(reader.is_at_end());
        for claim in [[0xdd, 0xff, 0xff, 0xff, 0xff], [0xdf, 0xff, 0xff, 0xff, 0xff], [0xdb, 0xff, 0xff, 0xff, 0xff]] {
            assert_eq!(MsgpackReader::new(&claim).raw(), Err(MalformedMsgpack::Truncated));
        }
    }

    proptest! {
        #[test]
        fn raw_never_panics_and_accepts_every_value_that_serde_accepts(bytes: Vec<u8>) {
            let passed = MsgpackReader::new(&bytes).raw();
            let mut deserializer = rmp_serde::Deserializer::from_read_ref(&bytes);
            if serde::Deserialize::deserialize(&mut deserializer).map(|_: Value| ()).is_ok() {
                prop_assert!(passed.is_ok(), "{passed:?}");
            }
        }
    }
}
