//! A message's content, and its encoding for both the outbox and the wire: a [`WireBody`] whose path indexes refer to
//! the outbox's dictionary, or an event's name followed by its payload. If the dictionary is full, a path is stored
//! inline as the array of its keys. Such a body must be translated before it is sent.
//!
//! [`WireBody`]: twin_transports::frames::batch::WireBody

use std::fmt;

use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use twin_core::alarm::Alarm;
use twin_core::command::StateBody;
use twin_core::numbers::Version;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::value::Value;
use twin_transports::codec::pack;
use twin_transports::frames::batch::WireOp;

use crate::outbox::dictionary::{DictionaryLengthNeeded, INLINE, PathDictionary};
use crate::outbox::format::Class;

/// The content of a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// A report, or an acknowledgement or rejection of desired state.
    State(StateBody),
    /// An event: name and payload.
    Event(String, Value),
    /// An alarm, or `None` as a placeholder for a lost alarm.
    Alarm(Option<Box<Alarm>>),
}

impl Body {
    /// The class of the body's message.
    pub(crate) fn class(&self) -> Class {
        match self {
            Self::Event(..) => Class::Event,
            Self::Alarm(_) => Class::Alarm,
            Self::State(_) => Class::State,
        }
    }
}

/// Appends the encoded body to `out`, and adds new paths to the dictionary.
pub(crate) fn encode_body(body: &Body, dictionary: &mut PathDictionary, out: &mut Vec<u8>) -> DictionaryLengthNeeded {
    let mut paths = PathInterner { dictionary, needed: 0 };
    match body {
        Body::State(StateBody::Report(ops)) => {
            report_head(out, ops.len());
            for op in ops {
                pack::array(out, 2);
                paths.put(op.path(), out);
                match op {
                    Op::Set { value, .. } => {
                        set_head(out);
                        pack::value(out, value);
                    }
                    Op::Remove { .. } => remove(out),
                    Op::Replace { value, .. } => {
                        pack::map(out, 1);
                        pack::text(out, "o");
                        pack::value(out, value);
                    }
                }
            }
        }
        Body::State(StateBody::DesiredApplied(version)) => {
            pack::map(out, 1);
            pack::text(out, "a");
            pack::uint(out, version.get());
        }
        Body::State(StateBody::DesiredRejected { path, version, reason }) => {
            pack::map(out, 1);
            pack::text(out, "x");
            pack::array(out, 3);
            paths.put(path, out);
            pack::uint(out, version.get());
            pack::text(out, reason);
        }
        Body::State(StateBody::Lost) | Body::Alarm(None) => pack::text(out, "l"),
        Body::Alarm(Some(alarm)) => {
            pack::map(out, 1);
            pack::text(out, "m");
            let written = rmp_serde::encode::write(out, alarm);
            debug_assert!(written.is_ok(), "a record always encodes");
        }
        Body::Event(name, payload) => {
            pack::text(out, name);
            pack::value(out, payload);
        }
    }
    paths.needed
}

/// Writes the header of a report's body. Its operations follow, each as `[path, operation]`.
pub(crate) fn report_head(out: &mut Vec<u8>, ops: usize) {
    pack::map(out, 1);
    pack::text(out, "r");
    pack::array(out, ops);
}

/// Writes the header of a set operation. The value follows.
pub(crate) fn set_head(out: &mut Vec<u8>) {
    pack::map(out, 1);
    pack::text(out, "s");
}

/// Writes a remove operation.
pub(crate) fn remove(out: &mut Vec<u8>) {
    pack::text(out, "d");
}

struct PathInterner<'a> {
    dictionary: &'a mut PathDictionary,
    needed: DictionaryLengthNeeded,
}

impl PathInterner<'_> {
    fn put(&mut self, path: &Path, out: &mut Vec<u8>) {
        if let Some(index) = self.dictionary.intern(path) {
            pack::uint(out, u64::from(index));
            self.needed = self.needed.max(index + 1);
        } else {
            inline_path(out, path);
            self.needed = INLINE;
        }
    }
}

/// Writes a path inline, instead of its dictionary index.
pub(crate) fn inline_path(out: &mut Vec<u8>, path: &Path) {
    pack::array(out, path.keys().len());
    for key in path.keys() {
        pack::text(out, key);
    }
}

/// A body that this release cannot read.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode the message body: {0}")]
pub(crate) struct BodyError(String);

