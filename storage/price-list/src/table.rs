//! Reads the header, rows and cell texts of a table that is not a price list, such as a table of sites, devices or
//! boxes.

use twin_table_file::cell::is_total;

use crate::columns::IsHeader;
use crate::limits::SHEETS_MAX;
use crate::problem::{ListProblem, quoted};
use crate::sheet::{Cell, CellKind, Sheet};
use crate::{csv_file, encoding, workbook};

/// Whether a header matches one of these names, ignoring case, spaces and punctuation. A header that begins with `#` is
/// a comment.
pub fn is_named(header: &str, names: &[&str]) -> bool {
    let letters =
        |text: &str| text.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect::<String>();
    !header.starts_with('#') && names.iter().any(|name| letters(name) == letters(header))
}

/// A CSV file, or a sheet of a workbook. Row 0 is its header.
#[derive(Debug)]
#[non_exhaustive]
pub struct Table {
    /// The sheet's name, if its workbook has several tables.
    pub name: Option<String>,
    /// The indexes of the data rows, which exclude comments, horizontal rules, repeated headers and totals.
    pub rows: Vec<usize>,
    /// The line numbers of the totals rows.
    pub totals: Vec<u64>,
    pub(crate) sheet: Sheet,
}

impl Table {
    /// Reads the tables of a file in this process. A CSV file or sheet without a header yields no table.
    pub fn read_all(bytes: &[u8], is_header: IsHeader<'_>) -> Result<Vec<Self>, ListProblem> {
        if workbook::is_workbook(bytes) {
            let sheets = workbook::read_all(bytes, None, is_header, SHEETS_MAX)?;
            let has_several = sheets.len() > 1;
            let table = |(name, sheet)| Ok(Self { name: has_several.then_some(name), ..Self::of(sheet, is_header)? });
            return sheets.into_iter().map(table).collect();
        }

        let text = encoding::decode(bytes, None)?;
        let Some((sheet, separator)) = csv_file::split(&text, is_header)? else { return Ok(Vec::new()) };

        let table = Self::of(sheet, is_header)?;
        csv_file::check_widths(&table.sheet, separator, table.rows.iter().copied())?;
        Ok(vec![table])
    }

    /// Like [`Self::read_all`], for a file with at most one table.
    pub fn read(bytes: &[u8], is_header: IsHeader<'_>) -> Result<Option<Self>, ListProblem> {
        let mut tables = Self::read_all(bytes, is_header)?;
        if tables.len() > 1 {
            let detail = format!("{} sheets have such a table: save the right one as a file of its own", tables.len());
            return Err(ListProblem::new("which-sheet", detail));
        }
        Ok(tables.pop())
    }

    fn of(sheet: Sheet, is_header: IsHeader<'_>) -> Result<Self, ListProblem> {
        let key = sheet.texts(0).position(|header| is_header(&[header, ""])).unwrap_or(0);
        let mut table = Self { name: None, rows: Vec::new(), totals: Vec::new(), sheet };

        for row in 1..table.sheet.len() {
            let key = table.sheet.cell(row, key);
            if table.is_totals(row) && (key.is_placeholder() || is_total(key.text)) {
                table.totals.push(table.line(row));
            } else if table.is_totals(row) && row + 1 == table.sheet.len() {
                return Err(table.problem(row, "the row could hold totals: remove it, or else move it up"));
            } else if !table.is_filler(row) {
                table.rows.push(row);
            }
        }
        Ok(table)
    }

    fn filled(&self, row: usize) -> impl Iterator<Item = (usize, &str)> {
        let cells = (0..self.sheet.width(row)).map(move |column| (column, self.sheet.cell(row, column)));
        cells.filter(|(_, cell)| !cell.is_placeholder()).map(|(column, cell)| (column, cell.text))
    }

    /// Whether this is a totals row: its first non-empty cell is a word such as `total`, and its other cells are all
    /// numbers. The second condition excludes the row of a site named `total`.
    fn is_totals(&self, row: usize) -> bool {
        let is_amount =
            |text: &str| text.trim_start_matches(['-', '(']).starts_with(|first: char| first.is_ascii_digit());
        let mut texts = self.filled(row).map(|(_, text)| text);
        texts.next().is_some_and(is_total) && texts.all(is_amount)
    }

    /// Whether the row is a comment, a horizontal rule or a repeated header.
    fn is_filler(&self, row: usize) -> bool {
        let is_comment = self.sheet.cell(row, 0).text.starts_with("# ")
            && (self.filled(row).count() == 1 || self.sheet.width(row) != self.sheet.width(0));
        let is_rule = |text: &str| text.chars().all(|c| "-=:+ `".contains(c));
        // If a row's only cell matches its column's header except in case, the cell may be an id rather than a repeated
        // header.
        let is_header = |(column, text): (usize, &str)| {
            let header = self.sheet.cell(0, column).text;
            text == header || text.eq_ignore_ascii_case(header) && self.filled(row).count() > 1
        };
        is_comment || self.filled(row).all(|(_, text)| is_rule(text)) || self.filled(row).all(is_header)
    }

    /// The header's cells.
    pub fn headers(&self) -> impl Iterator<Item = &str> {
        self.sheet.texts(0)
    }

    /// The one-based line number of a row in the file.
    pub fn line(&self, row: usize) -> u64 {
        self.sheet.line(row)
    }

    /// Finds the only column that [has one of these names](is_named).
    pub fn find(&self, names: &[&str]) -> Result<Option<usize>, ListProblem> {
        let mut found = self.headers().enumerate().filter(|(_, header)| is_named(header, names));
        match (found.next(), found.next()) {
            (first, None) => Ok(first.map(|(column, _)| column)),
            _ => Err(self.problem(0, format!("more than one column is named {}", quoted(names[0])))),
        }
    }

    /// Refuses a row with a value in a column without a header.
    pub fn check_headers_of(&self, row: usize) -> Result<(), ListProblem> {
        let stray = self.filled(row).find(|(column, _)| self.sheet.cell(0, *column).text.is_empty());
        stray.map_or(Ok(()), |(_, text)| {
            Err(self.problem(row, format!("{} is in a column without a header", quoted(text))))
        })
    }

    /// A cell's text, or `None` if the cell is empty or a placeholder such as `-`.
    pub fn text(&self, row: usize, column: usize) -> Result<Option<&str>, ListProblem> {
        Ok(self.cell(row, column)?.map(|cell| cell.text))
    }

    pub(crate) fn cell(&self, row: usize, column: usize) -> Result<Option<Cell<'_>>, ListProblem> {
        let cell = self.sheet.cell(row, column);
        let fault = if let Some(line) = self.sheet.uncomputed.get(&column).filter(|line| **line <= self.line(row)) {
            return Err(self.problem(row, "a formula was not calculated: write values instead").at_line(*line));
        } else if cell.is_error() {
            "is a spreadsheet's error value, or a number that it has rounded: format the column as text, and enter it again"
        } else if matches!(cell.kind, CellKind::Rounded | CellKind::Masked) {
            "is stored, but the cell's format shows another value: change the format, or the value"
        } else {
            return Ok(Some(cell).filter(|cell| !cell.is_placeholder()));
        };
        Err(self.problem(row, format!("{} {fault}", quoted(cell.text))))
    }

    /// Creates a `bad-table` problem at the line of `row`.
    pub fn problem(&self, row: usize, detail: impl Into<String>) -> ListProblem {
        ListProblem::new("bad-table", detail).at_line(self.line(row))
    }
}
