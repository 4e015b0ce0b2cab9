//! The rows of all cells as those of one: so a backup of several cells restores into the first cell of a new cluster, whose operator may make further ones.
//!
//! Ids of twins and of sites are unique in the whole cluster, and so are the keys of their rows. What only says where something is, is left out.
//! **Invariant:** versions do not go back: of the floors that cells have for a slot the highest counts.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_storage::BackupRow;
use twin_storage::families::home_slot::HomeSlot;
use twin_storage::families::{Family, cluster, home_slot, site};

use crate::cell::HomeSlotRow;
use crate::directory::aws_certificates::AwsCertificateRow;
use crate::directory::tokens::TokenRow;
use crate::directory::{CellRow, SiteRow};
use crate::recovery::RecoveryError;
use crate::rows::{decode, encode};
use crate::{Cluster, FIRST_CELL};

/// Merges the rows of all cells into one cell, those of further cells first.
pub struct CellMerger {
    cluster: Cluster,
    floors: BTreeMap<HomeSlot, Floor>,
    /// Keys of the sites whose rows have passed.
    sites: BTreeSet<Bytes>,
}

impl CellMerger {
    /// `cluster` knows which cell has what.
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster, floors: BTreeMap::new(), sites: BTreeSet::new() }
    }

    /// The row of a cell as it is in the one; `None`: it has none.
    ///
    /// # Errors
    /// The row cannot be read.
    pub fn row(&mut self, from: CellId, row: BackupRow) -> Result<Option<BackupRow>, RecoveryError> {
        let BackupRow { family, key, value } = row;
        let is_first = from == FIRST_CELL;
        let value = match (family, value) {
            (Family::HomeSlot, Some(value)) => {
                let row: HomeSlotRow = decode("home slot", &value)?;
                let floor = self.floors.entry(home_slot::decode(&key)?).or_default();
                *floor = row.floor.max(*floor);
                return Ok(None);
            }
            (Family::Cell | Family::Node | Family::Token, _) if !is_first => return Ok(None),
            // A site that was made behind its cell's part is missing, and a later one of its id must not inherit its tokens.
            (Family::Token, Some(value)) => {
                let is_missing = |id: &SiteId| {
                    self.cluster.cell_of_site(id) != Ok(Some(FIRST_CELL)) && !self.sites.contains(&site::key(id))
                };
                let row: TokenRow = decode("token", &value)?;
                (!row.site.as_ref().is_some_and(is_missing)).then_some(Some(value))
            }
            (Family::Cell, Some(value)) => {
                let row: CellRow = decode("cell", &value)?;
                (row.cell == FIRST_CELL).then_some(value).map(Some)
            }
            (Family::Site, Some(value)) => {
                let row: SiteRow = decode("site", &value)?;
                // That of another cell only says where the site is.
                // And a site that its cell has released may have been made again elsewhere.
                let is_released =
                    || self.cluster.cell_of_site(&site::decode(&key).ok()?).ok().map(|of| of != Some(from));
                let is_gone = !is_first && row.deleting && is_released() == Some(true);
                let counts = row.cell == from && !is_gone;
                self.sites.extend(counts.then(|| key.clone()));
                counts.then(|| Some(encode(&SiteRow { cell: FIRST_CELL, ..row })))
            }
            (Family::Cluster, value) => match cluster::decode(&key)? {
                cluster::ClusterRowKind::DeviceCertificate(twin) | cluster::ClusterRowKind::History(twin) => {
                    self.has(from, &twin).then_some(value)
                }
                cluster::ClusterRowKind::AwsCertificate(_) => self.certificate(from, value)?,
                // A change and its waves are in the first cell, the rows of its twins with their sites.
                cluster::ClusterRowKind::Cluster
                | cluster::ClusterRowKind::Change(_)
                | cluster::ClusterRowKind::ChangeSite(..) => is_first.then_some(value),
                cluster::ClusterRowKind::ChangeTwin(_, site, _) => {
                    let cell = self.cluster.cell_of_site(&site).ok().flatten();
                    cell.is_none_or(|cell| cell == from).then_some(value)
                }
                cluster::ClusterRowKind::Claim(_)
                | cluster::ClusterRowKind::Event(..)
                | cluster::ClusterRowKind::EventsGone
                | cluster::ClusterRowKind::AwsSession(..)
                | cluster::ClusterRowKind::Will(_)
                | cluster::ClusterRowKind::SiteMove(_)
                | cluster::ClusterRowKind::SiteMark(_)
                | cluster::ClusterRowKind::SitePart(..) => None,
            },
            (
                Family::TwinHot
                | Family::TwinHead
                | Family::TwinDesired
                | Family::TwinMarks
                | Family::TwinAlarms
                | Family::Home,
                value,
            ) => {
                let twin = std::str::from_utf8(&key).ok().and_then(|id| TwinId::new(id).ok());
                twin.is_none_or(|twin| self.has(from, &twin)).then_some(value)
            }
            (_, value) => Some(value),
        };
        Ok(value.map(|value| BackupRow { family, key, value }))
    }

    /// Has the cell the id now? A twin may have been deleted in the first cell, and made in another one.
    fn has(&self, cell: CellId, twin: &TwinId) -> bool {
        cell != FIRST_CELL || self.cluster.cell_of_twin(twin).is_ok_and(|of| of == FIRST_CELL)
    }

    /// The row of an AWS certificate counts in the cell of its site. The registry has another one, by which nodes find that cell.
    #[allow(clippy::option_option, reason = "a row that is gone is a row of a backup")]
    fn certificate(&self, from: CellId, value: Option<Bytes>) -> Result<Option<Option<Bytes>>, RecoveryError> {
        let Some(value) = value else { return Ok(Some(None)) };
        let row: AwsCertificateRow = decode("certificate", &value)?;
        let is_here = from != FIRST_CELL || !matches!(self.cluster.cell_of_site(&row.site), Ok(Some(of)) if of != from);
        Ok(is_here.then_some(Some(value)))
    }

    /// Floors of all slots, once all other rows have passed.
    pub fn floors(&mut self) -> Vec<BackupRow> {
        let row = |(slot, floor)| BackupRow {
            family: Family::HomeSlot,
            key: home_slot::key(slot),
            value: Some(encode(&HomeSlotRow { floor, ..HomeSlotRow::default() })),
        };
        std::mem::take(&mut self.floors).into_iter().map(row).collect()
    }
}
