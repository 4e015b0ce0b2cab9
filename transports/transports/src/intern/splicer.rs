//! Builds batches from message bodies that are already encoded.
//!
//! A sender that stores messages for a long time keeps their bodies in wire format, and only copies them into a batch.
//! So a body's path indexes must mean the same on every stream. To ensure this, the sender has an append-only
//! dictionary of paths, and each stream's path table starts with a prefix of that dictionary, long enough for the
//! bodies sent so far. A body with paths that did not fit in the dictionary is re-encoded, and its paths are added to
//! the table after the whole dictionary ([`BatchEncoder::push_translated`]).

use std::collections::HashMap;

use bytes::BufMut;
use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::numbers::{Seq, Stay};
use twin_core::path::Path;
use twin_core::provenance::Provenance;

use super::size::{BATCH_BYTES, MESSAGE_BYTES, path_weight_bytes, twin_weight_bytes};
use crate::codec::pack;
use crate::frames::batch::{WireBody, WireOp};
use crate::frames::provenance::elements;
use crate::frames::session::StreamClass;
use crate::limits::{BATCH_MESSAGES_MAX, FRAME_BYTES_MAX, INTERNED_BYTES_MAX, INTERNED_PATHS_MAX, INTERNED_TWINS_MAX};

/// Why a message could not be added to the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// The batch is full: take it, send it, and push the message again.
    #[error("the batch is full: send it, then push the message again")]
    Full,
    /// The message exceeds the frame limit on its own.
    #[error("the message exceeds the frame limit of {FRAME_BYTES_MAX} bytes; split it")]
    TooLarge,
    /// `last` is before `first`, or `first` is 0.
    #[error("invalid sequence range: the first number must be at least 1 and no greater than the last")]
    BadRange,
}

/// A message's twin, stay and sequence numbers.
#[derive(Clone, Copy, Debug)]
pub struct BatchMessageStamp<'a> {
    /// The sender's own index for the twin. Indexes should be small and dense, and an index may be reused for another
    /// twin.
    pub slot: u32,
    /// The twin.
    pub twin: &'a TwinId,
    /// The `Stay` in which the message's sequence numbers were assigned. For an event, only its boot number is used.
    pub stay: Stay,
    /// The first sequence number that the message covers.
    pub first: Seq,
    /// The last sequence number that the message covers. For an event it equals `first`.
    pub last: Seq,
}

/// Builds the batches of one stream. Each stream needs a new encoder, since tables and batch numbers start over.
#[derive(Debug)]
pub struct BatchEncoder {
    class: StreamClass,
    sent: u64,
    count: usize,
    /// The batch's messages, encoded.
    messages: Vec<u8>,
    /// Each slot's twin, and its index in the stream's table.
    slots: Vec<Option<(TwinId, u32)>>,
    twins: usize,
    /// The number of leading dictionary paths that the stream's path table already contains.
    defined: usize,
    /// The paths that follow the dictionary's prefix in the stream's table, with their indexes. **Invariant:** the
    /// prefix cannot grow while this map is non-empty.
    extra: HashMap<Path, u32>,
    weight_bytes: usize,
    reset: bool,
    added_twins: Vec<TwinId>,
    added_paths: Vec<Path>,
    added_bytes: usize,
    /// See [`Self::set_provenance`].
    provenance: Provenance,
}

/// The table entries that must be added for a message.
struct InternAdditions {
    new_twin: bool,
    weight_bytes: usize,
}

impl BatchEncoder {
    /// Creates the encoder for a new stream of this class: [`StreamClass::State`], [`StreamClass::Alarms`] or
    /// [`StreamClass::Telemetry`].
    pub fn new(class: StreamClass) -> Self {
        Self {
            class,
            sent: 0,
            count: 0,
            messages: Vec::new(),
            slots: Vec::new(),
            twins: 0,
            defined: 0,
            extra: HashMap::new(),
            weight_bytes: 0,
            reset: false,
            added_twins: Vec::new(),
            added_paths: Vec::new(),
            added_bytes: 0,
            provenance: Provenance::default(),
        }
    }

    /// Sets the age and origin of messages pushed from now on. The default provenance takes no bytes on the wire.
    pub fn set_provenance(&mut self, provenance: Provenance) {
        self.provenance = provenance;
    }

    /// Messages in the batch so far.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether the batch has no messages yet.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a message with an encoded body: a [`WireBody`], or an event's name followed by its payload. `dictionary` is
    /// the prefix of the sender's dictionary that the body's indexes point into.
    pub fn push(&mut self, stamp: &BatchMessageStamp<'_>, body: &[u8], dictionary: &[Path]) -> Result<(), PushError> {
        check_range(stamp)?;
        let additions = self.make_room(stamp, dictionary, &[], MESSAGE_BYTES + body.len())?;
        self.add(stamp, dictionary, &additions);
        self.write(stamp, body);
        Ok(())
    }

