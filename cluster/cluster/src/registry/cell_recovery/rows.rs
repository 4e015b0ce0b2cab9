//! Selects the rows of a surviving replica for the recovered cell, and raises their counters.
//!
//! The replica may lack the cell's last entries, so the registry decides which rows are kept: the rows of the sites
//! that it places in the cell, and of the twins whose ids those sites have claimed.
//!
//! **Invariant:** versions never decrease. Twins' counters and version floors are raised into a span (a range of
//! `LINEAGE_SPAN` numbers) above every span that any cell has used, since the data that the replica lacks may have come
//! from any cell.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_core::recovery::LINEAGE_SPAN;
use twin_core::refusal::Refusal;
use twin_core::rows::{HomeRow, RowKind, decode as decode_twin};
use twin_storage::RowChange;
use twin_storage::families::home_slot::{HOME_SLOTS, HomeSlot};
use twin_storage::families::{Family, home_slot, site as site_family};

use crate::cell::store::HomeSlotRow;
use crate::feature::Features;
use crate::limits::{MOVE_PART_BYTES, MOVE_PART_ROWS};
use crate::node::stored::recovery::{LineageRecovery, RecoveryError};
use crate::node::stored::stored_copy::{OfflineCellCopy, OwnerId};
use crate::refusals::unreadable;
use crate::registry::directory::{CellDirectory, SiteRow};
use crate::rows::encode;

/// A node's surviving replica of a lost cell.
pub(super) struct SurvivingCopy {
    pub(super) copy: OfflineCellCopy,
    pub(super) registry: Arc<CellDirectory>,
    pub(super) features: Features,
    /// The registry's rows of the cell's sites.
    pub(super) placed: BTreeMap<SiteId, SiteRow>,
    /// The new group.
    pub(super) into: CellId,
}

