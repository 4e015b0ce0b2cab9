//! The cells of a CSV file or a worksheet, packed in memory.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::limits::{CELLS_MAX, COLUMNS_MAX, FILE_BYTES_MAX, ROWS_MAX};
use crate::problem::ListProblem;

/// The type that the file declares for a cell. The serialised names are short because the child process sends a kind
/// for every cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CellKind {
    /// No declared type.
    #[serde(rename = "p")]
    Plain,
    /// A CSV cell that is quoted although its content does not require quotes, or a string cell in a worksheet.
    #[serde(rename = "q")]
    Quoted,
    /// Explicitly text, as in `'-` or `="007"`: never a placeholder.
    #[serde(rename = "l")]
    Literal,
    /// A worksheet's number, written with a decimal point.
    #[serde(rename = "n")]
    Number,
    /// A worksheet's number that its format rounds, scales or hides.
    #[serde(rename = "r")]
    Rounded,
    /// A worksheet's text or date that its format hides, wholly or in part.
    #[serde(rename = "m")]
    Masked,
    /// A worksheet's number with the text that its format adds, such as a unit.
    #[serde(rename = "u")]
    Labelled,
    /// A number with a currency, in a column whose numbers all have that currency.
    #[serde(skip)]
    Amount,
}

/// A cell, without surrounding white space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell<'a> {
    pub(crate) text: &'a str,
    pub(crate) kind: CellKind,
}

/// Rows of cells, the header first. Blank rows are left out.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sheet {
    text: String,
    /// For each cell, the offset in `text` at which the cell ends.
    ends: Vec<u32>,
    kinds: Vec<CellKind>,
    /// For each row, its line number and the index after its last cell.
    rows: Vec<(u32, u32)>,
    /// For each column, the line of its first formula without a reliable result.
    pub(crate) uncomputed: BTreeMap<usize, u64>,
    /// For each column whose formulas all store 0, the line of its first formula.
    pub(crate) zeros: BTreeMap<usize, u64>,
    /// For each column whose number formats name several currencies, the first line with a different currency.
    pub(crate) other_currencies: BTreeMap<usize, u64>,
    /// The lines of a worksheet's hidden rows.
    pub(crate) hidden: BTreeSet<u64>,
}

impl Sheet {
    /// Appends a cell to the unfinished row.
    pub(crate) fn push(&mut self, text: &str, kind: CellKind) -> Result<(), ListProblem> {
        let (text, kind) = unescaped(text.trim(), kind);
        if self.text.len() + text.len() > FILE_BYTES_MAX {
            return Err(ListProblem::too_large("bytes of text", FILE_BYTES_MAX));
        } else if self.ends.len() == CELLS_MAX {
            return Err(ListProblem::too_large("cells", CELLS_MAX));
        } else if self.unfinished_cells() == COLUMNS_MAX {
            return Err(ListProblem::too_large("columns", COLUMNS_MAX));
        }
        self.text.push_str(&text);
        self.ends.push(self.text.len() as u32);
        self.kinds.push(kind);
        Ok(())
    }

    /// The number of cells in the unfinished row.
    pub(crate) fn unfinished_cells(&self) -> usize {
        self.ends.len() - self.first_cell(self.len())
    }

    /// Finishes a row, or drops it if it is blank.
    pub(crate) fn end_row(&mut self, line: u32) -> Result<(), ListProblem> {
        let first = self.first_cell(self.len());
        if self.text_start(first) == self.text.len() {
            self.ends.truncate(first);
            self.kinds.truncate(first);
        } else if self.len() > ROWS_MAX {
            return Err(ListProblem::too_large("rows", ROWS_MAX));
        } else {
            self.rows.push((line, self.ends.len() as u32));
        }
        Ok(())
    }

    /// The number of rows.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn line(&self, row: usize) -> u64 {
        self.rows[row].0.into()
    }

    /// The number of a row's cells.
    pub(crate) fn width(&self, row: usize) -> usize {
        self.first_cell(row + 1) - self.first_cell(row)
    }

    /// Returns a cell, or an empty cell if the row is too short.
    pub(crate) fn cell(&self, row: usize, column: usize) -> Cell<'_> {
        if column >= self.width(row) {
            return Cell { text: "", kind: CellKind::Plain };
        }
        let index = self.first_cell(row) + column;
        Cell { text: &self.text[self.text_start(index)..self.ends[index] as usize], kind: self.kinds[index] }
    }

    pub(crate) fn texts(&self, row: usize) -> impl Iterator<Item = &str> {
        (0..self.width(row)).map(move |column| self.cell(row, column).text)
    }

    fn first_cell(&self, row: usize) -> usize {
        row.checked_sub(1).map_or(0, |before| self.rows[before].1 as usize)
    }

    fn text_start(&self, cell: usize) -> usize {
        cell.checked_sub(1).map_or(0, |before| self.ends[before] as usize)
    }
}

/// Removes the guards that exports add to keep spreadsheets from evaluating a text: an apostrophe before a formula, or
/// `="…"`.
fn unescaped(text: &str, kind: CellKind) -> (Cow<'_, str>, CellKind) {
    let constant = || text.strip_prefix("=\"")?.strip_suffix('"').filter(|inner| !inner.contains('"'));
    if kind == CellKind::Masked {
        return (text.into(), kind);
    } else if let Some(inner) = constant() {
        return (inner.into(), CellKind::Literal);
    }
    let plain = twin_table_file::without_formula_guards(text);
    let is_marked = text.starts_with('\'') && plain.len() < text.len();
    (plain, if is_marked { CellKind::Literal } else { kind })
}
