//! Files of device ids: one a line, or a table from a spreadsheet.

use csv::StringRecord;
use twin_table_file::{RowError, TableRows, TableStart, TableText, TextError, cell};

/// The accepted names of the id column, ignoring case and separators between words.
const ID_COLUMNS: [&str; 3] = ["id", "deviceid", "twinid"];
/// Further names accepted for a file's only column, as nothing else can be meant.
const ONLY_COLUMNS: [&str; 13] = [
    "ids",
    "device",
    "devices",
    "deviceids",
    "devicename",
    "twin",
    "twins",
    "serial",
    "serials",
    "serialno",
    "serialnumber",
    "serialnumbers",
    "sn",
];

/// Why a text is no list of ids. Displayed behind the file's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum IdListError {
    /// A table of which no column, or more than one, is named as ids are.
    #[error(
        "the first line {first:?} has several columns, and {found} of them is named \"id\": name exactly one column \"id\", or list one id \
         per line (quoted if it contains a comma)"
    )]
    Columns {
        /// The first line, or its beginning.
        first: String,
        /// `none` or `more than one`.
        found: &'static str,
    },
    /// A row of another form than the first.
    #[error("line {line} has {found} columns, but the first line has {expected}")]
    Uneven {
        /// Counted from 1.
        line: u64,
        /// Columns there.
        found: usize,
        /// Columns of the first row.
        expected: usize,
    },
    /// Something stands in the row, but no id.
    #[error("line {line} has no id")]
    NoId {
        /// Counted from 1.
        line: u64,
    },
    /// A spreadsheet's form of a long number.
    #[error(
        "line {line}: a spreadsheet rounded the id {id:?}, and its last digits are lost: format the column as text, re-enter the ids, and \
         save the file again"
    )]
    Rounded {
        /// Counted from 1.
        line: u64,
        /// The id.
        id: String,
    },
    /// A row that stands for no device.
    #[error("line {line}: {text:?} looks like a total or a note, not a device id: remove the row")]
    Note {
        /// Counted from 1.
        line: u64,
        /// The cell's text, or its beginning.
        text: String,
    },
    /// The file is no text.
    #[error("the file {0}")]
    Text(#[from] TextError),
    /// A row that cannot be read.
    #[error("{0}")]
    Row(#[from] RowError),
}

/// The ids, in their order.
pub(super) fn ids_of(bytes: &[u8]) -> Result<Vec<String>, IdListError> {
    let text = TableText::of_bytes(bytes)?;
    let (start, column) = column_of(&text)?;
    let mut rows = open(&text, start)?;
    let mut row = StringRecord::new();
    let mut ids = Vec::new();
    let mut expected = None;
    // The names of the columns are no id.
    let mut is_header = column.is_some();
    let column = column.unwrap_or(0);
    while let Some(at) = rows.next(&mut row)? {
        let line = at.start.line;
        if is_blank(&row) {
            continue;
        }
        let expected = *expected.get_or_insert(row.len());
        if std::mem::take(&mut is_header) {
            continue;
        }
        if row.len() != expected {
            return Err(IdListError::Uneven { line, found: row.len(), expected });
        }
        ids.push(id_in(row[column].trim(), line)?);
    }
    Ok(ids)
}

fn open(text: &TableText, start: TableStart) -> Result<TableRows, IdListError> {
    TableRows::open(text, start).map_err(|error| TextError::from(error).into())
}

/// As spreadsheets write below a table, and people between its rows; or a comment: in no id a space follows. Or the fence around a table that was
/// copied.
fn is_blank(row: &StringRecord) -> bool {
    row.iter().all(|cell| cell.trim().is_empty()) || row[0].trim_start().starts_with("# ") || row[0].starts_with("```")
}

fn id_in(id: &str, line: u64) -> Result<String, IdListError> {
    if cell::is_missing(id) {
        return Err(IdListError::NoId { line });
    }
    if cell::is_rounded_id(id) {
        return Err(IdListError::Rounded { line, id: id.to_owned() });
    }
    if cell::is_total(id) || id.contains(char::is_whitespace) {
        return Err(IdListError::Note { line, text: id.chars().take(40).collect() });
    }
    Ok(id.to_owned())
}

/// Finds where the table begins, and which of its columns has the ids. No column is returned if the first row is not a header but the first id.
fn column_of(text: &TableText) -> Result<(TableStart, Option<usize>), IdListError> {
    let first = TableStart::of_first_row(text)?;
    if let Some((start, row)) = TableStart::of_header(text, |row| named(row).next().is_some())?
        && (row.len() > 1 || has_titles_alone(text, first, start)?)
    {
        let mut named = named(&row);
        return match (named.next(), named.next()) {
            (column, None) => Ok((start, column)),
            _ => Err(columns(&row, "more than one")),
        };
    }
    let mut rows = open(text, first)?;
    let mut row = StringRecord::new();
    let mut above: Option<StringRecord> = None;
    while rows.next(&mut row)?.is_some() {
        if is_blank(&row) {
            continue;
        }
        match above {
            // Spreadsheets also write columns in which nothing stands.
            None if row.iter().skip(1).any(|cell| !cell.trim().is_empty()) => return Err(columns(&row, "none")),
            None => above = Some(row.clone()),
            // The only line of a file is an id, whatever it reads.
            Some(above) => return Ok((first, ONLY_COLUMNS.contains(&&*plain(&above[0])).then_some(0))),
        }
    }
    Ok((first, None))
}

/// Is each row above this one a title? With a space in it, it is no id.
fn has_titles_alone(text: &TableText, first: TableStart, below: TableStart) -> Result<bool, IdListError> {
    let mut rows = open(text, first)?;
    let mut row = StringRecord::new();
    while rows.next(&mut row)?.is_some_and(|at| at.start.line < below.line) {
        if !is_blank(&row) && !row.iter().any(|cell| cell.trim().contains(char::is_whitespace)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The columns that are named as ids are.
fn named(row: &StringRecord) -> impl Iterator<Item = usize> {
    row.iter().enumerate().filter(|(_, name)| ID_COLUMNS.contains(&&*plain(name))).map(|(column, _)| column)
}

/// A name without its case and what stands between its words.
fn plain(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn columns(row: &StringRecord, found: &'static str) -> IdListError {
    let row: Vec<&str> = row.iter().map(str::trim).collect();
    IdListError::Columns { first: row.join(",").chars().take(60).collect(), found }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(text: &str) -> Vec<String> {
        ids_of(text.as_bytes()).unwrap_or_else(|error| panic!("{text:?}: {error}"))
    }

    #[test]
    fn one_id_a_line_or_the_column_of_ids_of_a_table() {
        for text in [
            "esl-8\nesl-9\n",
            " esl-8 \r\n\r\nesl-9",
            "id\nesl-8\nesl-9\n",
            "device\nesl-8\nesl-9\n",
            "\r\n\"Serial No.\"\r\nesl-8\r\nesl-9",
            "id,aisle\nesl-8,north\nesl-9,\n",
            "Aisle;Device ID;Bay\r\nnorth;esl-8;1,5\r\n\r\n  \r\n;esl-9;\r\n;;\r\n",
            "aisle\tdevice_id\n\"a\tb\"\tesl-8\n\"c\nd\"\t\"esl-9\"\n",
        ] {
            assert_eq!(ids(text), ["esl-8", "esl-9"], "{text:?}");
        }
        assert_eq!(ids("\"a,b\"\nc"), ["a,b", "c"]);
        assert!(ids("\n\n").is_empty());
        assert_eq!(ids("device\n"), ["device"], "nothing is below it");
    }

    #[test]
    fn what_could_be_taken_for_other_ids_is_refused_by_its_line() {
        let refused = |text: &str| ids_of(text.as_bytes()).unwrap_err();
        for (text, found) in [("esl-8,north\nesl-9,south\n", "none"), ("id,deviceId\n1,esl-8\n", "more than one")] {
            assert!(matches!(refused(text), IdListError::Columns { found: said, .. } if said == found), "{text:?}");
        }
        let uneven = refused("esl-8\r\n\r\nesl-9,north\r\n");
        assert!(matches!(uneven, IdListError::Uneven { line: 3, found: 2, expected: 1 }), "{uneven}");
        for missing in ["", "n/a", "#N/A"] {
            let refused = refused(&format!("id,aisle\n\na,1\n{missing},north\n"));
            assert!(matches!(refused, IdListError::NoId { line: 4 }), "{refused}");
        }
    }

    #[test]
    fn titles_comments_and_other_encodings_are_no_matter() {
        for text in [
            "sep=;\r\nDEVICE_ID;aisle\r\nesl-8;1,5\r\nesl-9;2\r\n",
            "Labels of store 7;\n;\nid;aisle\nesl-8;1\n# and the new one\nesl-9;2\n",
            "Labels of store 7\n\nid\nesl-8\nesl-9\n",
            "# exported on Monday\nesl-8\nesl-9\n",
            "esl-8,,\r\nesl-9,,\r\n",
            "```\nesl-8\nesl-9\n```\n",
        ] {
            assert_eq!(ids(text), ["esl-8", "esl-9"], "{text:?}");
        }
        let utf_16: Vec<u8> = "id;G\u{e4}nge\r\nesl-8;1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(ids_of(&utf_16).unwrap(), ["esl-8"]);
        assert_eq!(ids_of(b"id;G\xe4nge\r\nesl-8;K\xe4se\r\n").unwrap(), ["esl-8"]);
    }

    #[test]
    fn what_a_spreadsheet_made_of_ids_never_gets_onto_a_list() {
        assert_eq!(ids("id\n260012e5\n00E1\n007\n"), ["260012e5", "00E1", "007"]);
        for text in ["id,aisle\n8.94912E+18,4\nlabel-2,4\n", "8,9E+15\nlabel-2\n"] {
            assert!(matches!(ids_of(text.as_bytes()), Err(IdListError::Rounded { .. } | IdListError::Columns { .. })));
        }
        for text in ["id,aisle,shelf\nlabel-1,4,2\nlabel-2,4,3\nTotal,,5\n", "id\nlabel-1\nlabel-2\n(2 rows)\n"] {
            assert!(matches!(ids_of(text.as_bytes()), Err(IdListError::Note { line: 4, .. })), "{text:?}");
        }
    }
}
