//! `twinctl change start --from FILE`: uploads a price list to the node, which parses it.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde::Deserialize;
use twin_api::changes::{ChangeListFileOutcome, ListOption, ListProblem, ListReport};
use twin_client::{ApiPath, Method, Request};

use super::preview::{Preview, warn_of_empty_waves};
use super::view::{check_started, describe};
use super::{counted, path_of};
use crate::cli::{ChangeStartArgs, DecimalMark};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{BULK_FAILURES_SHOWN_MAX, LIST_FILE_BYTES_MAX, LIST_TIMEOUT};
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;
use crate::table::printable;

const MEDIA_TYPE: &str = "application/octet-stream";

/// A price list file and its command-line options.
pub(super) struct ListFile<'a> {
    path: &'a Path,
    /// The content of a pipe, which cannot be read twice. A regular file is streamed.
    piped: Option<Vec<u8>>,
    start: &'a ChangeStartArgs,
}

#[derive(Deserialize)]
struct ListPreview {
    preview: Preview,
    #[serde(flatten)]
    report: ListReport,
}

impl<'a> ListFile<'a> {
    /// Checks that the file can be read.
    pub(super) fn open(path: &'a Path, start: &'a ChangeStartArgs) -> Result<Self, CommandError> {
        let invalid = |why: &dyn std::fmt::Display| CommandError::Usage(format!("{}: {why}", path.display()));
        let file = File::open(path).map_err(|error| invalid(&error))?;
        let metadata = file.metadata().map_err(|error| invalid(&error))?;
        let mut bytes = Vec::new();
        if !metadata.is_file() {
            file.take(LIST_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| invalid(&error))?;
        }
        if metadata.len().max(bytes.len() as u64) > LIST_FILE_BYTES_MAX {
            return Err(invalid(&format_args!(
                "the price list exceeds the limit of {LIST_FILE_BYTES_MAX} bytes; split it"
            )));
        }
        Ok(Self { path, piped: (!metadata.is_file()).then_some(bytes), start })
    }

    /// Previews the price list's effects. Fails if the list has problems or unusable lines that would keep its change
    /// from starting.
    pub(super) fn preview(
        &self,
        client: &Client,
        output: ResultPrinter,
        waves: Option<String>,
    ) -> Result<(), CommandError> {
        let path = waves.iter().fold(ApiPath::new("lists:preview"), |path, waves| path.query("waves", waves));
        let answer = client.ask(self.request(Method::POST, path).only_reads())?;
        let ListPreview { preview, report } = answer.read()?;

        if output.json && self.start.dry_run {
            output.document(&answer.body)?;
        } else if report.problems.is_empty() {
            super::preview::show(self.start, &format!("{}\n{}", column_table(&report).render(), preview.render()))?;
            warn_of_empty_waves(&preview.waves);
        }
        print_problems(&report);

        let change = match report.refused {
            _ if !report.problems.is_empty() => {
                format!(
                    "the change would not start, because the list has problems: correct the list{}",
                    or_option(&report)
                )
            }
            0 => return preview.check_prices(self.start),
            refused => format!(
                "the change would not start: {} of the list cannot be applied to any twin",
                counted(refused, "line")
            ),
        };
        Err(CommandError::ChangeStopped { change })
    }

    /// Returns whether the list references content. Text in any encoding is searched locally; a workbook is sent to the
    /// node.
    pub(super) fn names_content(&self, client: &Client) -> Result<bool, CommandError> {
        let mut bytes = self.piped.clone().map_or_else(|| std::fs::read(self.path), Ok)?;
        if bytes.starts_with(b"PK\x03\x04") {
            let answer = client.ask(self.request(Method::POST, ApiPath::new("lists:preview")).only_reads())?;
            return Ok(answer.read::<serde_json::Value>()?["namesContent"] == true);
        }
        // Dropping NUL bytes converts UTF-16 text in the ASCII range to plain ASCII.
        bytes.retain(|byte| *byte != 0);
        Ok(twin_core::content::names_in_bytes(&bytes).next().is_some())
    }

