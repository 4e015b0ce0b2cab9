//! Reads a list as a node does, for twins that all hold the same values.

use twin_core::json::{parse, to_compact};
use twin_price_list::{DecimalSeparator, HeldValues, ListOptions, ListProblem, PriceList};

/// Parses options such as `column ean=text`, separated by `|`.
fn options(text: &str) -> ListOptions {
    let mut options = ListOptions::default();
    for (name, value) in text.split('|').filter_map(|option| option.split_once(' ')) {
        match name {
            "column" => options.columns.push(value.to_owned()),
            "sheet" => options.sheet = Some(value.to_owned()),
            "encoding" => options.encoding = Some(value.to_owned()),
            "remove" => options.remove_marker = Some(value.to_owned()),
            _ => {
                options.decimal =
                    Some(if value == "comma" { DecimalSeparator::Comma } else { DecimalSeparator::Point });
            }
        }
    }
    options
}

fn place(problem: &ListProblem) -> String {
    let column = problem.column.as_ref().map_or_default(|column| format!(" {column}"));
    format!("{} {}{column}", problem.code, problem.line.unwrap_or(0))
}

/// Reads a list, and returns a description of each row (its key and patches, or its fault), or of the problems that
/// reject the whole list. `held` has one JSON section per kind of twin, separated by `|`.
pub(crate) fn read(file: impl AsRef<[u8]>, held: &str, given: &str) -> String {
    let hold =
        |problems: &[ListProblem]| format!("held: {}", problems.iter().map(place).collect::<Vec<_>>().join(", "));
    let list = match PriceList::read(file.as_ref(), &options(given)) {
        Ok(list) => list,
        Err(problem) => return hold(&[problem]),
    };
    let summary = |field| {
        let mut summary = HeldValues::default();
        for section in held.split('|') {
            summary.add(field, "twin", &parse(section.as_bytes(), "held").unwrap(), None);
        }
        summary
    };
    let summaries: Vec<_> = list.fields().iter().map(summary).collect();
    let readings = match list
        .column_readings(&summaries, &vec![true; list.row_count()], &|text| ["s1", "s2", "7"].contains(&text))
    {
        Ok(readings) => readings,
        Err(problems) => return hold(&problems),
    };
    let row = |row| match list.patches(row, &readings) {
        Ok(patches) => {
            let patches: Vec<_> = patches.desired.iter().chain(&patches.tags).map(to_compact).collect();
            format!("{} {}", list.key(row).collect::<Vec<_>>().join("/"), patches.join(" "))
        }
        Err(fault) => place(&fault),
    };
    (0..list.row_count()).map(row).chain(list.faults().first().iter().map(place)).collect::<Vec<_>>().join("; ")
}
