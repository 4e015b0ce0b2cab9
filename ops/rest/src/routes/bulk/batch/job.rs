//! The behaviour that is specific to one kind of batch.

use std::sync::Arc;

use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::history::Author;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;

use crate::request::problem::HttpProblem;

/// The command that a line asks for, with its twin.
#[derive(Debug)]
pub(super) struct ParsedItem {
    pub(super) twin: TwinId,
    pub(super) command: TwinCommand,
    pub(super) remarks: BatchItemRemarks,
}

impl ParsedItem {
    /// Names the author of the item's change.
    pub(super) fn by(self, author: &Arc<Author>) -> Self {
        Self { command: self.command.by(Arc::clone(author)), ..self }
    }
}

/// Remarks added to the result of an item that was carried out.
#[derive(Debug, Default)]
pub(super) struct BatchItemRemarks {
    /// Members that are not taken over. Each is named once in an answer.
    pub(super) ignored: Vec<&'static str>,
    /// Why the device cannot sign in, where it could elsewhere.
    pub(super) locked_out: Option<Box<str>>,
    /// The item registers the device with the credentials that it contains.
    pub(super) registers: bool,
}

/// A line that asks for nothing that can be done.
#[derive(Debug)]
pub(crate) struct BadItem {
    /// The line's `id`, if it could be read.
    pub(crate) id: Option<Box<str>>,
    pub(crate) problem: HttpProblem,
}

/// A kind of batch: how its lines are read, carried out and answered.
pub(super) trait BatchOperation: Send + Sized + 'static {
    /// The data that a successful item leaves for its result.
    type Outcome: Send;

    /// Longest line.
    const LINE_BYTES_MAX: usize;
    /// The most that an outcome may weigh, reserved for each item under way.
    const OUTCOME_BYTES_MAX: usize;

    /// Reads a line. `None`: it asks for nothing and gets no result.
    fn read(&self, line: &[u8]) -> Result<Option<ParsedItem>, BadItem>;

    /// Sees to what must be there before the item is given to its twin.
    fn prepare(&mut self, _: &ParsedItem) -> impl Future<Output = Result<(), Refusal>> + Send {
        std::future::ready(Ok(()))
    }

    /// The batch is over. So many devices are let in with what their items brought, or more unless they `are_all`.
    fn end(self, _registered: u64, _are_all: bool) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Turns the twin's answer into the item's outcome.
    fn settle(&self, answer: CommandAnswer) -> Result<Self::Outcome, HttpProblem>;

    /// Turns the twin's refusal into a problem.
    fn refused(&self, refusal: Refusal) -> HttpProblem {
        refusal.into()
    }

    /// Bytes that an outcome holds.
    fn weigh(&self, _: &Self::Outcome) -> usize {
        0
    }

    /// Appends the result of an item that was carried out, without the line's end. What it appended before an error is taken back.
    fn write(
        &self,
        twin: &TwinId,
        outcome: &Self::Outcome,
        remarks: &BatchItemRemarks,
        out: &mut Vec<u8>,
    ) -> Result<(), HttpProblem>;
}
