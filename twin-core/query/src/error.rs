//! Why there is no answer.

use crate::limits::{ANSWER_BYTES_MAX, GROUPS_MAX};

/// A text that is no question.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at character {position}: {message}")]
pub struct QueryParseError {
    /// Character at which it is wrong, from 1.
    pub position: usize,
    /// The mistake, and what to write instead.
    pub message: String,
    /// The bound that was broken, if it was one.
    pub limit: Option<usize>,
}

impl QueryParseError {
    pub(crate) fn new(position: usize, message: impl Into<String>) -> Self {
        Self { position, message: message.into(), limit: None }
    }

    pub(crate) fn with_limit(self, limit: usize) -> Self {
        Self { limit: Some(limit), ..self }
    }
}

/// An answer that cannot be given whole, and so is not given.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryResultError {
    /// More than [`GROUPS_MAX`].
    #[error("the result has more than {GROUPS_MAX} groups: group by a coarser field, or narrow the query with WHERE")]
    Groups,
    /// More than [`ANSWER_BYTES_MAX`].
    #[error(
        "the result exceeds the limit of {ANSWER_BYTES_MAX} bytes: select fewer fields, or narrow the query with WHERE"
    )]
    Bytes,
    /// A sum beyond what a number holds.
    #[error("the sum {name:?} is out of the range of numbers")]
    Sum {
        /// Name of the item in the answer.
        name: String,
    },
    /// A cell's part that is of another question.
    #[error(
        "a cell (Raft group) returned a result that does not match the query: its node may run a different release"
    )]
    Part,
}

impl QueryResultError {
    /// The bound that was broken.
    pub fn limit(&self) -> Option<usize> {
        match self {
            Self::Groups => Some(GROUPS_MAX),
            Self::Bytes => Some(ANSWER_BYTES_MAX),
            Self::Sum { .. } | Self::Part => None,
        }
    }
}
