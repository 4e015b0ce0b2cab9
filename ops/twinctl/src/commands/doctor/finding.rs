//! The findings of the checks, printed one per line.

use serde_json::json;

use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FindingSeverity {
    Fine,
    Warning,
    Wrong,
}

impl FindingSeverity {
    fn word(self) -> &'static str {
        match self {
            Self::Fine => "ok",
            Self::Warning => "warn",
            Self::Wrong => "WRONG",
        }
    }
}

/// Prints findings as they are added, and counts the errors and warnings.
pub(super) struct DoctorFindings {
    output: ResultPrinter,
    wrong: usize,
    warnings: usize,
}

impl DoctorFindings {
    pub(super) fn new(output: ResultPrinter) -> Self {
        Self { output, wrong: 0, warnings: 0 }
    }

    pub(super) fn fine(&mut self, check: &str, found: &str) -> Result<(), CommandError> {
        self.add(FindingSeverity::Fine, check, found, "")
    }

    /// Prints a finding. `remedy` tells the operator what to do.
    pub(super) fn add(
        &mut self,
        level: FindingSeverity,
        check: &str,
        found: &str,
        remedy: &str,
    ) -> Result<(), CommandError> {
        match level {
            FindingSeverity::Fine => {}
            FindingSeverity::Warning => self.warnings += 1,
            FindingSeverity::Wrong => self.wrong += 1,
        }
        if self.output.json {
            let line =
                json!({ "level": level.word().to_ascii_lowercase(), "check": check, "found": found, "remedy": remedy });
            return output::line(&line.to_string());
        }
        let remedy = if remedy.is_empty() { String::new() } else { format!(" -> {remedy}") };
        // Sanitise the line, since names and messages come from the node and its gateways.
        output::line(&printable(&format!("{:<5}  {check:<11}  {found}{remedy}", level.word())))
    }

    /// Returns the command's result, which is a failure only if there were errors, not just warnings.
    pub(super) fn end(self, unreachable: bool) -> Result<(), CommandError> {
        if self.wrong == 0 {
            return Ok(());
        }
        Err(CommandError::Unwell { wrong: self.wrong, warnings: self.warnings, unreachable })
    }
}
