//! The queue of one twin's messages of one class, ordered by sequence number. Tracks which messages are in flight or
//! settled, and which message to send next.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use twin_core::numbers::{Seq, Stay};

use crate::limits::MESSAGE_OVERHEAD_BYTES;
use crate::outbox::body::Body;
use crate::outbox::chunks::ChunkIndex;
use crate::outbox::dictionary::DictionaryLengthNeeded;

/// A message in the outbox.
#[derive(Clone, Debug)]
pub(crate) struct PendingMessage {
    /// The message's key in the file; 0 for a placeholder for lost sequence numbers, which exists only in memory.
    pub(crate) key: u64,
    /// The `Stay` during which the message was stamped.
    pub(crate) stay: Stay,
    /// The first sequence number that the message covers.
    pub(crate) first: Seq,
    /// The last sequence number that the message covers. Greater than `first` if the message covers a range, as a
    /// merged report does.
    pub(crate) last: Seq,
    /// The row that holds the message.
    pub(crate) chunk: ChunkIndex,
    /// Offset of the body in the chunk's row.
    pub(crate) at: u32,
    /// Length of the encoded body, in bytes.
    pub(crate) body_bytes: u32,
    /// Bytes that the message occupies in the row.
    pub(crate) row_bytes: u32,
    /// The number of dictionary paths needed to decode the body.
    pub(crate) paths: DictionaryLengthNeeded,
    /// The machine's uptime when the message was appended, in milliseconds.
    pub(crate) uptime_ms: u64,
    /// The batch in which the message is in flight; 0 if it is not in flight.
    pub(crate) batch: u64,
    /// Whether the message may already have been sent at some point. Such a message must not be merged.
    pub(crate) sent: bool,
    /// The number of the write that must be durable before the message may be sent; 0 if none.
    pub(crate) hold: u64,
    /// The monotonic time of the append, in milliseconds; 0 for a message from an earlier run of the gateway.
    pub(crate) appended_ms: u64,
    /// A placeholder sent instead of the stored body, declaring the message's numbers lost.
    pub(crate) placeholder: Option<Arc<LostPlaceholder>>,
}

/// A placeholder for lost content.
#[derive(Debug)]
pub(crate) struct LostPlaceholder {
    pub(crate) body: Body,
    pub(crate) encoded: Bytes,
}

impl PendingMessage {
    /// The message's size as counted against the outbox's size cap, in bytes.
    pub(crate) fn weight(&self) -> u64 {
        if self.key == 0 { 0 } else { u64::from(self.row_bytes) + MESSAGE_OVERHEAD_BYTES }
    }
}

/// A lane: the send queue of one twin's messages of one class. The first `cursor` messages are in flight.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    queue: VecDeque<PendingMessage>,
    cursor: usize,
}

