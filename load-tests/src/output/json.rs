//! Writes the figures as JSON, for other tools and for comparisons between runs.

use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;

use crate::machine::MachineDescription;
use crate::output::MeasuredFigure;

#[derive(Serialize)]
struct BenchmarkReport<'a> {
    machine: &'a MachineDescription,
    command: String,
    /// The reasons to distrust the figures, if any.
    noise: &'a [String],
    notes: &'a [String],
    figures: &'a [MeasuredFigure],
}

/// Writes the figures, the notes and the machine's description to `file` as JSON.
pub(crate) fn write_json(
    file: &Path,
    machine: &MachineDescription,
    noise: &[String],
    notes: &[String],
    figures: &[MeasuredFigure],
) -> anyhow::Result<()> {
    let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
    let report = BenchmarkReport { machine, command, noise, notes, figures };
    std::fs::write(file, serde_json::to_string_pretty(&report)? + "\n")
        .with_context(|| format!("cannot write {}", file.display()))
}
