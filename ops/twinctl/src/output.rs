//! The output: raw JSON for scripts, readable text for people.
//!
//! **Invariant:** all human-readable text, on standard output and standard error, is sanitised by [`guarded`], since
//! stores and devices control parts of it.

use std::cell::Cell;
use std::io::{self, IsTerminal as _, Write};

use crate::failure::CommandError;
use crate::pretty;
use crate::table::steers_terminal;

thread_local! {
    /// Whether the command's standard output is JSON.
    static IS_JSON: Cell<bool> = const { Cell::new(false) };
}

/// Shadows the standard library's macro in this crate, and sanitises the text with `guarded`.
macro_rules! eprint {
    ($($argument:tt)*) => { ::std::eprint!("{}", $crate::output::guarded(&format!($($argument)*))) };
}

/// Shadows the standard library's macro in this crate, and sanitises the text with `guarded`.
macro_rules! eprintln {
    ($($argument:tt)*) => { ::std::eprintln!("{}", $crate::output::guarded(&format!($($argument)*))) };
}

/// The printer of results, as text or JSON. Messages to the operator go to standard error instead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResultPrinter {
    /// `--json`: prints one document or item per line, as the server sent it.
    pub(crate) json: bool,
    /// `--yes`: answers all confirmation prompts with yes.
    pub(crate) yes: bool,
}

impl ResultPrinter {
    /// Creates the printer of the command that this thread runs.
    pub(crate) fn new(json: bool, yes: bool) -> Self {
        IS_JSON.set(json);
        Self { json, yes }
    }

    /// Returns true if the command may prompt for confirmation, that is, neither `--json` nor `--yes` is set.
    pub(crate) const fn may_ask(self) -> bool {
        !self.json && !self.yes
    }

    /// Writes one JSON document: verbatim for scripts, indented for people.
    pub(crate) fn document(self, json: &str) -> Result<(), CommandError> {
        if self.json { line(json.trim_end()) } else { line(&pretty::indent(json)) }
    }
}

/// Writes `line` and a newline to standard output.
pub(crate) fn line(line: &str) -> Result<(), CommandError> {
    text(&format!("{line}\n"))
}

/// Writes text, with terminal control characters replaced unless the command writes JSON.
pub(crate) fn text(text: &str) -> Result<(), CommandError> {
    if IS_JSON.get() { write(text) } else { write(&guarded(text)) }
}

/// Writes CSV verbatim, unless standard output is a terminal, where control characters are replaced.
pub(crate) fn csv(text: &str) -> Result<(), CommandError> {
    if io::stdout().is_terminal() { write(&guarded(text)) } else { write(text) }
}

/// Replaces the characters that could control a terminal. Newlines and tabs are kept.
pub(crate) fn guarded(text: &str) -> String {
    let is_unsafe = |c| steers_terminal(c) && !matches!(c, '\n' | '\t');
    text.replace("\r\n", "\n").replace(is_unsafe, "\u{fffd}")
}

/// Writes and flushes, so that a reader of `watch` gets each line immediately.
fn write(text: &str) -> Result<(), CommandError> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()?;
    Ok(())
}
