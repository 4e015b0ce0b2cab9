//! `twinctl device release`: releases devices that are held after a restore.

use indicatif::ProgressBar;
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};

use super::change::counted;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::RELEASES_AT_ONCE;
use crate::output::{self, ResultPrinter};

/// The query that lists the held devices.
pub(super) const HELD_QUERY: &str = "SELECT deviceId, site FROM devices WHERE held = true";

pub(super) fn run(client: &Client, output: ResultPrinter, ids: Vec<String>, all: bool) -> Result<(), CommandError> {
    let ids = if all { held_devices(client)? } else { ids };
    if all && !ids.is_empty() {
        let devices = counted(ids.len() as u64, "device");
        let warning = format!(
            "on {devices}, each value that was not written since the restore returns to the backup's, or is removed"
        );
        crate::prompt::warn(&[warning], !output.yes)?;
    }

    let progress = ProgressBar::new(ids.len() as u64);
    let release = |id: &String| {
        let path = ApiPath::new("twins").segment(id)?.segment("release")?;
        client.ask(Request::new(Method::POST, path).repeatable()).map(|_| progress.inc(1))
    };
    let released = std::thread::scope(|scope| {
        let shares = ids.chunks(ids.len().div_ceil(RELEASES_AT_ONCE).max(1));
        let threads: Vec<_> = shares.map(|share| scope.spawn(|| share.iter().try_for_each(release))).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let done = progress.position();
    progress.finish_and_clear();

    released.inspect_err(|_| eprintln!("{done} of {} released", counted(ids.len() as u64, "device")))?;
    if output.json {
        return output::line(&json!({"released": ids.len()}).to_string());
    }
    output::line(&format!("{} released", counted(ids.len() as u64, "device")))
}

fn held_devices(client: &Client) -> Result<Vec<String>, CommandError> {
    let mut ids = Vec::new();
    super::query::each_item(client, HELD_QUERY, |row: Value| {
        ids.extend(row["deviceId"].as_str().map(str::to_owned));
        Ok(())
    })?;
    Ok(ids)
}
