//! The reasons why a list or a line is rejected.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits::{FAULTS_NAMED_MAX, QUOTED_CHARS_MAX};

/// The reason why a list, or one of its lines, is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListProblem {
    /// A machine-readable code for the kind of problem.
    pub code: Cow<'static, str>,
    /// The line of a CSV file or the row of a sheet, from 1.
    pub line: Option<u64>,
    /// The column's header.
    pub column: Option<Box<str>>,
    /// The twin that the line selects.
    pub twin: Option<Box<str>>,
    /// A human-readable explanation.
    pub detail: String,
    /// Alternative options that would each resolve the problem, as name and value.
    pub options: Vec<(Cow<'static, str>, String)>,
}

impl ListProblem {
    /// Creates a problem that is not yet tied to a line, column or twin.
    pub fn new(code: &'static str, detail: impl Into<String>) -> Self {
        Self { code: code.into(), line: None, column: None, twin: None, detail: detail.into(), options: Vec::new() }
    }

    /// Sets the line on which the problem occurs.
    pub fn at_line(self, line: u64) -> Self {
        Self { line: Some(line), ..self }
    }

    /// Sets the twin that the problem concerns.
    pub fn of_twin(self, twin: &str) -> Self {
        Self { twin: Some(shortened(twin).into()), ..self }
    }

    pub(crate) fn in_column(self, header: &str) -> Self {
        Self { column: Some(shortened(header).into()), ..self }
    }

    pub(crate) fn decided_by(mut self, option: &'static str, value: impl Into<String>) -> Self {
        self.options.push((option.into(), value.into()));
        self
    }

    /// Sets the problem's column, and suggests a `column` option for each of `choices`, which are roles or types.
    pub(crate) fn decided_by_column(self, header: &str, choices: &[&str]) -> Self {
        let decided = |problem: Self, choice| problem.decided_by("column", format!("{}={choice}", shortened(header)));
        choices.iter().fold(self.in_column(header), decided)
    }

    pub(crate) fn too_large(what: &str, limit: impl fmt::Display) -> Self {
        Self::new("too-large", format!("the list exceeds the limit of {limit} {what}: split it"))
    }
}

impl fmt::Display for ListProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.line.map_or(Ok(()), |line| write!(f, "line {line}: "))?;
        f.write_str(&self.detail)
    }
}

/// The rejected lines of a list. All are counted, but only the first `FAULTS_NAMED_MAX` are kept.
#[derive(Clone, Debug, Default)]
pub struct LineFaults {
    count: u64,
    first: Vec<ListProblem>,
}

impl LineFaults {
    /// Adds a fault. Faults may be added in any line order.
    pub fn add(&mut self, fault: ListProblem) {
        self.count += 1;
        let index = self.first.partition_point(|other| other.line <= fault.line);
        if index < FAULTS_NAMED_MAX {
            self.first.insert(index, fault);
            self.first.truncate(FAULTS_NAMED_MAX);
        }
    }

    /// The number of faults.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The faults with the lowest line numbers, in line order.
    pub fn first(&self) -> &[ListProblem] {
        &self.first
    }
}

/// Quotes user-supplied text for a message, truncating it if it is long.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", shortened(text))
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
