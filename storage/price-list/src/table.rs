//! Reads a CSV or xlsx file as rows of text, for tables that are not price lists.

use crate::columns::HeaderTest;
use crate::options::ListOptions;
use crate::problem::ListProblem;
use crate::sheet::CellKind;
use crate::{csv_file, encoding, workbook};

/// A row's line in the file, and a text for each column of the header.
pub type TableRow = (u64, Vec<String>);

/// Reads a file in this process. The first row is the header, which is found by one of these `titles`.
pub fn read_table(bytes: &[u8], titles: &[&str]) -> Result<Vec<TableRow>, ListProblem> {
    let options =
        ListOptions { columns: titles.iter().map(|title| format!("{title}=id")).collect(), ..ListOptions::default() };
    let settings = options.column_settings()?;
    let header = HeaderTest(&settings);
    let sheet = if workbook::is_workbook(bytes) {
        workbook::read(bytes, None, &header)?
    } else {
        csv_file::read(&encoding::decode(bytes, None)?, &header)?
    };
    if let Some(line) = sheet.uncomputed.values().min() {
        return Err(
            ListProblem::new("spreadsheet-error", "a formula was not calculated: write values instead").at_line(*line)
        );
    }
    let read_row = |row: usize| {
        let cells = (0..sheet.width(row).max(sheet.width(0))).map(|column| sheet.cell(row, column));
        let unclear =
            cells.clone().find(|cell| cell.is_error() || matches!(cell.kind, CellKind::Rounded | CellKind::Masked));
        if let Some(cell) = unclear {
            let detail = format!(
                "the cell {:?} is an error, or does not show its whole value: format the column as text",
                cell.text
            );
            return Err(ListProblem::new("spreadsheet-error", detail).at_line(sheet.line(row)));
        }
        Ok((sheet.line(row), cells.map(|cell| cell.text.to_owned()).collect()))
    };
    (0..sheet.len()).map(read_row).collect()
}
