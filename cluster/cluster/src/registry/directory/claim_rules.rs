//! The decisions about claims, as pure functions of rows. The service reads the rows, holds the locks and sends the messages.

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

/// A cell that must say that it has no twin of an id, before the id is granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FreeingCell {
    pub(crate) cell: CellId,
    /// The cell makes no twin by claims up to this number any more; `None`: the id was never claimed.
    pub(crate) void_up_to: Option<u64>,
}

/// Is the claim that of an earlier site with the id of this one? Its twin id has passed to the first cell then.
pub(crate) fn is_of_earlier_site(claim: &ClaimRow, site: &SiteRow) -> bool {
    claim.number < site.claims_from
}

/// May a further cell make a twin in `site` by a claim in its copy of the registry? `placed`: the site's row in that copy; `own`: in the cell.
///
/// The twin's home slot has the last word, as it knows which claims of this site have passed on. It knows nothing of an earlier site of the same
/// id, whose claims look valid in a copy that is older than the cell's own row. A new leader may have such a copy.
pub(crate) fn further_may_make(
    claim: &ClaimRow,
    site: &SiteId,
    placed: Option<&SiteRow>,
    own: Option<&SiteRow>,
) -> bool {
    let knows_site = own.is_none_or(|own| placed.is_some_and(|row| row.epoch >= own.epoch));
    knows_site && claim.site == *site && placed.is_none_or(|row| !is_of_earlier_site(claim, row))
}

/// May the first cell make a twin of a claimed id in `site` without a grant? `holder`: the row of the claim's site.
pub(crate) fn first_may_make(claim: &ClaimRow, site: Option<&SiteId>, holder: Option<&SiteRow>) -> bool {
    holder.is_some_and(|row| row.cell == FIRST_CELL) && site == Some(&claim.site)
}

/// May the first cell still make a twin by a claim that it was granted? `current`: the id's claim now.
pub(crate) fn first_may_use_grant(granted: &ClaimRow, current: Option<&ClaimRow>, is_being_granted: bool) -> bool {
    current == Some(granted) && !is_being_granted
}

/// Checks that a cell may ask for claims for `site`. `placed`: the site's row in the registry.
///
/// A site in another cell is a reason to retry. It is not reported as missing, which gateways take for bad credentials.
pub(crate) fn check_may_ask(cell: CellId, site: &SiteId, placed: Option<&SiteRow>) -> Result<(), Refusal> {
    match placed.filter(|row| !row.deleting) {
        Some(row) if row.cell == cell => Ok(()),
        Some(_) => Err(in_another_cell(format_args!("site {site}"))),
        None => Err(Refusal::SiteNotFound { site: site.clone() }),
    }
}

/// Finds the cell that must free an id for `site`; `None`: the site holds the id already. `holder`: the row of the site of the claim `before`.
pub(crate) fn who_frees(site: &SiteId, before: Option<&ClaimRow>, holder: Option<&SiteRow>) -> Option<FreeingCell> {
    let void_up_to = before.map(|claim| claim.number);
    match before.zip(holder).filter(|(claim, row)| !is_of_earlier_site(claim, row)) {
        Some((claim, _)) if claim.site == *site => None,
        Some((_, row)) => Some(FreeingCell { cell: row.cell, void_up_to }),
        None => Some(FreeingCell { cell: FIRST_CELL, void_up_to }),
    }
}

/// Epoch of a site that stays in its cell; `None`: it is moving, or there is no such site.
pub(crate) fn settled_epoch(placed: Option<&SiteRow>, latest_move: Option<&MoveRow>) -> Option<u64> {
    placed.filter(|_| !latest_move.is_some_and(MoveRow::is_under_way)).map(|row| row.epoch)
}

/// May an id that a further cell has freed pass on? Takes the [`settled_epoch`] of the holder from before the cell was asked, and from now.
///
/// A site that moved meanwhile may have left with home slots in which its claim is not void, and the cell may not know that the id is the site's.
pub(crate) fn may_pass_on(asked_at: Option<u64>, now: Option<u64>) -> bool {
    asked_at.is_some() && asked_at == now
}

/// Floor of a new claim until the id is freed. The first cell's counts, as it has the floors of all deleted sites.
pub(crate) fn floor_of_new_claim(before: Option<&ClaimRow>, in_first_cell: Floor) -> Floor {
    before.map_or(Floor::default(), |claim| claim.floor).max(in_first_cell)
}

/// A new claim, once its id was freed by a cell in which it has this floor.
pub(crate) fn freed(claim: ClaimRow, floor: Floor) -> ClaimRow {
    ClaimRow { floor: claim.floor.max(floor), ..claim }
}

/// Does a twin of `site` need a new claim before the site leaves the first cell?
pub(crate) fn needs_claim_to_leave(site: &SiteId, claim: Option<&ClaimRow>) -> bool {
    claim.is_none_or(|claim| claim.site != *site)
}
