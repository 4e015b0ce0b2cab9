//! The ordered queue of writes for the writer, and the number of the last durable write.
//!
//! **Durability.** Each row of messages has a [`DurabilityPromise`], which is fulfilled as soon as *either* the row's
//! commit is durable *or* the node has acked all of its messages. An ack means that the cell has committed the
//! messages, which is a stronger guarantee than the local disk gives. So when acks are fast, a row's write is delayed
//! until its `due` time. If the whole row is acked by then, it is [spared](WriteQueue::spare): never written. Otherwise
//! it is written while its messages are being sent. A commit takes the due writes and all writes before them, but no
//! later writes ([`WriteQueue::upto`]).
//!
//! **Why this is safe.** Results returned to the application, removals of messages and fulfilled promises never depend
//! on state that a crash could undo:
//!
//! - A crash loses a message that was sent but neither acked nor written. Its promise was never fulfilled. If the
//!   message took effect anyway, its stamp contains this boot number, which is never reused: the next boot number is
//!   durable before it is used in any stamp ([`super::file::open`]), and the next boot opens a new `Stay` for each
//!   device.
//! - A spared row leaves no trace: neither its insertion nor its removal is written. The writes of older rows keep
//!   their order, and resent messages are detected as duplicates because they are below the twin's high-water mark.
//! - If one of a row's messages was merged or became a dead letter instead of being acked, the row is not spared and
//!   its promise is not fulfilled early (see `chunks.rs`). The merged message or dead letter must be durable first.
//! - Nor is a row spared, or its promise fulfilled early, if a message was acked under an attachment that is not yet
//!   durable in the device's row (`attaching.rs`).
//! - A message that must not be sent before it is durable (a merged message, or a message with a source position)
//!   cannot be acked before then either.
//! - A commit always takes a prefix of the queue. It takes the whole queue if the queue holds other writes than message
//!   rows and their removals, for example dead letters or device rows. So a write on which a row's outcome depends is
//!   never committed after the row.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use twin_core::ids::TwinId;

/// A single change to the outbox file.
#[derive(Debug)]
pub(crate) enum OutboxWrite {
    /// Messages that were appended together.
    Chunk {
        key: u64,
        row: Bytes,
        promise: Arc<DurabilityPromise>,
    },
    /// The outcomes of some of a chunk's messages.
    Note {
        key: u64,
        row: Vec<u8>,
    },
    /// Removes a chunk whose messages are all settled.
    Remove {
        key: u64,
        noted: bool,
    },
    Path {
        index: u32,
        row: Vec<u8>,
    },
    Twin {
        id: TwinId,
        row: Vec<u8>,
    },
    /// Removes a device's row.
    ForgetTwin {
        id: TwinId,
    },
    Position {
        source: Arc<str>,
        position: u64,
    },
    AddDeadLetter {
        key: u64,
        row: Vec<u8>,
        dropped_keys: Vec<u64>,
    },
    /// Removes dead letters that were replayed or discarded.
    RemoveDeadLetters {
        keys: Vec<u64>,
    },
    /// The dead letter counters.
    DeadLetters {
        row: Vec<u8>,
    },
    Meta {
        row: Vec<u8>,
    },
    /// The remaining flash budget. Never queued; added directly to a commit's batch when the writer takes the batch.
    Flash {
        row: Vec<u8>,
    },
    /// The list of machine boots. Never queued; added directly to a commit's batch when the writer takes the batch.
    Boots {
        row: Vec<u8>,
    },
    /// A cancelled write, for a chunk that was fully acked before it was written.
    Spared,
}

impl OutboxWrite {
    /// The promise that this write fulfils once it is durable, if any.
    pub(crate) fn promise(&self) -> Option<&Arc<DurabilityPromise>> {
        match self {
            Self::Chunk { promise, .. } => Some(promise),
            _ => None,
        }
    }
}

/// A promise that a row's messages become durable, in the outbox or on the node. Every caller with a message in the row
/// waits on it.
#[derive(Debug, Default)]
pub(crate) struct DurabilityPromise {
    done: OnceLock<Result<(), Arc<str>>>,
    notify: Notify,
}

impl DurabilityPromise {
    /// Waits until the promise is fulfilled, or the disk has failed.
    pub(crate) async fn wait(&self) -> Result<(), Arc<str>> {
        loop {
            if let Some(done) = self.done.get() {
                return done.clone();
            }
            let mut notified = std::pin::pin!(self.notify.notified());
            // Register before checking again, so that a commit in between is not missed.
            notified.as_mut().enable();
            if let Some(done) = self.done.get() {
                return done.clone();
            }
            notified.await;
        }
    }

