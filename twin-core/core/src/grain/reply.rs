//! Delivery of answers to callers.

use std::sync::Arc;

use crate::command::CommandAnswer;
use crate::refusal::Refusal;

/// A receiver of answers to commands, each under an index. Called from any thread; must not block.
pub trait AnswerReceiver: Send + Sync + 'static {
    /// Receives the answer to a command; called exactly once for each.
    fn answer(&self, index: u32, answer: Result<CommandAnswer, Refusal>);
}

/// The handle through which a caller gets its answer. If it is dropped unanswered, because the grain was discarded, the
/// caller gets [`Refusal::Unavailable`] instead of waiting forever.
pub struct ReplyHandle(Option<ReplyTarget>);

enum ReplyTarget {
    /// The callback of a single command.
    Once(Box<dyn FnOnce(Result<CommandAnswer, Refusal>) + Send>),
    /// An indexed answer of a batch, whose answers are collected in one place.
    Shared(Arc<dyn AnswerReceiver>, u32),
}

impl ReplyHandle {
    /// Creates a handle that calls `callback` with the answer.
    pub fn once(callback: impl FnOnce(Result<CommandAnswer, Refusal>) + Send + 'static) -> Self {
        Self(Some(ReplyTarget::Once(Box::new(callback))))
    }

    /// Creates the reply for one command of a batch, without allocating.
    pub fn shared(answers: Arc<dyn AnswerReceiver>, index: u32) -> Self {
        Self(Some(ReplyTarget::Shared(answers, index)))
    }

    /// Sends the answer.
    pub fn send(mut self, answer: Result<CommandAnswer, Refusal>) {
        self.tell(answer);
    }

    fn tell(&mut self, answer: Result<CommandAnswer, Refusal>) {
        match self.0.take() {
            Some(ReplyTarget::Once(callback)) => callback(answer),
            Some(ReplyTarget::Shared(answers, index)) => answers.answer(index, answer),
            None => {}
        }
    }
}

impl Drop for ReplyHandle {
    fn drop(&mut self) {
        if self.0.is_some() {
            self.tell(Err(Refusal::Unavailable {
                message: "the Raft leader changed while the request was pending".into(),
                retry_after_ms: 100,
            }));
        }
    }
}
