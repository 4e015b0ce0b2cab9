//! A node's copy of a cell that has lost its majority: its rows, and all that its log has behind them, committed or not.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::record;
use twin_core::rows::{HomeRow, RowKind, decode as decode_twin};
use twin_storage::families::cluster::ClusterRowKind;
use twin_storage::families::{Family, cluster, gateway, home, site_device, site_twin};
use twin_storage::{GroupReader, LogTailError, RowChange, Storage};

use crate::directory::SiteRow;
use crate::directory::aws_certificates::AwsCertificateRow;
use crate::recovery::RecoveryError;
use crate::rows::decode;

/// The rows of a cell whose replica does not run. Reads block.
pub(crate) struct OfflineCellCopy {
    reader: GroupReader,
    /// Rows that take the place of the reader's; `None`: deleted.
    newer: BTreeMap<Family, BTreeMap<Bytes, Option<Bytes>>>,
    /// The approximate index of the copy's last entry; 0: the node has nothing of the cell.
    pub(crate) reach: u64,
}

record! {
    /// The beginning of a part of a site that moves.
    struct MovedPartRows {
        pub rows: Vec<RowChange>,
    }
}

impl OfflineCellCopy {
    /// Reads the log behind the cell's rows into memory.
    pub(crate) async fn open(storage: &Storage, cell: CellId) -> Result<Self, RecoveryError> {
        let mut tail = storage.log_tail(cell).await?;
        let reader = storage.reader().group(cell).map_err(LogTailError::from)?;
        let reach = reader.applied().map_or(0, |applied| applied.index);
        let mut copy = Self { reader, newer: BTreeMap::new(), reach };
        while let Some(rows) = tail.next().await? {
            copy.reach += 1;
            copy.change(rows);
        }
        Ok(copy)
    }

    /// Changes rows, in memory only.
    pub(crate) fn change(&mut self, rows: Vec<RowChange>) {
        for row in rows {
            self.newer.entry(row.family).or_default().insert(row.key, row.value);
        }
    }

    fn bytes(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, RecoveryError> {
        match self.newer.get(&family).and_then(|rows| rows.get(key)) {
            Some(value) => Ok(value.clone()),
            None => Ok(self.reader.get(family, key).map_err(LogTailError::from)?),
        }
    }

    /// A row that is no twin's. `what` names it in errors.
    pub(crate) fn get<T: DeserializeOwned>(
        &self,
        family: Family,
        key: &[u8],
        what: &'static str,
    ) -> Result<Option<T>, RecoveryError> {
        Ok(self.bytes(family, key)?.map(|row| decode(what, &row)).transpose()?)
    }

    /// The site and the life of a twin.
    pub(crate) fn home(&self, twin: &TwinId) -> Result<Option<HomeRow>, RecoveryError> {
        Ok(self.bytes(Family::Home, &home::key(twin))?.map(|row| decode_twin(RowKind::Home, &row)).transpose()?)
    }

    /// The row of a site that was on its way to this cell. It is in the first part that was copied.
    pub(crate) fn coming_site(&self, site: &SiteId) -> Result<Option<SiteRow>, RecoveryError> {
        let part: Option<MovedPartRows> =
            self.get(Family::Cluster, &cluster::site_part(site, u64::MAX - 1), "part of a site")?;
        let row = part.into_iter().flat_map(|part| part.rows).find(|row| row.family == Family::Site);
        Ok(row.and_then(|row| row.value).map(|row| decode("site", &row)).transpose()?)
    }

    /// Shows each row of a family that outlives a recovery, once and in no order.
    pub(crate) fn each<E: From<RecoveryError>>(
        &self,
        family: Family,
        mut look: impl FnMut(Bytes, Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let newer = self.newer.get(&family);
        let mut after: Option<Bytes> = None;
        loop {
            let scan = self.reader.scan(family, &[], after.as_deref(), usize::MAX);
            let scan = scan.map_err(|error| RecoveryError::from(LogTailError::from(error)))?;
            after = scan.rows.last().filter(|_| scan.more).map(|(key, _)| key.clone());
            for (key, value) in scan.rows {
                if family.is_backed_up(&key) && newer.is_none_or(|newer| !newer.contains_key(&key)) {
                    look(key, value)?;
                }
            }
            if after.is_none() {
                break;
            }
        }
        for (key, value) in newer.into_iter().flatten().filter(|(key, _)| family.is_backed_up(key)) {
            if let Some(value) = value {
                look(key.clone(), value.clone())?;
            }
        }
        Ok(())
    }
}

/// The owner of a row, by which a recovery keeps the row or leaves it out.
pub(crate) enum RowOwner {
    /// A twin.
    Twin(TwinId),
    /// A twin as one of a site's.
    TwinOfSite(SiteId, TwinId),
    /// A device, whose credentials outlive its twin.
    Device(TwinId),
    /// A site, on which the row hangs.
    Site(SiteId),
    /// A site's part in the change of many twins that has this number.
    ChangeOfSite(u64, SiteId),
    /// The cluster: the row counts in the first cell only.
    Registry,
    /// The placing of cells, sites and ids, and floors. A recovery makes these rows anew.
    Placement,
    /// The cell as a whole.
    Cell,
}

impl RowOwner {
    pub(crate) fn of(family: Family, key: &[u8], value: &Bytes) -> Result<Self, RecoveryError> {
        Ok(match family {
            Family::TwinHot
            | Family::TwinHead
            | Family::TwinDesired
            | Family::TwinMarks
            | Family::TwinAlarms
            | Family::Home => Self::Twin(home::decode(key)?),
            Family::SiteTwin => site_twin::decode(key).map(|(site, twin)| Self::TwinOfSite(site, twin))?,
            Family::SiteDevice => Self::Site(site_device::decode(key)?.0),
            Family::Gateway => Self::Site(gateway::decode(key)?.site),
            Family::Node | Family::Token | Family::Feature => Self::Registry,
            Family::Site | Family::Cell | Family::HomeSlot => Self::Placement,
            Family::Cluster => match cluster::decode(key)? {
                ClusterRowKind::Cluster => Self::Registry,
                ClusterRowKind::Claim(_) => Self::Placement,
                ClusterRowKind::DeviceCertificate(device) => Self::Device(device),
                ClusterRowKind::AwsCertificate(_) => {
                    Self::Site(decode::<AwsCertificateRow>("certificate", value)?.site)
                }
                ClusterRowKind::History(twin) => Self::Twin(twin),
                ClusterRowKind::ChangeTwin(change, site, _) => Self::ChangeOfSite(change, site),
                ClusterRowKind::Change(_)
                | ClusterRowKind::ChangeSite(..)
                | ClusterRowKind::Event(..)
                | ClusterRowKind::EventsGone
                | ClusterRowKind::AwsSession(..)
                | ClusterRowKind::Will(_)
                | ClusterRowKind::SiteMove(_)
                | ClusterRowKind::SiteMark(_)
                | ClusterRowKind::SitePart(..) => Self::Cell,
            },
        })
    }
}
