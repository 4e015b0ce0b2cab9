//! Completion handling, once the outcome of a commit or of a read's confirmation is known.

use smallvec::SmallVec;
use tracing::Span;

use super::reply::ReplyHandle;
use crate::command::CommandAnswer;
use crate::refusal::Refusal;

/// Gets, once, what became of a commit or of a read's confirmation. If it is dropped, the callers that wait for it get a refusal.
pub struct CommitCompletion<A>(CompletionKind<A>);

enum CompletionKind<A> {
    Call(Box<dyn FnOnce(Result<(), Refusal>) + Send>),
    Answer(ReadyAnswers<A>),
}

/// An answer that is ready, and to whom it goes.
pub(super) struct ReadyAnswer {
    pub(super) reply: ReplyHandle,
    pub(super) answer: Result<CommandAnswer, Refusal>,
}

/// Answers that are ready, and wait for what they rest on.
pub(super) struct ReadyAnswers<A> {
    pub(super) answers: SmallVec<[ReadyAnswer; 1]>,
    /// Open until the answers.
    pub(super) spans: Vec<Span>,
    /// Released with the answers: what each command was admitted with, or what all of them were.
    pub(super) admissions: SmallVec<[A; 1]>,
}

impl<A> CommitCompletion<A> {
    /// Calls back once.
    pub fn call(callback: impl FnOnce(Result<(), Refusal>) + Send + 'static) -> Self {
        Self(CompletionKind::Call(Box::new(callback)))
    }

    pub(super) fn answer(ready: ReadyAnswers<A>) -> Self {
        Self(CompletionKind::Answer(ready))
    }

    /// Answers the callers that waited.
    pub fn tell(self, result: Result<(), Refusal>) {
        match self.0 {
            CompletionKind::Call(callback) => callback(result),
            CompletionKind::Answer(ReadyAnswers { answers, spans, admissions }) => {
                // Before the answers: a caller that has all its answers finds everything given back, and ends its own span later.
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
