//! Reads a table of devices: one row for each, with the values in which it differs from its templates.

use std::collections::HashMap;
use std::path::Path;
use std::rc::Rc;

use twin_automation::{APPLIED_TAG, InitialValues};
use twin_core::ids::{SiteId, TwinId};
use twin_core::value::{Members, Value};
use twin_price_list::TableRow;
use twin_table_file::cell;

use super::cell_types::{CellType, column_type};
use super::folder::{Folder, Place, Problems};

const KEYS: [&str; 4] = ["site", "device", "gateway", "was"];

/// The part of a device's configuration to which a column belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Tag,
    Desired,
    Modbus,
    Offset,
}

#[derive(Debug)]
struct Column {
    field: Field,
    path: Vec<String>,
    cell_type: CellType,
}

/// A listed device.
#[derive(Debug)]
pub(super) struct DeviceRow {
    pub(super) place: Place,
    pub(super) site: SiteId,
    /// `SITE-DEVICE`.
    pub(super) id: TwinId,
    pub(super) gateway: Option<String>,
    /// The id before a move or a replacement.
    pub(super) was: Option<TwinId>,
    cells: Vec<(Rc<Column>, Value)>,
}

impl DeviceRow {
    /// The cell `device`.
    pub(super) fn name(&self) -> &str {
        &self.id.as_str()[self.site.as_str().len() + 1..]
    }

    /// Is the device part of a box's maps?
    pub(super) fn needs_box(&self) -> bool {
        self.cells.iter().any(|(column, _)| matches!(column.field, Field::Modbus | Field::Offset))
    }

    /// The filled cells of some columns.
    pub(super) fn members(&self, field: Field) -> Members {
        let mut members = Members::new();
        for (column, value) in self.cells.iter().filter(|(column, _)| column.field == field) {
            let nested = column
                .path
                .iter()
                .rfold(value.clone(), |inner, name| Value::Object([(name.as_str().into(), inner)].into()));
            nested.as_object().into_iter().for_each(|nested| InitialValues::fill(&mut members, nested));
        }
        members
    }
}

/// `None`: the column holds no value. `cells` are its own.
fn column<'a>(
    header: &str,
    cells: impl Iterator<Item = &'a str> + Clone,
    folder: &Folder,
) -> Result<Option<Column>, String> {
    if header.is_empty() || header.starts_with('#') || KEYS.iter().any(|key| key.eq_ignore_ascii_case(header)) {
        return Ok(None);
    }
    let header = if header.eq_ignore_ascii_case("title") { "tags.title:text" } else { header };
    let (name, given) = header.rsplit_once(':').map_or((header, None), |(name, given)| (name, Some(given)));
    let parts: Vec<&str> = name.split('.').collect();
    let in_templates = || {
        let templates = folder.definitions.iter().filter(|one| one.kind.0 == "template");
        let values = templates.map(|one| parts.iter().fold(&one.body, |value, part| &value[part]));
        values.into_iter().find_map(|value| {
            value
                .is_number()
                .then_some("number")
                .or(value.is_string().then_some("text"))
                .or(value.is_boolean().then_some("boolean"))
        })
    };
    let (field, known) = match parts[..] {
        ["tags", APPLIED_TAG | "replaces" | "replacesIncarnation", ..] => {
            return Err(format!("{name} is set by Twinmesh itself"));
        }
        ["tags", _, ..] => (Field::Tag, given.or_else(in_templates)),
        ["desired", property, ..] if folder.converge.as_ref().is_some_and(|settings| settings.lists(property)) => {
            (Field::Desired, given.or_else(in_templates))
        }
        ["desired", property, ..] => {
            return Err(format!("column {name} needs \"{property}\" in `desired` of [converge]"));
        }
        ["modbus", "bus" | "model" | "every"] => (Field::Modbus, Some("text")),
        ["modbus", "unit" | "maxRegisters"] => (Field::Modbus, Some("number")),
        ["offset", _] => (Field::Offset, Some("number")),
        _ => {
            return Err(format!(
                "unknown column {header:?}; valid ones are {}, title, tags.NAME, desired.NAME, offset.PROPERTY, and modbus.bus, .unit, .model, \
                 .every and .maxRegisters. One that begins with # is ignored",
                KEYS.join(", ")
            ));
        }
    };
    let cell_type = column_type(known, cells).map_err(|why| format!("column {name} {why}"))?;
    Ok(Some(Column { field, path: parts[1..].iter().map(ToString::to_string).collect(), cell_type }))
}

