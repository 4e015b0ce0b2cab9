//! `twinctl change start --from FILE`: a price list as a spreadsheet saves it.
//!
//! The columns name what finds the twins: `id`, or `site` and tags such as `tags.sku`. The others are values.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use csv::StringRecord;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_table_file::{DecimalSeparator, NumberSpelling, TableRows, TableStart, TableText, cell};

use super::path_of;
use super::view::ChangeView;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{BULK_FAILURES_SHOWN_MAX, QUESTION_TIMEOUT};
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// A table that was read.
pub(super) struct PriceList {
    finds: TwinKeyColumns,
    /// Places of the values in a twin: `desired/price`.
    places: Vec<Vec<String>>,
    rows: Vec<PriceListRow>,
}

/// Columns that find the twins.
enum TwinKeyColumns {
    Id,
    /// Tags, and maybe the site before them.
    Tags {
        has_site: bool,
        tags: Vec<String>,
    },
}

struct PriceListRow {
    /// Line in the file.
    line: u64,
    key: Vec<String>,
    values: Vec<Option<Value>>,
}

/// A line for the node, and where it stands in the file.
struct ChangeListItem {
    line: u64,
    item: Value,
}

/// A line of the file that changes no twin.
struct PriceListFault {
    line: u64,
    why: String,
}

impl PriceList {
    /// Reads a file in whatever encoding and with whatever separator.
    pub(super) fn read(file: &Path, decimal: Option<DecimalSeparator>) -> Result<Self, CommandError> {
        let wrong = |why: String| CommandError::Usage(format!("{}: {why}", file.display()));
        let text = TableText::open(file).map_err(|error| wrong(error.to_string()))?;
        Self::of_text(&text, decimal).map_err(wrong)
    }

    fn of_text(text: &TableText, decimal: Option<DecimalSeparator>) -> Result<Self, String> {
        let is_header =
            |row: &StringRecord| row.iter().any(is_id) || row.iter().any(|name| column_name(name).starts_with("tags."));
        let Some((start, header)) = TableStart::of_header(text, is_header).map_err(|error| error.to_string())? else {
            return Err(
                "no line names its columns: `id`, or `site` and a tag such as `tags.sku`, and then the values".into()
            );
        };
        let names: Vec<String> = header.iter().map(column_name).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        if let Some(name) = names.iter().find(|name| name.starts_with("reported.") || name.starts_with("properties.")) {
            return Err(format!("column {name:?} cannot be set: a list sets `desired`, as in `price`, and `tags`"));
        }
        if let Some(twice) = names.iter().enumerate().find(|(at, name)| !name.is_empty() && names[..*at].contains(name))
        {
            return Err(format!("two columns are called {:?}", twice.1));
        }
        let by_id = names.iter().position(|name| is_id(name));
        let finds_twin = |name: &str| match by_id {
            Some(_) => is_id(name),
            None => name == "site" || name.starts_with("tags."),
        };
        // Beside ids the site is only for people to read.
        let is_used = |name: &str| !name.is_empty() && (by_id.is_none() || name != "site");
        let (keys, others): (Vec<usize>, Vec<usize>) =
            (0..names.len()).filter(|at| is_used(names[*at])).partition(|at| finds_twin(names[*at]));
        if others.is_empty() {
            return Err("it has no column of values, such as `price`".into());
        }
        let places: Vec<Vec<String>> = others.iter().map(|at| place_of(names[*at])).collect();
        if let Some((_, twice)) = places.iter().enumerate().find(|(at, place)| places[..*at].contains(place)) {
            return Err(format!("two columns set {}", twice.join(".")));
        }
        let finds = match by_id {
            Some(_) if keys.len() > 1 => return Err("two columns are named as ids are".into()),
            Some(_) => TwinKeyColumns::Id,
            None => {
                let tags = keys.iter().map(|at| names[*at]).filter(|name| *name != "site").map(str::to_owned).collect();
                TwinKeyColumns::Tags { has_site: names.contains(&"site"), tags }
            }
        };
        // The site before the tags.
        let mut keys = keys;
        keys.sort_by_key(|at| names[*at] != "site");
        let (mut rows, mut row, mut cells) =
            (TableRows::open(text, start).map_err(|error| error.to_string())?, StringRecord::new(), Vec::new());
        let mut is_first = true;
        while let Some(at) = rows.next(&mut row).map_err(|error| error.to_string())? {
            if std::mem::take(&mut is_first) || row.iter().all(|cell| cell.trim().is_empty()) {
                continue;
            }
            if row.iter().skip(names.len()).any(|cell| !cell.trim().is_empty()) {
                return Err(format!(
                    "line {} has more cells than there are columns: a number with a comma stands in quotes where commas are between the cells",
                    at.start.line
                ));
            }
            let cell = |at: &usize| row.get(*at).unwrap_or_default().trim().to_owned();
            cells.push((
                at.start.line,
                keys.iter().map(cell).collect::<Vec<_>>(),
                others.iter().map(cell).collect::<Vec<_>>(),
            ));
        }
        let decimal = match decimal {
            Some(decimal) => decimal,
            None => {
                decimal_of(cells.iter().flat_map(|(line, _, values)| values.iter().map(|cell| (*line, cell.as_str()))))?
            }
        };
        let rows = cells.into_iter().map(|(line, key, values)| {
            if let Some(wrong) = key.iter().chain(&values).find(|cell| cell::is_error(cell) || cell::is_rounded_id(cell)) {
                return Err(format!("line {line}: {wrong:?} is what a spreadsheet shows in the place of a value: mend it there, and save anew"));
            }
            Ok(PriceListRow { line, key, values: values.iter().map(|cell| value_of(cell, decimal)).collect() })
        });
        // A twin whose cells are all empty stays as it is.
        let rows = rows.filter(|row| row.as_ref().map_or(true, |row| row.values.iter().any(Option::is_some)));
        Ok(Self { finds, places, rows: rows.collect::<Result<_, _>>()? })
    }