    /// Uploads the price list to a change that is waiting for its list.
    pub(super) fn send(&self, client: &Client, output: ResultPrinter) -> Result<(), CommandError> {
        let answer = client.ask(self.request(Method::PUT, path_of(&self.start.id)?.segment("list")?))?;
        let ChangeListFileOutcome { change, waves, report } = answer.read()?;

        print_problems(&report);
        if output.json {
            output::line(&answer.body)?;
        }

        check_started(&change)?;
        let id = printable(&self.start.id);
        let held = match report.refused {
            _ if !report.problems.is_empty() => {
                format!("correct the list{}, and start it again", or_option(&report))
            }
            0 if output.json => return Ok(()),
            0 if change.twins == 0 => {
                return output::line(&format!("change {id}: the list has no values, so nothing was started"));
            }
            0 => {
                warn_of_empty_waves(&waves);
                return output::line(&format!(
                    "{}; follow its progress with `twinctl change watch {id}`",
                    describe(&change)
                ));
            }
            _ if change.twins == 0 && report.faults.iter().all(|fault| fault.code == "twin-not-found") => {
                "no line of the list finds a twin. Check its ids or tags, such as their leading zeros, and start the change again"
                    .to_owned()
            }
            refused if change.twins == 0 => {
                format!(
                    "{} cannot be applied to any twin. Start the change again with a corrected list",
                    counted(refused, "line")
                )
            }
            refused => format!(
                "{} cannot be applied to any twin. Start the change again with a corrected list, or skip them with `twinctl change resume {id}`",
                counted(refused, "line")
            ),
        };
        Err(CommandError::ChangeStopped { change: format!("change {id} is held: {held}") })
    }

    fn request(&self, method: Method, path: ApiPath) -> Request {
        let ChangeStartArgs { columns, sheet, encoding, decimal, remove_marker, .. } = self.start;
        let decimal = decimal.map(|mark| if matches!(mark, DecimalMark::Point) { "point" } else { "comma" });
        let single = [
            ("sheet", sheet.as_deref()),
            ("encoding", encoding.as_deref()),
            ("decimal", decimal),
            ("removeMarker", remove_marker.as_deref()),
        ];
        let options = columns.iter().map(|column| ("column", Some(column.as_str()))).chain(single);
        let path = options
            .fold(path, |path, (name, value)| value.into_iter().fold(path, |path, value| path.query(name, value)));
        let request = Request::new(method, path).wait_longer(LIST_TIMEOUT);
        match &self.piped {
            Some(bytes) => request.body(MEDIA_TYPE, bytes.clone()),
            None => request.file(MEDIA_TYPE, self.path),
        }
    }
}

/// Returns a suffix for the error message if a command-line option can resolve one of the problems.
fn or_option(report: &ListReport) -> &'static str {
    if report.problems.iter().all(|problem| problem.options.is_empty()) {
        ""
    } else {
        " or pass one of the options above"
    }
}

fn print_problems(report: &ListReport) {
    for column in report.columns.iter().filter(|column| column.type_from.as_deref() == Some("cells")) {
        let property = printable(column.property.as_deref().unwrap_or_default());
        eprintln!("note: {property} is a new property, which none of the selected twins has");
    }
    let shown = if report.problems.is_empty() { &report.faults } else { &report.problems };
    for ListProblem { line, column, detail, options, .. } in shown.iter().take(BULK_FAILURES_SHOWN_MAX as usize) {
        let place =
            [line.map(|line| format!("line {line}")), column.as_ref().map(|column| format!("column {column:?}"))];
        let place = place.into_iter().flatten().collect::<Vec<_>>().join(", ");
        eprintln!("{}", printable(&if place.is_empty() { detail.clone() } else { format!("{place}: {detail}") }));
        let options: Vec<_> = options
            .iter()
            .map(|ListOption { name, value }| format!("--{name} '{}'", value.replace('\'', r"'\''")))
            .collect();
        if !options.is_empty() {
            eprintln!("  resolve with {}", printable(&options.join(" or ")));
        }
    }
}

fn column_table(report: &ListReport) -> TextTable {
    let mut table = TextTable::new(&["COLUMN", "ROLE", "PROPERTY", "TYPE", "TYPE FROM"]);
    for column in &report.columns {
        let details = [&column.property, &column.r#type, &column.type_from]
            .map(|detail| detail.clone().unwrap_or_else(|| "-".to_owned()));
        table.row([column.header.clone(), column.role.clone()].into_iter().chain(details));
    }
    table
}
