//! Why a call failed.

use crate::problem::Problem;

/// Why a call failed, after all retries.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The call cannot be made as it is given. Nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// The server said no.
    #[error("{0}")]
    Refused(Box<Problem>),
    /// No answer came, or no whole one.
    #[error("can't reach {url}: {reason}")]
    Unreachable {
        /// The requested URL.
        url: String,
        /// Why there was no answer, for people.
        reason: String,
        /// Why there was no answer, for programs.
        cause: Cause,
        /// The request went out, or may have: a server was there.
        was_sent: bool,
    },
    /// The server said yes in a form that this version doesn't know.
    #[error("the answer of {url} is not understood: {reason}")]
    Answer {
        /// The requested URL.
        url: String,
        /// Why the answer is unexpected.
        reason: String,
    },
}

/// The kind of reason for which no answer came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The connection could not be made, or broke.
    Connection,
    /// The server was silent for too long.
    Timeout,
    /// The server's certificate is not signed by the CA, has ended, or is for another name. Not tried again.
    Untrusted,
    /// The answer has more than [`Options::answer_bytes_max`](crate::Options::answer_bytes_max). Not tried again.
    TooLarge,
}

impl Error {
    /// The server's refusal, if that is the reason.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Refused(problem) => Some(problem),
            _ => None,
        }
    }

    /// Is it a refusal with this code, such as `precondition-failed`?
    pub fn is(&self, code: &str) -> bool {
        self.problem().is_some_and(|problem| problem.is(code))
    }

    /// May the change have been made in spite of the error? Then read before you send it again.
    pub fn may_have_taken_effect(&self) -> bool {
        match self {
            Self::Invalid(_) => false,
            Self::Refused(problem) => problem.may_have_taken_effect(),
            Self::Unreachable { was_sent, .. } => *was_sent,
            Self::Answer { .. } => true,
        }
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::Refused(Box::new(problem))
    }
}