/// Adds the valid rows to a folder whose definitions have been read. An error is about the header.
pub(super) fn read(
    file: &Path,
    headers: &[String],
    rows: &[TableRow],
    folder: &mut Folder,
    problems: &mut Problems,
) -> Result<(), String> {
    let mut columns: Vec<(usize, Rc<Column>)> = Vec::new();
    for (at, header) in headers.iter().enumerate() {
        let Some(new) = column(header, rows.iter().map(|(_, cells)| cells[at].as_str()), folder)? else { continue };
        if let Some((other, _)) = columns
            .iter()
            .find(|(_, old)| old.field == new.field && old.path.iter().zip(&new.path).all(|(old, new)| old == new))
        {
            return Err(format!("the columns {} and {header} set the same value", headers[*other]));
        }
        columns.push((at, Rc::new(new)));
    }
    for (line, cells) in rows {
        let place = Place(file.to_owned(), *line);
        let added =
            read_row(place.clone(), headers, &columns, cells).map(|row| folder.devices.insert(row.id.clone(), row));
        match added {
            Ok(None) => {}
            Ok(Some(first)) => problems.push((place, format!("twin {} is also listed in {}", first.id, first.place))),
            Err(why) => problems.push((place, why)),
        }
    }
    Ok(())
}

fn read_row(
    place: Place,
    headers: &[String],
    columns: &[(usize, Rc<Column>)],
    texts: &[String],
) -> Result<DeviceRow, String> {
    if let Some((_, text)) =
        texts.iter().enumerate().find(|(at, text)| !text.is_empty() && headers.get(*at).is_none_or(String::is_empty))
    {
        return Err(format!("{text:?} is in a column without a header"));
    }
    let keys = KEYS.map(|key| {
        Some(texts[headers.iter().position(|header| header.eq_ignore_ascii_case(key))?].as_str())
            .filter(|text| !text.is_empty())
    });
    if let Some(text) = keys.iter().flatten().find(|text| cell::is_rounded_id(text)) {
        return Err(format!("a spreadsheet rounded {text:?}: format the column as text, and enter it again"));
    }
    let [Some(site), Some(device), gateway, was] = keys else {
        return Err("the row needs a site and a device".to_owned());
    };
    if device.starts_with(&format!("{site}-")) {
        return Err(format!("write the device without its site: its twin would be {site}-{device}"));
    } else if device.contains('@') || was.is_some_and(|was| was.contains('@')) {
        return Err("an id with @ is a box's, and boxes are listed in the table of sites".to_owned());
    }
    let id = |text: &str| TwinId::new(text).map_err(|error| error.to_string());
    let mut cells = Vec::new();
    for (at, column) in columns {
        let value = column.cell_type.read(&texts[*at]).map_err(|why| format!("{}: {why}", headers[*at]))?;
        cells.extend(value.map(|value| (Rc::clone(column), value)));
    }
    Ok(DeviceRow {
        place,
        site: SiteId::new(site).map_err(|error| error.to_string())?,
        id: id(&format!("{site}-{device}"))?,
        gateway: gateway.map(str::to_owned),
        was: was.map(id).transpose()?,
        cells,
    })
}

/// Refuses a `was` that is still listed, or claimed twice.
pub(super) fn check_former_ids(folder: &Folder, problems: &mut Problems) {
    let mut claims = HashMap::new();
    for (row, was) in folder.devices.values().filter_map(|row| Some((row, row.was.as_ref()?))) {
        if let Some(listed) = folder.devices.get(was) {
            let why = format!(
                "`was` names {was}, which is still listed in {}. After an applied move, empty the cell",
                listed.place
            );
            problems.push((row.place.clone(), why));
        } else if let Some(first) = claims.insert(was, &row.place) {
            problems.push((row.place.clone(), format!("`was` names {was}, and so does {first}")));
        }
    }
}
