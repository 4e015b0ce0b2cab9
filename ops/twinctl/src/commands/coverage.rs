//! `twinctl coverage`: shows the sites' lapses.

use indicatif::ProgressBar;
use serde_json::json;
use twin_api::automation::{Coverage, CoveragePair, CoveragePairs};
use twin_client::ApiPath;

use super::change::counted;
use super::{partial, site_list};
use crate::cli::{CoverageArgs, CoverageCommand};
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;

const ON: &str = "coverage is on: values expire, and lapses, late readings and directly connected devices raise alarms";
const OFF: &str = "coverage or limits are off until the active node is upgraded; to see which alarms will open then, run `coverage enable --dry-run` with that node's release of twinctl";

pub(crate) fn run(client: &Client, output: ResultPrinter, arguments: &CoverageArgs) -> Result<(), CommandError> {
    if let Some(CoverageCommand::Enable { .. }) = arguments.command {
        let response = client.get(ApiPath::new("coverage"))?;
        return if output.json { output.document(&response.body) } else { show_state(&response.read()?) };
    }
    // Ignore errors: a site token lacks permission to read the state of coverage.
    if !output.json
        && let Ok(response) = client.get(ApiPath::new("coverage"))
    {
        show_state(&response.read()?)?;
    }
    if let Some(site) = &arguments.site {
        return show_sites(client, output, arguments.all, std::slice::from_ref(site));
    }

    let available = site_list::available(client)?;
    let sites: Vec<String> = available.sites.into_iter().map(|site| site.id).collect();
    show_sites(client, output, arguments.all, &sites)?;

    let missing: Vec<String> = available.missing.iter().filter(|cell| cell.sites > 0).map(partial::describe).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(CommandError::NotApplied(format!("some sites are not watched, and not shown: {}", missing.join("; "))))
}

/// Shows the lapses in `sites`. With `all`, shows every `CoveragePair`, including those without a lapse.
fn show_sites(client: &Client, output: ResultPrinter, all: bool, sites: &[String]) -> Result<(), CommandError> {
    let progress = ProgressBar::new(sites.len() as u64);
    let mut shown = Vec::new();
    let mut judged = 0;
    let mut watched = 0;
    for site in progress.wrap_iter(sites.iter()) {
        let pairs = pairs_of(client, site)?;
        for of_twin in pairs.chunk_by(|one, other| one.device_id == other.device_id) {
            let mut rules = of_twin.iter().filter(|pair| pair.kind != "series").peekable();
            if rules.peek().is_some() {
                judged += 1;
                watched += u64::from(rules.all(|pair| pair.cause.is_none()));
            }
        }
        shown.extend(pairs.into_iter().filter(|pair| all || pair.cause.is_some()));
    }
    progress.finish_and_clear();
    if output.json {
        return shown.iter().try_for_each(|pair| output::line(&json!(pair).to_string()));
    } else if !shown.is_empty() {
        output::text(&table(shown))?;
    }
    output::line(&format!("watched: {watched} of {} with an alarm rule", counted(judged, "twin")))
}

fn show_state(coverage: &Coverage) -> Result<(), CommandError> {
    output::line(if coverage.limits { ON } else { OFF })
}

fn table(pairs: Vec<CoveragePair>) -> String {
    let mut table = TextTable::new(&["SITE", "TWIN", "DEFINITION", "STATE", "REASON"]);
    for CoveragePair { site, device_id, kind, name, cause, reason, .. } in pairs {
        let state = cause.unwrap_or_else(|| if kind == "rule" { "watched" } else { "recorded" }.to_owned());
        table.row([site, device_id, format!("{kind} {name}"), state, reason.unwrap_or_default()]);
    }
    table.render()
}

fn pairs_of(client: &Client, site: &str) -> Result<Vec<CoveragePair>, CommandError> {
    let mut pairs = Vec::new();
    let mut cursor: Option<String> = None;
    loop {
        let path = ApiPath::new("sites").segment(site)?.segment("coverage")?.query_if("cursor", cursor.as_deref());
        let page: CoveragePairs = client.get(path)?.read()?;
        pairs.extend(page.items);
        cursor = page.next;
        if cursor.is_none() {
            return Ok(pairs);
        }
    }
}