/// Reads a body.
pub(crate) fn decode_body(class: Class, bytes: &[u8], dictionary: &PathDictionary) -> Result<Body, BodyError> {
    let wrong = |error: rmp_serde::decode::Error| BodyError(error.to_string());
    let mut reader = rmp_serde::Deserializer::from_read_ref(bytes);
    match class {
        Class::Event => {
            let name = String::deserialize(&mut reader).map_err(wrong)?;
            Ok(Body::Event(name, Value::deserialize(&mut reader).map_err(wrong)?))
        }
        Class::Alarm => match EncodedAlarmBody::deserialize(&mut reader).map_err(wrong)? {
            EncodedAlarmBody::Alarm(alarm) => Ok(Body::Alarm(Some(alarm))),
            EncodedAlarmBody::Lost => Ok(Body::Alarm(None)),
        },
        Class::State => {
            let kept = EncodedStateBody::deserialize(&mut reader).map_err(wrong)?;
            Ok(Body::State(kept.resolve(dictionary)?))
        }
    }
}

/// A path's dictionary index, or an inline path.
enum PathRef {
    Index(u32),
    Inline(Path),
}

impl PathRef {
    fn resolve(self, dictionary: &PathDictionary) -> Result<Path, BodyError> {
        match self {
            Self::Inline(path) => Ok(path),
            Self::Index(index) => dictionary.paths().get(index as usize).cloned().ok_or_else(|| {
                BodyError(format!(
                    "path index {index} is out of range: the dictionary has {} entries",
                    dictionary.paths().len()
                ))
            }),
        }
    }
}

impl<'de> Deserialize<'de> for PathRef {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct PathRefVisitor;
        impl<'de> Visitor<'de> for PathRefVisitor {
            type Value = PathRef;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a path index or an array of keys")
            }
            fn visit_u64<E: de::Error>(self, index: u64) -> Result<PathRef, E> {
                u32::try_from(index).map(PathRef::Index).map_err(|_| E::custom("the path index is too large"))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<PathRef, A::Error> {
                let mut keys: Vec<Box<str>> = Vec::new();
                while let Some(key) = seq.next_element()? {
                    keys.push(key);
                }
                Ok(PathRef::Inline(Path::from_keys(keys)))
            }
        }
        deserializer.deserialize_any(PathRefVisitor)
    }
}

#[derive(Deserialize)]
enum EncodedStateBody {
    #[serde(rename = "r")]
    Report(Vec<(PathRef, WireOp)>),
    #[serde(rename = "a")]
    DesiredApplied(Version),
    #[serde(rename = "x")]
    DesiredRejected(PathRef, Version, String),
    #[serde(rename = "l")]
    Lost,
}

#[derive(Deserialize)]
enum EncodedAlarmBody {
    #[serde(rename = "m")]
    Alarm(Box<Alarm>),
    #[serde(rename = "l")]
    Lost,
}

impl EncodedStateBody {
    fn resolve(self, dictionary: &PathDictionary) -> Result<StateBody, BodyError> {
        Ok(match self {
            Self::Report(ops) => StateBody::Report(
                ops.into_iter()
                    .map(|(path, op)| {
                        let path = path.resolve(dictionary)?;
                        Ok(match op {
                            WireOp::Set(value) => Op::Set { path, value },
                            WireOp::Remove => Op::Remove { path },
                            WireOp::Replace(value) => Op::Replace { path, value },
                        })
                    })
                    .collect::<Result<_, BodyError>>()?,
            ),
            Self::DesiredApplied(version) => StateBody::DesiredApplied(version),
            Self::DesiredRejected(path, version, reason) => {
                StateBody::DesiredRejected { path: path.resolve(dictionary)?, version, reason }
            }
            Self::Lost => StateBody::Lost,
        })
    }
}

