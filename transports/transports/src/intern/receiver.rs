//! The intern tables of a stream's receiving side.

use std::sync::Arc;

use twin_core::alarm::Alarm;
use twin_core::command::StateBody;
use twin_core::ids::TwinId;
use twin_core::msgpack::MalformedMsgpack;
use twin_core::numbers::{Seq, Stay};
use twin_core::path::Path;
use twin_core::provenance::Provenance;
use twin_core::report::{PackedReport, ReportError};

use super::size::{path_weight_bytes, twin_weight_bytes};
use crate::frames::batch::WireBody;
use crate::frames::incoming::{IncomingBatch, IncomingBody, IncomingMessage};
use crate::limits::{INTERNED_BYTES_MAX, INTERNED_PATHS_MAX, INTERNED_TWINS_MAX};

/// A batch used the intern tables incorrectly. This is a protocol violation, after which the stream is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InternError {
    /// Too many twin ids.
    #[error(
        "the gateway's message batch grows its stream's dictionary to {0} twin ids, the limit is {INTERNED_TWINS_MAX}; the gateway \
         must reset the dictionary first"
    )]
    TooManyTwins(usize),
    /// Too many paths.
    #[error(
        "the gateway's message batch grows its stream's dictionary to {0} property paths, the limit is {INTERNED_PATHS_MAX}; the \
         gateway must reset the dictionary first"
    )]
    TooManyPaths(usize),
    /// The interned ids and paths exceed the size limit.
    #[error(
        "the gateway's message batch grows its stream's dictionaries of ids and paths to {0} bytes, the limit is \
         {INTERNED_BYTES_MAX}; the gateway must reset them first"
    )]
    TooManyBytes(usize),
    /// An index is not in the table of twin ids.
    #[error(
        "twin id index {index} is out of range: the dictionary of the gateway's message stream has {known} entries"
    )]
    UnknownTwin {
        /// The index.
        index: u32,
        /// Entries in the table.
        known: usize,
    },
    /// An index is not in the table of paths.
    #[error("path index {index} is out of range: the dictionary of the gateway's message stream has {known} entries")]
    UnknownPath {
        /// The index.
        index: u32,
        /// Entries in the table.
        known: usize,
    },
    /// A report is malformed.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// The message's range of sequence numbers starts at 0, or overflows 64 bits.
    #[error("invalid sequence range {first} + {more}: sequence numbers must be from 1 to 2^64 - 1")]
    BadRange {
        /// The message's first sequence number.
        first: Seq,
        /// How many sequence numbers after `first` the message covers.
        more: u64,
    },
}

/// Body of a message that was received.
#[derive(Clone, Debug, PartialEq)]
pub enum ReceivedBody {
    /// A validated report.
    Report(PackedReport),
    /// Any other body of the twin-state class, or the marker for lost alarms.
    Other(StateBody),
    /// An alarm.
    Alarm(Box<Alarm>, Provenance),
}

impl From<StateBody> for ReceivedBody {
    fn from(body: StateBody) -> Self {
        Self::Other(body)
    }
}

/// A state message with its ids and paths resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceivedState {
    /// The twin.
    pub twin: TwinId,
    /// The `Stay` in which the message's sequence numbers were assigned.
    pub stay: Stay,
    /// The first sequence number that the message covers.
    pub first: Seq,
    /// The last sequence number that the message covers.
    pub last: Seq,
    /// The message's content.
    pub body: ReceivedBody,
}

/// The tables of one stream.
#[derive(Debug, Default)]
pub struct InternReceiver {
    twins: Vec<TwinId>,
    /// The table of paths, shared with the reports that refer to it.
    paths: Arc<[Path]>,
    weight_bytes: usize,
}

impl InternReceiver {
    /// Empty tables, for a new stream.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a batch's reset and additions. On an error nothing is added.
    pub fn add(&mut self, reset: bool, twins: Vec<TwinId>, paths: Vec<Path>) -> Result<(), InternError> {
        if reset {
            *self = Self::default();
        }
        if twins.is_empty() && paths.is_empty() {
            return Ok(());
        }

        let twin_count = self.twins.len() + twins.len();
        if twin_count > INTERNED_TWINS_MAX {
            return Err(InternError::TooManyTwins(twin_count));
        }
        let path_count = self.paths.len() + paths.len();
        if path_count > INTERNED_PATHS_MAX {
            return Err(InternError::TooManyPaths(path_count));
        }
        let weight_bytes = self.weight_bytes
            + twins.iter().map(twin_weight_bytes).sum::<usize>()
            + paths.iter().map(path_weight_bytes).sum::<usize>();
        if weight_bytes > INTERNED_BYTES_MAX {
            return Err(InternError::TooManyBytes(weight_bytes));
        }

        self.twins.extend(twins);
        if !paths.is_empty() {
            self.paths = self.paths.iter().cloned().chain(paths).collect();
        }
        self.weight_bytes = weight_bytes;
        Ok(())
    }

    /// Returns the twin id at `index`.
    pub fn twin(&self, index: u32) -> Result<&TwinId, InternError> {
        self.twins.get(index as usize).ok_or(InternError::UnknownTwin { index, known: self.twins.len() })
    }

    /// Returns the path at `index`.
    pub fn path(&self, index: u32) -> Result<&Path, InternError> {
        self.paths.get(index as usize).ok_or(InternError::UnknownPath { index, known: self.paths.len() })
    }

    /// Applies a batch's additions, and resolves its messages.
    pub fn receive(&mut self, batch: IncomingBatch) -> Result<Vec<ReceivedState>, InternError> {
        self.add(batch.reset, batch.twins, batch.paths)?;
        batch.messages.into_iter().map(|message| self.state(message)).collect()
    }

    fn state(&self, message: IncomingMessage) -> Result<ReceivedState, InternError> {
        let IncomingMessage { twin, stay, first, more, body, provenance } = message;
        let last = first.get().checked_add(more).filter(|_| first.get() > 0);
        let last = last.map(Seq::new).ok_or(InternError::BadRange { first, more })?;
        let body = match body {
            IncomingBody::Report(ops) => {
                ReceivedBody::Report(PackedReport::over(self.paths.clone(), ops)?.with_provenance(provenance))
            }
            IncomingBody::Other(WireBody::DesiredApplied(version)) => StateBody::DesiredApplied(version).into(),
            IncomingBody::Other(WireBody::DesiredRejected(path, version, reason)) => {
                StateBody::DesiredRejected { path: self.path(path)?.clone(), version, reason }.into()
            }
            IncomingBody::Other(WireBody::Lost) => StateBody::Lost.into(),
            IncomingBody::Other(WireBody::Alarm(alarm)) => ReceivedBody::Alarm(alarm, provenance),
            // Only a report whose map header or key is not in its shortest encoding gets here.
            IncomingBody::Other(WireBody::Report(_)) => {
                return Err(ReportError::from(MalformedMsgpack::Expected("a report in its shortest encoding")).into());
            }
        };
        Ok(ReceivedState { twin: self.twin(twin)?.clone(), stay, first, last, body })
    }
}
