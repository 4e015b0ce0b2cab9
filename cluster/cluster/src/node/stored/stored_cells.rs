//! Merges the cells on the surviving disks into the rows of a single cell, after the first cell has lost its majority.
//!
//! The replicas are from different points in time, and the registry's replica may be the oldest. Conflicts are
//! therefore resolved from the contents of the rows:
//!
//! - A site belongs to the cell in which its site row has the highest epoch, since each move raises the epoch.
//! - If two twins have the same id, the higher incarnation wins, since a new twin starts above the old twin's version
//!   floor.
//! - Each home slot gets the highest version floor that any cell has for it.
//!
//! All cells are merged into one, because the surviving registry may lack claims and moves that other cells have acted
//! on.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_core::record;
use twin_storage::families::{Family, RowOwner, RowType, SiteLocator, cell, cluster, site};
use twin_storage::{BackupRow, Storage};

use crate::FIRST_CELL;
use crate::cell::store::HomeSlotRow;
use crate::node::stored::recovery::RecoveryError;
use crate::node::stored::stored_copy::{OfflineCellCopy, OwnerId};
use crate::registry::directory::{CellRow, ClusterRow, NodeRow, SiteRow};
use crate::rows::{decode, encode};

/// Offline replicas of all cells that have sites.
pub struct StoredCells {
    copies: BTreeMap<CellId, OfflineCellCopy>,
    /// For each site, the cell whose rows are used, and the site's row in that cell.
    sites: BTreeMap<SiteId, (CellId, SiteRow)>,
    /// The row type and number of each numbered row in the surviving registry. A site's row whose key refers to a
    /// number outside this set is dropped, because the new cluster may assign that number again.
    numbers: BTreeSet<(&'static str, u64)>,
    first: CellRow,
}

/// Decodes all rows of a family. Not for twin rows, which have their own encoding. `what` names the row in errors.
fn all<T: serde::de::DeserializeOwned>(
    copy: &OfflineCellCopy,
    family: Family,
    what: &'static str,
) -> Result<Vec<(Bytes, T)>, RecoveryError> {
    let mut rows = Vec::new();
    copy.each(family, |key, value| decode(what, &value).map(|row| rows.push((key, row))).map_err(RecoveryError::from))?;
    Ok(rows)
}

impl StoredCells {
    /// Opens the first cell from the storage `own`, and each further cell from the disk that has that cell's most
    /// recent replica. Returns `None` if the cluster never had further cells. No node may be running on the disks. Does
    /// blocking I/O.
    ///
    /// # Errors
    /// [`RecoveryError::CellsMissing`]: a cell has sites, but no disk has a replica of it. [`RecoveryError::OtherCluster`]: one of `others` belongs to another cluster.
    pub async fn open(own: &Storage, others: &[Storage]) -> Result<Option<Self>, RecoveryError> {
        let registry = OfflineCellCopy::open(own, FIRST_CELL).await?;
        let of_cluster = |copy: &OfflineCellCopy| copy.get::<ClusterRow>(Family::Cluster, &cluster::key(), "cluster");
        let Some(cluster) = of_cluster(&registry)? else { return Ok(None) };

        let cells: Vec<CellRow> = all(&registry, Family::Cell, "cell")?.into_iter().map(|(_, row)| row).collect();
        let first = cells.iter().find(|row| row.cell == FIRST_CELL).cloned();
        let Some(first) = first.filter(|_| cells.len() > 1 || cluster.last_cell > 0) else { return Ok(None) };

        for (at, other) in others.iter().enumerate() {
            let has_registry = other.groups().contains(&FIRST_CELL);
            let its = if has_registry { of_cluster(&OfflineCellCopy::open(other, FIRST_CELL).await?)? } else { None };
            if its.is_none_or(|its| (&its.cluster_id, its.life) != (&cluster.cluster_id, cluster.life)) {
                return Err(RecoveryError::OtherCluster { number: at + 1 });
            }
        }

        let mut copies: BTreeMap<CellId, OfflineCellCopy> = BTreeMap::new();
        for storage in [own].into_iter().chain(others) {
            // Include cells that are newer than the surviving registry, and so have no row in it.
            let counts = |group: &CellId| cells.iter().any(|row| row.cell == *group) || group.get() > cluster.last_cell;
            for group in storage.groups().into_iter().filter(|group| *group > FIRST_CELL).filter(counts) {
                let copy = OfflineCellCopy::open(storage, group).await?;
                if copy.reach > copies.get(&group).map_or(0, |other| other.reach) {
                    copies.insert(group, copy);
                }
            }
        }

        let placed = all::<SiteRow>(&registry, Family::Site, "site")?;
        check_none_missing(&registry, &cells, &placed, &copies)?;

        let numbers = parent_numbers(&registry)?;
        copies.insert(FIRST_CELL, registry);
        let sites = sites(&copies, placed, cluster.site_epoch_floor)?;
        Ok(Some(Self { copies, sites, numbers, first }))
    }

