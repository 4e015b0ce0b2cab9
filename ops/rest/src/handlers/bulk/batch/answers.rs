//! Collects the twins' answers to a batch's items, which may arrive on any thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use twin_core::command::CommandAnswer;
use twin_core::refusal::Refusal;

use super::pace::ChunkPermit;

/// An item's number and its twin's answer.
pub(super) type BatchItemAnswer = (u64, Result<CommandAnswer, Refusal>);

/// The answers that the batch has not processed yet. Their number is bounded by the window size.
#[derive(Debug, Default)]
pub(super) struct BatchAnswerQueue {
    queue: Mutex<Vec<BatchItemAnswer>>,
    /// Set when an answer is `Busy` or `Unavailable`, which means that further commands would currently be refused too.
    pressure: AtomicBool,
    some: Notify,
}

impl BatchAnswerQueue {
    /// Returns and clears the `pressure` flag.
    pub(super) fn take_pressure(&self) -> bool {
        self.pressure.load(Ordering::Relaxed) && self.pressure.swap(false, Ordering::Relaxed)
    }

    /// Moves all queued answers to `into`, which must be empty.
    pub(super) fn take(&self, into: &mut Vec<BatchItemAnswer>) {
        std::mem::swap(&mut *self.queue.lock(), into);
    }

    /// Resolves when the queue may contain answers. Spurious wake-ups are possible.
    pub(super) async fn some(&self) {
        self.some.notified().await;
    }

    fn put(&self, answered: &mut Vec<BatchItemAnswer>) {
        let was_empty = {
            let mut queue = self.queue.lock();
            let was_empty = queue.is_empty();
            queue.append(answered);
            was_empty
        };
        // Notify only if the queue was empty, because the batch takes all queued answers at once.
        if was_empty {
            self.some.notify_one();
        }
    }
}

/// Items that are submitted to the cell together. Their answers are passed to the batch together too, because handling
/// each answer separately would cost more than the item itself.
#[derive(Debug)]
pub(super) struct ItemChunk {
    items: Vec<u64>,
    open: AtomicUsize,
    gathered: Mutex<(Vec<BatchItemAnswer>, Option<ChunkPermit>)>,
    answers: Arc<BatchAnswerQueue>,
}

impl ItemChunk {
    /// Creates a chunk from item numbers. Each item must be answered exactly once, by its index in `items`.
    pub(super) fn new(items: Vec<u64>, turn: ChunkPermit, answers: &Arc<BatchAnswerQueue>) -> Arc<Self> {
        Arc::new(Self {
            open: AtomicUsize::new(items.len()),
            gathered: Mutex::new((Vec::with_capacity(items.len()), Some(turn))),
            items,
            answers: Arc::clone(answers),
        })
    }
}

impl twin_core::grain::AnswerReceiver for ItemChunk {
    fn answer(&self, index: u32, answer: Result<CommandAnswer, Refusal>) {
        let Some(item) = self.items.get(index as usize).copied() else { return };
        if matches!(&answer, Err(Refusal::Busy { .. } | Refusal::Unavailable { .. })) {
            // Deliver a `Busy` or `Unavailable` refusal immediately, so that the batch holds back the following items.
            self.answers.pressure.store(true, Ordering::Relaxed);
            self.answers.put(&mut vec![(item, answer)]);
        } else {
            self.gathered.lock().0.push((item, answer));
        }
        // AcqRel: the thread that decrements the count to zero sees the answers that all other threads gathered.
        if self.open.fetch_sub(1, Ordering::AcqRel) == 1 {
            let (mut gathered, turn) = std::mem::take(&mut *self.gathered.lock());
            // Release the permits before waking the batch, which needs permits for its next chunk.
            drop(turn);
            self.answers.put(&mut gathered);
        }
    }
}
