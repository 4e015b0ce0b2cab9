//! The rules for claims on twin ids, as pure functions of rows. The callers read the rows, hold the locks and send the
//! messages.

#[cfg(test)]
mod grants;
#[cfg(test)]
mod model;
#[cfg(test)]
mod sites;
#[cfg(test)]
mod tests;

use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, Floor};
use twin_core::refusal::Refusal;

use super::cells::{ClaimRow, in_another_cell};
use super::moves::MoveRow;
use super::rows::SiteRow;
use crate::FIRST_CELL;

/// The cell that must free a twin id before the id is granted to another site. The cell frees the id by confirming that
/// it has no such twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FreeingCell {
    pub(crate) cell: CellId,
    /// The cell voids claims up to this number, and creates no more twins under them. `None` if the id was never
    /// claimed.
    pub(crate) void_up_to: Option<u64>,
}

/// Whether the claim belongs to an earlier, deleted site with the same site id. If so, the claimed twin id now belongs
/// to the first cell.
pub(crate) fn is_of_earlier_site(claim: &ClaimRow, site: &SiteRow) -> bool {
    claim.number < site.claims_from
}

/// Whether a further cell may create a twin in `site` under a claim from its local registry. `placed` is the site's row
/// in that registry, and `own` is the site's row in the cell.
///
/// The twin's home slot makes the final check, since it records which of this site's claims are void. But the slot has
/// no record of a deleted site that had the same site id. That site's claims still look valid in a registry replica
/// that is older than `own`, and a new leader's replica may be that stale.
pub(crate) fn further_may_make(
    claim: &ClaimRow,
    site: &SiteId,
    placed: Option<&SiteRow>,
    own: Option<&SiteRow>,
) -> bool {
    let knows_site = own.is_none_or(|own| placed.is_some_and(|row| row.epoch >= own.epoch));
    knows_site && claim.site == *site && placed.is_none_or(|row| !is_of_earlier_site(claim, row))
}

/// Whether the first cell may create a twin with a claimed id in `site`, without a new grant. `holder` is the row of
/// the claim's site.
pub(crate) fn first_may_make(claim: &ClaimRow, site: Option<&SiteId>, holder: Option<&SiteRow>) -> bool {
    holder.is_some_and(|row| row.cell == FIRST_CELL) && site == Some(&claim.site)
}

/// Whether the first cell may still create a twin under a claim that it was granted. `current` is the id's present
/// claim.
pub(crate) fn first_may_use_grant(granted: &ClaimRow, current: Option<&ClaimRow>, is_being_granted: bool) -> bool {
    current == Some(granted) && !is_being_granted
}

/// Checks that a cell may request claims for `site`. `placed` is the site's row in the registry.
///
/// If the site is in another cell, returns a retryable refusal rather than `SiteNotFound`, which gateways treat as bad
/// credentials.
pub(crate) fn check_may_ask(cell: CellId, site: &SiteId, placed: Option<&SiteRow>) -> Result<(), Refusal> {
    match placed.filter(|row| !row.deleting) {
        Some(row) if row.cell == cell => Ok(()),
        Some(_) => Err(in_another_cell(format_args!("site {site}"))),
        None => Err(Refusal::SiteNotFound { site: site.clone() }),
    }
}

/// Finds the cell that must free an id for `site`; `None` if the site already holds the id. `before` is the id's
/// current claim, and `holder` is the row of that claim's site.
pub(crate) fn cell_that_must_free(
    site: &SiteId,
    before: Option<&ClaimRow>,
    holder: Option<&SiteRow>,
) -> Option<FreeingCell> {
    let void_up_to = before.map(|claim| claim.number);
    match before.zip(holder).filter(|(claim, row)| !is_of_earlier_site(claim, row)) {
        Some((claim, _)) if claim.site == *site => None,
        Some((_, row)) => Some(FreeingCell { cell: row.cell, void_up_to }),
        None => Some(FreeingCell { cell: FIRST_CELL, void_up_to }),
    }
}

/// A site's epoch; `None` if the site is moving, or does not exist.
pub(crate) fn settled_epoch(placed: Option<&SiteRow>, latest_move: Option<&MoveRow>) -> Option<u64> {
    placed.filter(|_| !latest_move.is_some_and(MoveRow::is_under_way)).map(|row| row.epoch)
}

/// Whether a twin id that a further cell has freed may be granted to another site. `asked_at` is the [`settled_epoch`]
/// of the site that holds the id, read before the cell was asked to free the id. `now` is that site's current settled
/// epoch.
///
/// If the site moved in between, the cell's response proves nothing: the home slots in the site's new cell may not have
/// voided the claim, so that cell could still create the twin. The cell that was asked may also not know that the id
/// belongs to the site.
pub(crate) fn may_pass_on(asked_at: Option<u64>, now: Option<u64>) -> bool {
    asked_at.is_some() && asked_at == now
}

/// The initial version floor of a new claim, before the id is freed. Includes the first cell's floor for the id, since
/// that cell inherits the floors of all deleted sites.
pub(crate) fn floor_of_new_claim(before: Option<&ClaimRow>, in_first_cell: Floor) -> Floor {
    before.map_or(Floor::default(), |claim| claim.floor).max(in_first_cell)
}

/// Raises a new claim's version floor to the id's floor in the cell that freed the id.
pub(crate) fn freed(claim: ClaimRow, floor: Floor) -> ClaimRow {
    ClaimRow { floor: claim.floor.max(floor), ..claim }
}

/// Whether a twin of `site` needs a new claim before the site leaves the first cell.
pub(crate) fn needs_claim_to_leave(site: &SiteId, claim: Option<&ClaimRow>) -> bool {
    claim.is_none_or(|claim| claim.site != *site)
}
