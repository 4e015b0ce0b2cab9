//! MessagePack for data that is encoded once and then only copied. Writes the same bytes as rmp-serde, but into a
//! [`BufMut`], which must have room for them, and so without a `Result` for each value.

use bytes::BufMut;
use rmp::encode;
use twin_core::value::{Number, Value};

const HAS_ROOM: &str = "the buffer has room";

/// Writes `nil`.
pub fn nil(out: &mut impl BufMut) {
    encode::write_nil(&mut out.writer()).expect(HAS_ROOM);
}

/// Writes a boolean.
pub fn boolean(out: &mut impl BufMut, value: bool) {
    encode::write_bool(&mut out.writer(), value).expect(HAS_ROOM);
}

/// Writes an unsigned integer in its shortest encoding.
#[inline]
pub fn uint(out: &mut impl BufMut, value: u64) {
    encode::write_uint(&mut out.writer(), value).expect(HAS_ROOM);
}

/// Writes a signed integer in its shortest encoding.
#[inline]
pub fn int(out: &mut impl BufMut, value: i64) {
    encode::write_sint(&mut out.writer(), value).expect(HAS_ROOM);
}

/// Writes a 64-bit float.
#[inline]
pub fn float(out: &mut impl BufMut, value: f64) {
    encode::write_f64(&mut out.writer(), value).expect(HAS_ROOM);
}

/// Writes a string.
#[inline]
pub fn text(out: &mut impl BufMut, text: &str) {
    encode::write_str(&mut out.writer(), text).expect(HAS_ROOM);
}

/// Writes a byte string.
#[inline]
pub fn binary(out: &mut impl BufMut, bytes: &[u8]) {
    encode::write_bin(&mut out.writer(), bytes).expect(HAS_ROOM);
}

/// Writes an array header. The caller then writes `length` elements.
#[inline]
pub fn array(out: &mut impl BufMut, length: usize) {
    encode::write_array_len(&mut out.writer(), length as u32).expect(HAS_ROOM);
}

/// Writes a map header. The caller then writes `length` pairs of key and value.
#[inline]
pub fn map(out: &mut impl BufMut, length: usize) {
    encode::write_map_len(&mut out.writer(), length as u32).expect(HAS_ROOM);
}

/// Writes any value.
pub fn value(out: &mut impl BufMut, value: &Value) {
    match value {
        Value::Null => nil(out),
        Value::Bool(value) => boolean(out, *value),
        Value::Number(Number::Integer(integer)) => int(out, *integer),
        Value::Number(Number::Float(value)) => float(out, *value),
        Value::String(value) => text(out, value),
        Value::Array(items) => {
            array(out, items.len());
            for item in items {
                self::value(out, item);
            }
        }
        Value::Object(members) => {
            map(out, members.len());
            for (key, member) in members {
                text(out, key);
                self::value(out, member);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_rmp_serde_byte_for_byte() {
        let mut integers = vec![0_i64, i64::MAX, i64::MIN];
        for shift in [5, 7, 8, 15, 16, 31, 32] {
            let power = 1_i64 << shift;
            integers.extend([power - 1, power, power + 1, -power + 1, -power, -power - 1]);
        }
        let mut values: Vec<Value> = integers.into_iter().map(Value::from).collect();
        values.extend([Value::Null, true.into(), false.into(), 0.1.into(), Value::empty_object()]);
        for length in [0, 15, 16, 31, 32, 255, 256, 65_535, 65_536] {
            values.push("x".repeat(length).as_str().into());
            values.push(Value::Array(vec![Value::Null; length]));
            values.push(Value::Object((0..length).map(|n| (n.to_string().into(), Value::Null)).collect()));
        }
        for sample in values {
            let mut out = Vec::new();
            value(&mut out, &sample);
            assert_eq!(out, rmp_serde::to_vec(&sample).unwrap());
        }
        for number in [0, 127, 128, 255, 256, 65_535, 65_536, u64::from(u32::MAX), u64::from(u32::MAX) + 1, u64::MAX] {
            let mut out = Vec::new();
            uint(&mut out, number);
            assert_eq!(out, rmp_serde::to_vec(&number).unwrap());
        }
    }
}
