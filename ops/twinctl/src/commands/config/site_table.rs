//! Reads a table of sites and their boxes. It has one row per box, and one row for each site without a box.

use std::path::Path;

use serde_json::{Map, Value, json};
use twin_price_list::{CellValue, ColumnType, ListProblem, Table, TableDates, is_named};

use super::editable;
use super::folder::{Folder, Place, Problems, located};
use super::names::Names;

const COLUMNS: [&str; 11] =
    ["site", "title", "timeZone", "uplink", "editable", "serial", "gateway", "opens", "closed", "off", "archived"];

/// A row of a table.
#[derive(Debug, Clone)]
pub(super) struct SiteRow {
    pub(super) place: Place,
    pub(super) site: String,
    /// The site's settings for which the table has columns. An empty cell becomes null, even in a tag column, but empty
    /// calendar cells are omitted.
    pub(super) settings: Map<String, Value>,
    /// A box's serial number, and its gateway's name.
    pub(super) listed_box: Option<(String, String)>,
}

/// A recognised column and its values.
struct Column {
    /// One of [`COLUMNS`], or `site.tags.NAME`.
    name: String,
    values: Vec<CellValue>,
}

fn columns(table: &Table, names: &Names) -> Result<Vec<Column>, ListProblem> {
    let mut columns: Vec<Column> = Vec::new();

    for (at, header) in table.headers().enumerate().filter(|(_, header)| !header.is_empty() && !header.starts_with('#'))
    {
        let known = COLUMNS.into_iter().find(|known| is_named(header, &[known]));
        let name = known.map_or_else(|| names.spelled("site.", header), str::to_owned);
        if known.is_none() && name.strip_prefix("site.tags.").is_none_or(str::is_empty) {
            let valid = format!("{} and tags.NAME, and one that begins with # is ignored", COLUMNS.join(", "));
            return Err(table.problem(0, format!("unknown column {header:?}; valid ones are {valid}")));
        } else if columns.iter().any(|other| other.name.eq_ignore_ascii_case(&name)) {
            return Err(table.problem(0, format!("more than one column is named {header:?}")));
        }

        let column_type = if name == "archived" { ColumnType::Boolean } else { ColumnType::Text };
        columns.push(Column { name, values: table.values(at, Some(column_type), "")? });
    }
    Ok(columns)
}

/// Adds the valid rows to the folder, and the errors of invalid rows to `problems`. Returns an error only if a whole
/// column is invalid.
pub(super) fn read(
    file: &Path,
    table: &Table,
    names: &Names,
    folder: &mut Folder,
    problems: &mut Problems,
) -> Result<(), ListProblem> {
    let columns = columns(table, names)?;
    let dates = table.dates(&table.find(&["opens"])?.into_iter().chain(table.find(&["closed"])?).collect::<Vec<_>>());
    folder.lists_boxes |= columns.iter().any(|column| column.name == "serial");
    for column in &columns {
        folder.warn(&Place(file.to_owned(), table.line(0)), names.check_name(&column.name));
    }

    for (at, &row) in table.rows.iter().enumerate() {
        let place = Place(file.to_owned(), table.line(row));
        let cells = columns.iter().map(|column| Ok((column.name.as_str(), json!(column.values[at].clone()?))));
        let read = table.check_headers_of(row).and_then(|()| cells.collect()).and_then(|cells: Vec<_>| {
            for (name, value) in &cells {
                folder.warn(&place, value.as_str().and_then(|text| names.check_value(name, text)));
            }
            read_row(place, cells, dates).map_err(|why| table.problem(row, why))
        });

        match read {
            Ok(row) => folder.rows.push(row),
            Err(problem) => problems.push(located(file, problem)),
        }
    }
    Ok(())
}

fn read_row(place: Place, cells: Vec<(&str, Value)>, dates: TableDates) -> Result<SiteRow, String> {
    let mut settings = Map::new();
    for (name, value) in cells {
        let value = match (name, value.as_str()) {
            ("opens" | "closed", Some(text)) => dates.to_iso(text).map_err(|why| format!("{name}: {why}"))?.into(),
            ("editable", Some(text)) => editable::parse(text)?,
            ("uplink", Some(text)) => {
                let mode = ["one", "each"].into_iter().find(|mode| mode.eq_ignore_ascii_case(text));
                mode.ok_or("uplink must be one, each or empty")?.into()
            }
            _ => value,
        };

        if let Some(tag) = name.strip_prefix("site.tags.") {
            settings.entry("tags").or_insert(Value::Null)[tag] = value;
        } else if !["opens", "closed", "off", "archived"].contains(&name) {
            settings.insert(name.to_owned(), value);
        } else if !value.is_null() {
            settings.entry("calendar").or_insert(Value::Null)[name] = value;
        }
    }

    let mut take = |name: &str| settings.remove(name).and_then(|value| value.as_str().map(str::to_owned));
    let site = take("site").ok_or("the row has no site")?;
    let listed_box = match (take("serial"), take("gateway")) {
        (Some(serial), Some(gateway)) => Some((serial, gateway)),
        (Some(_), None) => {
            return Err("a box needs the name of its gateway, such as bs-1, in the column `gateway`".to_owned());
        }
        (None, _) => None,
    };
    Ok(SiteRow { place, site, settings, listed_box })
}
