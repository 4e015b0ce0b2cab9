//! `twinctl rule`, `filter`, `series`, `sink`, `template`, `behaviour`, `alarm` and `reminder`, and the commands for
//! people and notifications.

mod alarm;
mod alarm_test;
mod behaviour;
mod code_file;
mod definition;
mod pem_files;
mod people;
mod reminder;
mod steps;
mod takeovers;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use twin_client::ApiPath;

use super::partial::PartialList;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

pub(super) use alarm::run as alarm;
pub(super) use behaviour::{code, run as behaviour};
pub(super) use definition::{filter, policy, role, rule, series, sink, sink_drops, template};
pub(super) use people::{mute, person, sign_in};
pub(super) use reminder::run as reminder;
pub(super) use steps::run as behaviour_steps;

/// A page of a list, with each item as raw JSON.
#[derive(Deserialize)]
struct Page {
    items: Vec<Box<RawValue>>,
    next: Option<String>,
}

/// Prints all pages of a list: one JSON line per item, or a table that `add` fills.
fn list<T: DeserializeOwned>(
    client: &Client,
    output: ResultPrinter,
    path: &ApiPath,
    heading: &[&str],
    add: impl Fn(&mut TextTable, T),
) -> Result<(), CommandError> {
    list_partially(client, output, path, PartialList::new(false), heading, add)
}

/// Like [`list`], but omits the items of unavailable cells if `partial` allows that.
fn list_partially<T: DeserializeOwned>(
    client: &Client,
    output: ResultPrinter,
    path: &ApiPath,
    mut partial: PartialList,
    heading: &[&str],
    add: impl Fn(&mut TextTable, T),
) -> Result<(), CommandError> {
    let mut table = TextTable::new(heading);
    let mut cursor = None;

    loop {
        let response = client.get(partial.path(path.clone()).query_if("cursor", cursor.as_deref()))?;
        partial.report(&response);
        let page: Page = response.read()?;
        for item in &page.items {
            if output.json {
                output::line(item.get())?;
            } else {
                add(
                    &mut table,
                    serde_json::from_str(item.get()).map_err(|error| response.not_understood(error.to_string()))?,
                );
            }
        }

        if page.next.is_none() || page.next == cursor {
            return if output.json { Ok(()) } else { output::text(&table.render()) };
        }
        cursor = page.next;
    }
}

/// Prints the outcome of a request: in JSON mode the response body, if there is one; otherwise `message`.
fn report(output: ResultPrinter, response: &str, message: &str) -> Result<(), CommandError> {
    match output.json {
        true if response.is_empty() => Ok(()),
        true => output.document(response),
        false => output::line(&printable(message)),
    }
}
