//! `twinctl site list`, and paginated reading of all sites.

use serde_json::Value;
use twin_api::sites::{Site, Sites};
use twin_client::ApiPath;

use super::partial::{self, PartialList};
use super::site::row;
use super::{raw_items, site_health};
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::PAGE_SITES;
use crate::output::{self, ResultPrinter};
use crate::table::TextTable;

/// Returns the API path of the page after `cursor`, or of the first page if there is no cursor.
pub(super) fn page_path(cursor: Option<&str>) -> ApiPath {
    let path = ApiPath::new("sites").query("limit", &PAGE_SITES.to_string());
    if let Some(cursor) = cursor { path.query("cursor", cursor) } else { path }
}

/// Reads the sites of all available cells. The result's `missing` lists the unavailable cells.
pub(super) fn available(client: &Client) -> Result<Sites, CommandError> {
    let mut all = Sites { sites: Vec::new(), next: None, missing: Vec::new() };
    loop {
        let path = page_path(all.next.as_deref());
        // Try without `partial` first, since a partial page also omits cells that are merely slow.
        let whole = all.missing.is_empty().then(|| client.get(path.clone()));
        let page: Sites = match whole {
            Some(result) if !matches!(&result, Err(CommandError::Refused(problem)) if problem.status == 503) => {
                result?.read()?
            }
            _ => client.get(path.query("partial", "true"))?.read()?,
        };

        all.missing.retain(|known| page.missing.iter().all(|cell| cell.name != known.name));
        all.missing.extend(page.missing);
        all.sites.extend(page.sites);
        all.next = page.next;
        if all.next.is_none() {
            return Ok(all);
        }
    }
}

/// Calls `show` with the sites of the available cells, then fails if an unavailable cell has sites.
pub(super) fn show_available(
    client: &Client,
    show: impl FnOnce(&[Site]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let available = available(client)?;
    show(&available.sites)?;

    let missing: Vec<String> = available.missing.iter().filter(|cell| cell.sites > 0).map(partial::describe).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(CommandError::NotApplied(format!("some sites are not shown: {}", missing.join("; "))))
}

/// Prints `item` as a line of JSON, with an added `site` member. Used by lists that span all sites.
pub(super) fn print_with_site(site: &Site, mut item: Value) -> Result<(), CommandError> {
    item["site"] = site.id.as_str().into();
    output::line(&item.to_string())
}

/// Shows all sites.
pub(super) fn list(client: &Client, output: ResultPrinter, partial: bool) -> Result<(), CommandError> {
    let mut partial = PartialList::new(partial);
    let mut sites = Vec::new();
    let mut cursor: Option<String> = None;

    loop {
        let answer = client.get(partial.path(page_path(cursor.as_deref())))?;
        partial.report(&answer);
        let page: Sites = answer.read()?;

        if output.json {
            raw_items::print(&answer, "sites")?;
        } else {
            sites.extend(page.sites);
        }

        // A repeated cursor would loop forever.
        if page.next.is_none() || page.next == cursor {
            break;
        }
        cursor = page.next;
    }

    if output.json {
        return Ok(());
    }

    let health = site_health::read(client, None).unwrap_or_default();
    let health = health.iter().map(|site| (site.id.clone(), site.in_brief())).collect();
    let mut table = TextTable::new(&["SITE", "ENROLMENT", "CELL", "EPOCH", "GATEWAYS", "CONNECTED", "HEALTH", "TITLE"]);
    for site in &sites {
        table.row(row(site, &health));
    }
    output::text(&table.render())
}
