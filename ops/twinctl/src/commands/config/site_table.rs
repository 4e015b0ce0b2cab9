//! Reads a table of sites and their boxes: one row for each box, or for a site without one.

use std::path::Path;

use serde_json::{Map, Value, json};
use twin_price_list::read_table;
use twin_table_file::cell;

use super::converge::Settings;
use super::folder::{Folder, Place, Problems};

const COLUMNS: [&str; 10] =
    ["site", "title", "timeZone", "uplink", "serial", "gateway", "opens", "closed", "off", "archived"];

/// A row of a table.
#[derive(Debug)]
pub(super) struct SiteRow {
    pub(super) place: Place,
    pub(super) site: String,
    /// The members of the site's PUT for which the table has columns. An empty cell is null, also among the tags.
    pub(super) settings: Map<String, Value>,
    /// A box's serial number, and its gateway's name.
    pub(super) listed_box: Option<(String, String)>,
}

enum Column<'a> {
    Known(&'static str),
    Tag(&'a str),
    Comment,
}

fn column(header: &str) -> Result<Column<'_>, String> {
    let known = COLUMNS.into_iter().find(|known| known.eq_ignore_ascii_case(header)).map(Column::Known);
    let comment = header.starts_with('#').then_some(Column::Comment);
    known.or_else(|| header.strip_prefix("tags.").map(Column::Tag)).or(comment).ok_or_else(|| {
        format!(
            "unknown column {header:?}; valid ones are {} and tags.NAME, and one that begins with # is ignored",
            COLUMNS.join(", ")
        )
    })
}

/// Adds the file's valid rows to the folder, and the mistakes of the others to `problems`.
pub(super) fn read(
    file: &Path,
    bytes: &[u8],
    folder: &mut Folder,
    problems: &mut Problems,
) -> Result<(), (u64, String)> {
    let no_header = || "the table has no column `site`".to_owned();
    let rows = read_table(bytes, &["site", "Site", "SITE"]).map_err(|problem| {
        (problem.line.unwrap_or(0), if problem.code == "no-header" { no_header() } else { problem.detail })
    })?;
    let ((line, headers), rows) = rows.split_first().ok_or_else(|| (0, no_header()))?;
    let has = |name: &str| headers.iter().filter(|header| header.eq_ignore_ascii_case(name)).count();
    for header in headers.iter().filter(|header| !header.is_empty()) {
        if has("device") == 0 {
            column(header).map_err(|why| (*line, why))?;
        }
        if has(header) > 1 {
            return Err((*line, format!("more than one column is named {header:?}")));
        }
    }
    if has("site") == 0 {
        return Err((*line, no_header()));
    }
    if has("device") > 0 || has("archived") > 0 {
        folder.converge.get_or_insert_with(|| Settings::implied(Place(file.to_owned(), *line)));
    }
    if has("device") > 0 {
        return super::device_table::read(file, headers, rows, folder, problems).map_err(|why| (*line, why));
    }
    folder.lists_boxes |= has("serial") > 0;
    for (line, cells) in rows {
        let place = Place(file.to_owned(), *line);
        match read_row(place.clone(), headers, cells) {
            Ok(row) => folder.rows.push(row),
            Err(why) => problems.push((place, why)),
        }
    }
    Ok(())
}

fn read_row(place: Place, headers: &[String], cells: &[String]) -> Result<SiteRow, String> {
    let mut settings = Map::new();
    for (at, text) in cells.iter().enumerate() {
        let value = json!((!text.is_empty()).then_some(text));
        match headers.get(at).filter(|header| !header.is_empty()).map(|header| column(header)).transpose()? {
            None | Some(Column::Known("opens" | "closed" | "off" | "archived")) if text.is_empty() => {}
            None => return Err(format!("{text:?} is in a column without a header")),
            Some(Column::Known("site" | "serial")) if cell::is_rounded_id(text) => {
                return Err(format!("a spreadsheet rounded {text:?}: format the column as text, and enter it again"));
            }
            Some(Column::Known(name @ ("opens" | "closed" | "off"))) => {
                settings.entry("calendar").or_insert(Value::Null)[name] = value;
            }
            Some(Column::Known(name @ "archived")) => {
                let flag = super::cell_types::boolean(text).or(text.eq_ignore_ascii_case("yes").then_some(true));
                settings.entry("calendar").or_insert(Value::Null)[name] =
                    flag.ok_or("archived must be true, false or empty")?.into();
            }
            Some(Column::Known(name @ "uplink")) if !text.is_empty() => {
                let mode = ["one", "each"].into_iter().find(|mode| mode.eq_ignore_ascii_case(text));
                settings.insert(name.to_owned(), mode.ok_or("uplink must be one, each or empty")?.into());
            }
            Some(Column::Known(name)) => drop(settings.insert(name.to_owned(), value)),
            Some(Column::Tag(name)) => settings.entry("tags").or_insert(Value::Null)[name] = value,
            Some(Column::Comment) => {}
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