    /// Gives the list to a change that waits for it. Lines that change no twin are named, and then the change waits for somebody.
    pub(super) fn send(self, client: &Client, output: ResultPrinter, id: &str) -> Result<(), CommandError> {
        let (listed, mut faults) = self.resolve(client)?;
        let mut body = Vec::new();
        for ChangeListItem { item, .. } in &listed {
            body.extend_from_slice(item.to_string().as_bytes());
            body.push(b'\n');
        }
        let begins = if faults.is_empty() { "true" } else { "false" };
        let path = path_of(id)?.segment("twins")?.query("begin", begins);
        let ask = Request::new(Method::PUT, path).body("application/x-ndjson", body).wait_longer(QUESTION_TIMEOUT);
        let answer = client.ask(ask)?;
        let ChangeListResponse { change, refused, faults: named } = answer.read()?;
        let refused = refused + faults.len() as u64;
        faults.extend(named.into_iter().filter_map(|LineFaultView { line, device_id, detail }| {
            let listed = listed.get(usize::try_from(line).ok()?.checked_sub(1)?)?;
            Some(PriceListFault { line: listed.line, why: format!("{}: {detail}", device_id.unwrap_or_default()) })
        }));
        faults.sort_by_key(|fault| fault.line);
        for PriceListFault { line, why } in faults.iter().take(BULK_FAILURES_SHOWN_MAX as usize) {
            eprintln!("line {line}: {}", printable(why));
        }
        if output.json {
            output::line(&answer.body)?;
        }
        let id = printable(id);
        if refused > 0 {
            let change = format!(
                "{refused} lines change no twin, and change {id} waits: `twinctl change resume {id}` has it begin without them, or start it \
                 again with a better list"
            );
            return Err(CommandError::ChangeStopped { change });
        }
        if output.json { Ok(()) } else { output::line(&format!("{change}; `twinctl change watch {id}` follows it")) }
    }

    /// Finds the twins of the lines that name none, and makes a line for the node of each.
    fn resolve(self, client: &Client) -> Result<(Vec<ChangeListItem>, Vec<PriceListFault>), CommandError> {
        let Self { finds, places, rows } = self;
        let item = |id: &str, values: &[Option<Value>]| {
            let mut item = Map::from_iter([("id".to_owned(), id.into())]);
            for (place, value) in places.iter().zip(values) {
                if let Some(value) = value {
                    put(&mut item, place, value.clone());
                }
            }
            Value::Object(item)
        };
        let TwinKeyColumns::Tags { has_site, tags } = finds else {
            let listed = rows.iter().map(|row| ChangeListItem { line: row.line, item: item(&row.key[0], &row.values) });
            return Ok((listed.collect(), Vec::new()));
        };
        let (mut by_key, mut faults) = (HashMap::<&[String], (&PriceListRow, bool)>::new(), Vec::new());
        for row in &rows {
            if let Some((first, _)) = by_key.get(&row.key[..]) {
                faults.push(PriceListFault {
                    line: row.line,
                    why: format!("line {} has the same {}", first.line, row.key.join(" ")),
                });
                continue;
            }
            by_key.insert(&row.key, (row, false));
        }
        let mut listed = Vec::new();
        each_twin(client, has_site, &tags, |id, key| {
            if let Some((row, is_found)) = by_key.get_mut(key) {
                *is_found = true;
                listed.push(ChangeListItem { line: row.line, item: item(id, &row.values) });
            }
        })?;
        let without = by_key.into_values().filter(|(_, is_found)| !is_found);
        faults.extend(without.map(|(row, _)| PriceListFault {
            line: row.line,
            why: format!("there is no twin with {}", row.key.join(" ")),
        }));
        faults.sort_by_key(|fault| fault.line);
        Ok((listed, faults))
    }
}

