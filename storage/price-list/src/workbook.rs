//! Reads a worksheet of an xlsx file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};

use calamine::{DataRef, Reader, SheetType, SheetVisible, Xlsx};
use twin_table_file::limits::HEAD_ROWS_MAX;

use crate::columns::{HeaderTest, IsHeader, no_header};
use crate::limits::{
    COLUMNS_MAX, METADATA_BYTES_MAX, PARTS_MAX, SHARED_STRINGS_BYTES_MAX, SHEETS_MAX, UNPACKED_BYTES_MAX,
};
use crate::number_format::NumberFormat;
use crate::problem::{ListProblem, quoted};
use crate::sheet::{CellKind, Sheet};
use crate::shown::shown;
use crate::workbook_xml::{Archive, has_stale_results, row_layout};

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

/// Whether the file is a workbook: a zip archive, or the container format of `.xls` and of encrypted workbooks.
pub(crate) fn is_workbook(bytes: &[u8]) -> bool {
    bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0")
}

/// Reads the sheet `name` or, if no name is given, the only visible sheet that has a header.
pub(crate) fn read(bytes: &[u8], name: Option<&str>, header: &HeaderTest<'_>) -> Result<Sheet, ListProblem> {
    let mut lists = read_all(bytes, name, &|cells| header.accepts(cells.iter().copied()), 1)?;
    lists.pop().map(|(_, sheet)| sheet).ok_or_else(no_header)
}

/// Reads the named sheet, or else all visible sheets that have a header, and returns them with their names. Fails if
/// there are more than `count_max`.
pub(crate) fn read_all(
    bytes: &[u8],
    name: Option<&str>,
    header: IsHeader<'_>,
    count_max: usize,
) -> Result<Vec<(String, Sheet)>, ListProblem> {
    let mut archive = Archive::new(Cursor::new(bytes)).map_err(unreadable)?;
    check_parts(&mut archive)?;
    let are_stale = has_stale_results(&mut archive)?;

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
    if lists.len() > count_max {
        return Err(choose(format!("{} sheets look like lists", lists.len()), &lists));
    }

    let read = |name: String| {
        let mut sheet = read_sheet(&mut workbook, &name, header, usize::MAX)?;
        let layout = row_layout(&mut archive, &name)?;
        // Only the first row of a merged range stores the value that all of them show.
        if let Some(line) = layout.merged.range(sheet.line(0) + 1..).next() {
            let detail = "cells are merged across rows: unmerge them, and give each row its value";
            return Err(ListProblem::new("merged-cells", detail).at_line(*line));
        }

        sheet.hidden = layout.hidden;
        note_formulas(&mut workbook, &name, &mut sheet, are_stale)?;
        Ok((name, sheet))
    };
    lists.into_iter().map(read).collect()
}

/// Checks the size limits by unpacking every part, since an archive may declare false sizes.
fn check_parts(archive: &mut Archive<'_>) -> Result<(), ListProblem> {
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
    header: IsHeader<'_>,
    rows_max: usize,
) -> Result<Sheet, ListProblem> {
    let is_1904 = workbook.has_1904_epoch();
    let mut reader = workbook.worksheet_cells_reader(name).map_err(unreadable)?;
    let general = NumberFormat::of(None);
    let formats: Vec<_> = reader.styles().iter().map(|style| NumberFormat::of(style.number_format.as_ref())).collect();

    let mut sheet = Sheet::default();
    let mut row = 0_u32;
    let mut titles = 0;
    let mut currencies = BTreeMap::new();
    loop {
        let next = reader.next_cell_with_style_id().map_err(unreadable)?;
        if next.as_ref().is_none_or(|(cell, _)| cell.get_position().0 != row) {
            sheet.end_row(row.saturating_add(1))?;
            if sheet.len() == 1 && !header(&sheet.texts(0).collect::<Vec<_>>()) {
                (sheet, titles) = (Sheet::default(), titles + 1);
                currencies.clear();
            }
        }

        let Some((cell, style)) = next.filter(|_| sheet.len() < rows_max && titles < HEAD_ROWS_MAX) else { break };
        let column = cell.get_position().1 as usize;
        row = cell.get_position().0;
        let format = formats.get(style).unwrap_or(&general);
        let (text, kind) = shown(cell.get_value(), format, is_1904);
        if text.is_empty() {
            continue;
        }

        if column < sheet.unfinished_cells() {
            return Err(unreadable("its cells are out of order"));
        }
        while sheet.unfinished_cells() < column {
            sheet.push("", CellKind::Plain)?;
        }
        sheet.push(&text, kind)?;

        if let Some(currency) = format.currency().filter(|_| matches!(kind, CellKind::Number | CellKind::Rounded))
            && *currencies.entry(column).or_insert(currency) != currency
        {
            sheet.other_currencies.entry(column).or_insert(u64::from(row) + 1);
        }
    }

    Ok(sheet)
}

/// Records in `sheet` the formulas whose stored results may be placeholders, starting at the header row. An array
/// formula counts for each cell of its range.
fn note_formulas(
    workbook: &mut Workbook<'_>,
    name: &str,
    sheet: &mut Sheet,
    are_stale: bool,
) -> Result<(), ListProblem> {
    let mut reader = workbook.worksheet_cells_reader(name).map_err(unreadable)?;
    let mut not_zero = BTreeSet::new();
    while let Some(cell) = reader.next_cell_with_formula().map_err(unreadable)? {
        let line = u64::from(cell.pos.0) + 1;
        let column = cell.pos.1 as usize;
        if cell.formula.is_none() || line < sheet.line(0) || column >= COLUMNS_MAX {
            continue;
        }

        let is_zero =
            cell.value == DataRef::Float(0.0) || matches!(&cell.value, DataRef::DateTime(time) if time.as_f64() == 0.0);
        if are_stale || cell.value == DataRef::Empty {
            sheet.uncomputed.entry(column).or_insert(line);
        } else if is_zero {
            sheet.zeros.entry(column).or_insert(line);
        } else {
            not_zero.insert(column);
        }
    }

    sheet.zeros.retain(|column, _| !not_zero.contains(column));
    Ok(())
}

pub(crate) fn unreadable(error: impl std::fmt::Display) -> ListProblem {
    let reason = quoted(&error.to_string());
    ListProblem::new(
        "bad-workbook",
        format!("the file is not a readable xlsx workbook ({reason}): save it as xlsx without a password, or as CSV"),
    )
}