    /// Adds a message whose body has paths that are not in the dictionary. `dictionary` must be the whole dictionary.
    pub fn push_translated(
        &mut self,
        stamp: &BatchMessageStamp<'_>,
        body: &StateBody,
        dictionary: &[Path],
    ) -> Result<(), PushError> {
        check_range(stamp)?;
        let paths = paths_of(body);
        // An upper bound: the largest index takes five bytes.
        let bytes = MESSAGE_BYTES + encoded(body, |_| u32::MAX).len();
        let additions = self.make_room(stamp, dictionary, &paths, bytes)?;
        self.add(stamp, dictionary, &additions);
        for path in paths {
            let next = (self.defined + self.extra.len()) as u32;
            if !self.extra.contains_key(path) {
                self.extra.insert(path.clone(), next);
                self.added_paths.push(path.clone());
            }
        }
        let body = encoded(body, |path| self.extra[path]);
        self.write(stamp, &body);
        Ok(())
    }

    /// Finishes the batch, or returns `None` if it has no messages. Acks identify the batch by its number, and refusals
    /// identify messages by the order in which they were pushed.
    pub fn take(&mut self, trace: Option<&str>) -> Option<EncodedBatch<'_>> {
        if self.count == 0 {
            return None;
        }
        self.sent += 1;
        Some(EncodedBatch { trace: trace.map(str::to_owned), encoder: self })
    }

    /// Checks that the message and its table entries fit, and returns those entries. If the tables are full and the
    /// batch is empty, resets the tables first.
    fn make_room(
        &mut self,
        stamp: &BatchMessageStamp<'_>,
        dictionary: &[Path],
        extra: &[&Path],
        bytes: usize,
    ) -> Result<InternAdditions, PushError> {
        if self.count == BATCH_MESSAGES_MAX {
            return Err(PushError::Full);
        }
        let mut additions = self.additions(stamp, dictionary, extra);
        if additions.is_none() && self.count == 0 && (self.twins > 0 || self.defined > 0 || !self.extra.is_empty()) {
            self.reset();
            additions = self.additions(stamp, dictionary, extra);
        }
        let fits = |additions: &InternAdditions| {
            BATCH_BYTES + self.messages.len() + bytes + self.added_bytes + additions.weight_bytes <= FRAME_BYTES_MAX
        };
        match additions {
            Some(additions) if fits(&additions) => Ok(additions),
            _ if self.count == 0 => Err(PushError::TooLarge),
            _ => Err(PushError::Full),
        }
    }

    /// Returns the table entries that must be added for a message, or `None` if they cannot be added without resetting
    /// the tables.
    fn additions(
        &self,
        stamp: &BatchMessageStamp<'_>,
        dictionary: &[Path],
        extra: &[&Path],
    ) -> Option<InternAdditions> {
        let new_twin =
            self.slots.get(stamp.slot as usize).and_then(Option::as_ref).is_none_or(|(twin, _)| twin != stamp.twin);
        let mut weight_bytes = if new_twin { twin_weight_bytes(stamp.twin) } else { 0 };
        let new_paths = dictionary.get(self.defined..).unwrap_or_default();
        if !new_paths.is_empty() && !self.extra.is_empty() {
            return None;
        }
        let new_extra: Vec<&&Path> = extra.iter().filter(|path| !self.extra.contains_key(**path)).collect();
        weight_bytes += new_paths.iter().map(path_weight_bytes).sum::<usize>();
        weight_bytes += new_extra.iter().map(|path| path_weight_bytes(path)).sum::<usize>();
        let paths = self.defined + self.extra.len() + new_paths.len() + new_extra.len();
        let fits = self.twins + usize::from(new_twin) <= INTERNED_TWINS_MAX
            && paths <= INTERNED_PATHS_MAX
            && self.weight_bytes + weight_bytes <= INTERNED_BYTES_MAX;
        fits.then_some(InternAdditions { new_twin, weight_bytes })
    }

    fn add(&mut self, stamp: &BatchMessageStamp<'_>, dictionary: &[Path], additions: &InternAdditions) {
        if additions.new_twin {
            let slot = stamp.slot as usize;
            if self.slots.len() <= slot {
                self.slots.resize(slot + 1, None);
            }
            self.slots[slot] = Some((stamp.twin.clone(), self.twins as u32));
            self.twins += 1;
            self.added_twins.push(stamp.twin.clone());
        }
        if let Some(new @ [_, ..]) = dictionary.get(self.defined..) {
            self.added_paths.extend_from_slice(new);
            self.defined = dictionary.len();
        }
        self.weight_bytes += additions.weight_bytes;
        self.added_bytes += additions.weight_bytes;
    }

    fn write(&mut self, stamp: &BatchMessageStamp<'_>, body: &[u8]) {
        let out = &mut self.messages;
        let elements = elements(self.provenance);
        let used = elements.iter().rposition(|element| *element != 0).map_or(0, |last| last + 1);
        pack::array(out, 5 + used);
        pack::uint(out, self.slots[stamp.slot as usize].as_ref().map_or(u64::MAX, |(_, index)| u64::from(*index)));
        if self.class == StreamClass::Telemetry {
            pack::uint(out, stamp.stay.boot.get());
            pack::uint(out, stamp.first.get());
        } else {
            pack::array(out, 2);
            pack::uint(out, stamp.stay.boot.get());
            pack::uint(out, u64::from(stamp.stay.counter));
            pack::uint(out, stamp.first.get());
            pack::uint(out, stamp.last.get() - stamp.first.get());
        }
        out.extend_from_slice(body);
        for element in &elements[..used] {
            pack::uint(out, *element);
        }
        self.count += 1;
    }

    /// Empties the tables, and flags the batch so that the receiver does the same. Allowed only while the batch is
    /// empty.
    fn reset(&mut self) {
        self.slots.clear();
        self.twins = 0;
        self.defined = 0;
        self.extra.clear();
        self.weight_bytes = 0;
        self.added_twins.clear();
        self.added_paths.clear();
        self.added_bytes = 0;
        self.reset = true;
    }
}

