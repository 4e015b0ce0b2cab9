//! Deserializes JSON in which an object may repeat a key. Keeping the last value would be a guess that can end an alarm.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};

use crate::patch::{Object, is_same};

/// The only member of the object that replaces a key's different values. It is plain JSON, because a node parses a
/// posted message again in the twin's cell.
const CONFLICT: &str = "$conflictingValues";

/// Returns whether the value stands for a key that the message has with different values.
pub(crate) fn is_conflict(value: &Value) -> bool {
    value.get(CONFLICT).is_some()
}

/// A JSON value in which the values of each repeated key are combined.
pub(crate) struct Combined(pub(crate) Value);

impl<'de> Deserialize<'de> for Combined {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(CombiningVisitor).map(Self)
    }
}

/// Adds a member. If the key exists, objects are merged, and other values that differ become a conflict.
fn add(object: &mut Object, key: String, value: Value) {
    match (object.get_mut(&key), value) {
        (None, value) => drop(object.insert(key, value)),
        (Some(Value::Object(earlier)), Value::Object(later)) => {
            for (key, value) in later {
                add(earlier, key, value);
            }
        }
        (Some(earlier), later) if is_same(earlier, &later) || is_conflict(earlier) => {}
        (Some(earlier), later) => *earlier = json!({CONFLICT: [earlier.take(), later]}),
    }
}

struct CombiningVisitor;

impl<'de> Visitor<'de> for CombiningVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).map(|item| item.map(|Combined(value)| value)).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut object = Object::new();
        while let Some((key, Combined(value))) = members.next_entry()? {
            add(&mut object, key, value);
        }
        Ok(object.into())
    }
}
