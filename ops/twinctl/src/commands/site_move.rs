//! `twinctl site move`: moves sites between cells.

use std::collections::BTreeMap;
use std::thread;

use twin_api::cluster::Cells;
use twin_api::sites::{Place, PlacePut, Site, SitePut, Sites};
use twin_client::{ApiPath, Method, Request};

use crate::cli::SiteMoveArgs;
use crate::client::{Client, SuccessResponse};
use crate::failure::CommandError;
use crate::limits::{MOVE_POLL_PAUSE, PAGE_SITES};
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// Describes a site's cell, the cell's leader, and the reason for the placement.
pub(super) fn describe_place(place: &Place) -> String {
    let node = place.node.as_deref().map_or_else(|| "no node".to_owned(), printable);
    let moving = place.moving.as_deref().map_or_else(String::new, |cell| format!(", moving to {}", printable(cell)));
    let reason = place.reason.as_deref().map_or_else(String::new, |reason| format!(": {}", printable(reason)));
    format!("{} (led by {node}{moving}{reason})", printable(&place.cell))
}

/// The name of the first cell, which every cluster has.
const FIRST: &str = "first";

/// The site of twins that are created without a site. This site cannot be moved.
const DEFAULT_SITE: &str = "default";

/// The options of a move, besides its target cell.
#[derive(Clone, Copy)]
struct SiteMoveOptions<'a> {
    reason: Option<&'a str>,
    /// Unpins the site, so that automatic placement moves it to the nearest cell.
    auto: bool,
}

/// Carries out `twinctl site move ...`.
pub(super) fn run(client: &Client, output: ResultPrinter, args: &SiteMoveArgs) -> Result<(), CommandError> {
    let wish = SiteMoveOptions { reason: args.reason.as_deref(), auto: args.auto || args.cell.is_none() };
    match (&args.id, &args.cell, &args.all_from) {
        (Some(id), Some(cell), _) => move_site(client, output, id, Some(cell), wish),
        (Some(id), None, _) if args.auto => move_site(client, output, id, None, wish),
        (_, cell, Some(from)) => empty(client, output, from, cell.as_deref(), wish),
        _ => Err(CommandError::Usage(
            "specify a site and either --cell or --auto, or move all sites of a cell with --all-from".to_owned(),
        )),
    }
}

/// Moves a site and waits for the move to finish. The move continues even if the command is interrupted.
fn move_site(
    client: &Client,
    output: ResultPrinter,
    id: &str,
    cell: Option<&str>,
    wish: SiteMoveOptions<'_>,
) -> Result<(), CommandError> {
    let path = ApiPath::new("sites").segment(id)?;
    // Read the site first, since a PUT would create the site if it did not exist.
    let before: Site = client.get(path.clone())?.read()?;
    let Some(before) = before.place else {
        return Err(CommandError::Usage(format!("cannot move site {}: the cluster has only one cell", printable(id))));
    };

    let cell = cell.or(before.moving.as_deref()).unwrap_or(&before.cell);
    let place = PlacePut {
        cell: Some(cell.to_owned()),
        reason: wish.reason.map(String::from),
        auto: wish.auto.then_some(true),
    };
    let body = SitePut { place: Some(place), ..SitePut::default() };
    let mut answer = client.ask(Request::new(Method::PUT, path.clone()).json_of(&body))?;
    if before.cell != cell || before.moving.is_some() {
        eprintln!(
            "site {} is moving to cell {}; the move continues if you interrupt this command",
            printable(id),
            printable(cell)
        );
        answer = moved(client, &path)?;
    }

    let site: Site = answer.read()?;
    let Some(place) = site.place else {
        return Err(answer.not_understood("the node's response does not name the site's cell".to_owned()));
    };
    // Automatic placement may already have moved the site again.
    if place.cell != cell && !(wish.auto && place.cell != before.cell) {
        let why = place.reason.as_deref().map_or_else(|| "moved by another request".to_owned(), printable);
        return Err(CommandError::Stayed { site: printable(id), cell: printable(&place.cell), why });
    }

    if output.json {
        return output::line(answer.body.trim_end());
    }
    let node = place.node.as_deref().map_or_else(|| "no node".to_owned(), printable);
    let is_there = if before.cell == cell { "stays" } else { "is now" };
    let then = if wish.auto { "; automatic placement will move it to the nearest cell" } else { "" };
    output::line(&format!("site {}: {is_there} in cell {}, led by {node}{then}", printable(id), printable(&place.cell)))
}

/// Polls until the site is no longer moving, and returns it.
fn moved(client: &Client, path: &ApiPath) -> Result<SuccessResponse, CommandError> {
    loop {
        thread::sleep(MOVE_POLL_PAUSE);
        match client.get(path.clone()) {
            Ok(answer) => {
                let site: Site = answer.read()?;
                if site.place.as_ref().is_none_or(|place| place.moving.is_none()) {
                    return Ok(answer);
                }
            }
            // The site is in transit between two cells, or the node has not learnt of the move yet.
            Err(CommandError::Refused(problem)) if problem.is_transient() => {}
            Err(failure) => return Err(failure),
        }
    }
}

/// Moves all sites except `default` out of a cell, one after the other.
fn empty(
    client: &Client,
    output: ResultPrinter,
    from: &str,
    to: Option<&str>,
    wish: SiteMoveOptions<'_>,
) -> Result<(), CommandError> {
    let Cells { cells } = client.get(ApiPath::new("cells"))?.read()?;
    if cells.iter().all(|cell| cell.name != from) {
        return Err(CommandError::Usage(format!(
            "cell {} not found; list cells with `twinctl cell list`",
            printable(from)
        )));
    }

    let mut others: BTreeMap<String, usize> = cells.into_iter().map(|cell| (cell.name, cell.sites)).collect();
    others.remove(from);
    // Reserve the first cell for the registry, unless it is the only possible target.
    if others.len() > 1 {
        others.remove(FIRST);
    }

    let mut moved = 0;
    for id in sites_of(client, from)? {
        let fewest = others.iter().min_by_key(|(_, sites)| **sites).map(|(name, _)| name.clone());
        let Some(cell) = to.map(str::to_owned).or(fewest) else {
            return Err(CommandError::Usage("cannot move sites: the cluster has only one cell".to_owned()));
        };
        move_site(client, output, &id, Some(&cell), wish)?;
        *others.entry(cell).or_default() += 1;
        moved += 1;
    }
    if output.json { Ok(()) } else { output::line(&format!("cell {}: {moved} sites moved", printable(from))) }
}

fn sites_of(client: &Client, cell: &str) -> Result<Vec<String>, CommandError> {
    let mut ids = Vec::new();
    let mut cursor = None::<String>;
    loop {
        let path = ApiPath::new("sites").query("cell", cell).query("limit", &PAGE_SITES.to_string());
        let path = if let Some(cursor) = &cursor { path.query("cursor", cursor) } else { path };
        let page: Sites = client.get(path)?.read()?;
        ids.extend(page.sites.into_iter().map(|site| site.id).filter(|id| id != DEFAULT_SITE));
        if page.next.is_none() || page.next == cursor {
            return Ok(ids);
        }
        cursor = page.next;
    }
}
