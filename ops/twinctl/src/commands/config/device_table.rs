//! Reads a table of devices. Each row lists one device, with the values that differ from its templates.

use std::collections::HashMap;
use std::path::Path;
use std::rc::Rc;

use twin_automation::{APPLIED_TAG, InitialValues};
use twin_core::ids::{SiteId, TwinId};
use twin_core::value::{Members, Value};
use twin_price_list::{CellValue, ColumnType, ListField, ListProblem, Table, is_named};

use super::folder::{Folder, Place, Problems, located};
use super::names::Names;

const KEYS: [&str; 4] = ["site", "device", "gateway", "was"];
const MODBUS: [&str; 5] = ["modbus.bus", "modbus.unit", "modbus.model", "modbus.every", "modbus.maxRegisters"];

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
    /// The column's name, such as `tags.limit`.
    name: String,
    /// The property, if the column sets one and its header states no type.
    untyped: Option<ListField>,
}

/// A listed device.
#[derive(Debug)]
pub(super) struct DeviceRow {
    pub(super) place: Place,
    pub(super) site: SiteId,
    /// The twin id, in the form `SITE-DEVICE`.
    pub(super) id: TwinId,
    pub(super) gateway: Option<String>,
    /// The device's twin id before a move or a replacement.
    pub(super) was: Option<TwinId>,
    cells: Vec<(Rc<Column>, Value)>,
}

impl DeviceRow {
    /// The device's name, from the `device` column.
    pub(super) fn name(&self) -> &str {
        &self.id.as_str()[self.site.as_str().len() + 1..]
    }

    /// Returns whether the row has a non-empty cell in a column of `field`.
    pub(super) fn has(&self, field: Field) -> bool {
        self.cells.iter().any(|(column, _)| column.field == field)
    }

    /// Returns the non-empty cells in the columns of `field`, as a nested object.
    pub(super) fn members(&self, field: Field) -> Members {
        let mut members = Members::new();
        for (column, value) in self.cells.iter().filter(|(column, _)| column.field == field) {
            let keys = column.name.split_once('.').map_or("", |(_, keys)| keys).rsplit('.');
            let nested = keys.fold(value.clone(), |inner, name| Value::Object([(name.into(), inner)].into()));
            nested.as_object().into_iter().for_each(|nested| InitialValues::fill(&mut members, nested));
        }
        members
    }
}

/// Parses the header of a value column. Also returns the column's type, if the header or the templates specify it.
fn column(header: &str, names: &Names, folder: &Folder) -> Result<(Column, Option<ColumnType>), String> {
    const NUMBER: ColumnType = ColumnType::Number(None);
    let header = if is_named(header, &["title"]) { "tags.title:text" } else { header };
    let (name, given) = header.rsplit_once(':').map_or((header, None), |(name, given)| (name, Some(given)));
    let has_unit = |(name, unit): &(&str, &str)| names.unit(&names.spelled("", name)) == unit.strip_suffix(')');
    let mut name = names.spelled("", name.split_once(" (").filter(has_unit).map_or(name, |(name, _)| name));

    let known = match (given.map(str::to_lowercase).as_deref(), names.given(&name)) {
        (Some("text"), _) | (None, Some(serde_json::Value::String(_))) => Some(ColumnType::Text),
        (Some("number"), _) | (None, Some(serde_json::Value::Number(_))) => Some(NUMBER),
        (Some("boolean"), _) | (None, Some(serde_json::Value::Bool(_))) => Some(ColumnType::Boolean),
        (Some(other), _) => {
            return Err(format!(
                "column {name} has the unknown type {other:?}; valid ones are text, number and boolean"
            ));
        }
        (None, _) => names.unit(&name).map(|_| NUMBER),
    };

    if let Some(member) = MODBUS.into_iter().find(|member| member.eq_ignore_ascii_case(&name)) {
        member.clone_into(&mut name);
    }
    let (field, known) = match name.split('.').collect::<Vec<_>>()[..] {
        ["tags", APPLIED_TAG | "replaces" | "replacesIncarnation", ..] => {
            return Err(format!("{name} is set by Twinmesh itself"));
        }
        ["tags", tag, ..] if !tag.is_empty() => (Field::Tag, known),
        ["desired", property, ..] if folder.converge.as_ref().is_some_and(|settings| settings.lists(property)) => {
            (Field::Desired, known)
        }
        ["desired", property, ..] => {
            return Err(format!("column {name} needs \"{property}\" in `desired` of [converge]"));
        }
        ["modbus", "bus" | "model" | "every"] => (Field::Modbus, Some(ColumnType::Text)),
        ["modbus", "unit" | "maxRegisters"] => (Field::Modbus, Some(NUMBER)),
        ["offset", property] if !property.is_empty() => (Field::Offset, Some(NUMBER)),
        _ => {
            return Err(format!(
                "unknown column {header:?}; valid ones are {}, title, tags.NAME, desired.NAME, offset.PROPERTY, {}. One that \
                 begins with # is ignored",
                KEYS.join(", "),
                MODBUS.join(", ")
            ));
        }
    };

    let path = twin_core::path::Path::from_keys(name.split('.').skip(1));
    let is_untyped = matches!(field, Field::Tag | Field::Desired) && given.is_none();
    let untyped = is_untyped.then_some(ListField { is_tag: field == Field::Tag, path });
    Ok((Column { field, name, untyped }, known))
}