    /// Resolves the promise. Only the first result counts: messages that the node has committed are durable, even if
    /// this disk fails later.
    pub(crate) fn finish(&self, result: Result<(), Arc<str>>) {
        if self.done.set(result).is_ok() {
            self.notify.notify_waiters();
        }
    }

    #[cfg(test)]
    pub(crate) fn is_fulfilled(&self) -> bool {
        matches!(self.done.get(), Some(Ok(())))
    }
}

/// The batch of writes for the writer's next commit.
pub(crate) struct OutboxWriteBatch {
    /// The writes to commit. A spared chunk is either absent or represented by `OutboxWrite::Spared`.
    pub(crate) writes: Vec<OutboxWrite>,
    /// The number of the commit's last write.
    pub(crate) upto: u64,
    /// Approximate bytes that all message rows occupy in the file.
    pub(crate) file_bytes: u64,
}

/// How much of the queue a commit takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitExtent {
    /// The whole queue.
    All,
    /// The non-urgent (lazy) writes, and all writes before them. Later message rows are left until their own deadlines.
    Idle,
    /// The rows that are due by this time, and all writes before them.
    Due(Duration),
}

/// The ordered queue of pending writes, and the number of the last durable write. Writes are numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct WriteQueue {
    /// The queued writes; the last is number `issued`.
    writes: VecDeque<OutboxWrite>,
    /// The number of the last queued write that is neither a new message row nor a removal; 0 if there is none.
    last_other: u64,
    /// The number of the last queued removal; 0 if there is none.
    last_removal: u64,
    queued_bytes: u64,
    issued: u64,
    durable: u64,
    /// The chunks' write numbers and deadlines, oldest first. The first entry is always a chunk that is still queued.
    dues: VecDeque<(u64, Duration)>,
    urgent: bool,
    closing: bool,
    /// The time until which the writer sleeps; `None` while it is awake.
    sleeps: Option<Duration>,
    failed: Option<Arc<str>>,
}

impl WriteQueue {
    /// Queues a non-urgent write, and returns its number.
    pub(crate) fn push_lazy(&mut self, write: OutboxWrite) -> u64 {
        match &write {
            OutboxWrite::AddDeadLetter { row, .. } => self.queued_bytes += row.len() as u64,
            OutboxWrite::Chunk { row, .. } => self.queued_bytes += row.len() as u64,
            _ => {}
        }
        match &write {
            OutboxWrite::Remove { .. } => self.last_removal = self.issued + 1,
            _ => self.last_other = self.issued + 1,
        }
        self.put(write)
    }

    fn put(&mut self, write: OutboxWrite) -> u64 {
        self.writes.push_back(write);
        self.issued += 1;
        self.issued
    }

    /// Queues a write that a caller waits for.
    pub(crate) fn push(&mut self, write: OutboxWrite) -> u64 {
        self.urgent = true;
        self.push_lazy(write)
    }

    /// Reserves a write for the open chunk, and returns its number for [`WriteQueue::fill`]. The chunk is written by
    /// `due`, unless it is spared. **Invariant:** the write is filled before a commit takes it.
    pub(crate) fn reserve(&mut self, key: u64, promise: Arc<DurabilityPromise>, due: Duration) -> u64 {
        // Writes are committed in order, so cap the deadlines of earlier chunks at `due`.
        self.dues.iter_mut().rev().take_while(|(_, other)| *other > due).for_each(|(_, other)| *other = due);
        let write = self.put(OutboxWrite::Chunk { key, row: Bytes::new(), promise });
        self.dues.push_back((write, due));
        write
    }

    /// A write's index in the queue, if it is still queued.
    fn place(&self, write: u64) -> Option<usize> {
        let before = self.issued - self.writes.len() as u64;
        let place = write.checked_sub(before + 1)? as usize;
        (place < self.writes.len()).then_some(place)
    }

    /// Sets the row of a reserved chunk write.
    pub(crate) fn fill(&mut self, write: u64, filled: Bytes) {
        if let Some(OutboxWrite::Chunk { row, .. }) = self.place(write).and_then(|place| self.writes.get_mut(place)) {
            *row = filled;
        }
    }

    /// Counts bytes appended to the open chunk as queued.
    pub(crate) fn grows(&mut self, bytes: u64) {
        self.queued_bytes += bytes;
    }

