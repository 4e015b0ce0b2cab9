//! A cluster restored from a backup is a new lineage: its rows, raised.
//!
//! What that means to a twin is in [`twin_core::recovery`]. Here are the rows around it: the cell's lineage and the sites' epochs, which
//! together order all owners, so that a gateway hears no more of the older one; and the floors of all home slots, also of those that had
//! none, because twins may have been made after the backup.
//!
//! And sites that were deleted while the backup was taken: the cell is read first, so what hung on them may be in it, and the directory no
//! longer has them. They are in the new lineage as sites whose deletion is under way, which its first node ends.
//!
//! The same is done where a node's disk is all that is left of a cluster.
//!
//! What is left as it was: sites, gateways and their keys, admin tokens. **A gateway or a token that was revoked after the backup is let
//! in again, and one that was added after it is unknown**: nobody but the operator knows.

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

/// Rows that cannot be brought into a new lineage.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The new lineage is not above the backup's.
    #[error(
        "lineage {to} cannot follow the backup's lineage {from} (a number that each restore must increase): \
         choose a lineage from {} to {} that is higher than any ever restored from this or an older backup",
        from + 1,
        from + LINEAGES_PASSED_MAX
    )]
    Lineage {
        /// The backup's.
        from: u64,
        /// The lineage that was asked for.
        to: u64,
    },
    /// A cell of another lineage than the backup says it is of.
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
    /// The rows name a further cell, which those of a whole cluster never do.
    #[error("the data covers only one of several cells (Raft groups): use a backup of the whole cluster")]
    SeveralCells,
    /// Cells that have sites are on none of the disks.
    #[error(
        "no replica of {cells} was found: add the data directory of one of these nodes with --also DIR. If all of \
         them are lost, restore a backup"
    )]
    CellsMissing {
        /// Each with the nodes that have copies of it.
        cells: String,
    },
    /// A further disk does not belong to the first one.
    #[error("the directory given with --also (position {number}) does not belong to a node of this cluster")]
    OtherCluster {
        /// Position of the disk among the further disks, from 1.
        number: usize,
    },
    /// A row of a feature that this release does not have.
    #[error("rows of type {0} belong to a feature that this release does not support: use the release that wrote them")]
    UnsupportedRows(&'static str),
    /// A row of a twin.
    #[error("invalid backup: {0}")]
    Twin(#[from] TwinRowError),
    /// The history of a twin.
    #[error("invalid backup: {0}")]
    History(#[from] HistoryError),
    /// A row of the cluster.
    #[error("invalid backup: {0}")]
    Row(#[from] RowError),
    /// A key.
    #[error("invalid backup: {0}")]
    Key(#[from] KeyError),
    /// A node's log.
    #[error(transparent)]
    Log(#[from] LogTailError),
}

/// The lineage of the cluster whose rows and log these are; `None`: there is no cluster in them.
pub async fn lineage_of(storage: &Storage) -> Result<Option<u64>, RecoveryError> {
    let stored = storage.reader().get(FIRST_CELL, Family::Cell, &cell::key(FIRST_CELL)).map_err(LogTailError::from)?;
    let mut found = stored;
    // The first checkpoint may not have been made yet.
    let mut tail = storage.log_tail(FIRST_CELL).await?;
    while found.is_none()
        && let Some(rows) = tail.next().await?
    {
        found = rows.into_iter().find(|row| row.family == Family::Cell).and_then(|row| row.value);
    }
    Ok(found.map(|row| decode::<CellRow>("cell", &row)).transpose()?.map(|row| row.lineage))
}

/// Takes rows from one lineage to a later one.
#[derive(Debug)]
pub struct LineageRecovery {
    from: u64,
    to: u64,
    raise: CounterRaise,
    /// The features, which convert their own rows.
    features: Features,
    /// Slots whose floor was among the rows.
    floors: Vec<bool>,
    /// Sites of which there was anything in a cell.
    hanging: BTreeSet<SiteId>,
    /// Sites of the directory.
    sites: BTreeSet<SiteId>,
    /// The highest epoch that any site had which was deleted.
    site_epoch_floor: u64,
    /// Nodes of the old cluster stay in the rows, to be asked whether it goes on.
    keeps_nodes: bool,
    /// When the backup began; `None`: the rows come from a disk.
    backup_at: Option<WallTime>,
}

impl LineageRecovery {
    /// Creates a recovery from the backup's lineage to a later one.
    pub fn new(from: u64, to: u64, features: Features) -> Result<Self, RecoveryError> {
        let refused = RecoveryError::Lineage { from, to };
        let raise = to.checked_sub(from).and_then(CounterRaise::past).ok_or(refused)?;
        let hanging = BTreeSet::new();
        let sites = BTreeSet::new();
        let floors = vec![false; usize::from(HOME_SLOTS)];
        Ok(Self {
            from,
            to,
            raise,
            features,
            floors,
            hanging,
            sites,
            site_epoch_floor: 0,
            keeps_nodes: false,
            backup_at: None,
        })
    }

    /// The new cluster takes the old one's place: where that goes on, it must not start. A restored backup is a cluster of its own.
    pub fn in_place_of_the_old(self) -> Self {
        Self { keeps_nodes: true, ..self }
    }

    /// The rows are those of a backup that began at this time. With `holds`, devices keep a `desired` that is newer.
    #[must_use]
    pub fn of_backup(self, backup_at: WallTime, holds: bool) -> Self {
        Self { backup_at: Some(backup_at), raise: self.raise.holding_desired(holds), ..self }
    }

    /// The lineage that follows one, if nothing speaks against it.
    pub fn next_lineage(from: u64) -> u64 {
        from.saturating_add(1)
    }

    /// A row of the backup, as it is in the new lineage. The same row may come again: what it was in the backup counts.
    pub fn row(&mut self, family: Family, key: &[u8], value: Bytes) -> Result<Bytes, RecoveryError> {
        let row_type = RowType::of(family, key)?;
        if matches!(row_type.owner, RowOwner::SiteIndex | RowOwner::Site(SiteLocator::Key)) {
            self.hanging.insert(row_type.site_of(key)?);
        }
        if !self.features.handles(row_type) {
            return Err(RecoveryError::UnsupportedRows(row_type.name));
        }
        if let Some(feature) = self.features.owner_of(row_type) {
            return Ok((feature.restore_row)(row_type, value, self.raise)?);
        }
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
                            row.backups.add_restore(backup_at, self.to, self.raise.holds_desired() == Some(true));
                        }
                        self.site_epoch_floor = self.raise.number(row.site_epoch_floor);
                        // There is one cell, and no site is on its way.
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

    /// A row that came before is no more.
    pub fn gone(&mut self, family: Family, key: &[u8]) -> Result<(), RecoveryError> {
        if family == Family::Site {
            self.sites.remove(&site::decode(key)?);
        }
        Ok(())
    }

    /// Sites that were deleted behind the reading of their cell: the rows that the directory needs besides, once all of its own were seen.
    pub fn vanished_sites(&self) -> impl Iterator<Item = (Family, Bytes, Bytes)> {
        // The epoch is one that it may have had: its deletion raised the floor to it.
        let row =
            SiteRow { deleting: true, epoch: self.site_epoch_floor, ..SiteRow::new(EnrolmentPolicy::default(), 0) };
        let row = encode(&row);
        self.hanging.difference(&self.sites).map(move |vanished| (Family::Site, site::key(vanished), row.clone()))
    }

    /// Floors of the slots that had none: the rows that the cell with the home slots needs besides.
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
    fn a_lineage_follows_only_a_lower_one() {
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
    fn every_slot_has_a_floor_in_the_new_lineage() {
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
    fn a_devices_certificate_is_its_in_the_new_lineage_too() {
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
    fn a_site_that_went_while_it_was_read_is_one_whose_deletion_is_under_way() {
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
