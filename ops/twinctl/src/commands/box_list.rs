//! Spreadsheets of boxes, with the columns `serial`, `site` and `name`, and optionally `key`. Other columns are ignored.

use std::collections::HashMap;

use csv::StringRecord;
use twin_table_file::{TableRows, TableStart, TableText, cell};

/// A row of the list of boxes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ListedBox {
    pub(super) serial: String,
    pub(super) site: String,
    pub(super) name: String,
    pub(super) key: Option<String>,
}

fn column(header: &StringRecord, name: &str) -> Result<Option<usize>, String> {
    let mut found = header.iter().enumerate().filter(|(_, title)| title.trim().eq_ignore_ascii_case(name));
    match (found.next(), found.next()) {
        (first, None) => Ok(first.map(|(at, _)| at)),
        _ => Err(format!("more than one column is named \"{name}\"")),
    }
}

/// The boxes in their order, or the first problem.
pub(super) fn boxes_of(bytes: &[u8]) -> Result<Vec<ListedBox>, String> {
    let text = TableText::of_bytes(bytes).map_err(|error| format!("the file {error}"))?;
    let is_header = |row: &StringRecord| column(row, "serial") != Ok(None);
    let header = TableStart::of_header(&text, is_header).map_err(|error| error.to_string())?;
    let (start, header) = header.ok_or("no column is named \"serial\"")?;
    let required = |name: &str| column(&header, name)?.ok_or_else(|| format!("no column is named \"{name}\""));
    let serial = required("serial")?;
    let site = required("site")?;
    let name = required("name")?;
    let key = column(&header, "key")?;
    let mut rows = TableRows::open(&text, start).map_err(|error| error.to_string())?;
    let mut row = StringRecord::new();
    let mut boxes = Vec::new();
    let mut lines = HashMap::new();
    // Skips the header.
    rows.next(&mut row).map_err(|error| error.to_string())?;
    while let Some(at) = rows.next(&mut row).map_err(|error| error.to_string())? {
        let line = at.start.line;
        if row.iter().all(|value| value.trim().is_empty()) {
            continue;
        }
        if row.len() != header.len() {
            return Err(format!("line {line} has {} columns, but the header has {}", row.len(), header.len()));
        }
        let value = |at: usize| match row[at].trim() {
            value if cell::is_missing(value) => Err(format!("line {line} has no {}", header[at].trim())),
            value if cell::is_rounded_id(value) => Err(format!(
                "line {line}: a spreadsheet rounded {value:?}: format the column as text, and enter it again"
            )),
            value => Ok(value.to_owned()),
        };
        let key = key.map(|at| row[at].trim().to_owned()).filter(|key| !key.is_empty());
        let listed = ListedBox { serial: value(serial)?, site: value(site)?, name: value(name)?, key };
        for unique in
            [format!("box {:?}", listed.serial), format!("gateway {:?} of site {:?}", listed.name, listed.site)]
        {
            if let Some(first) = lines.insert(unique.clone(), line) {
                return Err(format!("lines {first} and {line} both list {unique}"));
            }
        }
        boxes.push(listed);
    }
    Ok(boxes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_found_by_name_whatever_the_separator() {
        let boxes = boxes_of("\u{feff}Site;Name;Serial;Note\r\ns1;bs-1; SN-1 ;x\r\n;;;\r\n".as_bytes()).unwrap();
        assert_eq!(boxes, [ListedBox { serial: "SN-1".into(), site: "s1".into(), name: "bs-1".into(), key: None }]);
    }

    #[test]
    fn an_incomplete_or_ambiguous_list_is_refused_whole() {
        for (text, why) in [
            ("SN-1,s1,bs-1\n", "no column is named \"serial\""),
            ("serial,site\nSN-1,s1\n", "no column is named \"name\""),
            ("serial,site,name\nSN-1,,bs-1\n", "line 2 has no site"),
            ("serial,site,name\n1.23457E+11,s1,bs-1\n", "rounded"),
            ("serial,site,name\nSN-1,s1,bs-1\nSN-1,s2,bs-1\n", "lines 2 and 3 both list box"),
            ("serial,site,name\nSN-1,s1,bs-1\nSN-2,s1,bs-1\n", "lines 2 and 3 both list gateway"),
        ] {
            let error = boxes_of(text.as_bytes()).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