    /// Passes each row of the merged cell to `put`. Does blocking I/O.
    ///
    /// # Errors
    /// `put` fails, or a row cannot be read.
    pub fn write<E: From<RecoveryError>>(&self, mut put: impl FnMut(BackupRow) -> Result<(), E>) -> Result<(), E> {
        let mut put = |family, key, value| put(BackupRow { family, key, value: Some(value) });
        let mut floors: BTreeMap<Bytes, Floor> = BTreeMap::new();

        // The first cell comes last, so that its rows win if several cells have the same key.
        for (cell, copy) in self.copies.iter().rev() {
            for family in Family::ALL {
                copy.each(family, |key, value| {
                    if self.counts(*cell, &OwnerId::of(family, &key, &value)?)? {
                        put(family, key, value)
                    } else {
                        Ok(())
                    }
                })?;
            }
            for (slot, row) in all::<HomeSlotRow>(copy, Family::HomeSlot, "home slot")? {
                let floor = floors.entry(slot).or_default();
                *floor = row.floor.max(*floor);
            }
        }

        for (slot, floor) in floors {
            put(Family::HomeSlot, slot, encode(&HomeSlotRow { floor, ..HomeSlotRow::default() }))?;
        }
        for (id, (_, row)) in &self.sites {
            put(Family::Site, site::key(id), encode(&SiteRow { cell: FIRST_CELL, claims_from: 0, ..row.clone() }))?;
        }
        put(Family::Cell, cell::key(FIRST_CELL), encode(&self.first))
    }

    fn counts(&self, cell: CellId, subject: &OwnerId) -> Result<bool, RecoveryError> {
        Ok(match subject {
            OwnerId::Twin(twin) | OwnerId::TwinOfSite(_, twin) => self.cell_of_twin(twin)? == Some(cell),
            OwnerId::Device(device) => self.cell_of_twin(device)?.is_none_or(|of| of == cell),
            OwnerId::Site(site) => self.has(cell, site),
            OwnerId::NumberedSite { parent, number, site } => {
                self.numbers.contains(&(parent.name, *number)) && self.has(cell, site)
            }
            OwnerId::Registry => cell == FIRST_CELL,
            OwnerId::Placement | OwnerId::Cell => false,
        })
    }

    fn has(&self, cell: CellId, site: &SiteId) -> bool {
        self.sites.get(site).is_some_and(|(of, _)| *of == cell)
    }

