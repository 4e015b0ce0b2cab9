//! [`BatchOperation`]: the logic that differs between the kinds of batch.

use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::history::Writer;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;

use crate::request::problem::HttpProblem;

/// The command parsed from a line, and the twin that it is for.
#[derive(Debug)]
pub(super) struct ParsedItem {
    pub(super) twin: TwinId,
    pub(super) command: TwinCommand,
    pub(super) remarks: BatchItemRemarks,
}

impl ParsedItem {
    /// Sets the author of the item's change.
    pub(super) fn by(self, writer: &Writer) -> Self {
        Self { command: self.command.by(writer.clone()), ..self }
    }
}

/// Extra information for the result of a successful item.
#[derive(Debug, Default)]
pub(super) struct BatchItemRemarks {
    /// The item's members that were ignored. Each name is reported only once per response.
    pub(super) ignored: Vec<&'static str>,
    /// Why an imported device cannot authenticate with this cluster.
    pub(super) locked_out: Option<Box<str>>,
    /// Whether one of the device's imported credentials is tied to a group credential, and so can be revoked with it.
    pub(super) in_group: bool,
    /// Whether the item registers the device with credentials that the line contains.
    pub(super) registers: bool,
}

/// An invalid line.
#[derive(Debug)]
pub(crate) struct BadItem {
    /// The line's `id`, if it could be read.
    pub(crate) id: Option<Box<str>>,
    pub(crate) problem: HttpProblem,
}

/// A kind of batch: defines how its lines are parsed into commands, and how their results are written.
pub(super) trait BatchOperation: Send + Sized + 'static {
    /// The data from which the result of a successful item is written.
    type Outcome: Send;

    /// The maximum length of a line, in bytes.
    const LINE_BYTES_MAX: usize;
    /// The maximum size of an outcome, in bytes. The window reserves this much for each unfinished item.
    const OUTCOME_BYTES_MAX: usize;

    /// Parses a line. Returns `None` if the line is not an item, and so gets no result.
    fn read(&self, line: &[u8]) -> Result<Option<ParsedItem>, BadItem>;

    /// Sets up the item's prerequisites before it is submitted to its twin.
    fn prepare(&mut self, _: &ParsedItem) -> impl Future<Output = Result<(), Refusal>> + Send {
        std::future::ready(Ok(()))
    }

    /// Called when the batch ends, with the number of devices whose credentials were imported. If `are_all` is false,
    /// the number is only a lower bound.
    fn end(self, _registered: u64, _are_all: bool) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Turns the twin's answer into the item's outcome.
    fn settle(&self, answer: CommandAnswer) -> Result<Self::Outcome, HttpProblem>;

    /// Turns the twin's refusal into a problem.
    fn refused(&self, refusal: Refusal) -> HttpProblem {
        refusal.into()
    }

    /// Returns the size of an outcome in memory, in bytes.
    fn outcome_bytes(&self, _: &Self::Outcome) -> usize {
        0
    }

    /// Appends the result of a successful item, without the newline. After an error, the caller discards any partial
    /// output.
    fn write(
        &self,
        twin: &TwinId,
        outcome: &Self::Outcome,
        remarks: &BatchItemRemarks,
        out: &mut Vec<u8>,
    ) -> Result<(), HttpProblem>;
}