    /// Cancels the write of a fully acked chunk. Returns `false` if the writer has already taken it.
    pub(crate) fn spare(&mut self, write: u64) -> bool {
        let Some(place) = self.place(write) else { return false };
        let spared = std::mem::replace(&mut self.writes[place], OutboxWrite::Spared);
        if let OutboxWrite::Chunk { row, .. } = spared {
            self.queued_bytes -= row.len() as u64;
        }
        while matches!(self.writes.front(), Some(OutboxWrite::Spared)) {
            self.writes.pop_front();
        }
        if self.writes.is_empty() {
            (self.last_other, self.last_removal) = (0, 0);
        }
        while self.dues.front().is_some_and(|(write, _)| !self.is_queued_chunk(*write)) {
            self.dues.pop_front();
        }
        true
    }

    fn is_queued_chunk(&self, write: u64) -> bool {
        self.place(write).is_some_and(|place| matches!(self.writes[place], OutboxWrite::Chunk { .. }))
    }

    /// The deadline of the oldest unwritten chunk.
    pub(crate) fn due(&self) -> Option<Duration> {
        self.dues.front().map(|(_, due)| *due)
    }

    /// Returns whether a caller is waiting for the queued writes.
    pub(crate) fn is_urgent(&self) -> bool {
        self.urgent
    }

    /// Caps the deadline of every queued chunk at `by`.
    pub(crate) fn hasten(&mut self, by: Duration) {
        self.dues.iter_mut().for_each(|(_, due)| *due = (*due).min(by));
    }

