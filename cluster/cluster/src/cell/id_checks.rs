//! Checks whether a twin id belongs to another site, before a caller who is limited to one site creates a twin with
//! that id.
//!
//! An id without a twin belongs to a site in these cases:
//!
//! - The id is reserved for that site, because it belonged to a deleted MQTT device. The twin's own turn checks for a
//!   reservation in the same cell. This module checks for a reservation in another cell, before the id is claimed.
//! - The id is on that site's device list, or a template assigns it to that site. The templates and the device lists of
//!   all cells are checked before a site token's command is submitted.
//!
//! If a cell does not answer a check, the request fails. The exception is an id that a template with `{site}` assigns
//! to the caller's site alone: the device lists of a cell that is down are then skipped, so that the outage does not
//! block new devices.
//!
//! Device lists have no index by id, so a check searches every list. That is affordable for a site token, which creates
//! few twins, but not for a gateway that enrols devices. While another cell's leader runs a release without
//! reservations, a site token's PUT of a new id gets a 503.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::command::TwinCommand;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::claims::{FreedIdFloors, is_being_granted};
use super::handle::CellHandle;
use crate::FIRST_CELL;
use crate::limits::RETRY_CELL_MS;
use crate::node::{NodeHandle, member_request};
use crate::registry::directory::CellDirectory;

/// The kind of check that a cell's leader is asked to run on twin ids. Each id is paired with the site that wants to
/// create the twin.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum IdCheck {
    /// Checks whether the id is reserved for another site. Sent to the cell that holds the id.
    Reserved,
    /// Checks whether the id is on another site's device list.
    Listed,
}

/// For each id, whether it belongs to another site.
pub(crate) type IdCheckResults = Vec<Result<bool, Refusal>>;

/// Runs an id check on this node, which must be the leader of `cell`.
pub(crate) async fn answer_id_check(
    node: &NodeHandle,
    cell: CellId,
    check: IdCheck,
    wanted: Vec<(TwinId, SiteId)>,
) -> Result<IdCheckResults, Refusal> {
    let part = node.cell(cell).ok_or_else(owner_changed)?;
    part.store.confirm_committed().await?;
    let directory = part.directory.clone();
    let one = move |(twin, site): &(TwinId, SiteId)| match check {
        IdCheck::Reserved => is_reserved(&directory, twin, site),
        IdCheck::Listed => directory.is_listed_elsewhere(twin, site),
    };
    tokio::task::spawn_blocking(move || wanted.iter().map(one).collect()).await.map_err(|_| owner_changed())
}

fn is_reserved(directory: &CellDirectory, twin: &TwinId, site: &SiteId) -> Result<bool, Refusal> {
    match directory.home(twin)? {
        Some(home) if home.site == *site => Ok(false),
        // Refuse here instead of relying on the claim to fail: the twin could be deleted before the id is claimed, and
        // the claim would then bypass its reservation.
        Some(home) => Err(Refusal::OtherSite { site: home.site }),
        None => {
            let is_reserved = directory.is_reserved_against(twin, site, None)?;
            // Refuse if the twin's site is moving, since the move could be the only reason that the twin's home row is
            // missing.
            directory.closed_to(twin, None).map_or(Ok(is_reserved), Err)
        }
    }
}

/// Sends a check to a cell's leader.
#[boxed_future]
async fn ask(
    local: &CellHandle,
    cell: CellId,
    check: IdCheck,
    wanted: Vec<(TwinId, SiteId)>,
) -> Result<IdCheckResults, Refusal> {
    let count = wanted.len();
    let results = if local.node().role_in(cell).is_active() {
        answer_id_check(local.node(), cell, check, wanted).await?
    } else {
        local.node().ask_leader(cell, member_request::CheckIds { cell, check, ids: wanted }).await?
    };
    if results.len() == count { Ok(results) } else { Err(owner_changed()) }
}

