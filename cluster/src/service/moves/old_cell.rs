//! The old cell of a site that moves: seals it, has its rows read, and forgets them, or opens it again.

use bytes::Bytes;
use twin_consensus::LeaderHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::families::{
    Family, cluster as cluster_family, gateway, home, site as site_family, site_device, site_twin, twin_alarms,
    twin_desired, twin_head, twin_hot, twin_marks,
};
use twin_storage::{GroupReader, RowChange};

use super::{SiteCopyCursor, SiteRowKind, SiteRowsPart, mqtt_rows, outdated};
use crate::cell::left_by_other_cell;
use crate::directory::moves::{MarkRow, SiteMoveMark};
use crate::directory::{Directory, gateway_address};
use crate::limits::{LOAD_TWINS_MAX, MOVE_PART_BYTES, MOVE_PART_ROWS, MOVE_PART_ROWS_SEEN_MAX};
use crate::refusals::unreadable;
use crate::routing::NodeRole;
use crate::service::changes::change_rows_of_site;
use crate::service::cluster::Cluster;

impl Cluster {
    /// Seals a site of this cell: nothing is answered for it any more, and all that was acknowledged can be read. Gives its epoch.
    pub(super) async fn seal_site(&self, site: &SiteId, number: u64) -> Result<u64, Refusal> {
        let directory = &self.inner.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        let known = || {
            let row = directory.placed(site)?.filter(|row| row.cell == self.inner.id);
            let row = row.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
            let mark = MarkRow::seal(directory.mark(site)?, number).map_err(outdated(site))?;
            if row.deleting { Err(Refusal::SiteDeleting { site: site.clone() }) } else { Ok((row, mark)) }
        };
        let (row, mark) = known()?;
        if mark.is_none() {
            return Ok(row.epoch);
        }
        let closed = self.inner.gates.close(site).await;
        directory.sealed.insert(site);
        drop(closed);
        self.settle_site(&lead, site).await?;
        let writing = directory.writing_under(&lead).await?;
        match known() {
            Ok((row, mark)) => {
                let change = mark.map(|mark| Directory::mark_change(site, &mark));
                writing.commit(change.into_iter().collect()).await?;
                Ok(row.epoch)
            }
            Err(refusal) => {
                directory.sealed.remove(site);
                Err(refusal)
            }
        }
    }

    /// Resolves once all that was begun in a sealed site is applied.
    async fn settle_site(&self, lead: &LeaderHandle, site: &SiteId) -> Result<(), Refusal> {
        self.inner.gateways.settled().await;
        drop(self.inner.listing_devices.lock().await);
        self.changes_settled().await;
        let mut after = None;
        loop {
            let (twins, next) = self.twins_behind(site, after).await?;
            self.inner.cell.passivate(lead, &twins).await?;
            if next.is_none() {
                return lead.confirmed().await;
            }
            after = next;
        }
    }

