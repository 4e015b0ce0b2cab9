//! Reads a worksheet of an xlsx file.

use std::io::{self, Cursor, Read};

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx};
use twin_table_file::limits::HEAD_ROWS_MAX;

use crate::columns::{HeaderTest, no_header};
use crate::limits::{METADATA_BYTES_MAX, PARTS_MAX, SHARED_STRINGS_BYTES_MAX, SHEETS_MAX, UNPACKED_BYTES_MAX};
use crate::problem::{ListProblem, quoted};
use crate::sheet::{CellKind, Sheet};

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

/// Is the file a spreadsheet's own: a zip archive, or the container of `.xls` and of encrypted workbooks?
pub(crate) fn is_workbook(bytes: &[u8]) -> bool {
    bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0")
}

/// Reads the sheet of this name, or else the only visible one that has a header.
pub(crate) fn read(bytes: &[u8], name: Option<&str>, header: &HeaderTest<'_>) -> Result<Sheet, ListProblem> {
    check_unpacked_size(bytes)?;
    let mut workbook: Workbook<'_> = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
    let sheets = workbook.sheets_metadata().iter().filter(|sheet| sheet.typ == SheetType::WorkSheet);
    let is_offered = |sheet: &&calamine::Sheet| sheet.visible == SheetVisible::Visible || Some(&*sheet.name) == name;
    let mut names: Vec<String> = sheets.filter(is_offered).map(|sheet| sheet.name.clone()).collect();
    let choose = |detail: String, names: &[String]| {
        let problem = ListProblem::new("which-sheet", detail);
        names.iter().take(SHEETS_MAX).fold(problem, |problem, name| problem.decided_by("sheet", name))
    };
    match name {
        Some(name) if names.iter().any(|other| other == name) => names = vec![name.to_owned()],
        Some(name) => return Err(choose(format!("the workbook has no sheet {}", quoted(name)), &names)),
        None if names.len() > SHEETS_MAX => {
            return Err(choose(format!("the workbook has {} sheets", names.len()), &names));
        }
        None => {}
    }
    let mut lists = Vec::new();
    for name in names {
        if read_sheet(&mut workbook, &name, header, 1)?.len() > 0 {
            lists.push(name);
        }
    }
    match &lists[..] {
        [] => Err(no_header()),
        [name] => read_sheet(&mut workbook, name, header, usize::MAX),
        _ => Err(choose(format!("{} sheets look like price lists", lists.len()), &lists)),
    }
}

/// Unpacks every part without keeping it, since the sizes that an archive declares may be false.
fn check_unpacked_size(bytes: &[u8]) -> Result<(), ListProblem> {
    let mut archive = zip::ZipArchive::new(Cursor::new(bytes)).map_err(unreadable)?;
    if archive.len() > PARTS_MAX {
        return Err(ListProblem::too_large("parts of a workbook", PARTS_MAX));
    }
    let mut room = UNPACKED_BYTES_MAX;
    for index in 0..archive.len() {
        let part = archive.by_index(index).map_err(unreadable)?;
        let name = String::from_utf8_lossy(part.name_raw()).to_ascii_lowercase();
        let (limit, what) = if name.ends_with("sharedstrings.xml") {
            (SHARED_STRINGS_BYTES_MAX, "unpacked bytes of strings")
        } else if ["styles.xml", "workbook.xml", ".rels"].iter().any(|end| name.ends_with(end))
            || name.contains("theme")
        {
            (METADATA_BYTES_MAX, "unpacked bytes of styles and metadata")
        } else {
            (UNPACKED_BYTES_MAX, "unpacked bytes")
        };
        let allowed = limit.min(room);
        let size = if part.size() > allowed {
            part.size()
        } else {
            io::copy(&mut part.take(allowed + 1), &mut io::sink()).map_err(unreadable)?
        };
        if size > limit {
            return Err(ListProblem::too_large(what, limit));
        }
        room = room.checked_sub(size).ok_or_else(|| ListProblem::too_large("unpacked bytes", UNPACKED_BYTES_MAX))?;
    }
    Ok(())
}