/// Answer of the node to a list.
#[derive(Deserialize)]
struct ChangeListResponse {
    change: ChangeView,
    refused: u64,
    faults: Vec<LineFaultView>,
}

/// A line that changes no twin, by its number in what was sent.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LineFaultView {
    line: u64,
    device_id: Option<String>,
    detail: String,
}

/// A page of an answer.
#[derive(Deserialize)]
struct QueryResultPage {
    items: Vec<Map<String, Value>>,
    next: Option<String>,
}

/// Asks for all twins that have these tags.
fn each_twin(
    client: &Client,
    has_site: bool,
    tags: &[String],
    mut each: impl FnMut(&str, &[String]),
) -> Result<(), CommandError> {
    let named: Vec<String> = (0..tags.len()).map(|at| format!("key{at}")).collect();
    let items: Vec<String> = tags.iter().zip(&named).map(|(tag, name)| format!(", {tag} AS {name}")).collect();
    let items = items.concat();
    let conditions: Vec<String> = tags.iter().map(|tag| format!("IS_DEFINED({tag})")).collect();
    let question = format!("SELECT deviceId, site{items} FROM devices WHERE {}", conditions.join(" AND "));
    let mut cursor: Option<String> = None;
    loop {
        let body = json!({ "query": question, "cursor": cursor }).to_string();
        let ask =
            Request::new(Method::POST, ApiPath::new("query")).json(body).only_reads().wait_longer(QUESTION_TIMEOUT);
        let page: QueryResultPage = client.ask(ask)?.read()?;
        for twin in &page.items {
            let text = |name: &str| match twin.get(name) {
                Some(Value::String(text)) => text.clone(),
                Some(other) => other.to_string(),
                None => String::new(),
            };
            let site = has_site.then(|| text("site"));
            let key: Vec<String> = site.into_iter().chain(named.iter().map(|name| text(name))).collect();
            each(&text("deviceId"), &key);
        }
        if page.next.is_none() || page.next == cursor {
            return Ok(());
        }
        cursor = page.next;
    }
}

fn is_id(name: &str) -> bool {
    matches!(name.trim().to_ascii_lowercase().as_str(), "id" | "deviceid" | "twinid")
}

/// A column's name in one spelling: `Site` is `site`, `Tags.sku` is `tags.sku`, and `properties.desired.price` is `desired.price`.
fn column_name(written: &str) -> String {
    let name = written.trim();
    if name.eq_ignore_ascii_case("site") {
        return "site".to_owned();
    }
    let sections = [
        ("properties.desired.", "desired."),
        ("properties.", "properties."),
        ("desired.", "desired."),
        ("reported.", "reported."),
        ("tags.", "tags."),
    ];
    let in_section = sections.into_iter().find_map(|(spelt, section)| {
        let (start, rest) = name.split_at_checked(spelt.len())?;
        start.eq_ignore_ascii_case(spelt).then(|| format!("{section}{rest}"))
    });
    in_section.unwrap_or_else(|| name.to_owned())
}

/// `price` is `desired/price`, `tags.row` is `tags/row`.
fn place_of(name: &str) -> Vec<String> {
    let keys: Vec<String> = name.split('.').map(str::to_owned).collect();
    let is_section = keys.len() > 1 && matches!(keys[0].as_str(), "tags" | "desired");
    if is_section { keys } else { std::iter::once("desired".to_owned()).chain(keys).collect() }
}

fn put(members: &mut Map<String, Value>, place: &[String], value: Value) {
    match place {
        [] => {}
        [key] => {
            members.insert(key.clone(), value);
        }
        [key, below @ ..] => {
            let inner = members.entry(key.clone()).or_insert_with(|| json!({}));
            if let Value::Object(inner) = inner {
                put(inner, below, value);
            }
        }
    }
}

/// The decimal mark of a table's numbers, where it can be told.
fn decimal_of<'a>(cells: impl Iterator<Item = (u64, &'a str)>) -> Result<DecimalSeparator, String> {
    let mut found: BTreeMap<&str, (u64, &str)> = BTreeMap::new();
    let mut open = None;
    for (line, cell) in cells {
        match NumberSpelling::of(cell) {
            Some(NumberSpelling::Only(DecimalSeparator::Point)) => drop(found.entry("point").or_insert((line, cell))),
            Some(NumberSpelling::Only(DecimalSeparator::Comma)) => drop(found.entry("comma").or_insert((line, cell))),
            Some(NumberSpelling::Open) => open = open.or(Some((line, cell))),
            Some(NumberSpelling::Plain) | None => {}
        }
    }
    match (found.get("point"), found.get("comma"), open) {
        (Some((line, cell)), Some((other, comma)), _) => Err(format!(
            "{cell} in line {line} has a decimal point, and {comma} in line {other} a comma: say with --decimal which it is"
        )),
        (Some(_), None, _) | (None, None, None) => Ok(DecimalSeparator::Point),
        (None, Some(_), _) => Ok(DecimalSeparator::Comma),
        (None, None, Some((line, cell))) => Err(format!(
            "{cell} in line {line} is one number with a decimal point and another one with a comma: say which by --decimal"
        )),
    }
}

