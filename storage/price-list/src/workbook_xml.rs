//! Reads the parts of a workbook's XML that calamine skips.

use std::collections::BTreeSet;
use std::io::{BufReader, Cursor};

use quick_xml::XmlVersion;
use quick_xml::events::{BytesStart, Event};

use crate::problem::ListProblem;
use crate::workbook::unreadable;

pub(crate) type Archive<'a> = zip::ZipArchive<Cursor<&'a [u8]>>;

const TRUE: [&str; 2] = ["1", "true"];
const FALSE: [&str; 2] = ["0", "false"];

/// The rows of a sheet that do not show their own values.
#[derive(Default)]
pub(crate) struct RowLayout {
    /// The lines that a filter or a person has hidden.
    pub(crate) hidden: BTreeSet<u64>,
    /// The first line of each range that is merged across rows.
    pub(crate) merged: BTreeSet<u64>,
}

/// Reads the layout of the sheet with this name.
pub(crate) fn row_layout(archive: &mut Archive<'_>, name: &str) -> Result<RowLayout, ListProblem> {
    let id = find(archive, "workbook.xml", "sheet", ("name", name), "id")?;
    let part = find(archive, "workbook.xml.rels", "Relationship", ("Id", &id), "Target")?;

    let mut layout = RowLayout::default();
    let mut line = 0_u64;
    each_element(archive, part.trim_start_matches(['.', '/']), |element| match element.local_name().as_ref() {
        "row" => {
            line = attribute(element, "r").and_then(|line| line.parse().ok()).unwrap_or(line.saturating_add(1));
            layout.hidden.extend(is_one_of(element, "hidden", TRUE).then_some(line));
        }
        "mergeCell" => {
            let range = attribute(element, "ref").unwrap_or_default();
            let mut lines =
                range.split(':').filter_map(|cell| cell.trim_start_matches(char::is_alphabetic).parse().ok());
            layout.merged.extend(lines.next().filter(|first: &u64| lines.next().is_some_and(|last| last > *first)));
        }
        _ => {}
    })?;
    Ok(layout)
}

/// Returns true if the workbook marks its formulas as not yet calculated. In such a file, libraries such as XlsxWriter
/// store 0 as each result, and other libraries keep outdated results.
pub(crate) fn has_stale_results(archive: &mut Archive<'_>) -> Result<bool, ListProblem> {
    let mut is_stale = false;
    each_element(archive, "workbook.xml", |element| {
        is_stale |= element.local_name().as_ref() == "calcPr"
            && (is_one_of(element, "fullCalcOnLoad", TRUE)
                || is_one_of(element, "calcCompleted", FALSE)
                || is_one_of(element, "calcMode", ["manual"]) && is_one_of(element, "calcOnSave", FALSE));
    })?;
    Ok(is_stale)
}

/// Returns the attribute `wanted` of the element that has this name and this attribute.
fn find(
    archive: &mut Archive<'_>,
    part: &str,
    name: &str,
    (key, value): (&str, &str),
    wanted: &str,
) -> Result<String, ListProblem> {
    let mut found = None;
    each_element(archive, part, |element| {
        if found.is_none() && element.local_name().as_ref() == name && is_one_of(element, key, [value]) {
            found = attribute(element, wanted);
        }
    })?;
    found.ok_or_else(|| unreadable(format_args!("{part} does not list {value}")))
}

/// Visits the elements of the part whose path ends in `part`. Like calamine, ignores case and the kind of slash.
fn each_element(
    archive: &mut Archive<'_>,
    part: &str,
    mut visit: impl FnMut(&BytesStart<'_>),
) -> Result<(), ListProblem> {
    let normalized = |path: &str| format!("/{}", path.replace('\\', "/").to_ascii_lowercase());
    let wanted = normalized(part);
    let is_wanted = |index: &usize| {
        archive.name_for_index(*index).and_then(Result::ok).is_some_and(|name| normalized(&name).ends_with(&wanted))
    };
    let index = (0..archive.len()).find(is_wanted).ok_or_else(|| unreadable(format_args!("{part} is missing")))?;

    let mut reader = quick_xml::Reader::from_reader(BufReader::new(archive.by_index(index).map_err(unreadable)?));
    reader.config_mut().check_end_names = false;
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        match reader.read_event_into(&mut buffer).map_err(unreadable)? {
            Event::Start(element) | Event::Empty(element) => visit(&element),
            Event::Eof => return Ok(()),
            _ => {}
        }
    }
}

/// The value of the attribute with this local name.
fn attribute(element: &BytesStart<'_>, name: &str) -> Option<String> {
    let found =
        element.attributes().with_checks(false).flatten().find(|found| found.key.local_name().as_ref() == name)?;
    Some(found.normalized_value(XmlVersion::Implicit1_0).ok()?.into_owned())
}

fn is_one_of<const N: usize>(element: &BytesStart<'_>, name: &str, values: [&str; N]) -> bool {
    attribute(element, name).is_some_and(|value| values.contains(&&*value))
}
