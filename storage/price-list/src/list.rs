//! A price list in memory: its rows by key, and their conversion to patches.

use twin_core::path::Path;
use twin_core::value::Value;
use twin_table_file::DecimalSeparator;

use crate::cell::has_one_currency;
use crate::columns::{self, Column, ColumnRole, HeaderTest, ListField, ListKeys};
use crate::held::HeldValues;
use crate::limits::{FILE_BYTES_MAX, KEY_BYTES_MAX, ROW_BYTES_MAX};
use crate::options::{ColumnType, ListOptions};
use crate::problem::{LineFaults, ListProblem, quoted};
use crate::sheet::{Cell, CellKind, Sheet};
use crate::typing::{ColumnEvidence, ColumnReading, check_name, check_shown, convert, error_value};
use crate::{csv_file, encoding, workbook};

/// A price list whose columns have been assigned roles, but not yet types. Its rows are numbered from 0, in the order
/// of their keys.
#[derive(Debug)]
pub struct PriceList {
    sheet: Sheet,
    columns: Vec<Column>,
    /// The indexes of the key columns, the site first.
    key_columns: Vec<usize>,
    /// The indexes of the sheet's rows that set at least one value and have a valid key, sorted by key. Each key occurs
    /// only once.
    rows: Vec<u32>,
    faults: LineFaults,
    decimal: Option<DecimalSeparator>,
    remove_marker: Option<String>,
}

/// The merge patches of a row.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RowPatches {
    /// The patch of `tags`.
    pub tags: Option<Value>,
    /// The patch of `desired`.
    pub desired: Option<Value>,
}

impl PriceList {
    /// Reads a CSV or xlsx file in this process. For untrusted files, use [`UnpackedFile`](crate::UnpackedFile).
    pub fn read(bytes: &[u8], options: &ListOptions) -> Result<Self, ListProblem> {
        if bytes.len() > FILE_BYTES_MAX {
            return Err(ListProblem::too_large("bytes", FILE_BYTES_MAX));
        }
        let settings = options.column_settings()?;
        let header = HeaderTest(&settings);
        let sheet = if workbook::is_workbook(bytes) {
            workbook::read(bytes, options.sheet.as_deref(), &header)?
        } else {
            csv_file::read(&encoding::decode(bytes, options.encoding.as_deref())?, &header)?
        };
        Self::of_sheet(sheet, options)
    }

    pub(crate) fn of_sheet(sheet: Sheet, options: &ListOptions) -> Result<Self, ListProblem> {
        let settings = options.column_settings()?;
        let header = HeaderTest(&settings);
        if sheet.len() == 0 || !header.accepts(sheet.texts(0)) {
            return Err(columns::no_header());
        }
        let columns = columns::read(sheet.texts(0), &header).map_err(|problem| problem.at_line(sheet.line(0)))?;
        check_formulas(&sheet, &columns)?;
        check_doubtful_numbers(&sheet, &columns)?;
        let is_key = |index: &usize| !matches!(columns[*index].role, ColumnRole::Value(_) | ColumnRole::Ignored);
        let mut key_columns: Vec<usize> = (0..columns.len()).filter(is_key).collect();
        key_columns.sort_by_key(|index| columns[*index].role != ColumnRole::Site);
        let remove_marker =
            options.remove_marker.as_deref().map(str::trim).filter(|marker| !marker.is_empty()).map(str::to_owned);
        let (rows, faults) = Default::default();
        let mut list = Self { sheet, columns, key_columns, rows, faults, decimal: options.decimal, remove_marker };
        (list.rows, list.faults) = list.index_rows();
        Ok(list)
    }

    /// The fields that select twins, or `None` if the list selects twins by id.
    pub fn keys(&self) -> Option<ListKeys> {
        let tag = |column: &Column| if let ColumnRole::Key(path) = &column.role { Some(path.clone()) } else { None };
        let tags: Vec<_> = self.columns.iter().filter_map(tag).collect();
        (!tags.is_empty()).then_some(ListKeys { has_site: self.key_columns.len() > tags.len(), tags })
    }

    /// The properties that the list sets.
    pub fn fields(&self) -> Vec<ListField> {
        self.value_columns().map(|(_, field)| field.clone()).collect()
    }

    /// The number of rows that set at least one value and were not rejected.
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// The one-based line number of a row in the file.
    pub fn line(&self, row: usize) -> u64 {
        self.sheet.line(self.rows[row] as usize)
    }

