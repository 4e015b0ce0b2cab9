//! Formats plain-text tables, and sanitises text for terminals.

use unicode_width::UnicodeWidthStr as _;

/// Replaces terminal control characters in untrusted text, such as names and messages from gateways and devices.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if steers_terminal(c) { char::REPLACEMENT_CHARACTER } else { c }).collect()
}

/// Returns true for control characters, and for the bidirectional embeddings, overrides and isolates, which would
/// reorder the rest of a line.
pub(crate) fn steers_terminal(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Maximum column width. A longer cell shifts only the rest of its own row, which table libraries cannot do.
const COLUMN_WIDTH_MAX: usize = 64;

/// Rows under a heading, in columns as wide as their widest cell.
#[derive(Debug)]
pub(crate) struct TextTable {
    rows: Vec<Vec<String>>,
}

impl TextTable {
    /// A table with this heading.
    pub(crate) fn new(heading: &[&str]) -> Self {
        Self { rows: vec![heading.iter().map(ToString::to_string).collect()] }
    }

    /// Adds a row.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| printable(&cell)).collect());
    }

    /// Renders the table, with a newline after each row. An empty table has only its heading.
    pub(crate) fn render(&self) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column).map(|cell| cell.width()));
            cells.filter(|width| *width <= COLUMN_WIDTH_MAX).max()
        };
        let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
        let padded =
            |(cell, width): (&String, &usize)| cell.clone() + &" ".repeat(width.saturating_sub(cell.width()) + 2);
        let line =
            |row: &Vec<String>| row.iter().zip(&widths).map(padded).collect::<String>().trim_end().to_owned() + "\n";
        self.rows.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_lines_end_without_spaces() {
        let mut table = TextTable::new(&["NAME", "STATE"]);
        table.row(["gateway-10".to_owned(), "up".to_owned()]);
        table.row(["é".to_owned(), String::new()]);
        table.row(["東京".to_owned(), "up".to_owned()]);
        assert_eq!(table.render(), "NAME        STATE\ngateway-10  up\né\n東京        up\n");
    }

    #[test]
    fn one_long_cell_does_not_widen_its_column() {
        let long = "x".repeat(600);
        let mut table = TextTable::new(&["TARGET", "OUTCOME"]);
        table.row([long.clone(), "404".to_owned()]);
        table.row(["label".to_owned(), "200".to_owned()]);
        assert_eq!(table.render(), format!("TARGET  OUTCOME\n{long}  404\nlabel   200\n"));
    }

    #[test]
    fn a_cell_cannot_steer_the_terminal() {
        let mut table = TextTable::new(&["AGENT"]);
        table.row(["\u{1b}[2J\nforged".to_owned()]);
        assert_eq!(table.render(), "AGENT\n\u{fffd}[2J\u{fffd}forged\n");
        assert_eq!(printable("\u{5d0}\u{202e}a\u{2067}"), "\u{5d0}\u{fffd}a\u{fffd}");
    }
}