/// A cell as JSON; `None`: it is empty. What begins with a zero, such as an article number, stays a text.
fn value_of(cell: &str, decimal: DecimalSeparator) -> Option<Value> {
    if cell::is_missing(cell) {
        return None;
    }
    if let Some(truth) = ["true", "false"].into_iter().find(|word| cell.eq_ignore_ascii_case(word)) {
        return Some(Value::Bool(truth == "true"));
    }
    let number = decimal.number(cell).and_then(|number| serde_json::from_str::<serde_json::Number>(&number).ok());
    Some(number.map_or_else(|| cell.into(), Value::Number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, decimal: Option<DecimalSeparator>) -> Result<PriceList, String> {
        PriceList::of_text(&TableText::of_bytes(text.as_bytes()).unwrap(), decimal)
    }

    #[test]
    fn a_list_is_read_as_spreadsheets_save_it() {
        let list = read("Prices of Monday\n\nsite;tags.sku;price;unit.per;new\ns-1;0412;2,49;kg;WAHR\ns-2;0412;1.000,5;;TRUE\n;;;;\n", None).unwrap();
        assert!(matches!(&list.finds, TwinKeyColumns::Tags { has_site: true, tags } if *tags == ["tags.sku"]));
        let places: Vec<String> = list.places.iter().map(|place| place.join("/")).collect();
        assert_eq!(places, ["desired/price", "desired/unit/per", "desired/new"]);
        let rows: Vec<_> = list.rows.iter().map(|row| (row.line, row.key.join(" "), row.values.clone())).collect();
        assert_eq!(rows.len(), 2);
        assert_eq!(rows[0], (4, "s-1 0412".into(), vec![Some(json!(2.49)), Some(json!("kg")), Some(json!("WAHR"))]));
        assert_eq!(rows[1], (5, "s-2 0412".into(), vec![Some(json!(1000.5)), None, Some(json!(true))]));
    }

    #[test]
    fn a_number_that_may_be_two_is_asked_about() {
        let text = "id,price\na,1.250\n";
        assert!(read(text, None).err().unwrap().contains("line 2"));
        assert_eq!(read(text, Some(DecimalSeparator::Point)).unwrap().rows[0].values, [Some(json!(1.25))]);
        assert_eq!(
            read("id,price,sku\na,1.5,0412\n", None).unwrap().rows[0].values,
            [Some(json!(1.5)), Some(json!("0412"))]
        );
        assert!(read("id,price\na,1.5\nb,\"1,55\"\n", None).err().unwrap().contains("--decimal"));
    }

    #[test]
    fn a_table_that_names_no_twins_or_values_is_refused() {
        for (text, why) in [
            ("id,price\na,2,79\n", "line 2 has more cells"),
            ("id,price,price\na,1,2\n", "called \"price\""),
            ("id,price,desired.price\na,1,2\n", "two columns set desired.price"),
            ("id,properties.reported.price\na,1\n", "cannot be set"),
            ("id,site\na,s-1\n", "no column of values"),
            ("price\n1\n", "no line names"),
            ("id\na\n", "no column of values"),
            ("id,price\na,#REF!\n", "#REF!"),
        ] {
            assert!(read(text, None).err().unwrap().contains(why), "{text}");
        }
    }

    #[test]
    fn a_site_is_no_value_and_sections_are_read_in_any_spelling() {
        for (text, key, place) in [
            ("id,site,price\na,s-1,2\n", "a", "desired/price"),
            ("Site;tags.sku;price\ns-1;4711;2\n", "s-1 4711", "desired/price"),
            ("Tags.sku;SITE;Price\n4711;s-1;2\n", "s-1 4711", "desired/Price"),
            ("id,properties.desired.price\na,2\n", "a", "desired/price"),
            ("id,desired.site\na,2\n", "a", "desired/site"),
        ] {
            let list = read(text, None).unwrap();
            let places: Vec<String> = list.places.iter().map(|place| place.join("/")).collect();
            assert_eq!(places, [place], "{text}");
            assert_eq!(list.rows[0].key.join(" "), key, "{text}");
            assert_eq!(list.rows[0].values, [Some(json!(2))], "{text}");
        }
    }
}
