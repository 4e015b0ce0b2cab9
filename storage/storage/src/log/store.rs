//! The openraft storage interface to a group's log.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::mem::DropGuard;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::Sender;

use futures_util::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::oneshot;

use super::ahead::ReadAhead;
use super::command::{DurableReply, LogCommand};
use super::group::GroupLog;
use crate::codec;
use crate::consensus::{Entry, LogId, TypeConfig, Vote};
use crate::failure::FailureFlag;
use crate::limits::LOG_READ_BYTES_MAX;
use crate::log_budget::LogBudget;

/// One group's log, as openraft's log storage. Each group has one such store at a time.
#[derive(Clone)]
pub struct LogStore {
    group: Arc<GroupLog>,
    sender: Sender<LogCommand>,
    failure: FailureFlag,
    /// Number of votes and truncations that openraft is waiting for.
    waited_for: Arc<AtomicUsize>,
}

/// Reads the log of one group.
pub struct LogReader {
    group: Arc<GroupLog>,
    ahead: ReadAhead,
}

impl Debug for LogStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogStore").field("cell", &self.group.cell).finish_non_exhaustive()
    }
}

impl Debug for LogReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogReader").field("cell", &self.group.cell).finish_non_exhaustive()
    }
}

fn closed<T>(_: T) -> io::Error {
    io::Error::other("the storage is shut down")
}

/// An entry's approximate encoded size, so that its buffer is allocated only once.
fn size_hint(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(data) => data.size_bytes() as usize,
        EntryPayload::Blank | EntryPayload::Membership(_) => 256,
    }
}

impl LogStore {
    pub(crate) fn new(group: Arc<GroupLog>, sender: Sender<LogCommand>, failure: FailureFlag) -> Self {
        Self { group, sender, failure, waited_for: Arc::default() }
    }

    /// This log's share of the node's log budget.
    pub fn budget(&self) -> Arc<LogBudget> {
        Arc::clone(&self.group.budget)
    }

    /// Bytes of the durable entries in a range of indexes.
    pub fn bytes_of(&self, range: &std::ops::Range<u64>) -> u64 {
        self.group.bytes_of(range)
    }

    /// Whether openraft's core is blocked until a vote or truncation becomes durable. All clones of this store return
    /// the same result.
    pub fn is_waited_for(&self) -> bool {
        self.waited_for.load(Ordering::Relaxed) > 0
    }

    /// Builds and sends a command under the view's lock, and waits until it is durable.
    async fn durably(
        &self,
        make: impl FnOnce(&mut super::group::LogView, DurableReply) -> LogCommand,
    ) -> io::Result<()> {
        self.failure.check()?;
        let (reply, done) = oneshot::channel();
        self.group.with_view(|view| self.sender.send(make(view, reply)).map_err(closed))?;
        self.waited_for.fetch_add(1, Ordering::Relaxed);
        let _waited_for = DropGuard::new((), |()| _ = self.waited_for.fetch_sub(1, Ordering::Relaxed));
        done.await.map_err(closed)?
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.ahead.read(&self.group, half_open(&range)).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.group.with_view(|view| view.vote))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.group.read(start..end, LOG_READ_BYTES_MAX)
    }

    /// Reads in chunks of bounded size. The trait's default would load the whole range, which at a restart is the whole
    /// log since the last checkpoint.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let range = half_open(&range);
        let state = (Arc::clone(&self.group), range, VecDeque::new());
        let entries = stream::unfold(state, |(group, mut range, mut read)| async move {
            if read.is_empty() && !range.is_empty() {
                match group.read(range.clone(), LOG_READ_BYTES_MAX) {
                    Ok(more) => read.extend(more),
                    Err(error) => return Some((Err(error), (group, 0..0, read))),
                }
            }
            let entry: Entry = read.pop_front()?;
            range.start = entry.log_id.index + 1;
            Some((Ok(entry), (group, range, read)))
        });
        Box::pin(entries)
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> std::ops::Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        Ok(self.group.with_view(|view| LogState { last_purged_log_id: view.purged, last_log_id: view.last }))
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader { group: Arc::clone(&self.group), ahead: ReadAhead::default() }
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let encoded = codec::encode(vote, 0)?;
        self.durably(|view, reply| {
            view.vote = Some(*vote);
            LogCommand::Vote { group: Arc::clone(&self.group), vote: encoded, reply }
        })
        .await
    }

    /// Does not wake the log thread, because that would add latency for callers that wait for an entry. The log thread
    /// picks up the committed id in its next round.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.failure.check()?;
        self.group.with_view(|view| view.commit(committed));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.group.with_view(|view| view.committed))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.failure.check()?;

        // Encode here, once and outside every lock, so that groups encode in parallel.
        let mut bytes = 0;
        let mut encoded = Vec::new();
        let mut fresh = Vec::new();
        // An empty log may start at any index, since a snapshot may cover the earlier entries.
        let mut next = self.group.with_view(|view| view.last).map(|last| last.index + 1);
        for entry in entries {
            let index = entry.log_id.index;
            if let Some(next) = next.filter(|next| *next != index) {
                // openraft itself checks for gaps in the log only in debug builds.
                let message = format!("log entry {index} is out of order: expected entry {next}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            next = Some(index + 1);

            let record = self.group.record(&entry, size_hint(&entry))?;
            bytes += record.len() as u64;
            fresh.push((entry.clone(), record.len() as u64));
            encoded.push((entry.log_id.index, record));
        }

        self.group.budget.add(bytes);
        self.group.with_view(|view| {
            let seq = view.next_seq();
            for (entry, bytes) in fresh {
                view.push(entry, bytes, seq);
            }
            view.shrink_tail(self.group.flushed_seq());
            let command = LogCommand::Append { group: Arc::clone(&self.group), entries: encoded, bytes, seq, flushed };
            self.sender.send(command).map_err(closed)
        })
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.durably(|view, reply| {
            view.truncate_after(last);
            let from = last.map_or(0, |id| id.index + 1);
            LogCommand::Truncate { group: Arc::clone(&self.group), from, reply }
        })
        .await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.group.with_view(|view| {
            view.purge(upto);
            self.sender.send(LogCommand::Purge { group: Arc::clone(&self.group), upto }).map_err(closed)
        })
    }
}
