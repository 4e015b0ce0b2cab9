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