    /// The cell that has the latest incarnation of this twin. A cell's copy of the twin counts only if that cell owns
    /// the copy's site.
    fn cell_of_twin(&self, twin: &TwinId) -> Result<Option<CellId>, RecoveryError> {
        let mut latest = None;
        for (cell, copy) in &self.copies {
            let home = copy.home(twin)?.filter(|home| self.has(*cell, &home.site));
            latest = latest.max(home.map(|home| (home.incarnation.get(), *cell)));
        }
        Ok(latest.map(|(_, cell)| cell))
    }
}

record! {
    /// The leading field of a numbered registry row. A site's rows refer to the registry row by including this number
    /// in their keys.
    struct NumberedRow {
        number: u64,
    }
}

/// Collects the row type and number of each numbered registry row that a site's rows can refer to.
fn parent_numbers(registry: &OfflineCellCopy) -> Result<BTreeSet<(&'static str, u64)>, RecoveryError> {
    let mut numbers = BTreeSet::new();
    for row_type in RowType::ALL {
        let RowOwner::Site(SiteLocator::NumberedKey(parent)) = row_type.owner else { continue };
        registry.each(parent.family, |key, value| {
            if key.starts_with(parent.prefix) {
                numbers.insert((parent.name, decode::<NumberedRow>(parent.name, &value)?.number));
            }
            Ok::<_, RecoveryError>(())
        })?;
    }
    Ok(numbers)
}

/// Fails if the registry places sites in a cell for which no replica was found.
fn check_none_missing(
    registry: &OfflineCellCopy,
    cells: &[CellRow],
    placed: &[(Bytes, SiteRow)],
    copies: &BTreeMap<CellId, OfflineCellCopy>,
) -> Result<(), RecoveryError> {
    let in_use: BTreeSet<CellId> = placed.iter().map(|(_, row)| row.cell).collect();
    let nodes = all::<NodeRow>(registry, Family::Node, "node")?;
    let has_sites = |row: &&CellRow| in_use.contains(&row.cell) || row.follows.is_some();
    let missing =
        cells.iter().filter(has_sites).filter(|row| row.cell != FIRST_CELL && !copies.contains_key(&row.cell));
    let described = |row: &CellRow| {
        let voters = nodes.iter().filter(|(_, node)| row.voters.contains(&node.replica));
        format!("cell {} (on {})", row.name, voters.map(|(_, node)| &*node.name).collect::<Vec<_>>().join(", "))
    };
    let missing: Vec<String> = missing.map(described).collect();
    if missing.is_empty() { Ok(()) } else { Err(RecoveryError::CellsMissing { cells: missing.join(" and ") }) }
}

/// Finds each site's cell and row. `placed` holds the registry's site rows. A site that is missing from `placed` and
/// whose epoch is at most `epoch_floor` was deleted.
fn sites(
    copies: &BTreeMap<CellId, OfflineCellCopy>,
    placed: Vec<(Bytes, SiteRow)>,
    epoch_floor: u64,
) -> Result<BTreeMap<SiteId, (CellId, SiteRow)>, RecoveryError> {
    let placed: BTreeMap<Bytes, SiteRow> = placed.into_iter().collect();
    let mut sites: BTreeMap<SiteId, (CellId, SiteRow)> = BTreeMap::new();
    for (cell, copy) in copies {
        for (key, row) in all::<SiteRow>(copy, Family::Site, "site")? {
            let id = site::decode(&key)?;
            let is_deleted = !placed.contains_key(&key) && row.epoch <= epoch_floor;
            if row.cell == *cell && !is_deleted && sites.get(&id).is_none_or(|(_, other)| other.epoch < row.epoch) {
                sites.insert(id, (*cell, row));
            }
        }
    }

    for (key, stub) in placed {
        let id = site::decode(&key)?;
        if let Some((_, row)) = sites.get_mut(&id) {
            row.epoch = row.epoch.max(stub.epoch);
            continue;
        }

        // No cell has a site row that places the site in that same cell. If the site was moving out of the first cell,
        // the first cell still has all of the site's other rows.
        let coming = copies.get(&stub.cell).map(|copy| copy.incoming_site_row(&id)).transpose()?.flatten();
        let epoch = stub.epoch;
        sites.insert(id, (FIRST_CELL, SiteRow { epoch, ..coming.unwrap_or(stub) }));
    }

    Ok(sites)
}