    /// Marks the queued writes as urgent, because a caller now waits for them.
    pub(crate) fn urge(&mut self) {
        self.urgent |= !self.writes.is_empty();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Returns whether any write without a deadline is queued, that is, anything other than new message rows.
    pub(crate) fn has_lazy(&self) -> bool {
        self.last_other.max(self.last_removal) > 0
    }

    /// Records the time until which the writer sleeps. `None` means that it is awake.
    pub(crate) fn sleeps(&mut self, until: Option<Duration>) {
        self.sleeps = until;
    }

    /// Returns true if the writer is asleep and must be woken, because it would otherwise delay a commit. `waiting` is
    /// whether non-urgent writes are pending.
    pub(crate) fn needs_wakeup(&self, waiting: bool) -> bool {
        let Some(until) = self.sleeps else { return false };
        self.urgent || self.closing || self.due().is_some_and(|due| due < until) || (waiting && until == Duration::MAX)
    }

    /// The number of the last write queued so far.
    pub(crate) fn issued(&self) -> u64 {
        self.issued
    }

    /// The number of the last durable write.
    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    pub(crate) fn queued_bytes(&self) -> u64 {
        self.queued_bytes
    }

    pub(crate) fn failed(&self) -> Option<&Arc<str>> {
        self.failed.as_ref()
    }

    /// Records a disk failure. No queued write will become durable.
    pub(crate) fn fail(&mut self, message: Arc<str>) {
        self.failed = Some(message);
    }

    /// Closes the queue: the writer commits the remaining writes and stops.
    pub(crate) fn close(&mut self) {
        self.closing = true;
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.closing
    }

    /// Returns the number of the last write that a commit of this extent includes.
    pub(crate) fn upto(&self, extent: CommitExtent) -> u64 {
        if self.urgent || self.closing || self.last_other > 0 {
            return self.issued;
        }
        let last = match extent {
            CommitExtent::All => self.issued,
            CommitExtent::Idle => self.last_removal,
            CommitExtent::Due(by) => {
                self.dues.iter().take_while(|(_, due)| *due <= by).last().map_or(0, |(write, _)| *write)
            }
        };
        last.max(self.durable)
    }

    /// Takes all writes up to and including `upto`.
    pub(crate) fn take(&mut self, upto: u64) -> Vec<OutboxWrite> {
        if upto >= self.issued {
            self.urgent = false;
            self.queued_bytes = 0;
            self.dues.clear();
            (self.last_other, self.last_removal) = (0, 0);
            return std::mem::take(&mut self.writes).into();
        }
        let before = self.issued - self.writes.len() as u64;
        let taken: Vec<OutboxWrite> = self.writes.drain(..upto.saturating_sub(before) as usize).collect();
        for write in &taken {
            if let OutboxWrite::Chunk { row, .. } = write {
                self.queued_bytes -= row.len() as u64;
            }
        }
        while self.dues.front().is_some_and(|(write, _)| *write <= upto || !self.is_queued_chunk(*write)) {
            self.dues.pop_front();
        }
        if self.last_removal <= upto {
            self.last_removal = 0;
        }
        taken
    }

    /// Records that all writes up to and including `upto` are durable.
    pub(crate) fn finished(&mut self, upto: u64) {
        self.durable = upto;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(queue: &mut WriteQueue, key: u64, due_ms: u64) -> u64 {
        let write = queue.reserve(key, Arc::default(), Duration::from_millis(due_ms));
        queue.grows(3);
        queue.fill(write, Bytes::from_static(b"row"));
        write
    }

    #[test]
    fn cancelled_chunk_write_is_skipped_and_the_next_chunk_sets_the_deadline() {
        let mut queue = WriteQueue::default();
        let lazy = queue.push_lazy(OutboxWrite::Remove { key: 9, noted: false });
        let (first, second) = (chunk(&mut queue, 1, 10), chunk(&mut queue, 2, 20));
        assert_eq!((lazy, queue.due(), queue.queued_bytes()), (1, Some(Duration::from_millis(10)), 6));
        assert!(queue.spare(first));
        assert_eq!((queue.due(), queue.queued_bytes()), (Some(Duration::from_millis(20)), 3));
        let upto = queue.upto(CommitExtent::All);
        let writes = queue.take(upto);
        let keys = |write: &OutboxWrite| match write {
            OutboxWrite::Chunk { key, .. } | OutboxWrite::Remove { key, .. } => Some(*key),
            _ => None,
        };
        assert_eq!(writes.iter().filter_map(keys).collect::<Vec<_>>(), [9, 2]);
        assert_eq!((upto, queue.due(), queue.is_empty()), (3, None, true));
        assert!(!queue.spare(second), "the writer has it");
    }

    #[test]
    fn cancelling_all_chunk_writes_empties_the_queue_without_reusing_write_numbers() {
        let mut queue = WriteQueue::default();
        for round in 0..3 {
            let writes: Vec<u64> = (0..4).map(|key| chunk(&mut queue, key, round)).collect();
            // Cancel the writes out of order, since acks of different devices may overtake each other.
            for write in [writes[1], writes[3], writes[0], writes[2]] {
                assert!(queue.spare(write));
            }
            assert!(queue.is_empty() && queue.due().is_none() && queue.queued_bytes() == 0);
        }
        assert_eq!(queue.issued(), 12);
        assert!(!queue.spare(12) && !queue.spare(0));
    }

    #[test]
    fn commit_takes_due_writes_and_all_before_them() {
        let mut queue = WriteQueue::default();
        let writes: Vec<u64> = [10, 20, 30].into_iter().map(|due| chunk(&mut queue, due, due)).collect();
        assert!(!queue.has_lazy());
        assert_eq!(queue.upto(CommitExtent::Due(Duration::from_millis(20))), writes[1]);
        assert_eq!(queue.take(writes[1]).len(), 2);
        assert_eq!((queue.queued_bytes(), queue.due()), (3, Some(Duration::from_millis(30))));
        assert!(!queue.spare(writes[1]));
        // An idle flush does not take later rows that are not yet due.
        queue.push_lazy(OutboxWrite::Remove { key: 10, noted: false });
        chunk(&mut queue, 40, 40);
        assert_eq!(queue.upto(CommitExtent::Idle), writes[2] + 1);
        assert_eq!(queue.take(writes[2] + 1).len(), 2);
        assert!(!queue.has_lazy() && !queue.is_empty());
        // Any other kind of write makes the commit take the whole queue.
        let other = queue.push_lazy(OutboxWrite::Meta { row: Vec::new() });
        assert_eq!(queue.upto(CommitExtent::Due(Duration::ZERO)), other);
    }

    #[test]
    fn new_rows_deadline_brings_forward_the_deadlines_of_earlier_rows() {
        let mut queue = WriteQueue::default();
        for due in [10, 50, 30] {
            chunk(&mut queue, due, due);
        }
        assert_eq!(queue.upto(CommitExtent::Due(Duration::from_millis(29))), 1);
        assert_eq!(queue.upto(CommitExtent::Due(Duration::from_millis(30))), 3);
    }

    #[test]
    fn sleeping_writer_is_woken_for_an_urgent_write_or_if_it_would_miss_a_deadline() {
        let mut queue = WriteQueue::default();
        chunk(&mut queue, 1, 10);
        assert!(!queue.needs_wakeup(true), "it is at work, and looks when it is done");
        queue.sleeps(Some(Duration::from_millis(10)));
        assert!(!queue.needs_wakeup(true));
        queue.sleeps(Some(Duration::MAX));
        assert!(queue.needs_wakeup(true));
        queue.sleeps(Some(Duration::from_millis(10)));
        queue.urge();
        assert!(queue.needs_wakeup(false));
    }

    #[tokio::test]
    async fn first_result_of_a_promise_wins() {
        let promise = DurabilityPromise::default();
        assert!(!promise.is_fulfilled());
        promise.finish(Ok(()));
        promise.finish(Err("the disk".into()));
        assert!(promise.is_fulfilled() && promise.wait().await.is_ok());
    }
}
