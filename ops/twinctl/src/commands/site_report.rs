//! `twinctl site report`: prints a site's report for one series.

use twin_client::ApiPath;

use crate::cli::ReportArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};

/// Prints a report as CSV, or with `--json` as JSON.
pub(super) fn run(client: &Client, output: ResultPrinter, args: &ReportArgs) -> Result<(), CommandError> {
    let gap = args.gap.map(|seconds| format!("PT{seconds}S"));
    let path = ApiPath::new("sites").segment(&args.id)?.segment("reports")?.segment(&args.series)?;
    let path =
        path.query_if("from", args.from.as_deref()).query_if("to", args.to.as_deref()).query_if("gap", gap.as_deref());
    let report = client.get(path.query_if("format", (!output.json).then_some("csv")))?.body;
    if output.json { output.document(&report) } else { output::csv(&report) }
}

/// Warns that deleting a site also deletes the readings, alarms and notes that its reports are built from, and asks for
/// confirmation at a terminal.
pub(super) fn warn_of_deletion(client: &Client, output: ResultPrinter, site: &str) -> Result<(), CommandError> {
    let reports: serde_json::Value = match client.get(ApiPath::new("sites").segment(site)?.segment("reports")?) {
        Err(CommandError::Refused(problem)) if problem.is("route-not-found") => {
            return Err(CommandError::Refused(problem));
        }
        // The site does not exist or is being deleted.
        Err(CommandError::Refused(problem)) if problem.status < 500 && problem.status != 429 => return Ok(()),
        response => response?.read()?,
    };
    let Some(series) = reports["items"][0].as_str() else { return Ok(()) };
    let warning = format!(
        "this deletes the record of site {site} for good: all readings, alarms and notes, also those of devices that have left. \
         `twinctl site report {site} {series} --from DAY` saves it"
    );
    super::preview::warn(&[warning], output.may_ask())
}
