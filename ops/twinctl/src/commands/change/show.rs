//! `twinctl change list` and `get`

use serde::Deserialize;
use serde_json::value::RawValue;
use twin_client::{ApiPath, Request};

use super::path_of;
use super::view::ChangeView;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::QUESTION_TIMEOUT;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;

/// All changes, each as it was sent.
#[derive(Deserialize)]
struct FleetChangesResponse {
    changes: Vec<Box<RawValue>>,
}

/// Lists all.
pub(super) fn list(client: &Client, output: ResultPrinter) -> Result<(), CommandError> {
    let answer = client.get(ApiPath::new("changes"))?;
    let FleetChangesResponse { changes } = answer.read()?;
    if output.json {
        return changes.iter().try_for_each(|change| output::line(change.get()));
    }
    let mut table = TextTable::new(&["CHANGE", "STATE", "WAVE", "TWINS", "BY", "SINCE", "APPLIED"]);
    for change in &changes {
        let change: ChangeView =
            serde_json::from_str(change.get()).map_err(|error| answer.not_understood(error.to_string()))?;
        let (waves, since) = (change.progress_of_waves(), change.made_at.unwrap_or_default());
        let applied =
            change.counts.map_or_else(|| "-".to_owned(), |counts| format!("{}/{}", counts.applied, change.twins));
        table.row([change.id, change.state, waves, change.twins.to_string(), change.by, since, applied]);
    }
    output::text(&table.render())
}

/// Shows one, with its counts.
pub(super) fn one(client: &Client, output: ResultPrinter, id: &str, by_site: bool) -> Result<(), CommandError> {
    let path = if by_site { path_of(id)?.query("by", "site") } else { path_of(id)? };
    let answer = client.ask(Request::get(path).wait_longer(QUESTION_TIMEOUT))?;
    let change: ChangeView = answer.read()?;
    if output.json {
        return output::line(&answer.body);
    }
    output::line(&change.to_string())?;
    let total = change.counts.unwrap_or_default();
    let has_prefetch = by_site && change.prefetch.is_some();
    let prefetched = |site: Option<&str>| has_prefetch.then(|| change.prefetched_in(site));
    let heading = [if by_site { "SITE" } else { "WAVE" }]
        .into_iter()
        .chain(total.columns().into_iter().map(|(heading, _)| heading))
        .chain(has_prefetch.then_some("PREFETCHED"));
    let mut counts = TextTable::new(&heading.collect::<Vec<_>>());
    let name = if by_site { "all".to_owned() } else { change.progress_of_waves() };
    counts.row([name].into_iter().chain(total.cells()).chain(prefetched(None)));
    for site in &change.sites {
        let name = if change.waves.is_empty() { site.site.clone() } else { format!("{} ({})", site.site, site.wave) };
        counts.row([name].into_iter().chain(site.counts.cells()).chain(prefetched(Some(&site.site))));
    }
    // A scheduled change prefetches before it has selected its twins.
    if change.sites.is_empty() {
        for site in &change.prefetched {
            counts.row([site.site.clone()].into_iter().chain(total.cells()).chain(prefetched(Some(&site.site))));
        }
    }
    output::text(&counts.render())?;
    if change.late.is_empty() {
        return Ok(());
    }
    let mut late = TextTable::new(&["LATE", "SITE", "GATEWAY", "STATE", "REASON"]);
    for twin in change.late {
        let gateway = twin.gateway.unwrap_or_else(|| "-".to_owned());
        late.row([twin.device_id, twin.site, gateway, twin.state, twin.reason]);
    }
    output::text(&format!("\n{}", late.render()))
}