/// A batch that is ready to be written. Dropping it clears the encoder for the next batch.
#[derive(Debug)]
pub struct EncodedBatch<'a> {
    encoder: &'a mut BatchEncoder,
    trace: Option<String>,
}

impl EncodedBatch<'_> {
    /// The number of messages in the batch.
    pub fn len(&self) -> usize {
        self.encoder.count
    }

    /// Always `false`, since [`BatchEncoder::take`] returns no empty batch.
    pub fn is_empty(&self) -> bool {
        self.encoder.count == 0
    }

    /// The batch's number.
    pub fn number(&self) -> u64 {
        self.encoder.sent
    }

    /// Appends the frame's MessagePack encoding to `out`, for [`crate::codec::FrameWriter::put_encoded`].
    pub fn write(&self, out: &mut impl BufMut) {
        let encoder = &*self.encoder;
        let state = encoder.class != StreamClass::Telemetry;

        pack::array(out, 2);
        pack::uint(out, if state { 32 } else { 33 });
        pack::array(out, if state { 6 } else { 5 });
        pack::uint(out, encoder.sent);
        pack::boolean(out, encoder.reset);

        pack::array(out, encoder.added_twins.len());
        for twin in &encoder.added_twins {
            pack::text(out, twin.as_str());
        }

        if state {
            pack::array(out, encoder.added_paths.len());
            for path in &encoder.added_paths {
                pack::array(out, path.keys().len());
                for key in path.keys() {
                    pack::text(out, key);
                }
            }
        }

        pack::array(out, encoder.count);
        out.put_slice(&encoder.messages);

        match &self.trace {
            Some(trace) => pack::text(out, trace),
            None => pack::nil(out),
        }
    }
}

impl Drop for EncodedBatch<'_> {
    fn drop(&mut self) {
        let encoder = &mut *self.encoder;
        encoder.count = 0;
        encoder.messages.clear();
        if encoder.messages.capacity() > crate::limits::KEPT_BUFFER_BYTES * 2 {
            encoder.messages = Vec::new();
        }
        encoder.reset = false;
        encoder.added_twins.clear();
        encoder.added_paths.clear();
        encoder.added_bytes = 0;
    }
}

fn check_range(stamp: &BatchMessageStamp<'_>) -> Result<(), PushError> {
    if stamp.first.get() == 0 || stamp.last < stamp.first { Err(PushError::BadRange) } else { Ok(()) }
}

/// The distinct paths of a body.
fn paths_of(body: &StateBody) -> Vec<&Path> {
    let mut paths: Vec<&Path> = match body {
        StateBody::Report(ops) => ops.iter().map(twin_core::op::Op::path).collect(),
        StateBody::DesiredRejected { path, .. } => vec![path],
        StateBody::DesiredApplied(_) | StateBody::Lost => Vec::new(),
    };
    paths.sort_unstable();
    paths.dedup();
    paths
}

/// Encodes a body, with `index` giving each path's index.
fn encoded(body: &StateBody, index: impl Fn(&Path) -> u32) -> Vec<u8> {
    use twin_core::op::Op;
    let wire = match body {
        StateBody::Report(ops) => WireBody::Report(
            ops.iter()
                .map(|op| {
                    let wire = match op {
                        Op::Set { value, .. } => WireOp::Set(value.clone()),
                        Op::Remove { .. } => WireOp::Remove,
                        Op::Replace { value, .. } => WireOp::Replace(value.clone()),
                    };
                    (index(op.path()), wire)
                })
                .collect(),
        ),
        StateBody::DesiredApplied(version) => WireBody::DesiredApplied(*version),
        StateBody::DesiredRejected { path, version, reason } => {
            WireBody::DesiredRejected(index(path), *version, reason.clone())
        }
        StateBody::Lost => WireBody::Lost,
    };
    // Serializing our types into a `Vec` cannot fail.
    rmp_serde::to_vec(&wire).unwrap_or_else(|error| unreachable!("a body always encodes: {error}"))
}
