//! `twinctl query`: runs a query over the fleet.

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use twin_api::twins::QueryInput;
use twin_client::{ApiPath, Method, Request};
use twin_table_file::csv_field;

use super::partial::PartialList;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::QUERY_TIMEOUT;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;

/// A page of a query's result, with each row as raw JSON.
#[derive(Deserialize)]
struct QueryResultPage {
    /// The column names. Empty for `SELECT *`.
    #[serde(default)]
    columns: Vec<String>,
    items: Vec<Box<RawValue>>,
    next: Option<String>,
}

/// Visits the rows of all pages of a query.
pub(super) fn each_item<T: serde::de::DeserializeOwned + Send>(
    client: &Client,
    query: &str,
    mut visit: impl FnMut(T) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let fetch = |cursor: Option<String>| {
        let request = Request::new(Method::POST, ApiPath::new("query")).json_of(&QueryInput {
            query: query.to_owned(),
            cursor,
            limit: Some(1000),
        });
        let response = client.ask(request.only_reads().wait_longer(QUERY_TIMEOUT))?;
        let page: QueryResultPage = response.read()?;
        let parse = |item: &str| serde_json::from_str(item).map_err(|error| response.not_understood(error.to_string()));
        let items = page.items.iter().map(|item| parse(item.get())).collect::<Result<Vec<T>, _>>()?;
        Ok::<_, CommandError>((items, page.next))
    };

    std::thread::scope(|scope| {
        let (mut items, mut cursor) = fetch(None)?;
        loop {
            // The next page is fetched while this one is visited.
            let next = cursor.map(|cursor| scope.spawn(move || fetch(Some(cursor))));
            items.into_iter().try_for_each(&mut visit)?;

            let Some(next) = next else { return Ok(()) };
            (items, cursor) = next.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
    })
}

/// Writes result rows in the selected output format.
enum QueryRowWriter {
    Json,
    Csv(String),
    Table(TextTable),
}

/// The table's columns when a query returns whole twins.
const TWIN_COLUMNS: [&str; 5] = ["deviceId", "site", "version", "connectionState", "lastActivityTime"];

/// Runs the query. JSON and CSV are printed page by page, and a table at the end.
pub(crate) fn run(
    client: &Client,
    output: ResultPrinter,
    query: &str,
    csv: bool,
    partial: bool,
) -> Result<(), CommandError> {
    let mut partial = PartialList::new(partial);
    let mut sink: Option<QueryRowWriter> = None;
    let mut cursor: Option<String> = None;
    loop {
        let body = QueryInput { query: query.to_owned(), cursor: cursor.clone(), limit: None };
        let ask = Request::new(Method::POST, partial.path(ApiPath::new("query")))
            .json_of(&body)
            .only_reads()
            .wait_longer(QUERY_TIMEOUT);
        let answer = client.ask(ask)?;
        partial.report(&answer);
        let page: QueryResultPage = answer.read()?;

        let is_whole = page.columns.is_empty();
        let columns: Vec<&str> =
            if is_whole { TWIN_COLUMNS.to_vec() } else { page.columns.iter().map(String::as_str).collect() };
        let sink = match &mut sink {
            Some(sink) => sink,
            None if output.json => sink.insert(QueryRowWriter::Json),
            None if csv => {
                if is_whole {
                    let why = "--csv requires explicit columns, as in SELECT deviceId, site FROM devices";
                    return Err(CommandError::Usage(why.to_owned()));
                }
                sink.insert(QueryRowWriter::Csv(csv_row(columns.iter().map(|name| csv_field(name)))))
            }
            None => sink.insert(QueryRowWriter::Table(TextTable::new(&columns))),
        };

        for row in &page.items {
            if let QueryRowWriter::Json = sink {
                output::line(row.get())?;
                continue;
            }
            let members: Map<String, Value> =
                serde_json::from_str(row.get()).map_err(|error| answer.not_understood(error.to_string()))?;
            let cells = columns.iter().map(|name| members.get(*name));
            match sink {
                QueryRowWriter::Csv(rows) => rows.push_str(&csv_row(cells.map(csv_cell))),
                QueryRowWriter::Table(table) => table.row(cells.map(|cell| shown(cell, "-"))),
                QueryRowWriter::Json => {}
            }
        }
        if let QueryRowWriter::Csv(rows) = sink {
            output::csv(&std::mem::take(rows))?;
        }

        // A repeated cursor would loop forever.
        if page.next.is_none() || page.next == cursor {
            break;
        }
        cursor = page.next;
    }

    match sink {
        Some(QueryRowWriter::Table(table)) => output::text(&table.render()),
        Some(QueryRowWriter::Csv(_) | QueryRowWriter::Json) | None => Ok(()),
    }
}

fn csv_row(cells: impl Iterator<Item = String>) -> String {
    let line = cells.collect::<Vec<_>>().join(",");
    // Write an empty row as `""`, since a CSV reader would skip a blank line.
    format!("{}\n", if line.is_empty() { "\"\"" } else { &line })
}

fn shown(value: Option<&Value>, missing: &str) -> String {
    match value {
        None | Some(Value::Null) => missing.to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    }
}

fn csv_cell(value: Option<&Value>) -> String {
    match value {
        Some(Value::Number(number)) => number.to_string(),
        other => csv_field(&shown(other, "")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn csv_text_is_not_read_as_a_formula() {
        for (value, cell) in [
            (json!("=1+1"), "'=1+1"),
            (json!("@label"), "'@label"),
            (json!("-5"), "'-5"),
            (json!(-5), "-5"),
            (json!("store-1"), "store-1"),
            (json!("milk;=1+1"), "\"milk;'=1+1\""),
            (json!(["a;=1"]), r#""[""a;'=1""]""#),
            (json!(null), ""),
        ] {
            assert_eq!(csv_cell(Some(&value)), cell);
        }
        assert_eq!(csv_cell(None), "");
    }
}
