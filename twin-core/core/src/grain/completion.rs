//! Completes waiting callers once the outcome of a commit, or of a read's leadership confirmation, is known.

use smallvec::SmallVec;

use super::reply::ReplyHandle;
use crate::command::CommandAnswer;
use crate::refusal::Refusal;
use crate::trace::{Span, SpanKind};

/// Receives the outcome of a commit, or of a read's leadership confirmation, at most once. If the completion is dropped
/// instead, callers that wait for a turn's answer get a refusal, and a callback is never called.
pub struct CommitCompletion<A>(CompletionKind<A>);

enum CompletionKind<A> {
    Call(Box<dyn FnOnce(Result<(), Refusal>) + Send>, Span),
    Answer(ReadyAnswers<A>),
}

/// A computed answer, and the handle to send it to.
pub(super) struct ReadyAnswer {
    pub(super) reply: ReplyHandle,
    pub(super) answer: Result<CommandAnswer, Refusal>,
}

/// Computed answers that wait for their commit or confirmation.
pub(super) struct ReadyAnswers<A> {
    pub(super) answers: SmallVec<ReadyAnswer, 1>,
    /// Admission permits, one per command or one for the whole batch. Released just before the answers are sent.
    pub(super) admissions: SmallVec<A, 1>,
}

impl<A> CommitCompletion<A> {
    /// Creates a completion that calls `callback` with the outcome.
    pub fn call(callback: impl FnOnce(Result<(), Refusal>) + Send + 'static) -> Self {
        Self(CompletionKind::Call(Box::new(callback), Span::default()))
    }

    pub(super) fn answer(ready: ReadyAnswers<A>) -> Self {
        Self(CompletionKind::Answer(ready))
    }

    /// For a callback, traces the wait for the outcome as a child of the current span. Does nothing for the answers of
    /// turns, which have their own spans.
    #[must_use]
    pub fn traced(mut self, name: &'static str) -> Self {
        if let CompletionKind::Call(_, span) = &mut self.0 {
            *span = Span::current().child(name, SpanKind::Internal);
        }
        self
    }

    /// The spans of the callers that wait for the outcome.
    pub fn spans(&self) -> impl Iterator<Item = &Span> {
        let (of_callback, answers) = match &self.0 {
            CompletionKind::Call(_, span) => (Some(span), &[][..]),
            CompletionKind::Answer(ready) => (None, &ready.answers[..]),
        };
        of_callback.into_iter().chain(answers.iter().filter_map(|answer| answer.reply.span()))
    }

    /// Delivers the outcome. The waiting callers get their answers, or on failure the refusal.
    pub fn tell(self, result: Result<(), Refusal>) {
        match self.0 {
            CompletionKind::Call(callback, span) => {
                span.finish(&result);
                callback(result);
            }
            CompletionKind::Answer(ReadyAnswers { answers, admissions }) => {
                // Drop the permits before answering, so that they are already released when a caller has received all
                // its answers.
                drop(admissions);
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