/// Whether a twin with this id exists, or the id is reserved for any site, in any cell. `site` is a site of `local`.
pub(super) async fn is_in_use(local: &CellHandle, twin: &TwinId, site: &SiteId) -> Result<bool, Refusal> {
    if local.directory.home(twin)?.is_some() || local.directory.credential_row(twin, None)?.is_some() {
        return Ok(true);
    }
    if local.id != FIRST_CELL {
        local.registry().catch_up().await;
    }
    let holder = local.registry().cell_of_twin(twin)?;
    if holder == local.id {
        return Ok(false);
    }

    // A site that has left the first cell may still have reservations there. A reservation blocks all sites but its
    // own, so checking two sites finds any reservation. The default site never moves.
    let wanted = [site.clone(), SiteId::default_site()].map(|site| (twin.clone(), site));
    for result in ask(local, holder, IdCheck::Reserved, wanted.into()).await? {
        if matches!(result, Err(Refusal::OtherSite { .. })) || result? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a refusal if a device list or a template assigns the twin's id to a site other than `site`. Always passes if
/// the twin already exists in this cell, or its id is also on the device list of `site`.
pub(crate) async fn check_lists(local: &CellHandle, twin: &TwinId, site: &SiteId) -> Result<(), Refusal> {
    if local.directory.home(twin)?.is_some() || local.sites().is_listed(site, twin)? {
        return Ok(());
    }
    let rivals: Vec<SiteId> = local.store.hooks().iter().flat_map(|hook| hook.rival_sites(twin, site)).collect();
    for rival in &rivals {
        if local.registry().cell_of_site(rival)?.is_some() {
            return Err(Refusal::OtherSite { site: site.clone() });
        }
    }

    let is_named_for_site = local.store.hooks().iter().any(|hook| hook.is_named_for(twin, site));
    let mut cells = local.registry().cell_ids()?;
    cells.retain(|cell| !(is_named_for_site && local.node().is_cell_down(*cell)));
    let listed = try_join_all(cells.into_iter().map(|cell| is_listed_in(local, cell, twin, site))).await?;
    // As in `TwinCommand::refusal_of_reserved_id`, the refusal does not reveal which site holds the id.
    if listed.contains(&true) { Err(Refusal::OtherSite { site: site.clone() }) } else { Ok(()) }
}

/// Asks one cell whether an id is on the device list of a site other than `site`. If the check fails, the refusal names
/// the cell.
#[boxed_future]
async fn is_listed_in(local: &CellHandle, cell: CellId, twin: &TwinId, site: &SiteId) -> Result<bool, Refusal> {
    let asked = Box::pin(ask(local, cell, IdCheck::Listed, vec![(twin.clone(), site.clone())]));
    // Ask the cell even if it already seems to be down: it may only be partitioned from this node, and still be
    // reachable through other nodes.
    let results = if local.node().is_cell_down(cell) {
        Some(asked.await)
    } else {
        local.node().unless_cell_is_down(cell, asked).await
    };
    if let Some(Ok(mut results)) = results
        && let Some(Ok(is_listed)) = results.pop()
    {
        return Ok(is_listed);
    }
    let name = local.registry().name_of_cell(cell)?;
    Err(Refusal::Unavailable {
        message: format!(
            "cell (Raft group) {name} could not check whether twin id {twin} is in use; nothing was changed"
        ),
        retry_after_ms: RETRY_CELL_MS,
    })
}

/// The reason why an id cannot be claimed.
pub(super) enum Unclaimable {
    Reserved,
    Refused(Refusal),
}

impl Unclaimable {
    /// The refusal to send to a command that waited for the claim.
    pub(super) fn refusal(&self, twin: &TwinId, command: &TwinCommand) -> Refusal {
        match self {
            Self::Refused(refusal) => refusal.clone(),
            Self::Reserved if command.creates_for_site().is_some() => command.refusal_of_reserved_id(twin),
            // This command's caller is not limited to one site, so the reservation does not apply. The command was only
            // queued behind the refused command, and succeeds on a retry.
            Self::Reserved => is_being_granted(twin),
        }
    }
}

/// Removes from `wanted` the ids that a site-limited caller may not claim, and returns each removed id with the reason.
pub(super) async fn take_unclaimable(
    local: &CellHandle,
    wanted: &mut Vec<(TwinId, SiteId)>,
) -> BTreeMap<TwinId, Unclaimable> {
    let mut by_holder: BTreeMap<CellId, Vec<(TwinId, SiteId)>> = BTreeMap::new();
    let mut refused = BTreeMap::new();

    for (twin, site) in wanted.iter().filter(|(twin, _)| local.waiting_for_claims.is_for_one_site(twin)) {
        match local.registry().cell_of_twin(twin) {
            Ok(holder) => by_holder.entry(holder).or_default().push((twin.clone(), site.clone())),
            Err(refusal) => drop(refused.insert(twin.clone(), Unclaimable::Refused(refusal))),
        }
    }

    for (holder, ids) in by_holder {
        let results = ask(local, holder, IdCheck::Reserved, ids.clone()).await;
        let results = results.unwrap_or_else(|refusal| vec![Err(refusal); ids.len()]);
        for ((twin, _), result) in ids.into_iter().zip(results) {
            let why = result
                .map_or_else(|refusal| Some(Unclaimable::Refused(refusal)), |is| is.then_some(Unclaimable::Reserved));
            refused.extend(why.map(|why| (twin, why)));
        }
    }

    wanted.retain(|(twin, _)| !refused.contains_key(twin));
    refused
}

/// Deletes the reservations of the ids that this cell frees. That is safe, because only the back office or the site
/// that has the reservation can claim a reserved id.
pub(super) async fn release_freed(
    local: &CellHandle,
    lead: &LeaderHandle,
    ids: &[(TwinId, Option<u64>)],
    freed: &FreedIdFloors,
) -> Result<(), Refusal> {
    let mut reserved = Vec::new();
    for ((twin, _), _) in ids.iter().zip(freed).filter(|(_, floor)| floor.is_ok()) {
        if local.directory.credential_row(twin, None)?.is_some() {
            reserved.push(twin.clone());
        }
    }
    local.sites().forget_credentials(lead, &reserved).await
}
