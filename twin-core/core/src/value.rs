//! JSON values as twins hold them, and their comparison by value.

mod decode;

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::ser::{SerializeMap, SerializeSeq};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::limits::{INTEGER_MAX, NESTING_MAX};

pub use decode::DecodeError;

/// An object's members, in key order.
pub type Members = BTreeMap<Box<str>, Value>;

/// A JSON value. Serializes as a plain value in both JSON and MessagePack.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    /// `null`
    #[default]
    Null,
    /// `true`, `false`
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(Box<str>),
    /// An array.
    Array(Vec<Value>),
    /// An object.
    Object(Members),
}

/// A JSON number, kept as an integer or a float as it was written. Compared by value: 3 equals 3.0.
#[derive(Clone, Copy, Debug)]
pub enum Number {
    /// Written without fraction or exponent, and within `i64`.
    Integer(i64),
    /// Any other finite number.
    Float(f64),
}

impl PartialEq for Number {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Integer(a), Self::Integer(b)) => a == b,
            (Self::Float(a), Self::Float(b)) => a == b,
            // Documents hold integers within +-2^52 only, so the conversion is exact.
            (Self::Integer(i), Self::Float(f)) | (Self::Float(f), Self::Integer(i)) => *i as f64 == *f,
        }
    }
}

impl Value {
    /// An empty object.
    pub const fn empty_object() -> Self {
        Self::Object(Members::new())
    }

    /// The members, if the value is an object.
    pub fn as_object(&self) -> Option<&Members> {
        match self {
            Self::Object(members) => Some(members),
            _ => None,
        }
    }

    /// The text, if the value is a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// The member `key`, if the value is an object that has it.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.get(key)
    }

    /// The value at a path below this one.
    pub fn at(&self, path: &crate::path::Path) -> Option<&Self> {
        path.keys().iter().try_fold(self, |parent, key| parent.get(key))
    }

    /// The elements, if the value is an array.
    pub fn as_array(&self) -> Option<&[Self]> {
        match self {
            Self::Array(items) => Some(items),
            _ => None,
        }
    }

    /// The boolean, if the value is `true` or `false`.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(bool) => Some(*bool),
            _ => None,
        }
    }

    /// The number, if the value is a float or an integer.
    pub fn as_f64(&self) -> Option<f64> {
        match *self {
            Self::Number(Number::Integer(integer)) => Some(integer as f64),
            Self::Number(Number::Float(float)) => Some(float),
            _ => None,
        }
    }

    /// The number, if the value is an integer, or a whole float within +-2^52, such as `3.0`.
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            Self::Number(Number::Integer(integer)) => Some(integer),
            Self::Number(Number::Float(float)) if float.fract() == 0.0 && float.abs() <= INTEGER_MAX as f64 => {
                Some(float as i64)
            }
            _ => None,
        }
    }

    /// Approximate heap memory that the value owns, in bytes. An object that holds one small number takes a hundred
    /// times the size of its JSON.
    pub fn heap_bytes(&self) -> usize {
        /// The allocator's overhead per allocation.
        const ALLOCATION_OVERHEAD_BYTES: usize = 16;
        /// The capacity of a `BTreeMap` node. In a map with several nodes, each is at least half full.
        const NODE_MEMBERS: usize = 11;
        const NODE_BYTES: usize =
            ALLOCATION_OVERHEAD_BYTES + 16 + NODE_MEMBERS * (size_of::<Box<str>>() + size_of::<Value>());

        match self {
            Self::Null | Self::Bool(_) | Self::Number(_) => 0,
            Self::String(text) => ALLOCATION_OVERHEAD_BYTES + text.len(),
            Self::Array(items) => {
                ALLOCATION_OVERHEAD_BYTES
                    + items.capacity() * size_of::<Self>()
                    + items.iter().map(Self::heap_bytes).sum::<usize>()
            }
            Self::Object(members) => {
                let nodes = match members.len() {
                    0 => 0,
                    1..=NODE_MEMBERS => 1,
                    many => 1 + many / (NODE_MEMBERS / 2),
                };
                let below =
                    members.iter().map(|(key, member)| ALLOCATION_OVERHEAD_BYTES + key.len() + member.heap_bytes());
                nodes * NODE_BYTES + below.sum::<usize>()
            }
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.into())
    }
}

