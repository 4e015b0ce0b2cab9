//! The commands sent through the FIFO to the log thread.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use openraft::storage::IOFlushed;
use tokio::sync::oneshot;

use super::group::GroupLog;
use crate::consensus::{LogId, TypeConfig};

/// The channel on which the log thread sends the result once a vote or truncation is durable.
pub(crate) type DurableReply = oneshot::Sender<Result<(), io::Error>>;

pub(crate) enum LogCommand {
    /// Appends encoded entries at their indexes. `seq` is the group's sequence number for this append.
    Append { group: Arc<GroupLog>, entries: Vec<(u64, Vec<u8>)>, bytes: u64, seq: u64, flushed: IOFlushed<TypeConfig> },
    /// Saves the group's encoded vote.
    Vote { group: Arc<GroupLog>, vote: Vec<u8>, reply: DurableReply },
    /// Removes all entries from this index on.
    Truncate { group: Arc<GroupLog>, from: u64, reply: DurableReply },
    /// Removes all entries up to and including the log id `upto`.
    Purge { group: Arc<GroupLog>, upto: LogId },
    /// Deletes the group's vote and entries.
    Drop { group: u32, reply: SyncSender<Result<(), io::Error>> },
    /// Writes all earlier commands, and stops the thread.
    Stop,
    /// Stops the thread at once, as a crash would.
    Abandon,
}

impl LogCommand {
    /// Whether a caller waits for this command to be durable, so that it must start a round.
    pub(super) fn forces_round(&self) -> bool {
        matches!(self, Self::Append { .. } | Self::Vote { .. } | Self::Truncate { .. } | Self::Drop { .. })
    }

    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Append { bytes, .. } => *bytes,
            _ => 0,
        }
    }

    /// Reports the result to the waiting caller.
    pub(super) fn complete(self, result: Result<(), io::Error>) {
        match self {
            Self::Append { group, seq, flushed, .. } => {
                if result.is_ok() {
                    group.flushed(seq);
                }
                flushed.io_completed(result);
            }
            // Ignore send errors: if the receiver was dropped, the caller has stopped waiting, but the write still
            // takes effect.
            Self::Vote { reply, .. } | Self::Truncate { reply, .. } => drop(reply.send(result)),
            Self::Drop { reply, .. } => drop(reply.send(result)),
            Self::Purge { .. } | Self::Stop | Self::Abandon => {}
        }
    }
}