/// Reads up to `rows_max` rows from the header on. The result is empty if the sheet has no header.
fn read_sheet(
    workbook: &mut Workbook<'_>,
    name: &str,
    header: &HeaderTest<'_>,
    rows_max: usize,
) -> Result<Sheet, ListProblem> {
    let mut reader = workbook.worksheet_cells_reader(name).map_err(unreadable)?;
    let formats: Vec<_> = reader.styles().iter().map(|style| NumberFormat::of(style.number_format.as_ref())).collect();
    let (mut sheet, mut row, mut titles, mut has_empty_cells) = (Sheet::default(), 0_u32, 0, false);
    loop {
        let next = reader.next_cell_with_style_id().map_err(unreadable)?;
        if next.as_ref().is_none_or(|(cell, _)| cell.get_position().0 != row) {
            sheet.end_row(row.saturating_add(1))?;
            if sheet.len() == 1 && !header.accepts(sheet.texts(0)) {
                (sheet, titles) = (Sheet::default(), titles + 1);
            }
        }
        let Some((cell, style)) = next.filter(|_| sheet.len() < rows_max && titles < HEAD_ROWS_MAX) else { break };
        let column = cell.get_position().1 as usize;
        row = cell.get_position().0;
        let (text, kind) = shown(cell.get_value(), formats.get(style).copied().unwrap_or_default());
        if text.is_empty() {
            has_empty_cells = true;
            continue;
        }
        if column < sheet.unfinished_cells() {
            return Err(unreadable("its cells are out of order"));
        }
        while sheet.unfinished_cells() < column {
            sheet.push("", CellKind::Plain)?;
        }
        sheet.push(&text, kind)?;
    }
    drop(reader);
    if has_empty_cells && rows_max > 1 {
        check_formulas(workbook, name)?;
    }
    if rows_max > 1 && sheet.len() > 0 {
        check_merged_rows(workbook, name, sheet.line(0))?;
    }
    Ok(sheet)
}

/// Refuses cells that are merged across rows. Only the first row holds the value that the sheet shows for all.
fn check_merged_rows(workbook: &mut Workbook<'_>, name: &str, header_line: u64) -> Result<(), ListProblem> {
    let merged = workbook.merge_cells_by_sheet_name(name).map_err(unreadable)?;
    let first = merged.iter().find(|range| range.end.0 > range.start.0 && u64::from(range.start.0) >= header_line);
    first.map_or(Ok(()), |range| {
        let detail = "cells are merged across rows: unmerge them, and give each row its value";
        Err(ListProblem::new("merged-cells", detail).at_line(u64::from(range.start.0) + 1))
    })
}

/// Refuses formulas without a stored result, as libraries write them. They would pass for empty cells.
fn check_formulas(workbook: &mut Workbook<'_>, name: &str) -> Result<(), ListProblem> {
    let mut reader = workbook.worksheet_cells_reader(name).map_err(unreadable)?;
    while let Some(cell) = reader.next_cell_with_formula_metadata().map_err(unreadable)? {
        if cell.formula.is_some() && cell.value == DataRef::Empty {
            let detail = "a formula has no stored result: open the file in a spreadsheet program and save it";
            return Err(ListProblem::new("spreadsheet-error", detail).at_line(u64::from(cell.pos.0) + 1));
        }
    }
    Ok(())
}

/// The part of a number format that changes what a number means to its reader.
#[derive(Clone, Copy, Default)]
enum NumberFormat {
    #[default]
    General,
    /// With leading zeros up to this width, as for article numbers.
    Padded(usize),
    /// With this many decimal places.
    Fixed(usize),
    Percent,
    /// Shows another amount than the cell holds: `0"."00` for cents, or `0,` for thousands.
    Scaled,
}

