//! Reads the log entries after the last checkpoint, for the recovery that creates a new cluster from a node's disk.

use std::collections::VecDeque;
use std::io;

use openraft::EntryPayload;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use twin_core::numbers::CellId;

use crate::chain;
use crate::consensus::Entry;
use crate::entry::{ChainLink, EntryChange, RowChange};
use crate::log::LogReader;
use crate::state::ReadError;
use crate::storage::Storage;

/// Yields the rows of the entries after a group's last checkpoint. Includes uncommitted entries, since it is no longer
/// known which entries were replicated to a majority.
#[derive(Debug)]
pub struct LogTail {
    log: LogReader,
    /// Entries that have been read from the log but not yet returned.
    ready: VecDeque<Entry>,
    /// Indexes of the log entries that have not been read yet.
    left: std::ops::Range<u64>,
    chain: ChainLink,
}

/// Why the log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LogTailError {
    /// The state cannot be read, so the start of the tail is unknown.
    #[error(transparent)]
    State(#[from] ReadError),
    /// The log cannot be read.
    #[error("the log cannot be read: {0}")]
    Log(#[from] io::Error),
}

impl Storage {
    /// Reads the log of `cell` after its last checkpoint. No replica of the cell may be running.
    pub async fn log_tail(&self, cell: CellId) -> Result<LogTail, LogTailError> {
        let state = self.reader().group(cell)?;
        let mut log = self.group(cell).log;
        let end = log.get_log_state().await?.last_log_id.map_or(0, |last| last.index + 1);
        let begin = state.applied().map_or(0, |applied| applied.index + 1);
        let ready = VecDeque::new();
        Ok(LogTail { log: log.get_log_reader().await, ready, left: begin..end, chain: state.chain() })
    }
}

impl LogTail {
    /// Returns the rows of the next batch that continues the chain; `None` at the end of the log.
    pub async fn next(&mut self) -> Result<Option<Vec<RowChange>>, LogTailError> {
        loop {
            if self.ready.is_empty() && !self.left.is_empty() {
                let from = self.left.start;
                let to = self.left.end;
                self.ready.extend(self.log.limited_get_log_entries(from, to).await?);
                if self.ready.front().is_none_or(|first| first.log_id.index != from) {
                    return Err(io::Error::other(format!("entry {from} is missing")).into());
                }
                self.left.start += self.ready.len() as u64;
            }
            let Some(entry) = self.ready.pop_front() else { return Ok(None) };
            let EntryPayload::Normal(data) = &entry.payload else { continue };
            // As in the state machine, skip an entry that does not continue the chain.
            let Ok(chain) = chain::follow(self.chain, *entry.log_id.leader_id, data) else { continue };
            self.chain = chain;
            if let EntryChange::Batch(rows) = data.change() {
                return Ok(Some(rows.to_vec()));
            }
        }
    }
}