/// A body as stored in a dead letter: self-contained, without dictionary indexes.
#[derive(Serialize)]
enum DeadLetterBodyRef<'a> {
    #[serde(rename = "r")]
    Report(&'a [Op]),
    #[serde(rename = "a")]
    DesiredApplied(Version),
    #[serde(rename = "x")]
    DesiredRejected(&'a Path, Version, &'a str),
    #[serde(rename = "l")]
    Lost,
    #[serde(rename = "e")]
    Event(&'a str, &'a Value),
    #[serde(rename = "m")]
    Alarm(&'a Alarm),
    #[serde(rename = "n")]
    AlarmLost,
}

/// A dead letter's body, as decoded.
#[derive(Deserialize)]
enum DeadLetterBody {
    #[serde(rename = "r")]
    Report(Vec<Op>),
    #[serde(rename = "a")]
    DesiredApplied(Version),
    #[serde(rename = "x")]
    DesiredRejected(Path, Version, String),
    #[serde(rename = "l")]
    Lost,
    #[serde(rename = "e")]
    Event(String, Value),
    #[serde(rename = "m")]
    Alarm(Box<Alarm>),
    #[serde(rename = "n")]
    AlarmLost,
}

impl Serialize for Body {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = match self {
            Self::State(StateBody::Report(ops)) => DeadLetterBodyRef::Report(ops),
            Self::State(StateBody::DesiredApplied(version)) => DeadLetterBodyRef::DesiredApplied(*version),
            Self::State(StateBody::DesiredRejected { path, version, reason }) => {
                DeadLetterBodyRef::DesiredRejected(path, *version, reason)
            }
            Self::State(StateBody::Lost) => DeadLetterBodyRef::Lost,
            Self::Event(name, payload) => DeadLetterBodyRef::Event(name, payload),
            Self::Alarm(Some(alarm)) => DeadLetterBodyRef::Alarm(alarm),
            Self::Alarm(None) => DeadLetterBodyRef::AlarmLost,
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Body {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match DeadLetterBody::deserialize(deserializer)? {
            DeadLetterBody::Report(ops) => Self::State(StateBody::Report(ops)),
            DeadLetterBody::DesiredApplied(version) => Self::State(StateBody::DesiredApplied(version)),
            DeadLetterBody::DesiredRejected(path, version, reason) => {
                Self::State(StateBody::DesiredRejected { path, version, reason })
            }
            DeadLetterBody::Lost => Self::State(StateBody::Lost),
            DeadLetterBody::Event(name, payload) => Self::Event(name, payload),
            DeadLetterBody::Alarm(alarm) => Self::Alarm(Some(alarm)),
            DeadLetterBody::AlarmLost => Self::Alarm(None),
        })
    }
}

#[cfg(test)]
mod tests {
    use twin_transports::frames::batch::WireBody;

    use super::*;

    fn bodies() -> Vec<Body> {
        let path = |key: &str| Path::from_keys(["a", key]);
        vec![
            Body::State(StateBody::Report(vec![
                Op::Set { path: path("x"), value: Value::from(3.5) },
                Op::Remove { path: path("y") },
                Op::Replace { path: path("x"), value: Value::Object([("k".into(), Value::from(1))].into()) },
            ])),
            Body::State(StateBody::Report(vec![])),
            Body::State(StateBody::DesiredApplied(Version::new(300))),
            Body::State(StateBody::DesiredRejected { path: path("z"), version: Version::new(1), reason: "no".into() }),
            Body::State(StateBody::Lost),
            Body::Event("opened".into(), Value::from("door")),
        ]
    }

    #[test]
    fn stored_body_equals_the_wire_body() {
        let mut dictionary = PathDictionary::load([]);
        let mut out = Vec::new();
        encode_body(&bodies()[0], &mut dictionary, &mut out);
        let wire: WireBody = rmp_serde::from_slice(&out).unwrap();
        assert_eq!(rmp_serde::to_vec(&wire).unwrap(), out);
        assert!(matches!(&wire, WireBody::Report(ops) if ops.iter().map(|(path, _)| *path).eq([0, 1, 0])), "{wire:?}");
    }

    #[test]
    fn bodies_round_trip_with_an_empty_and_a_full_dictionary() {
        let mut full = PathDictionary::load([]);
        while full.intern(&Path::from_keys([full.paths().len().to_string()])).is_some() {}
        for mut dictionary in [PathDictionary::load([]), full] {
            for body in bodies() {
                let mut out = Vec::new();
                let needed = encode_body(&body, &mut dictionary, &mut out);
                assert!(needed == INLINE || needed as usize <= dictionary.paths().len());
                assert_eq!(decode_body(body.class(), &out, &dictionary).unwrap(), body);
                assert!(decode_body(body.class(), &out[..out.len() - 1], &dictionary).is_err());
            }
        }
    }
}
