//! Collects the answers to many commands in one place.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use twin_core::command::CommandAnswer;
use twin_core::grain::{AnswerReceiver, ReplyHandle};
use twin_core::refusal::Refusal;

/// A consumer of the collected answers. Called from any thread; must not block.
pub(super) trait AnswerSink: Send + Sync + 'static {
    /// Records the answer to command `index`.
    fn settle(&self, index: usize, result: Result<CommandAnswer, Refusal>);
    /// Called once, after the last `settle`.
    fn finish(&self);
}

/// Counts the unanswered commands of a batch, with one allocation for the whole batch.
pub(super) struct AnswerCollector<G: AnswerSink> {
    gather: G,
    open: AtomicUsize,
}

impl<G: AnswerSink> AnswerCollector<G> {
    /// Creates a collector that stays open until [`AnswerCollector::seal`], so that immediate answers cannot complete
    /// it before all commands are added.
    pub(super) fn new(gather: G) -> Arc<Self> {
        Arc::new(Self { gather, open: AtomicUsize::new(1) })
    }

    /// Creates the reply handle for one more command.
    pub(super) fn reply(self: &Arc<Self>, index: usize) -> ReplyHandle {
        self.open.fetch_add(1, Ordering::Relaxed);
        ReplyHandle::shared(self.clone(), index as u32)
    }

    /// Records the result of a command that is never submitted.
    pub(super) fn settle_now(&self, index: usize, result: Result<CommandAnswer, Refusal>) {
        self.gather.settle(index, result);
    }

    /// Notes that no more commands will be added.
    pub(super) fn seal(&self) {
        self.close_one();
    }

    fn close_one(&self) {
        // AcqRel: the thread that brings the count to zero sees the answers that all other threads recorded.
        if self.open.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.gather.finish();
        }
    }
}

/// **Invariant:** every command is settled exactly once, even if its reply is dropped unanswered because its grain died
/// (see [`ReplyHandle`]). A batch without an ack would block its stream forever.
impl<G: AnswerSink> AnswerReceiver for AnswerCollector<G> {
    fn answer(&self, index: u32, answer: Result<CommandAnswer, Refusal>) {
        self.gather.settle(index as usize, answer);
        self.close_one();
    }
}