    /// Returns a page of a site's twins, and the key behind which the next ones come.
    pub(super) async fn twins_behind(
        &self,
        site: &SiteId,
        after: Option<Bytes>,
    ) -> Result<(Vec<TwinId>, Option<Bytes>), Refusal> {
        let (reader, prefix) = (self.inner.cell.reader().clone(), site_twin::prefix(site));
        let read = move || {
            let scan = reader.scan(Family::SiteTwin, &prefix, after.as_deref(), usize::MAX);
            let scan = scan.map_err(|error| unreadable("a site's twins", error))?;
            let twins = scan.rows.iter().map(|(key, _)| twin_of(key)).collect::<Result<_, Refusal>>()?;
            Ok((twins, scan.rows.into_iter().last().filter(|_| scan.more).map(|(key, _)| key)))
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Reads a part of a sealed site, which cannot change.
    pub(super) async fn read_part(
        &self,
        site: &SiteId,
        number: u64,
        after: Option<SiteCopyCursor>,
    ) -> Result<SiteRowsPart, Refusal> {
        self.inner.directory.lead()?;
        let sealed = |mark: MarkRow| mark.number == number && mark.mark == SiteMoveMark::Sealed;
        if !self.inner.directory.mark(site)?.is_some_and(sealed) {
            return Err(outdated(site)(crate::directory::moves::StaleMoveRequest));
        }
        let slots = match &after {
            None => self.inner.cell.home_slots().into_iter().map(|(slot, row)| (slot.get(), row)).collect(),
            Some(_) => Vec::new(),
        };
        let events_end = after.is_none().then(|| (self.inner.id, self.inner.cell.newest_event().to_string()));
        let (directory, reader, site) = (self.inner.directory.clone(), self.inner.cell.reader().clone(), site.clone());
        let read = move || Ok(SiteRowsPart { slots, events_end, ..read_part(&directory, &reader, &site, after)? });
        tokio::task::spawn_blocking(read).await.unwrap_or_else(|_| Err(owner_changed()))
    }

    /// Sends the gateways of a sealed site to the cell that serves it now.
    pub(super) async fn send_site_on(&self, site: &SiteId, number: u64, to: CellId) -> Result<(), Refusal> {
        self.inner.directory.lead()?;
        self.knows_of_move(site, number).await?;
        // A task that comes late finds the site gone, or back.
        if self
            .inner
            .directory
            .mark(site)?
            .is_some_and(|mark| mark.number == number && mark.mark == SiteMoveMark::Sealed)
        {
            self.hand_on_sessions(site, to);
        }
        Ok(())
    }

    fn hand_on_sessions(&self, site: &SiteId, to: CellId) {
        let next = match self.role_in(to) {
            NodeRole::Active => Some(self.this_node()),
            NodeRole::Standby { active } => active,
            NodeRole::TakingOver => None,
        };
        for gateway in self.inner.sessions.hand_on_site(site, next.and_then(gateway_address).as_deref()) {
            self.inner.methods.link_lost(&gateway);
        }
        self.inner.uplinks.forget(site);
    }

    /// Forgets a site that belongs to another cell, which serves it. Its gateways are sent there.
    pub(super) async fn leave_site(&self, site: &SiteId, number: u64, to: (u64, CellId)) -> Result<(), Refusal> {
        let directory = &self.inner.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        self.knows_of_move(site, number).await?;
        let Some(gone) = MarkRow::leave(directory.mark(site)?, number, to.0).map_err(outdated(site))? else {
            return Ok(());
        };
        self.hand_on_sessions(site, to.1);
        loop {
            let (twins, next) = self.twins_behind(site, None).await?;
            for twins in twins.chunks(MOVE_PART_ROWS / KEYS_OF_TWIN) {
                let rows = twins.iter().flat_map(|twin| keys_of_twin(site, twin));
                lead.commit_rows(rows.map(|(family, key)| RowChange::delete(family, key)).collect()).await?;
                // What is in memory was read before.
                self.inner.cell.passivate(&lead, twins).await?;
            }
            if next.is_none() {
                break;
            }
        }
        for (family, prefix) in
            [(Family::Gateway, gateway::prefix(site)), (Family::SiteDevice, site_device::prefix(site))]
        {
            loop {
                let scan = self.inner.cell.reader().scan(family, &prefix, None, MOVE_PART_ROWS);
                let scan = scan.map_err(|error| unreadable("a site that has moved", error))?;
                if scan.rows.is_empty() {
                    break;
                }
                lead.commit_rows(scan.rows.into_iter().map(|(key, _)| RowChange::delete(family, key)).collect())
                    .await?;
            }
        }
        loop {
            let scan = change_rows_of_site(self.inner.cell.reader(), site, None, MOVE_PART_ROWS)?;
            if scan.rows.is_empty() {
                break;
            }
            let rows = scan.rows.into_iter().map(|(key, _)| RowChange::delete(Family::Cluster, key));
            lead.commit_rows(rows.collect()).await?;
        }
        self.forget_mqtt_rows(&lead, site).await?;
        directory.forget_site(&lead, site, &gone).await
    }

    /// Serves a site again whose move is cancelled.
    pub(super) async fn reopen_site(&self, site: &SiteId, number: u64) -> Result<(), Refusal> {
        let directory = &self.inner.directory;
        let lead = directory.lead()?;
        lead.confirmed().await?;
        let writing = directory.writing_under(&lead).await?;
        if let Some(mark) = MarkRow::reopen(directory.mark(site)?, number).map_err(outdated(site))? {
            writing.commit(vec![Directory::mark_change(site, &mark)]).await?;
        }
        directory.sealed.remove(site);
        Ok(())
    }
}

pub(super) fn twin_of(key: &[u8]) -> Result<TwinId, Refusal> {
    Ok(site_twin::decode(key).map_err(|error| unreadable("a site's twin", error))?.1)
}

const KEYS_OF_TWIN: usize = 10;

/// Keys of all rows that a twin may have.
fn keys_of_twin(site: &SiteId, twin: &TwinId) -> [(Family, Bytes); KEYS_OF_TWIN] {
    [
        (Family::SiteTwin, site_twin::key(site, twin)),
        (Family::TwinHead, twin_head::key(twin)),
        (Family::TwinHot, twin_hot::key(twin)),
        (Family::TwinDesired, twin_desired::key(twin)),
        (Family::TwinMarks, twin_marks::key(twin)),
        (Family::TwinAlarms, twin_alarms::key(twin)),
        (Family::Home, home::key(twin)),
        (Family::Cluster, cluster_family::device_certificate(twin)),
        (Family::Cluster, cluster_family::history(twin)),
        (Family::Cluster, cluster_family::will(twin)),
    ]
}

/// Reads rows behind a place, until they are enough for an entry. The site's own row is a part by itself, and the first.
fn read_part(
    directory: &Directory,
    reader: &GroupReader,
    site: &SiteId,
    after: Option<SiteCopyCursor>,
) -> Result<SiteRowsPart, Refusal> {
    let broken = |error: twin_storage::ReadError| unreadable("a site that moves", error);
    let Some((mut kind, mut after)) = after.map(|(kind, after)| (kind, Some(after).filter(|key| !key.is_empty())))
    else {
        let key = site_family::key(site);
        let row = reader.get(Family::Site, &key).map_err(broken)?;
        let rows = row.map(|row| RowChange::put(Family::Site, key, row)).into_iter().collect();
        return Ok(SiteRowsPart {
            rows,
            next: Some((SiteRowKind::Gateways, Bytes::new())),
            slots: Vec::new(),
            events_end: None,
        });
    };
    let (mut rows, wills): (Vec<RowChange>, _) = (Vec::new(), cluster_family::wills());
    let (mut bytes, mut seen) = (0, 0);
    loop {
        let scan_of = |family, prefix: &[u8]| {
            reader.scan(family, prefix, after.as_deref(), LOAD_TWINS_MAX).map(|scan| (family, scan)).map_err(broken)
        };
        let of_all_sites = mqtt_rows::prefix(kind);
        let (family, scan) = match kind {
            SiteRowKind::Gateways => scan_of(Family::Gateway, &gateway::prefix(site))?,
            SiteRowKind::Devices => scan_of(Family::SiteDevice, &site_device::prefix(site))?,
            SiteRowKind::AwsSessions | SiteRowKind::AwsCertificates | SiteRowKind::Credentials => {
                scan_of(Family::Cluster, &of_all_sites.clone().unwrap_or_default())?
            }
            SiteRowKind::Twins => scan_of(Family::SiteTwin, &site_twin::prefix(site))?,
            SiteRowKind::Changes => {
                (Family::Cluster, change_rows_of_site(reader, site, after.as_ref(), MOVE_PART_ROWS)?)
            }
        };
        let twins: Vec<TwinId> = match kind {
            SiteRowKind::Twins => scan.rows.iter().map(|(key, _)| twin_of(key)).collect::<Result<_, Refusal>>()?,
            _ => Vec::new(),
        };
        let keys: Vec<(Family, Bytes)> = twins.iter().flat_map(|twin| keys_of_twin(site, twin)).collect();
        let mut values = reader.get_many(&keys).map_err(broken)?.into_iter().zip(keys);
        for (key, value) in scan.rows {
            let before = rows.len();
            if kind == SiteRowKind::Twins {
                let of_twin = values.by_ref().take(KEYS_OF_TWIN);
                for (value, (family, key)) in of_twin {
                    let Some(value) = value else { continue };
                    let is_will = family == Family::Cluster && key.starts_with(&wills);
                    rows.push(RowChange::put(family, key, if is_will { left_by_other_cell(&value)? } else { value }));
                }
            } else if of_all_sites.is_none() || mqtt_rows::is_of_site(directory, site, &key, &value)? {
                rows.push(RowChange::put(family, key.clone(), value));
            }
            bytes += rows[before..].iter().map(RowChange::size_bytes).sum::<u64>() as usize;
            seen += 1;
            if bytes >= MOVE_PART_BYTES || rows.len() + KEYS_OF_TWIN > MOVE_PART_ROWS || seen >= MOVE_PART_ROWS_SEEN_MAX
            {
                return Ok(SiteRowsPart { rows, next: Some((kind, key)), slots: Vec::new(), events_end: None });
            }
            after = Some(key);
        }
        if scan.more {
            continue;
        }
        (kind, after) = match kind {
            SiteRowKind::Gateways => (SiteRowKind::Devices, None),
            SiteRowKind::Devices => (SiteRowKind::AwsSessions, None),
            SiteRowKind::AwsSessions => (SiteRowKind::AwsCertificates, None),
            SiteRowKind::AwsCertificates => (SiteRowKind::Credentials, None),
            SiteRowKind::Credentials => (SiteRowKind::Twins, None),
            SiteRowKind::Twins => (SiteRowKind::Changes, None),
            SiteRowKind::Changes => return Ok(SiteRowsPart { rows, next: None, slots: Vec::new(), events_end: None }),
        };
    }
}