impl From<i64> for Value {
    fn from(integer: i64) -> Self {
        Self::Number(Number::Integer(integer))
    }
}

impl From<f64> for Value {
    fn from(float: f64) -> Self {
        Self::Number(Number::Float(float))
    }
}

impl From<bool> for Value {
    fn from(bool: bool) -> Self {
        Self::Bool(bool)
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(b) => serializer.serialize_bool(*b),
            Self::Number(Number::Integer(i)) => serializer.serialize_i64(*i),
            Self::Number(Number::Float(f)) => serializer.serialize_f64(*f),
            Self::String(s) => serializer.serialize_str(s),
            Self::Array(items) => {
                let mut seq = serializer.serialize_seq(Some(items.len()))?;
                for item in items {
                    seq.serialize_element(item)?;
                }
                seq.end()
            }
            Self::Object(members) => {
                let mut map = serializer.serialize_map(Some(members.len()))?;
                for (key, value) in members {
                    map.serialize_entry(key, value)?;
                }
                map.end()
            }
        }
    }
}

/// Deserializes a value that is nested `depth` levels inside another. Each byte of a frame can add a nesting level, so
/// the depth is bounded here to prevent a stack overflow.
#[derive(Clone, Copy)]
pub(crate) struct ValueVisitor {
    depth: usize,
    /// Whether a duplicate member is refused. Otherwise the last occurrence wins.
    is_strict: bool,
}

/// The strict reader's error message for a duplicate member.
pub(crate) const DUPLICATE_MEMBER: &str = "an object has a duplicate key";

impl ValueVisitor {
    /// The visitor for JSON from users and their programs, in which a duplicate member is an error.
    pub(crate) const STRICT: Self = Self { depth: 0, is_strict: true };

    fn below<E: de::Error>(self) -> Result<Self, E> {
        if self.depth >= NESTING_MAX {
            return Err(E::custom(format_args!("a value nests deeper than {NESTING_MAX} levels")));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

impl<'de> DeserializeSeed<'de> for ValueVisitor {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, v: bool) -> Result<Value, E> {
        Ok(Value::Bool(v))
    }

    fn visit_i64<E>(self, v: i64) -> Result<Value, E> {
        Ok(v.into())
    }

    fn visit_u64<E: de::Error>(self, v: u64) -> Result<Value, E> {
        i64::try_from(v).map(Value::from).map_err(|_| E::custom(format_args!("integer {v} is beyond +-2^52")))
    }

    fn visit_f64<E: de::Error>(self, v: f64) -> Result<Value, E> {
        if v.is_finite() { Ok(v.into()) } else { Err(E::custom("a number must be finite")) }
    }

    fn visit_str<E>(self, v: &str) -> Result<Value, E> {
        Ok(v.into())
    }

    fn visit_string<E>(self, v: String) -> Result<Value, E> {
        Ok(Value::String(v.into_boxed_str()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let below = self.below()?;
        // Do not preallocate from the size hint: a frame may claim any length.
        let mut items = Vec::new();
        while let Some(item) = seq.next_element_seed(below)? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let below = self.below()?;
        let mut members = Members::new();
        while let Some(key) = map.next_key::<Box<str>>()? {
            if members.insert(key, map.next_value_seed(below)?).is_some() && self.is_strict {
                return Err(de::Error::custom(DUPLICATE_MEMBER));
            }
        }
        Ok(Value::Object(members))
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor { depth: 0, is_strict: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deeply_nested_frame_is_refused_without_stack_overflow() {
        let nested = |depth: usize| {
            let mut bytes = vec![0x91; depth];
            bytes.push(0xc0);
            rmp_serde::from_slice::<Value>(&bytes)
        };
        assert!(nested(NESTING_MAX).is_ok());
        assert!(nested(NESTING_MAX + 1).unwrap_err().to_string().contains("nests deeper than 64"));
        assert!(nested(1_000_000).is_err());
    }

    #[test]
    fn a_huge_declared_length_is_refused_without_preallocation() {
        for bytes in
            [&[0xdd, 0xff, 0xff, 0xff, 0xff][..], &[0xdf, 0xff, 0xff, 0xff, 0xff], &[0xdb, 0xff, 0xff, 0xff, 0xff]]
        {
            assert!(rmp_serde::from_slice::<Value>(bytes).is_err());
        }
    }
}