impl SendQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn front(&self) -> Option<&PendingMessage> {
        self.queue.front()
    }

    /// The last message, if it is not in flight.
    pub(crate) fn last_unsent(&self) -> Option<&PendingMessage> {
        if self.unsent() == 0 { None } else { self.queue.back() }
    }

    /// Mutable access to the last message, if it is not in flight.
    pub(crate) fn last_unsent_mut(&mut self) -> Option<&mut PendingMessage> {
        if self.unsent() == 0 { None } else { self.queue.back_mut() }
    }

    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut PendingMessage> {
        self.queue.get_mut(index)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &PendingMessage> + ExactSizeIterator {
        self.queue.iter()
    }

    /// The next message to send.
    pub(crate) fn next_unsent(&self) -> Option<&PendingMessage> {
        self.queue.get(self.cursor)
    }

    /// The number of messages that are not in flight.
    pub(crate) fn unsent(&self) -> usize {
        self.queue.len() - self.cursor
    }

    /// Appends a message. Its key and its (stay, sequence number) pair must be greater than those of all queued
    /// messages.
    pub(crate) fn push(&mut self, pending: PendingMessage) {
        debug_assert!(self.queue.back().is_none_or(|last| (last.stay, last.last) < (pending.stay, pending.first)));
        // Allocate room for just one message: most devices never have more than one queued, and a queue never releases
        // its capacity.
        if self.queue.capacity() == 0 {
            self.queue.reserve_exact(1);
        }
        self.queue.push_back(pending);
    }

    /// Removes the last message for merging, unless it is in flight.
    pub(crate) fn pop_unsent_back(&mut self) -> Option<PendingMessage> {
        if self.unsent() == 0 { None } else { self.queue.pop_back() }
    }

    /// Marks the next message as in flight in this batch, and returns it.
    pub(crate) fn send_next(&mut self, batch: u64) -> Option<&mut PendingMessage> {
        let pending = self.queue.get_mut(self.cursor)?;
        pending.batch = batch;
        pending.sent = true;
        self.cursor += 1;
        Some(pending)
    }

    /// Returns the index of the message with this key. The lane is sorted by key.
    pub(crate) fn position(&self, key: u64) -> Option<usize> {
        // Acks arrive in order, so the message is almost always the first.
        match self.queue.front() {
            Some(front) if front.key == key => Some(0),
            _ => self.queue.binary_search_by_key(&key, |pending| pending.key).ok(),
        }
    }

    /// Returns the index of a message that was refused in this batch. Returns `None` if the refusal is stale, because
    /// the lane has been rewound since.
    pub(crate) fn position_refused(&self, key: u64, batch: u64) -> Option<usize> {
        self.position(key).filter(|index| *index < self.cursor && self.queue[*index].batch == batch)
    }

    /// Marks all messages from `index` onwards for resending. Any refusal that arrives for an earlier send of these
    /// messages is then stale.
    pub(crate) fn rewind(&mut self, index: usize) {
        for pending in self.queue.range_mut(index.min(self.cursor)..self.cursor) {
            pending.batch = 0;
        }
        self.cursor = self.cursor.min(index);
    }

    /// Removes the message at this index.
    pub(crate) fn remove(&mut self, index: usize) -> Option<PendingMessage> {
        let removed = self.queue.remove(index)?;
        if index < self.cursor {
            self.cursor -= 1;
        }
        Some(removed)
    }

    /// Returns whether a sequence number that was queued in this lane has been acked or permanently refused. Messages
    /// leave in order, so checking the first remaining message suffices.
    pub(crate) fn is_resolved(&self, stay: Stay, number: Seq) -> bool {
        self.queue.front().is_none_or(|front| (stay, number) < (front.stay, front.first))
    }

    /// Rewinds the lane, and puts a placeholder for lost numbers at its front, to be sent next.
    pub(crate) fn push_placeholder(&mut self, stay: Stay, first: Seq, last: Seq, placeholder: Arc<LostPlaceholder>) {
        self.rewind(0);
        self.queue.push_front(PendingMessage {
            key: 0,
            stay,
            first,
            last,
            chunk: 0,
            at: 0,
            body_bytes: placeholder.encoded.len() as u32,
            row_bytes: 0,
            paths: 0,
            uptime_ms: 0,
            batch: 0,
            sent: true,
            hold: 0,
            appended_ms: 0,
            placeholder: Some(placeholder),
        });
    }

    /// Removes the last message, even if it is in flight, if a merged message that starts at `first` covers its
    /// sequence numbers.
    pub(crate) fn pop_covered(&mut self, stay: Stay, first: Seq) -> Option<PendingMessage> {
        let covered = self.queue.back().is_some_and(|last| last.stay == stay && last.first >= first);
        if covered { self.queue.pop_back() } else { None }
    }

    /// Removes and returns the messages that match the predicate `meant`. The remaining messages are marked for
    /// resending.
    pub(crate) fn drain_where(&mut self, meant: impl Fn(&PendingMessage) -> bool) -> Vec<PendingMessage> {
        self.rewind(0);
        let (gone, kept): (VecDeque<_>, VecDeque<_>) = self.queue.drain(..).partition(meant);
        self.queue = kept;
        gone.into()
    }
}

#[cfg(test)]
mod tests {
    use twin_core::command::StateBody;
    use twin_core::numbers::Boot;

    use super::*;

    const STAY: Stay = Stay { boot: Boot::new(1), counter: 1 };

    fn pending(n: u64) -> PendingMessage {
        PendingMessage {
            key: n,
            stay: STAY,
            first: Seq::new(n),
            last: Seq::new(n),
            chunk: 0,
            at: 0,
            body_bytes: 1,
            row_bytes: 1,
            paths: 0,
            uptime_ms: 0,
            batch: 0,
            sent: false,
            hold: 0,
            appended_ms: 0,
            placeholder: None,
        }
    }

    fn lane(n: u64) -> SendQueue {
        let mut lane = SendQueue::default();
        (1..=n).for_each(|n| lane.push(pending(n)));
        lane
    }

    #[test]
    fn refusal_from_before_a_rewind_is_stale() {
        let mut lane = lane(2);
        lane.send_next(1);
        lane.send_next(1);
        lane.rewind(0);
        assert_eq!(lane.position_refused(1, 1), None);
        lane.send_next(2);
        assert_eq!(lane.position_refused(1, 1), None);
        assert_eq!(lane.position_refused(1, 2), Some(0));
    }

    #[test]
    fn removing_keeps_the_cursor_at_the_next_unsent_message() {
        let mut lane = lane(3);
        lane.send_next(1);
        lane.send_next(1);
        lane.remove(0);
        assert_eq!(lane.next_unsent().unwrap().key, 3);
        assert!(lane.is_resolved(STAY, Seq::new(1)));
        assert!(!lane.is_resolved(STAY, Seq::new(2)));
    }

    #[test]
    fn in_flight_message_is_never_popped_for_merging() {
        let mut lane = lane(1);
        lane.send_next(1);
        assert!(lane.pop_unsent_back().is_none());
    }

    #[test]
    fn placeholder_for_lost_numbers_is_sent_first() {
        let mut lane = lane(3);
        lane.send_next(1);
        lane.remove(0);
        lane.send_next(1);
        let gone = LostPlaceholder { body: Body::State(StateBody::Lost), encoded: Bytes::new() };
        lane.push_placeholder(STAY, Seq::new(1), Seq::new(1), Arc::new(gone));
        assert_eq!(lane.next_unsent().unwrap().first, Seq::new(1));
        assert_eq!(lane.unsent(), 3);
    }
}
