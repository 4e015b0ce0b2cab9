//! Completion handling, once the outcome of a commit or of a read's confirmation is known.

use smallvec::SmallVec;
use tracing::Span;

use super::reply::ReplyHandle;
use crate::command::CommandAnswer;
use crate::refusal::Refusal;

/// Receives the outcome of a commit, or of a read's confirmation, exactly once. If it is dropped instead, the waiting
/// callers get a refusal.
pub struct CommitCompletion<A>(CompletionKind<A>);

enum CompletionKind<A> {
    Call(Box<dyn FnOnce(Result<(), Refusal>) + Send>),
    Answer(ReadyAnswers<A>),
}

/// A computed answer, and the handle to send it to.
pub(super) struct ReadyAnswer {
    pub(super) reply: ReplyHandle,
    pub(super) answer: Result<CommandAnswer, Refusal>,
}

/// Computed answers that wait for their commit or confirmation.
pub(super) struct ReadyAnswers<A> {
    pub(super) answers: SmallVec<[ReadyAnswer; 1]>,
    /// Tracing spans that stay open until the answers are sent.
    pub(super) spans: Vec<Span>,
    /// Admission permits, one per command or one for the whole batch. Released just before the answers are sent.
    pub(super) admissions: SmallVec<[A; 1]>,
}

impl<A> CommitCompletion<A> {
    /// Creates a completion that calls `callback` with the outcome.
    pub fn call(callback: impl FnOnce(Result<(), Refusal>) + Send + 'static) -> Self {
        Self(CompletionKind::Call(Box::new(callback)))
    }

    pub(super) fn answer(ready: ReadyAnswers<A>) -> Self {
        Self(CompletionKind::Answer(ready))
    }

    /// Delivers the outcome. The waiting callers get their answers, or on failure the refusal.
    pub fn tell(self, result: Result<(), Refusal>) {
        match self.0 {
            CompletionKind::Call(callback) => callback(result),
            CompletionKind::Answer(ReadyAnswers { answers, spans, admissions }) => {
                // Drop these before answering, so that a caller with all its answers finds its permits released, and
                // its own span ends after the child spans.
                drop(admissions);
                drop(spans);
                for ReadyAnswer { reply, answer } in answers {
                    reply.send(match &result {
                        Ok(()) => answer,
                        Err(refusal) => Err(refusal.clone()),
                    });
                }
            }
        }
    }
}
