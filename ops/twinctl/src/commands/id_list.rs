//! Reads files of device ids: one id per line, or a table from a spreadsheet.

use twin_price_list::{ListProblem, Table, is_named};

/// The accepted names of the id column, ignoring case and separators between words.
const ID_COLUMNS: [&str; 3] = ["id", "deviceid", "twinid"];
/// Additional header names that are accepted if the file has only one column, where they are unambiguous.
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

/// Parses the ids, in file order.
pub(super) fn ids_of(bytes: &[u8]) -> Result<Vec<String>, ListProblem> {
    let Some((table, header)) = find_ids(bytes)? else { return Ok(Vec::new()) };

    let id_in = |row: usize| match table.text(row, header.unwrap_or(0))? {
        None => Err(table.problem(row, "the row has no id")),
        Some(id) if id.contains(char::is_whitespace) => {
            let start: String = id.chars().take(40).collect();
            Err(table.problem(row, format!("{start:?} looks like a note, not a device id: remove the row")))
        }
        Some(id) => Ok(id.to_owned()),
    };
    let ids = header.is_none().then_some(0).into_iter().chain(table.rows.iter().copied()).map(id_in).collect();
    note_totals(&table);
    ids
}

/// Finds the table, and the index of the id column. If the table has no id header, the index is `None` and the first
/// row already holds an id.
fn find_ids(bytes: &[u8]) -> Result<Option<(Table, Option<usize>)>, ListProblem> {
    let has_ids = |cells: &[&str]| cells.iter().any(|cell| is_named(cell, &ID_COLUMNS));
    let is_name = |cell: &str| is_named(cell, &ID_COLUMNS) || is_named(cell, &ONLY_COLUMNS);
    if let Some(table) = Table::read(bytes, &|cells| cells.len() > 1 && has_ids(cells))? {
        let column = table.find(&ID_COLUMNS)?;
        return Ok(Some((table, column)));
    }

    // Skip title lines above the table. They are recognised by their spaces, which ids never contain. If the file has
    // only one line, that line is an id unless it is an id header such as `id`.
    let is_first = |cell: &str| !cell.is_empty() && !cell.starts_with("# ") && !cell.starts_with("```");
    let below_titles =
        |cells: &[&str]| is_first(cells[0]) && (is_name(cells[0]) || !cells[0].contains(char::is_whitespace));
    if let Some(table) = Table::read(bytes, &below_titles)? {
        let headers: Vec<&str> = table.headers().filter(|header| !header.is_empty()).collect();
        if matches!(headers[..], [only] if is_name(only) && (has_ids(&headers) || !table.rows.is_empty())) {
            return Ok(Some((table, Some(0))));
        }
    }

    let Some(table) = Table::read(bytes, &|cells| is_first(cells.iter().find(|cell| !cell.is_empty()).unwrap_or(&"")))?
    else {
        return Ok(None);
    };
    if table.headers().skip(1).any(|cell| !cell.is_empty()) {
        let remedy = "name exactly one column \"id\", or list one id per line (quoted if it contains a comma)";
        return Err(
            table.problem(0, format!("the line has several columns, and none of them is named \"id\": {remedy}"))
        );
    }
    table.rows.iter().try_for_each(|row| table.check_headers_of(*row))?;
    Ok(Some((table, None)))
}

/// Prints a note for each row that was skipped as a totals row.
pub(super) fn note_totals(table: &Table) {
    for line in &table.totals {
        eprintln!("note: line {line} is skipped as a row of totals");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(text: &str) -> Vec<String> {
        ids_of(text.as_bytes()).unwrap_or_else(|error| panic!("{text:?}: {error}"))
    }

    #[test]
    fn ids_are_read_from_lines_or_a_table_column() {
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
        assert_eq!(ids("device\n"), ["device"], "a lone line is an id");
    }

    #[test]
    fn ambiguous_ids_are_refused_with_line_number() {
        for (text, why) in [
            ("esl-8,north\nesl-9,south\n", "none of them is named"),
            ("id,deviceId\n1,esl-8\n", "more than one"),
            ("esl-8\r\n\r\nesl-9,north\r\n", "line 3: "),
            ("esl 8\nesl-9\n", "line 1: "),
            ("id,aisle\n\na,1\n,north\n", "line 4: the row has no id"),
            ("id,aisle\n\na,1\nn/a,north\n", "line 4: the row has no id"),
            ("id,aisle\n\na,1\n#N/A,north\n", "line 4: "),
            ("id,note\na,\"19 inch\nb,\n", "line 2: a quote is not closed"),
            ("id,aisle\n8.94912E+18,4\nlabel-2,4\n", "rounded"),
            ("8,9E+15\nlabel-2\n", "line 1: "),
            ("id\nlabel-1\nlabel-2\n(2 rows)\n", "line 4: "),
        ] {
            let refusal = ids_of(text.as_bytes()).unwrap_err().to_string();
            assert!(refusal.contains(why), "{text:?}: {refusal}");
        }
    }

    #[test]
    fn titles_comments_and_other_encodings_are_accepted() {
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
        let utf_16: Vec<u8> =
            "\u{feff}id;G\u{e4}nge\r\nesl-8;1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(ids_of(&utf_16).unwrap(), ["esl-8"]);
        assert_eq!(ids_of(b"id;G\xe4nge\r\nesl-8;K\xe4se\r\n").unwrap(), ["esl-8"]);
    }

    #[test]
    fn ids_are_kept_verbatim_and_totals_are_skipped() {
        assert_eq!(ids("id\n260012e5\n00E1\n007\n"), ["260012e5", "00E1", "007"]);
        assert_eq!(ids("aisle,id\n4,label-1\n4,label-2\nTotal,\n"), ["label-1", "label-2"]);
        assert_eq!(ids("ESL-1\nesl-1\n"), ["ESL-1", "esl-1"]);
    }
}
