//! Formats a change and its counts as text.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use twin_api::changes::{Change, ChangeCounts};

use crate::failure::CommandError;
use crate::table::printable;

/// Returns the heading and the count of each table column.
pub(super) fn columns(counts: &ChangeCounts) -> Vec<(&'static str, u64)> {
    let ChangeCounts { waiting, pending, delivered, applied, rejected, superseded, gone, away, failed, unknown } =
        *counts;
    let mut columns = vec![("WAITING", waiting), ("PENDING", pending)];
    let answered = [("APPLIED", applied), ("REJECTED", rejected)];
    if let Some(failed) = failed {
        columns.extend(answered);
        columns.extend([("FAILED", failed), ("UNKNOWN", unknown.unwrap_or(0)), ("GONE", gone)]);
    } else {
        columns.push(("DELIVERED", delivered));
        columns.extend(answered);
        columns.extend([("SUPERSEDED", superseded), ("GONE", gone), ("AWAY", away)]);
    }
    columns
}

/// The cells of a table row, one for each column.
pub(super) fn cells(counts: &ChangeCounts) -> Vec<String> {
    columns(counts).into_iter().map(|(_, count)| count.to_string()).collect()
}

/// The number of twins in a final state.
pub(super) fn settled(counts: &ChangeCounts) -> u64 {
    counts.applied
        + counts.rejected
        + counts.superseded
        + counts.gone
        + counts.failed.unwrap_or(0)
        + counts.unknown.unwrap_or(0)
}

/// Formats the counts as text. `rest` is the phrase for the devices that have not responded to a patch.
pub(super) fn summary(counts: &ChangeCounts, rest: &str) -> String {
    let ChangeCounts { applied, rejected, superseded, .. } = counts;
    let unknown = counts.unknown.unwrap_or(0);
    match counts.failed {
        Some(failed) => format!("{applied} applied, {rejected} rejected, {failed} failed, {unknown} unknown"),
        None if *superseded > 0 => {
            format!("{applied} applied, {rejected} rejected, {rest}, {superseded} superseded")
        }
        None => format!("{applied} applied, {rejected} rejected, {rest}"),
    }
}

/// Formats the prefetch progress of one site or of all sites, such as `7/10 gateways`.
pub(super) fn prefetched_in(change: &Change, site: Option<&str>) -> String {
    let sites = change.prefetched.iter().flatten().filter(|one| site.is_none_or(|site| site == one.site));
    let sum = sites.map(|one| (u64::from(one.complete), u64::from(one.gateways))).reduce(|a, b| (a.0 + b.0, a.1 + b.1));
    sum.map_or_else(|| "-".to_owned(), |(complete, gateways)| format!("{complete}/{gateways} gateways"))
}

/// Formats the current wave and the number of waves, such as `2/3`, or `-` if there are no waves.
pub(super) fn progress_of_waves(change: &Change) -> String {
    if change.waves.is_empty() { "-".to_owned() } else { format!("{}/{}", change.wave, change.waves.len()) }
}

/// Whether the change is paused before its first write.
pub(super) fn is_held(change: &Change) -> bool {
    change.state == "paused" && change.begun_at.is_none()
}

/// Fails if the change is paused before its first write.
pub(super) fn check_started(change: &Change) -> Result<(), CommandError> {
    if !is_held(change) {
        return Ok(());
    }
    let id = printable(&change.id);
    Err(CommandError::ChangeStopped { change: format!("{} (`twinctl change resume {id}`)", describe(change)) })
}

/// Describes the change's state in one line, including the operator's possible next actions.
pub(super) fn describe(change: &Change) -> String {
    let id = printable(&change.id);
    let state = format!("change {id}: {}", printable(&change.state));
    if change.state == "listing" {
        let resume = if change.twins > 0 { ", or skip the invalid lines with `twinctl change resume`" } else { "" };
        return format!(
            "{state}: waiting for a valid list. Send one with `twinctl change start {id} --from FILE`{resume}"
        );
    }

    let start = change.start_at.as_deref().and_then(|at| at.parse::<Timestamp>().ok());
    let start = start.map_or_else(String::new, |at| {
        let local = at.to_zoned_datetime(TimeZone::system());
        format!(" (start time {} UTC, local time {})", at.strftime("%F %T"), local.strftime("%F %T %:z"))
    });

    let prefetching = if change.prefetching == Some(true) { " (prefetching)" } else { "" };
    let soaking = if change.soaking == Some(true) { " (soaking)" } else { "" };
    let why = match &change.why {
        Some(why) if change.awaiting_approval == Some(true) => {
            format!(": {} (`twinctl change approve {id}`)", printable(why))
        }
        Some(why) => format!(": {}", printable(why)),
        None => String::new(),
    };

    format!("{state}{start}{prefetching}{soaking}{why}")
}
