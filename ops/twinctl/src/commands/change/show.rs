//! `twinctl change list` and `get`

use twin_api::changes::{Change, Changes};
use twin_client::{ApiPath, Request};

use super::path_of;
use super::view::{cells, columns, describe, prefetched_in, progress_of_waves};
use crate::client::Client;
use crate::commands::raw_items;
use crate::failure::CommandError;
use crate::limits::QUERY_TIMEOUT;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;

/// Lists all changes.
pub(super) fn list(client: &Client, output: ResultPrinter) -> Result<(), CommandError> {
    let answer = client.get(ApiPath::new("changes"))?;
    if output.json {
        return raw_items::print(&answer, "changes");
    }
    let mut table = TextTable::new(&["CHANGE", "STATE", "WAVE", "TWINS", "BY", "SINCE", "APPLIED"]);
    for change in answer.read::<Changes>()?.changes {
        let waves = progress_of_waves(&change);
        let since = change.made_at.unwrap_or_default();
        let applied =
            change.counts.map_or_else(|| "-".to_owned(), |counts| format!("{}/{}", counts.applied, change.twins));
        table.row([change.id, change.state, waves, change.twins.to_string(), change.by, since, applied]);
    }
    output::text(&table.render())
}

/// Shows one change with its counts.
pub(super) fn one(client: &Client, output: ResultPrinter, id: &str, by_site: bool) -> Result<(), CommandError> {
    let path = if by_site { path_of(id)?.query("by", "site") } else { path_of(id)? };
    let answer = client.ask(Request::get(path).wait_longer(QUERY_TIMEOUT))?;
    let change: Change = answer.read()?;
    if output.json {
        return output::line(&answer.body);
    }
    output::line(&describe(&change))?;

    let total = change.counts.unwrap_or_default();
    let has_prefetch = by_site && change.prefetch.is_some();
    let prefetched = |site: Option<&str>| has_prefetch.then(|| prefetched_in(&change, site));
    let heading = [if by_site { "SITE" } else { "WAVE" }]
        .into_iter()
        .chain(columns(&total).into_iter().map(|(heading, _)| heading))
        .chain(has_prefetch.then_some("PREFETCHED"));
    let mut counts = TextTable::new(&heading.collect::<Vec<_>>());
    let name = if by_site { "all".to_owned() } else { progress_of_waves(&change) };
    counts.row([name].into_iter().chain(cells(&total)).chain(prefetched(None)));

    let sites = change.sites.as_deref().unwrap_or_default();
    for site in sites {
        let name = if change.waves.is_empty() { site.site.clone() } else { format!("{} ({})", site.site, site.wave) };
        counts.row([name].into_iter().chain(cells(&site.counts)).chain(prefetched(Some(&site.site))));
    }
    // A scheduled change prefetches content before it has selected its twins, so it may have no per-site counts yet.
    if sites.is_empty() {
        for site in change.prefetched.iter().flatten() {
            counts.row([site.site.clone()].into_iter().chain(cells(&total)).chain(prefetched(Some(&site.site))));
        }
    }
    output::text(&counts.render())?;

    let Some(twins) = change.late.filter(|twins| !twins.is_empty()) else { return Ok(()) };
    let mut late = TextTable::new(&["LATE", "SITE", "GATEWAY", "STATE", "REASON"]);
    for twin in twins {
        let gateway = twin.gateway.unwrap_or_else(|| "-".to_owned());
        late.row([
            twin.device_id,
            twin.site,
            gateway,
            twin.state,
            crate::failure::with_flags(&twin.reason.unwrap_or_default()),
        ]);
    }
    output::text(&format!("\n{}", late.render()))
}