/// Adds the valid rows to a folder whose definitions have been read. Returns an error only if a whole column is
/// invalid.
pub(super) fn read(
    file: &Path,
    table: &Table,
    names: &Names,
    folder: &mut Folder,
    problems: &mut Problems,
) -> Result<(), ListProblem> {
    let keys = KEYS.into_iter().map(|key| table.find(&[key])).collect::<Result<Vec<_>, _>>()?;

    let mut columns: Vec<(Rc<Column>, Vec<CellValue>)> = Vec::new();
    for (at, header) in table.headers().enumerate() {
        if header.is_empty() || header.starts_with('#') || keys.contains(&Some(at)) {
            continue;
        }
        let (new, known) = column(header, names, folder).map_err(|why| table.problem(0, why))?;
        let overlaps =
            |old: &Column| old.name.split('.').zip(new.name.split('.')).all(|(old, new)| old.eq_ignore_ascii_case(new));
        if let Some((old, _)) = columns.iter().find(|(old, _)| overlaps(old)) {
            return Err(table.problem(0, format!("the columns {} and {header} set the same value", old.name)));
        }

        folder.warn(&Place(file.to_owned(), table.line(0)), names.check_name(&new.name));
        let known = match new.untyped.as_ref().filter(|_| matches!(known, None | Some(ColumnType::Text))) {
            Some(field) => {
                let held = table.held_type(at, field, &folder.listed.held(field))?;
                held.filter(|held| known.is_none() || matches!(held, ColumnType::Date(_))).or(known)
            }
            None => known,
        };
        let values = table.values(at, known, names.unit(&new.name).unwrap_or_default())?;
        columns.push((Rc::new(new), values));
    }

    for (at, &row) in table.rows.iter().enumerate() {
        let cells = columns.iter().filter_map(|(column, values)| {
            Some(values[at].clone().transpose()?.map(|value| (Rc::clone(column), value)))
        });
        let row = match cells.collect::<Result<_, _>>().and_then(|cells| read_row(file, table, row, &keys, cells)) {
            Ok(row) => row,
            Err(problem) => {
                problems.push(located(file, problem));
                continue;
            }
        };

        for (column, value) in &row.cells {
            folder.warn(&row.place, value.as_str().and_then(|text| names.check_value(&column.name, text)));
            if let Some((cell, field)) = value.as_str().zip(column.untyped.as_ref())
                && let Some(held) = folder.listed.shortened_by(cell, &row.id, field)
            {
                let why = format!(
                    "{field} is {cell}, but the twin has the text {held}, so a spreadsheet may have dropped zeros: format \
                     the column as text and correct the cell, or end the header in :text"
                );
                problems.push((row.place.clone(), why));
            }
        }
        let place = row.place.clone();
        let first = folder.devices.insert(row.id.clone(), row);
        problems.extend(first.map(|first| (place, format!("twin {} is also listed in {}", first.id, first.place))));
    }
    Ok(())
}

/// Parses one row. `keys` holds the column index of each of [`KEYS`].
fn read_row(
    file: &Path,
    table: &Table,
    row: usize,
    keys: &[Option<usize>],
    cells: Vec<(Rc<Column>, Value)>,
) -> Result<DeviceRow, ListProblem> {
    table.check_headers_of(row)?;
    let texts = keys.iter().map(|column| column.map_or(Ok(None), |column| table.text(row, column)));
    let [Some(site), Some(device), gateway, was] = texts.collect::<Result<Vec<_>, _>>()?[..] else {
        return Err(table.problem(row, "the row needs a site and a device"));
    };

    if device.starts_with(&format!("{site}-")) {
        return Err(table.problem(row, format!("write the device without its site: its twin would be {site}-{device}")));
    } else if device.contains('@') || was.is_some_and(|was| was.contains('@')) {
        return Err(table.problem(row, "an id with @ is a box's, and boxes are listed in the table of sites"));
    }

    let id = |text: &str| TwinId::new(text).map_err(|error| table.problem(row, error.to_string()));
    Ok(DeviceRow {
        place: Place(file.to_owned(), table.line(row)),
        site: SiteId::new(site).map_err(|error| table.problem(row, error.to_string()))?,
        id: id(&format!("{site}-{device}"))?,
        gateway: gateway.map(str::to_owned),
        was: was.map(id).transpose()?,
        cells,
    })
}

/// Adds a problem for each `was` id that is still listed as a device, or that several rows name.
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