impl NumberFormat {
    fn of(format: Option<&calamine::NumberFormat>) -> Self {
        let code = format.and_then(|format| format.format_code.split(';').next()).unwrap_or_default();
        let has_literal_mark = [r#"0"."0"#, r#"0","0"#, r"0\.0", r"0\,0"].iter().any(|mark| code.contains(mark));
        // Quoted texts and bracketed currencies are no part of the number.
        let code: String = code.split(['"', '[', ']']).step_by(2).collect();
        let decimals = code
            .split_once('.')
            .map(|(_, rest)| rest.chars().take_while(|c| matches!(c, '0' | '#')).collect::<String>());
        match decimals {
            _ if code.contains('%') => Self::Percent,
            _ if has_literal_mark || code.rsplit_once(['0', '#']).is_some_and(|(_, end)| end.starts_with(',')) => {
                Self::Scaled
            }
            _ if (2..=32).contains(&code.len()) && code.bytes().all(|byte| byte == b'0') => Self::Padded(code.len()),
            _ if code.contains(['E', '?']) => Self::General,
            Some(decimals) if decimals.len() <= 15 && !decimals.contains('#') => Self::Fixed(decimals.len()),
            None if code.contains('0') => Self::Fixed(0),
            _ => Self::General,
        }
    }
}

/// A cell's text as the spreadsheet shows it, without grouping and currency.
fn shown(value: &DataRef<'_>, format: NumberFormat) -> (String, CellKind) {
    match value {
        DataRef::Int(number) => shown_number(*number as f64, format),
        DataRef::Float(number) => shown_number(*number, format),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            (text.clone(), CellKind::Quoted)
        }
        DataRef::SharedString(text) => ((*text).to_owned(), CellKind::Quoted),
        DataRef::Bool(truth) => (truth.to_string(), CellKind::Plain),
        // Beyond the year 9999, spreadsheets show no date either.
        DataRef::DateTime(time) if !(0.0..2_958_466.0).contains(&time.as_f64()) => {
            ("#####".to_owned(), CellKind::Plain)
        }
        DataRef::DateTime(time) => {
            let (year, month, day, hour, minute, second, _) = time.to_ymd_hms_milli();
            let (date, clock) =
                (format!("{year:04}-{month:02}-{day:02}"), format!("{hour:02}:{minute:02}:{second:02}"));
            let text = match time.as_f64() {
                ..1.0 => clock,
                _ if (hour, minute, second) == (0, 0, 0) => date,
                _ => format!("{date}T{clock}"),
            };
            (text, CellKind::Plain)
        }
        DataRef::Error(error) => (error.to_string(), CellKind::Plain),
        DataRef::Empty => (String::new(), CellKind::Plain),
    }
}

fn shown_number(number: f64, format: NumberFormat) -> (String, CellKind) {
    // Spreadsheets keep 15 significant digits. The rest is the noise of binary arithmetic, as in 1.1 * 3.
    let plain = |number: f64| format!("{number:.14e}").parse().unwrap_or(number).to_string();
    let text = plain(number);
    let places = text.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    match format {
        _ if number.abs() >= 1e15 => (format!("{number:.5E}").replace('E', "E+"), CellKind::Plain),
        NumberFormat::Percent => (format!("{}%", plain(number * 100.0)), CellKind::Plain),
        NumberFormat::Padded(width) if places == 0 && number >= 0.0 => (format!("{text:0>width$}"), CellKind::Plain),
        NumberFormat::Scaled => (text, CellKind::Rounded),
        NumberFormat::Fixed(shown) if places > shown => (text, CellKind::Rounded),
        NumberFormat::Fixed(shown) => (format!("{number:.shown$}"), CellKind::Number),
        NumberFormat::General | NumberFormat::Padded(_) => (text, CellKind::Number),
    }
}

fn unreadable(error: impl std::fmt::Display) -> ListProblem {
    let reason = quoted(&error.to_string());
    ListProblem::new(
        "bad-workbook",
        format!("the file is not a readable xlsx workbook ({reason}): save it as xlsx without a password, or as CSV"),
    )
}
