//! Converts the rows of a backup to a new lineage, by raising their counters. A recovery from a surviving node's disk
//! uses the same conversion.
//!
//! [`twin_core::recovery`] describes the effect on a twin. This module raises the other counters:
//!
//! - the cell's lineage and the sites' epochs. Gateways compare these to tell a newer leader from an older one, and so
//!   ignore the old cluster;
//! - the version floor of every home slot, even if the backup has no row for the slot, because the old cluster may have
//!   created twins there after the backup.
//!
//! A site that was deleted during the backup may have rows in the backup but no site row, because the cell's rows are
//! read before the directory's. The conversion adds a site row that is marked as being deleted, and the new cluster's
//! first node finishes the deletion.
//!
//! Sites, gateways and their keys, and admin tokens are otherwise unchanged. **A gateway or token that was revoked
//! after the backup is valid again, and one that was added after the backup is unknown.** Only the operator can correct
//! this.

use std::collections::BTreeSet;

use bytes::Bytes;
use twin_core::history::{History, HistoryError};
use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, Floor, WallTime};
use twin_core::recovery::{CounterRaise, LINEAGES_PASSED_MAX};
use twin_core::rows::{RowError as TwinRowError, RowKind};
use twin_storage::families::home_slot::{HOME_SLOTS, HomeSlot};
use twin_storage::families::{Family, KeyError, RowOwner, RowType, SiteLocator, cell, cluster, home_slot, site};
use twin_storage::{LogTailError, Storage};

use crate::FIRST_CELL;
use crate::cell::store::HomeSlotRow;
use crate::feature::Features;
use crate::registry::directory::aws_certificates::AwsCertificateRow;
use crate::registry::directory::certificates::DeviceCertificateRow;
use crate::registry::directory::{CellRow, ClusterRow, EnrolmentPolicy, NodeRow, SiteRow};
use crate::rows::{RowError, decode, encode};

