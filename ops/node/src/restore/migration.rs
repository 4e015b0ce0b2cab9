//! Checks that each restored twin has all its rows. A multi-cell backup that was taken without pausing transfers may
//! hold only some rows of a twin that moved during the backup.

use std::collections::BTreeSet;

use bytes::Bytes;
use twin_cluster::FIRST_CELL;
use twin_cluster::recovery::RecoveryError;
use twin_core::ids::{SiteId, TwinId};
use twin_core::rows::{HomeRow, RowKind, decode};
use twin_core::view::StoredTwin;
use twin_storage::families::{Family, RowOwner, RowType, home, site_twin};
use twin_storage::{BackupRow, Restorer};

use super::RestoreError;

/// Removes incomplete twins and repairs the sites' indexes. `families` lists the row families that are not empty.
/// Returns warnings for the operator.
pub(super) fn check(restorer: &mut Restorer, families: &BTreeSet<Family>) -> Result<Vec<String>, RestoreError> {
    let mut check = TwinCheck { restorer, families, whole: 0, warnings: Vec::new() };
    check.each_page(Family::Home, TwinCheck::check_homes)?;
    for family in [Family::TwinHead, Family::TwinHot, Family::TwinDesired] {
        if check.restorer.count(family)? != check.whole {
            check.each_page(family, TwinCheck::remove_homeless)?;
        }
    }
    if check.restorer.count(Family::SiteTwin)? != check.whole {
        check.each_page(Family::SiteTwin, TwinCheck::check_index)?;
    }
    Ok(check.warnings)
}

struct TwinCheck<'a> {
    restorer: &'a mut Restorer,
    families: &'a BTreeSet<Family>,
    /// The number of complete twins.
    whole: u64,
    warnings: Vec<String>,
}

impl TwinCheck<'_> {
    fn each_page(
        &mut self,
        family: Family,
        visit: fn(&mut Self, &[Bytes]) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let mut after = Bytes::new();
        loop {
            let keys = self.restorer.keys(FIRST_CELL, family, &after)?;
            let Some(last) = keys.last() else { return Ok(()) };
            after = last.clone();
            visit(self, &keys)?;
        }
    }

    fn check_homes(&mut self, keys: &[Bytes]) -> Result<(), RestoreError> {
        let homes = self.homes(keys)?;
        let heads = self.restorer.values(FIRST_CELL, Family::TwinHead, keys)?;
        let hots = self.restorer.values(FIRST_CELL, Family::TwinHot, keys)?;
        let desireds = self.restorer.values(FIRST_CELL, Family::TwinDesired, keys)?;

        let mut index = Vec::new();
        for (at, home) in homes.iter().enumerate() {
            let Some(HomeRow { site, incarnation }) = home else { continue };
            let twin = home::decode(&keys[at]).map_err(RecoveryError::from)?;
            let stored = StoredTwin { head: heads[at].as_deref(), ..StoredTwin::default() };
            if stored.incarnation().ok() != Some(*incarnation) || hots[at].is_none() || desireds[at].is_none() {
                self.remove(&twin, Some(site))?;
                continue;
            }

            self.whole += 1;
            index.push(site_twin::key(site, &twin));
            if twin.is_move_placeholder() {
                let note = stored.notes().map_or("", |(_, note)| note);
                self.warnings.push(format!(
                    "a device's move to site {site} is unfinished: repeat it, or delete twin {twin} ({note})"
                ));
            }
        }

        let listed = self.restorer.values(FIRST_CELL, Family::SiteTwin, &index)?;
        let missing = index.into_iter().zip(listed).filter(|(_, listed)| listed.is_none());
        let rows =
            missing.map(|(key, _)| BackupRow { family: Family::SiteTwin, key, value: Some(Bytes::from_static(&[1])) });
        Ok(self.restorer.put(FIRST_CELL, rows.collect())?)
    }

    fn remove_homeless(&mut self, keys: &[Bytes]) -> Result<(), RestoreError> {
        let heads = self.restorer.values(FIRST_CELL, Family::TwinHead, keys)?;
        for ((key, head), home) in keys.iter().zip(heads).zip(self.homes(keys)?) {
            if home.is_none() {
                let stored = StoredTwin { head: head.as_deref(), ..StoredTwin::default() };
                let site = stored.site().ok().and_then(|site| SiteId::new(site).ok());
                self.remove(&home::decode(key).map_err(RecoveryError::from)?, site.as_ref())?;
            }
        }
        Ok(())
    }

    /// Removes a site's index rows for twins that are missing or belong to another site.
    fn check_index(&mut self, keys: &[Bytes]) -> Result<(), RestoreError> {
        let listed: Result<Vec<_>, _> = keys.iter().map(|key| site_twin::decode(key)).collect();
        let listed = listed.map_err(RecoveryError::from)?;
        let homes = self.homes(&listed.iter().map(|(_, twin)| home::key(twin)).collect::<Vec<_>>())?;
        for ((site, twin), home) in listed.iter().zip(homes) {
            match home {
                None => self.remove(twin, Some(site))?,
                Some(home) if home.site != *site => {
                    self.remove_from_site(twin, site)?;
                    self.warnings
                        .push(format!("twin {twin} was in sites {site} and {}: it stays in the latter", home.site));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Removes a twin from a site's index. Also deletes its open alarms in that site, which could otherwise never be
    /// cleared.
    fn remove_from_site(&mut self, twin: &TwinId, site: &SiteId) -> Result<(), RestoreError> {
        let mut rows = vec![deleted(Family::SiteTwin, site_twin::key(site, twin))];
        let family = RowType::OPEN_ALARM.family;
        if self.families.contains(&family) {
            let prefix = [&RowType::OPEN_ALARM.site_prefix(None, site)[..], twin.as_str().as_bytes(), &[0]].concat();
            let keys = self.restorer.keys(FIRST_CELL, family, &prefix)?.into_iter();
            rows.extend(keys.take_while(|key| key.starts_with(&prefix)).map(|key| deleted(family, key)));
        }
        Ok(self.restorer.put(FIRST_CELL, rows)?)
    }

    fn homes(&mut self, keys: &[Bytes]) -> Result<Vec<Option<HomeRow>>, RestoreError> {
        let rows = self.restorer.values(FIRST_CELL, Family::Home, keys)?;
        let homes = rows.into_iter().map(|row| row.map(|row| decode(RowKind::Home, &row)).transpose());
        Ok(homes.collect::<Result<_, _>>().map_err(RecoveryError::from)?)
    }

    fn remove(&mut self, twin: &TwinId, site: Option<&SiteId>) -> Result<(), RestoreError> {
        // Skip families without rows: a deletion there could raise the file's format version.
        let owned =
            RowType::ALL.iter().filter(|row| row.owner == RowOwner::Twin && self.families.contains(&row.family));
        let rows = owned.map(|row| deleted(row.family, row.twin_key(twin)));
        self.restorer.put(FIRST_CELL, rows.collect())?;
        site.map_or(Ok(()), |site| self.remove_from_site(twin, site))?;
        let of_site = site.map_or_default(|site| format!(" of site {site}"));
        self.warnings.push(format!("twin {twin}{of_site} is incomplete and was left out: register the device again"));
        Ok(())
    }
}

const fn deleted(family: Family, key: Bytes) -> BackupRow {
    BackupRow { family, key, value: None }
}