    /// A row's key: its id cell, or its cells in the columns of [`Self::keys`].
    pub fn key(&self, row: usize) -> impl Iterator<Item = &str> {
        self.key_in_sheet(self.rows[row])
    }

    /// A row's cell in the site column, if the list has one.
    pub fn site(&self, row: usize) -> Option<&str> {
        let column = self.columns.iter().position(|column| column.names_sites)?;
        Some(self.sheet.cell(self.rows[row] as usize, column).text)
    }

    /// Describes a row's key for an error message, as in `site lyon, tags.sku 4711`.
    pub fn describe_key(&self, row: usize) -> String {
        let names = self.key_columns.iter().map(|column| match &self.columns[*column].role {
            ColumnRole::Key(path) => format!("tags.{}", path.keys().join(".")),
            ColumnRole::Site => "site".to_owned(),
            _ => "id".to_owned(),
        });
        names.zip(self.key(row)).map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", ")
    }

    /// Finds the row with this key.
    pub fn find(&self, key: &[String]) -> Option<usize> {
        self.rows.binary_search_by(|row| self.key_in_sheet(*row).cmp(key.iter().map(String::as_str))).ok()
    }

    /// The lines that were rejected because their key is invalid or duplicated, or because they are too large.
    pub fn faults(&self) -> &LineFaults {
        &self.faults
    }

    /// Decides how each column is read. `held` has an entry for each of [`Self::fields`], and `has_twins` has an entry
    /// for each row.
    pub fn column_readings(
        &self,
        held: &[HeldValues],
        has_twins: &[bool],
        is_site: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<ColumnReading>, Vec<ListProblem>> {
        let mut is_selected = vec![false; self.sheet.len()];
        self.rows.iter().zip(has_twins).for_each(|(row, has_twins)| is_selected[*row as usize] = *has_twins);
        let is_selected = &is_selected;

        let cells_of = |index: usize, in_all_rows: bool| {
            let rows = (1..self.sheet.len()).filter(move |row| in_all_rows || is_selected[*row]);
            let cells = rows.map(move |row| (self.sheet.line(row), self.sheet.cell(row, index)));
            cells.filter(|(_, cell)| !(cell.is_placeholder() || cell.is_error() || self.is_remove_marker(*cell)))
        };

        let is_bare_number = |cell: Cell<'_>| cell.kind != CellKind::Quoted && cell.spelling().is_some();
        let quotes_mark_text =
            self.value_columns().any(|(index, _)| cells_of(index, false).any(|(_, cell)| is_bare_number(cell)));

        let mut readings = Vec::new();
        let mut problems = Vec::new();
        let mut held = held.iter();
        for (index, column) in self.columns.iter().enumerate() {
            let (role, property) = match &column.role {
                ColumnRole::Id => ("id", None),
                ColumnRole::Site => ("site", None),
                ColumnRole::Key(path) => ("key", Some(ListField { is_tag: true, path: path.clone() }.to_string())),
                ColumnRole::Value(field) => ("value", Some(field.to_string())),
                ColumnRole::Ignored => ("ignored", None),
            };

            let mut value_type = None;
            let mut has_currency = false;
            if let ColumnRole::Value(field) = &column.role
                && let Some(held) = held.next()
            {
                has_currency = has_one_currency(cells_of(index, false).map(|(_, cell)| cell));
                let read = |(line, cell)| (line, Cell::in_column(cell, has_currency));
                let evidence = ColumnEvidence {
                    column,
                    field,
                    held,
                    cells: cells_of(index, false).map(read),
                    all_cells: cells_of(index, true).map(read),
                    decimal: self.decimal,
                    quotes_mark_text,
                    lacks_site_key: self.keys().is_some_and(|keys| !keys.has_site),
                    is_site,
                };
                match evidence.decide() {
                    Ok(decided) => value_type = Some(decided),
                    Err(problem) if problem.line.is_none() => problems.push(problem.at_line(self.sheet.line(0))),
                    Err(problem) => problems.push(problem),
                }
            }

            readings.push(ColumnReading { header: column.header.clone(), role, property, value_type, has_currency });
        }

        if problems.is_empty() { Ok(readings) } else { Err(problems) }
    }

    /// Returns a problem for each numeric column that would create a property, if the list sets none of the twins'
    /// prices. `price` is one of those prices, and `is_price` recognises the others.
    pub fn misnamed_prices(
        &self,
        readings: &[ColumnReading],
        held: &[HeldValues],
        price: &Path,
        is_price: impl Fn(&Path) -> bool,
    ) -> Vec<ListProblem> {
        let desired = || self.value_columns().zip(held).filter(|((_, field), _)| !field.is_tag);
        if desired().any(|((_, field), held)| is_price(&field.path) && !held.is_empty()) {
            return Vec::new();
        }

        let price = ListField { is_tag: false, path: price.clone() }.to_string();
        let is_new = |index: usize| {
            matches!(readings[index].value_type, Some((ColumnType::Number(_), "cells")))
                && !self.columns[index].is_role_given
        };
        let problem = |((index, field), _): ((usize, &ListField), _)| {
            let detail = format!("none of the twins has {field}, and the list does not set their {price}");
            let problem = ListProblem::new("unknown-column", detail).at_line(self.sheet.line(0));
            problem.decided_by_column(&self.columns[index].header, &[&price, "number"])
        };
        desired().filter(|((index, _), _)| is_new(*index)).map(problem).collect()
    }

    /// Returns a problem for each key column whose header differs from an existing tag only in case or by a typo.
    /// `held` has an entry for each tag of [`Self::keys`].
    pub fn misnamed_keys(&self, held: &[HeldValues]) -> Vec<ListProblem> {
        let keys = self.columns.iter().filter_map(|column| {
            let ColumnRole::Key(path) = &column.role else { return None };
            Some((column, ListField { is_tag: true, path: path.clone() }))
        });
        let unknown = keys.zip(held).filter(|(_, held)| held.is_empty());
        let problems = unknown.filter_map(|((column, field), held)| check_name(column, &field, held).err());
        problems.map(|problem| problem.at_line(self.sheet.line(0))).collect()
    }

    /// Converts a row to patches, using the result of [`Self::column_readings`].
    pub fn patches(&self, row: usize, readings: &[ColumnReading]) -> Result<RowPatches, ListProblem> {
        let mut patches = RowPatches::default();
        for (index, field) in self.value_columns() {
            let cell = self.sheet.cell(self.rows[row] as usize, index);
            let value = match readings[index].value_type {
                _ if self.is_remove_marker(cell) => Value::Null,
                Some((column_type, _)) if !cell.is_placeholder() => {
                    convert(cell.in_column(readings[index].has_currency), &self.columns[index], column_type)
                        .map_err(|problem| problem.at_line(self.line(row)))?
                }
                _ => continue,
            };
            let section = if field.is_tag { &mut patches.tags } else { &mut patches.desired };
            insert(section.get_or_insert_with(Value::empty_object), field.path.keys(), value);
        }
        Ok(patches)
    }

    fn value_columns(&self) -> impl Iterator<Item = (usize, &ListField)> {
        let columns = self.columns.iter().enumerate();
        columns.filter_map(
            |(index, column)| if let ColumnRole::Value(field) = &column.role { Some((index, field)) } else { None },
        )
    }

    fn is_remove_marker(&self, cell: Cell<'_>) -> bool {
        cell.kind != CellKind::Literal && self.remove_marker.as_deref() == Some(cell.text)
    }

    fn key_in_sheet(&self, row: u32) -> impl Iterator<Item = &str> {
        self.key_columns.iter().map(move |column| self.sheet.cell(row as usize, *column).text)
    }

    fn values_in_sheet(&self, row: u32) -> impl Iterator<Item = Cell<'_>> {
        self.value_columns().map(move |(column, _)| self.sheet.cell(row as usize, column))
    }

    /// Sorts the rows by key, and collects the rejected lines. If rows share a key and their values agree, only the
    /// first is kept. If their values differ, all are rejected.
    fn index_rows(&self) -> (Vec<u32>, LineFaults) {
        let mut sorted = Vec::new();
        let mut faults = LineFaults::default();
        let line = |row: u32| self.sheet.line(row as usize);

        for row in 1..self.sheet.len() as u32 {
            if self.values_in_sheet(row).all(|cell| cell.is_placeholder() && !self.is_remove_marker(cell)) {
                continue;
            }
            match self.check_row(row) {
                Ok(()) => sorted.push(row),
                Err(problem) => faults.add(problem.at_line(line(row))),
            }
        }

        sorted.sort_by(|one, other| self.key_in_sheet(*one).cmp(self.key_in_sheet(*other)));
        let mut rows = Vec::with_capacity(sorted.len());
        for same in sorted.chunk_by(|one, other| self.key_in_sheet(*one).eq(self.key_in_sheet(*other))) {
            let agree = same[1..].iter().all(|row| self.values_in_sheet(*row).eq(self.values_in_sheet(same[0])));
            rows.extend(agree.then_some(same[0]));
            for row in &same[usize::from(agree)..] {
                let other = if *row == same[0] { same[1] } else { same[0] };
                let key = quoted(&self.key_in_sheet(*row).collect::<Vec<_>>().join(" "));
                faults.add(
                    ListProblem::new("listed-twice", format!("line {} also lists {key}", line(other)))
                        .at_line(line(*row)),
                );
            }
        }

        (rows, faults)
    }

    fn check_row(&self, row: u32) -> Result<(), ListProblem> {
        if self.sheet.hidden.contains(&self.sheet.line(row as usize)) {
            return Err(ListProblem::new("hidden-row", "the row is hidden, perhaps by a filter: show it to send it"));
        }

        for index in &self.key_columns {
            let cell = self.sheet.cell(row as usize, *index);
            let column = &self.columns[*index];
            check_shown(cell, column, ColumnType::Text)?;
            if cell.is_error() {
                return Err(error_value(cell, column));
            } else if cell.text.is_empty() {
                return Err(ListProblem::new(
                    "twin-not-found",
                    "the cell that identifies the twin (its id or tag) is empty",
                )
                .in_column(&column.header));
            }
        }

        if self.key_in_sheet(row).map(str::len).sum::<usize>() > KEY_BYTES_MAX {
            return Err(ListProblem::new(
                "too-large",
                format!("the line's id or tags exceed {KEY_BYTES_MAX} bytes in total"),
            ));
        } else if self.values_in_sheet(row).map(|cell| cell.text.len()).sum::<usize>() > ROW_BYTES_MAX {
            return Err(ListProblem::new("too-large", format!("the values have more than {ROW_BYTES_MAX} bytes")));
        }

        Ok(())
    }
}