/// Why the recovered rows could not be written.
#[derive(Debug, thiserror::Error)]
enum RowRecoveryError {
    #[error(transparent)]
    Rows(#[from] RecoveryError),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Returns the replica's row for `site`, if it has the same epoch as the registry's row `stub`. A row with a different
/// epoch dates from another period in which the site was in this cell.
pub(super) fn has_site(
    copy: &OfflineCellCopy,
    site: &SiteId,
    stub: &SiteRow,
) -> Result<Option<SiteRow>, RecoveryError> {
    let row: Option<SiteRow> = copy.get(Family::Site, &site_family::key(site), "site")?;
    Ok(row.filter(|row| row.epoch == stub.epoch))
}

impl SurvivingCopy {
    /// Passes the rows to `commit` in batches of one log entry each, and returns the new group's home slots. Does
    /// blocking I/O.
    pub(super) fn write(
        &self,
        commit: impl FnMut(Vec<RowChange>) -> Result<(), Refusal>,
    ) -> Result<Vec<(HomeSlot, HomeSlotRow)>, Refusal> {
        self.write_all(commit).map_err(|stopped| match stopped {
            RowRecoveryError::Rows(error) => unreadable("the surviving replica of a lost cell", error),
            RowRecoveryError::Refused(refusal) => refusal,
        })
    }

    fn write_all(
        &self,
        mut commit: impl FnMut(Vec<RowChange>) -> Result<(), Refusal>,
    ) -> Result<Vec<(HomeSlot, HomeSlotRow)>, RowRecoveryError> {
        let mut entry = Vec::new();
        let mut bytes = 0;
        let mut put = |row: RowChange| {
            bytes += row.size_bytes();
            entry.push(row);
            if bytes < MOVE_PART_BYTES as u64 && entry.len() < MOVE_PART_ROWS {
                return Ok(());
            }
            bytes = 0;
            commit(std::mem::take(&mut entry))
        };

        let mut whole = BTreeSet::new();
        for (site, stub) in &self.placed {
            let row = has_site(&self.copy, site, stub)?;
            if row.is_some() {
                whole.insert(site);
            } else {
                tracing::error!(
                    %site,
                    "site is missing from the replica used to recover its cell (Raft group); the site starts without twins and gateways"
                );
            }
            let row = row.unwrap_or_else(|| SiteRow { is_emptied: true, ..stub.clone() }).recovered(self.into);
            put(RowChange::put(Family::Site, site_family::key(site), encode(&row)))?;
        }

        let (lineages, span) = self.spans()?;
        let mut recovery = LineageRecovery::new(1, 1 + lineages, self.features.clone())?;
        for family in Family::ALL {
            self.copy.each(family, |key, value| {
                if self.counts(&whole, &OwnerId::of(family, &key, &value)?)? {
                    let value = recovery.row(family, &key, value)?;
                    put(RowChange::put(family, key, value))?;
                }
                Ok::<_, RowRecoveryError>(())
            })?;
        }

        if !entry.is_empty() {
            commit(entry)?;
        }

        let slot = |slot: HomeSlot| {
            let row: HomeSlotRow =
                self.copy.get(Family::HomeSlot, &home_slot::key(slot), "home slot")?.unwrap_or_default();
            Ok((slot, HomeSlotRow { floor: Floor::new(span * LINEAGE_SPAN + row.floor.get() % LINEAGE_SPAN), ..row }))
        };
        (0..HOME_SLOTS).filter_map(HomeSlot::new).map(slot).collect()
    }

    /// Returns the number of spans by which the twins' counters are raised, and the span of the new version floors.
    fn spans(&self) -> Result<(u64, u64), RowRecoveryError> {
        // Find the highest span in use. `highest_span` accounts for earlier recoveries of further cells, and the first
        // cell's version floors account for restores.
        let mut top = self.registry.cluster()?.highest_span;
        for slot in (0..HOME_SLOTS).filter_map(HomeSlot::new) {
            let row: Option<HomeSlotRow> = self.registry.get(Family::HomeSlot, &home_slot::key(slot), "home slot")?;
            top = top.max(row.unwrap_or_default().floor.get() / LINEAGE_SPAN);
        }
        let mut lowest = top;
        let mut highest = 0;
        self.copy.each(Family::Home, |_, value| {
            let span = decode_twin::<HomeRow>(RowKind::Home, &value)?.incarnation.get() / LINEAGE_SPAN;
            (lowest, highest) = (lowest.min(span), highest.max(span));
            Ok::<_, RecoveryError>(())
        })?;
        let lineages = top + 1 - lowest;
        Ok((lineages, (top + 1).max(highest + lineages)))
    }

    /// Whether a row owned by `subject` is kept in the recovered cell. `whole` is the set of sites that the surviving
    /// replica contains.
    fn counts(&self, whole: &BTreeSet<&SiteId>, subject: &OwnerId) -> Result<bool, RowRecoveryError> {
        let claimed_by = |twin: &TwinId| -> Result<Option<SiteId>, RowRecoveryError> {
            let claim = self.registry.claim(twin)?;
            let claim = claim.filter(|claim| whole.contains(&claim.site));
            Ok(claim.map(|claim| claim.site))
        };
        let site_of = |twin: &TwinId| -> Result<Option<SiteId>, RowRecoveryError> {
            let home = self.copy.home(twin)?.map(|home| home.site);
            Ok(claimed_by(twin)?.filter(|site| Some(site) == home.as_ref()))
        };
        Ok(match subject {
            OwnerId::Twin(twin) => site_of(twin)?.is_some(),
            OwnerId::TwinOfSite(site, twin) => site_of(twin)?.as_ref() == Some(site),
            OwnerId::Device(device) => claimed_by(device)?.is_some(),
            OwnerId::Site(site) | OwnerId::NumberedSite { site, .. } => whole.contains(site),
            OwnerId::Registry | OwnerId::Placement => false,
            OwnerId::Cell => true,
        })
    }
}
