//! The progress of sending a file, and the command that resumes it.

use std::path::{Path, PathBuf};

use super::items::FilePosition;
use super::run::ApplyRunId;
use crate::failure::CommandError;

/// The progress of sending a file.
#[derive(Clone, Debug)]
pub(super) struct BulkResumeState {
    pub(super) file: PathBuf,
    /// The word that messages use for a finished item: `applied` or `imported`.
    pub(super) word: &'static str,
    /// Number of items whose outcome is known.
    pub(super) items: u64,
    /// Number of items that succeeded.
    pub(super) done: u64,
    /// The first item without an outcome.
    pub(super) next: FilePosition,
    /// Whether each item has its own line, so that positions are line numbers instead of byte positions.
    pub(super) has_lines: bool,
    /// Whether the file is in an encoding other than UTF-8. `tail` cannot cut such a file at `next`, so it is resent
    /// from its start.
    pub(super) is_recoded: bool,
    /// The run id, if any item was given an idempotency key.
    pub(super) run: Option<ApplyRunId>,
}

impl BulkResumeState {
    /// Builds the error for a command that stopped at this position because of `why`.
    pub(super) fn stopped(&self, why: CommandError) -> CommandError {
        let Self { word, items, done, next, .. } = *self;
        CommandError::Stopped { why: Box::new(why), line: next.line, items, done, word, on: self.way_on() }
    }

    /// Builds the message to print if a signal ends the command at this position.
    pub(super) fn interrupted(&self) -> String {
        let Self { word, items, done, next, .. } = self;
        let before = if *items == 0 {
            format!("no items are confirmed as {word}")
        } else {
            format!(
                "{done} of the {items} items before line {} were {word}, and some later items may have been",
                next.line
            )
        };
        format!("interrupted: {before}. The command is safe to repeat. To resume, run: {}", self.way_on())
    }

    /// Returns the shell command that sends the rest of the file.
    fn way_on(&self) -> String {
        let at = if self.is_recoded { 1 } else { self.next.at };
        let command = if self.word == "imported" { "twin import" } else { "twin apply" };
        let run = self.run.map_or_default(|run| format!(" --run {}", run.from(at)));
        let (unit, option) = if self.has_lines { ("line", "-n") } else { ("byte", "-c") };
        if self.file == Path::new("-") {
            format!("twinctl {command} -{run} with the input starting at {unit} {at}")
        } else if at <= 1 {
            format!("twinctl {command} {}{run}", self.file.display())
        } else {
            format!("tail {option} +{at} {} | twinctl {command} -{run}", self.file.display())
        }
    }
}
