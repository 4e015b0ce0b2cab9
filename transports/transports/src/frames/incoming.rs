//! The node's decoder of a [`StateBatch`](super::batch::StateBatch). The fields that every message has are read without
//! serde, and reports stay encoded.

use bytes::Bytes;
use serde::Deserialize;
use twin_core::ids::TwinId;
use twin_core::msgpack::{MalformedMsgpack, MsgpackReader};
use twin_core::numbers::{Boot, Seq, Stay};
use twin_core::path::Path;
use twin_core::provenance::Provenance;
use twin_core::report::{PackedOps, ReportError};

use super::batch::WireBody;
use super::provenance::from_elements;
use super::record::{BadRecord, fields, skip};
use crate::codec::FrameError;
use crate::limits::BATCH_MESSAGES_MAX;

/// Kind of the frame, see [`Frame`](crate::codec::Frame).
pub(crate) const STATE_BATCH_KIND: u64 = 32;

/// A decoded batch whose intern table indexes are not yet resolved to twin ids and paths.
#[derive(Debug, PartialEq)]
pub struct IncomingBatch {
    /// The batch's number, see [`StateBatch::batch`](super::batch::StateBatch::batch).
    pub batch: u64,
    /// Whether to clear both intern tables before adding this batch's entries.
    pub reset: bool,
    /// Twin ids to append to the stream's intern table.
    pub twins: Vec<TwinId>,
    /// Paths to append to the stream's intern table.
    pub paths: Vec<Path>,
    /// The messages, at most [`BATCH_MESSAGES_MAX`].
    pub messages: Vec<IncomingMessage>,
    /// Trace context of the batch, if it is sampled (W3C traceparent).
    pub trace: Option<String>,
}

/// A state message as the node decodes it, see [`StateMessage`](super::batch::StateMessage).
#[derive(Debug, PartialEq)]
pub struct IncomingMessage {
    /// Index into the table of twin ids.
    pub twin: u32,
    /// The `Stay` in which the message's sequence numbers were assigned.
    pub stay: Stay,
    /// The first sequence number that the message covers.
    pub first: Seq,
    /// How many sequence numbers after `first` the message covers.
    pub more: u64,
    /// The message's content.
    pub body: IncomingBody,
    /// The message's age and origin.
    pub provenance: Provenance,
}

/// Body of a message.
#[derive(Debug, PartialEq)]
pub enum IncomingBody {
    /// A report: the array of operations in [`WireBody::Report`], still encoded.
    Report(PackedOps),
    /// A body of any other kind.
    Other(WireBody),
}

/// Decodes the body of a state batch frame, and also returns the number of bytes consumed.
pub(crate) fn read(body: &Bytes) -> Result<(IncomingBatch, usize), FrameError> {
    FrameBodyDecoder { bytes: body }
        .batch()
        .map_err(|wrong| FrameError::malformed(format!("invalid body of frame kind {STATE_BATCH_KIND}: {wrong}")))
}

#[derive(Debug, thiserror::Error)]
enum BatchDecodeError {
    #[error("{0}")]
    Malformed(#[from] MalformedMsgpack),
    #[error("{0}")]
    Serde(#[from] rmp_serde::decode::Error),
    #[error(transparent)]
    Record(#[from] BadRecord),
    #[error(transparent)]
    Report(#[from] ReportError),
    #[error("a batch from the gateway has {0} messages, the limit is {BATCH_MESSAGES_MAX}")]
    TooMany(usize),
}

struct FrameBodyDecoder<'a> {
    bytes: &'a Bytes,
}

impl<'a> FrameBodyDecoder<'a> {
    fn batch(&self) -> Result<(IncomingBatch, usize), BatchDecodeError> {
        let mut reader = MsgpackReader::new(self.bytes);
        let fields = fields(&mut reader, 5, "StateBatch")?;
        let batch = reader.unsigned()?;
        let reset = reader.bool()?;
        let twins = serde(&mut reader)?;
        let paths = serde(&mut reader)?;
        let count = reader.array()?;
        if count > BATCH_MESSAGES_MAX {
            return Err(BatchDecodeError::TooMany(count));
        }
        let mut messages = Vec::with_capacity(count);
        for _ in 0..count {
            messages.push(self.message(&mut reader)?);
        }
        let trace = if fields > 5 { serde(&mut reader)? } else { None };
        skip(&mut reader, fields.saturating_sub(6))?;
        Ok((IncomingBatch { batch, reset, twins, paths, messages, trace }, reader.at()))
    }

    fn message(&self, reader: &mut MsgpackReader<'a>) -> Result<IncomingMessage, BatchDecodeError> {
        let fields = fields(reader, 5, "StateMessage")?;
        let twin = read_u32(reader)?;
        if reader.array()? != 2 {
            return Err(MalformedMsgpack::Expected("a device attachment id [boot, counter]").into());
        }
        let stay = Stay { boot: Boot::new(reader.unsigned()?), counter: read_u32(reader)? };
        let first = Seq::new(reader.unsigned()?);
        let more = reader.unsigned()?;
        let body = self.body(reader)?;
        let mut elements = [0; 3];
        for element in elements.iter_mut().take(fields - 5) {
            *element = MsgpackReader::new(reader.raw()?).unsigned().unwrap_or(0);
        }
        skip(reader, fields.saturating_sub(5 + elements.len()))?;
        Ok(IncomingMessage { twin, stay, first, more, body, provenance: from_elements(elements) })
    }

    fn body(&self, reader: &mut MsgpackReader<'a>) -> Result<IncomingBody, BatchDecodeError> {
        if reader.pass(&[0x81, 0xa1, b'r']) {
            return Ok(IncomingBody::Report(PackedOps::read(reader, self.bytes)?));
        }
        Ok(IncomingBody::Other(serde(reader)?))
    }
}

/// Reads an unsigned integer that must fit 32 bits.
fn read_u32(reader: &mut MsgpackReader<'_>) -> Result<u32, MalformedMsgpack> {
    u32::try_from(reader.unsigned()?).map_err(|_| MalformedMsgpack::Expected("a 32-bit integer"))
}

fn serde<'a, T: Deserialize<'a>>(reader: &mut MsgpackReader<'a>) -> Result<T, BatchDecodeError> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(reader.raw()?);
    deserializer.set_max_depth(crate::limits::FRAME_DEPTH_MAX + 1);
    Ok(T::deserialize(&mut deserializer)?)
}
