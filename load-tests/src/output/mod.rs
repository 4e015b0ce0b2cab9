//! How figures are shown: a table on the terminal, and JSON.

pub(crate) mod figure;
mod json;
mod table;

use std::fmt::Display;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;

pub(crate) use figure::{FigureTarget, MeasuredFigure};
pub(crate) use json::write_json;
pub(crate) use table::print_table;

/// Prints a line. Write errors are ignored, so that files are still written after a reader such as `head` has exited.
pub(crate) fn say(line: impl Display) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Checks that the JSON file, if one is requested, is writable, so that a long run does not fail at its end.
pub(crate) fn check_writable(json: Option<&Path>) -> anyhow::Result<()> {
    if let Some(file) = json {
        let opened = OpenOptions::new().create(true).append(true).open(file);
        opened.with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}