/// Refuses formulas without a calculated result, if they are in the header or in a column that is not ignored.
fn check_formulas(sheet: &Sheet, columns: &[Column]) -> Result<(), ListProblem> {
    let is_read = |index: usize| columns.get(index).is_some_and(|column| column.role != ColumnRole::Ignored);
    let matters = |(index, line): &(&usize, &u64)| is_read(**index) || **line == sheet.line(0);
    let Some((index, line)) = sheet.uncomputed.iter().filter(matters).min_by_key(|(_, line)| **line) else {
        return Ok(());
    };
    let detail = format!(
        "the formula in the sheet's column {} was not calculated by a spreadsheet program, so its stored result may be a placeholder: open the file in one, recalculate it and save it, or \
         write values instead of formulas",
        index + 1
    );
    Err(ListProblem::new("spreadsheet-error", detail).at_line(*line))
}

/// Refuses a column whose formulas all store 0, or whose formats name several currencies, unless an option gives its
/// type.
fn check_doubtful_numbers(sheet: &Sheet, columns: &[Column]) -> Result<(), ListProblem> {
    // Libraries store 0 for uncalculated formulas, and a program that saves the file again may keep those zeros.
    let zeros = "all formulas of the column store 0, so they may never have been calculated: recalculate and save the file, or set the \
        column's type if 0 is right";
    let currencies = "the column shows amounts in several currencies: use one, or set the column's type to store the numbers without them";
    for (lines, code, detail) in
        [(&sheet.zeros, "spreadsheet-error", zeros), (&sheet.other_currencies, "type-conflict", currencies)]
    {
        for (index, line) in lines {
            let Some(column) = columns.get(*index) else { continue };
            if column.role != ColumnRole::Ignored && column.given_type.is_none() {
                let problem = ListProblem::new(code, detail).at_line(*line);
                return Err(problem.decided_by_column(&column.header, &["number", "ignore"]));
            }
        }
    }
    Ok(())
}

fn insert(patch: &mut Value, keys: &[Box<str>], value: Value) {
    match (patch, keys) {
        (Value::Object(members), [key, below @ ..]) => {
            insert(members.entry(key.clone()).or_insert_with(Value::empty_object), below, value);
        }
        (leaf, _) => *leaf = value,
    }
}