/// Why rows cannot be converted to a new lineage.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The new lineage is not above the backup's, or is too far above it.
    #[error(
        "lineage {to} cannot follow the backup's lineage {from} (a number that each restore must increase): \
         choose a lineage from {} to {} that is higher than any ever restored from this or an older backup",
        from + 1,
        from + LINEAGES_PASSED_MAX
    )]
    Lineage {
        /// The backup's lineage.
        from: u64,
        /// The lineage that was asked for.
        to: u64,
    },
    /// A cell's row has a different lineage than the backup declares.
    #[error(
        "the backup is inconsistent: it declares lineage (restore count) {expected}, but its cell {cell} has lineage \
        {found}: use another backup"
    )]
    Mixed {
        /// The cell whose row disagrees.
        cell: CellId,
        /// The lineage that the backup states.
        expected: u64,
        /// The lineage that the row states.
        found: u64,
    },
    /// The rows refer to a cell other than the first. A backup of a whole cluster never contains such rows.
    #[error("the data covers only one of several cells (Raft groups): use a backup of the whole cluster")]
    SeveralCells,
    /// For at least one cell that has sites, none of the given disks holds a replica.
    #[error(
        "no replica of {cells} was found: add the data directory of one of these nodes with --also DIR. If all of \
         them are lost, restore a backup"
    )]
    CellsMissing {
        /// The missing cells, each with the nodes that replicate it.
        cells: String,
    },
    /// An additional disk belongs to a different cluster than the first disk.
    #[error("the directory given with --also (position {number}) does not belong to a node of this cluster")]
    OtherCluster {
        /// The disk's position among the additional disks, counted from 1.
        number: usize,
    },
    /// A twin's row is invalid.
    #[error("invalid backup: {0}")]
    Twin(#[from] TwinRowError),
    /// A twin's history is invalid.
    #[error("invalid backup: {0}")]
    History(#[from] HistoryError),
    /// A row of cluster metadata is invalid.
    #[error("invalid backup: {0}")]
    Row(#[from] RowError),
    /// A row's key is invalid.
    #[error("invalid backup: {0}")]
    Key(#[from] KeyError),
    /// A node's log or state cannot be read.
    #[error(transparent)]
    Log(#[from] LogTailError),
}

/// Reads the cluster's lineage from a node's state or log; `None` if the storage holds no cluster.
pub async fn lineage_of(storage: &Storage) -> Result<Option<u64>, RecoveryError> {
    let stored = storage.reader().get(FIRST_CELL, Family::Cell, &cell::key(FIRST_CELL)).map_err(LogTailError::from)?;
    let mut found = stored;
    // Before the first checkpoint, the row exists only in the log.
    let mut tail = storage.log_tail(FIRST_CELL).await?;
    while found.is_none()
        && let Some(rows) = tail.next().await?
    {
        found = rows.into_iter().find(|row| row.family == Family::Cell).and_then(|row| row.value);
    }
    Ok(found.map(|row| decode::<CellRow>("cell", &row)).transpose()?.map(|row| row.lineage))
}

/// Converts rows from one lineage to a later one.
#[derive(Debug)]
pub struct LineageRecovery {
    from: u64,
    to: u64,
    raise: CounterRaise,
    /// The features. Each feature converts its own rows.
    features: Features,
    /// For each home slot, whether the row with its version floor has been seen.
    floors: Vec<bool>,
    /// Sites that own any of the rows seen so far.
    sites_with_rows: BTreeSet<SiteId>,
    /// Sites whose `SiteRow` has been seen.
    sites: BTreeSet<SiteId>,
    /// The highest epoch of any deleted site, raised to the new lineage.
    site_epoch_floor: u64,
    /// Whether to keep the peer addresses of the old cluster's nodes, so that the new node can check whether that
    /// cluster still runs.
    keeps_nodes: bool,
    /// The backup's start time; `None` if the rows come from a node's disk.
    backup_at: Option<WallTime>,
}

impl LineageRecovery {
    /// Creates a recovery from the backup's lineage to a later one.
    pub fn new(from: u64, to: u64, features: Features) -> Result<Self, RecoveryError> {
        let refused = RecoveryError::Lineage { from, to };
        let raise = to.checked_sub(from).and_then(CounterRaise::past).ok_or(refused)?;
        let sites_with_rows = BTreeSet::new();
        let sites = BTreeSet::new();
        let floors = vec![false; usize::from(HOME_SLOTS)];
        Ok(Self {
            from,
            to,
            raise,
            features,
            floors,
            sites_with_rows,
            sites,
            site_epoch_floor: 0,
            keeps_nodes: false,
            backup_at: None,
        })
    }

    /// Marks the new cluster as a replacement for the old one, so that it refuses to start while the old cluster runs.
    /// By default, as when a backup is restored, the new cluster is independent.
    pub fn in_place_of_the_old(self) -> Self {
        Self { keeps_nodes: true, ..self }
    }

    /// Declares that the rows come from a backup that began at `backup_at`.
    #[must_use]
    pub fn of_backup(self, backup_at: WallTime) -> Self {
        Self { backup_at: Some(backup_at), ..self }
    }

    /// The default lineage after `from`.
    pub fn next_lineage(from: u64) -> u64 {
        from.saturating_add(1)
    }

    /// Converts one row to the new lineage. The same key may be passed more than once, because the result depends only
    /// on the given value.
    pub fn row(&mut self, family: Family, key: &[u8], value: Bytes) -> Result<Bytes, RecoveryError> {
        let row_type = RowType::of(family, key)?;
        if matches!(row_type.owner, RowOwner::SiteIndex | RowOwner::Site(SiteLocator::Key)) {
            self.sites_with_rows.insert(row_type.site_of(key)?);
        }
        let value = self
            .features
            .iter()
            .try_fold(value, |value, feature| (feature.restore_row)(row_type, value, self.raise))?;

        let kind = match family {
            Family::TwinHot => RowKind::Hot,
            Family::TwinHead => RowKind::Head,
            Family::TwinDesired => RowKind::Desired,
            Family::TwinMarks => RowKind::Marks,
            Family::TwinAlarms => RowKind::Alarms,
            Family::Home => RowKind::Home,
            Family::HomeSlot => {
                let slot = home_slot::decode(key)?;
                let row: HomeSlotRow = decode("home slot", &value)?;
                self.floors[usize::from(slot.get())] = true;
                return Ok(encode(&HomeSlotRow { floor: self.raise.floor(row.floor), ..row }));
            }
            Family::Site => {
                let row: SiteRow = decode("site", &value)?;
                self.sites.insert(site::decode(key)?);
                return Ok(encode(&SiteRow { epoch: self.raise.number(row.epoch), ..row }));
            }
            Family::Cell => {
                let row: CellRow = decode("cell", &value)?;
                if row.cell != FIRST_CELL {
                    return Err(RecoveryError::SeveralCells);
                }
                if row.lineage != self.from {
                    return Err(RecoveryError::Mixed { cell: row.cell, expected: self.from, found: row.lineage });
                }
                return Ok(encode(&CellRow { lineage: self.to, ..row }));
            }
            Family::Cluster => {
                return Ok(match cluster::decode(key)? {
                    cluster::ClusterRowKind::Cluster => {
                        let mut row: ClusterRow = decode("cluster", &value)?;
                        if let Some(backup_at) = self.backup_at {
                            row.backups.add_restore(backup_at, self.to);
                        }
                        self.site_epoch_floor = self.raise.number(row.site_epoch_floor);
                        // The new cluster has one cell, and no site move in progress.
                        let row = ClusterRow { last_cell: 0, highest_span: 0, sites_given: 0, sites_arrived: 0, ..row };
                        encode(&ClusterRow { site_epoch_floor: self.site_epoch_floor, ..row })
                    }
                    cluster::ClusterRowKind::DeviceCertificate(_) => {
                        encode(&decode::<DeviceCertificateRow>("certificate", &value)?.raised(self.raise))
                    }
                    cluster::ClusterRowKind::AwsCertificate(_) => {
                        encode(&decode::<AwsCertificateRow>("certificate", &value)?.raised(self.raise))
                    }
                    cluster::ClusterRowKind::History(_) => History::raised(&value, self.raise)?,
                    _ => value,
                });
            }
            Family::Node if !self.keeps_nodes => {
                let row: NodeRow = decode("node", &value)?;
                return Ok(encode(&NodeRow { peer: String::new(), ..row }));
            }
            // The other rows hold no version.
            _ => return Ok(value),
        };

        Ok(self.raise.row(kind, &value)?)
    }

    /// Records that a previously converted row has been deleted.
    pub fn gone(&mut self, family: Family, key: &[u8]) -> Result<(), RecoveryError> {
        if family == Family::Site {
            self.sites.remove(&site::decode(key)?);
        }
        Ok(())
    }

    /// Returns site rows, marked as being deleted, for the sites that were deleted after their cell was read. Call
    /// after all of the directory's rows have been converted.
    pub fn vanished_sites(&self) -> impl Iterator<Item = (Family, Bytes, Bytes)> {
        // `site_epoch_floor` is at least the site's last epoch, because deleting a site raises the floor to its epoch.
        let row =
            SiteRow { deleting: true, epoch: self.site_epoch_floor, ..SiteRow::new(EnrolmentPolicy::default(), 0) };
        let row = encode(&row);
        self.sites_with_rows
            .difference(&self.sites)
            .map(move |vanished| (Family::Site, site::key(vanished), row.clone()))
    }

    /// Returns a row with a raised version floor for each home slot that had no row.
    pub fn missing_floors(&self) -> impl Iterator<Item = (Family, Bytes, Bytes)> {
        let row = encode(&HomeSlotRow { floor: self.raise.floor(Floor::default()), claims_from: 0 });
        let missing = (0..HOME_SLOTS).filter(|slot| !self.floors[usize::from(*slot)]).filter_map(HomeSlot::new);
        missing.map(move |slot| (Family::HomeSlot, home_slot::key(slot), row.clone()))
    }
}

#[cfg(test)]
mod tests {
    use twin_core::numbers::Incarnation;
    use twin_core::rows::{HomeRow, decode as decode_twin, encode as encode_twin};
    use twin_storage::families::{home, site_twin};

    use super::*;
    use crate::registry::directory::aws_certificates::ThingRow;

    #[test]
    fn new_lineage_must_be_higher_and_within_the_limit() {
        assert!(
            LineageRecovery::new(1, 2, Features::default()).is_ok()
                && LineageRecovery::new(3, 9, Features::default()).is_ok()
        );
        for (from, to) in [(1, 1), (2, 1), (1, 2 + LINEAGES_PASSED_MAX)] {
            let refused =
                LineageRecovery::new(from, to, Features::default()).expect_err("it does not follow").to_string();
            assert!(refused.contains(&(from + 1).to_string()), "{refused}");
        }
    }

    #[test]
    fn new_lineage_raises_a_stored_floor_and_adds_floors_for_the_other_home_slots() {
        let mut recovery = LineageRecovery::new(1, 2, Features::default()).expect("it follows");
        let slot = HomeSlot::new(7).expect("there is one");
        let row = encode(&HomeSlotRow { floor: Floor::new(5), claims_from: 0 });
        let raised = recovery.row(Family::HomeSlot, &home_slot::key(slot), row).expect("a row of ours");
        let raised: HomeSlotRow = decode("home slot", &raised).expect("a row of ours");
        assert_eq!(raised.floor, Floor::new((1 << 32) + 5));
        let missing: Vec<_> = recovery.missing_floors().collect();
        assert_eq!(missing.len(), usize::from(HOME_SLOTS) - 1);
        assert!(missing.iter().all(|(_, key, _)| *key != home_slot::key(slot)));
    }

    #[test]
    fn certificates_still_match_the_twins_incarnation_in_the_new_lineage() {
        let mut recovery = LineageRecovery::new(1, 2, Features::default()).expect("it follows");
        let lamp = twin_core::ids::TwinId::new("lamp-7").expect("a name");
        let home = HomeRow { site: SiteId::default_site(), incarnation: Incarnation::new(7) };
        let home = recovery.row(Family::Home, &home::key(&lamp), encode_twin(&home)).expect("a row of ours");
        let home: HomeRow = decode_twin(RowKind::Home, &home).expect("a row of ours");
        let row = encode(&DeviceCertificateRow {
            sha256: [1; 32],
            incarnation: Incarnation::new(7),
            keys: vec![vec![1; 16]],
            thumbprints: Vec::new(),
            is_disabled: false,
            reserved_for: None,
        });
        let row = recovery.row(Family::Cluster, &cluster::device_certificate(&lamp), row).expect("a row of ours");
        let row: DeviceCertificateRow = decode("certificate", &row).expect("a row of ours");
        assert_eq!((row.incarnation, row.sha256), (home.incarnation, [1; 32]));
        let things = vec![ThingRow { thing: lamp, incarnation: Incarnation::new(7) }];
        let row = encode(&AwsCertificateRow { site: SiteId::default_site(), all_things: false, things });
        let row = recovery.row(Family::Cluster, &cluster::aws_certificate(&[1; 32]), row).expect("a row of ours");
        let row: AwsCertificateRow = decode("certificate", &row).expect("a row of ours");
        assert_eq!(row.things[0].incarnation, home.incarnation);
    }

    #[test]
    fn site_deleted_during_a_backup_is_restored_as_being_deleted() {
        let mut recovery = LineageRecovery::new(1, 2, Features::default()).expect("it follows");
        let sites = ["gone", "gone-late", "stays"].map(|name| SiteId::new(name).expect("a name"));
        let twin = twin_core::ids::TwinId::new("t").expect("a name");
        for site in &sites {
            recovery.row(Family::SiteTwin, &site_twin::key(site, &twin), Bytes::new()).expect("a row of ours");
        }
        for site in &sites[1..] {
            let row = encode(&SiteRow::new(EnrolmentPolicy::default(), 0));
            recovery.row(Family::Site, &site::key(site), row).expect("a row of ours");
        }
        recovery.gone(Family::Site, &site::key(&sites[1])).expect("a key of ours");
        let vanished: Vec<_> = recovery.vanished_sites().collect();
        let keys: Vec<&Bytes> = vanished.iter().map(|(_, key, _)| key).collect();
        assert_eq!(keys, [&site::key(&sites[0]), &site::key(&sites[1])]);
        assert!(vanished.iter().all(|(_, _, row)| decode::<SiteRow>("site", row).expect("a row of ours").deleting));
    }
}
