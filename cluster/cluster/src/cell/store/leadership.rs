//! The cell as the owner of its grains, while this node leads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use twin_consensus::refusals::disk_full;
use twin_consensus::{CommitPermit, LeaderHandle};
use twin_core::credentials::{CredentialRegistration, DeviceCredentials};
use twin_core::event::{TwinEvent, TwinEventKind};
use twin_core::fleet_change::{FleetChangedProperty, FleetStepDone};
use twin_core::grain::TurnHook;
use twin_core::grain::{CommitCompletion, CommitTicket, OwningCell, TwinCommit};
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::later_writes::OpenChanges;
use twin_core::numbers::{Floor, OwnerClock, WallTime};
use twin_core::once::OwnerTime;
use twin_core::refusal::Refusal;
use twin_core::rows::RowKind;
use twin_core::twin::Twin;
use twin_core::will::StoredWillUpdate;
use twin_storage::families::cluster::{self as cluster_family, EventKind};
use twin_storage::families::{
    Family, home, home_slot, site_twin, twin_alarms, twin_desired, twin_head, twin_hot, twin_marks,
};
use twin_storage::families::{RowOwner, RowType};
use twin_storage::{GroupReader, RowChange};

use super::cell::CellStore;
use super::histories::HistoryWriteCache;
use super::wills::WillRow;
use crate::cell::events::replay::{kept_row, kind_of};
use crate::cell::grains::{GrainOwner, GrainTable};
use crate::feature::CellHooks;
use crate::registry::directory::certificates::DeviceCertificateRow;
use crate::rows::encode;

/// The owner of a cell's grains for one leadership epoch, which lasts while this node leads with an unbroken commit
/// chain. A grain from an earlier epoch refers to that epoch's owner, so it can no longer commit anything.
pub(crate) struct CellLeadership {
    pub(super) cell: Arc<CellStore>,
    pub(super) lead: LeaderHandle,
    /// Identifies this leader's monotonic clock in rows that store times.
    pub(super) clock: OwnerClock,
    /// The monotonic time at which this leadership began. All commits of earlier leaders happened before this time.
    pub(super) begun: Duration,
    /// Rows of twins' histories that are not applied yet.
    pub(super) histories: HistoryWriteCache,
    /// The hooks through which features take part in turns.
    pub(super) hooks: CellHooks,
}

impl CellLeadership {
    /// See [`LeaderHandle::proven`].
    pub(crate) async fn proven(&self) -> Result<(), Refusal> {
        self.lead.proven().await
    }

    pub(crate) fn now(&self) -> WallTime {
        self.cell.grains.clock().wall()
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.cell.runtime
    }

    /// The row change for a device's will. The row includes the term, so that later leaders can tell that an earlier
    /// leader stored the will.
    fn will_change(&self, twin: &TwinId, will: StoredWillUpdate) -> RowChange {
        let key = cluster_family::will(twin);
        match will {
            StoredWillUpdate::Is(will) => {
                RowChange::put(Family::Cluster, key, encode(&WillRow { term: self.clock.term, will: *will }))
            }
            StoredWillUpdate::Gone => RowChange::delete(Family::Cluster, key),
        }
    }
}

impl GrainOwner for CellLeadership {
    fn grains(&self) -> &GrainTable<Self> {
        &self.cell.grains
    }

    fn reader(&self) -> &GroupReader {
        &self.cell.reader
    }
}

impl OwningCell for CellLeadership {
    type Admission = CommitPermit;

    fn floor(&self, twin: &TwinId) -> Floor {
        self.cell.floors.of(twin)
    }

    /// The returned `begun` time is later than all commits of earlier terms, since this term began with a barrier entry
    /// that follows those commits in the log.
    fn time(&self) -> OwnerTime {
        OwnerTime { owner: self.clock, begun: self.begun, now: self.cell.grains.clock().monotonic() }
    }

    fn observed(&self, twin: &TwinId, site: Option<&SiteId>) -> bool {
        self.cell.observers.wants_reports_of(twin, site)
    }

    fn is_away(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.cell.observers.is_away(gateway, twin, self.begun)
    }

    fn awaits_backlog(&self, holder: &GatewayId, taker: &GatewayId) -> bool {
        self.cell.observers.awaits_backlog(holder, taker, self.begun)
    }

    fn closed(&self, twin: &TwinId, site: Option<&SiteId>) -> Option<Refusal> {
        self.cell.directory.get()?.closed_to(twin, site)
    }

    fn is_reserved_against(
        &self,
        twin: &TwinId,
        site: &SiteId,
        latest: Option<&CredentialRegistration>,
    ) -> Result<bool, Refusal> {
        self.cell.directory.get().map_or(Ok(false), |directory| directory.is_reserved_against(twin, site, latest))
    }

    fn credentials_to_reserve(
        &self,
        twin: &Twin,
        deregisters: bool,
        latest: Option<&CredentialRegistration>,
    ) -> Result<Option<DeviceCredentials>, Refusal> {
        let Some((directory, site)) = self.cell.directory.get().zip(twin.site()) else { return Ok(None) };
        let own = if deregisters { None } else { directory.credential_row(twin.id(), latest)? };
        directory.credentials_to_reserve(site, twin.last_gateway(), own)
    }

    fn open_changes(&self) -> OpenChanges {
        let cluster = self.cell.directory.get().and_then(|directory| directory.registry().cluster().ok());
        cluster.map_or(OpenChanges::NONE, |cluster| cluster.open_changes)
    }

    fn hooks(&self) -> &[Arc<dyn TurnHook>] {
        &self.hooks.of_turns
    }

    fn commit(&self, mut changes: Vec<TwinCommit>, done: CommitCompletion<CommitPermit>) -> CommitTicket {
        let histories = self.histories.append(&self.cell.reader, &self.lead, &mut changes);
        let effects: Vec<_> = changes.iter_mut().flat_map(|change| change.hook_effects.drain(..)).collect();
        let ticket = if effects.is_empty() {
            self.commit_with(changes, histories.clone(), done)
        } else {
            self.hooks.commit(effects, histories.clone(), Box::new(|rows| self.commit_with(changes, rows, done)))
        };
        self.histories.committed_as(&self.lead, ticket, histories);
        ticket
    }

    fn is_applied(&self, ticket: CommitTicket) -> bool {
        self.lead.is_applied(ticket)
    }

    fn confirm(&self, rests_on_in_flight: bool, done: CommitCompletion<CommitPermit>) {
        if rests_on_in_flight && self.lead.is_stalled() {
            return done.tell(Err(disk_full()));
        }
        // Wait for commits only if the grain has commits in flight; otherwise its state is already committed. In both
        // cases the epoch is checked after the state was read, since the state is invalid if the commit chain broke
        // before the read.
        if rests_on_in_flight {
            self.lead.confirm(done);
        } else {
            self.lead.prove(done);
        }
    }
}

impl CellLeadership {
    /// Commits twin changes together with the additional `rows`, in one log entry.
    fn commit_with(
        &self,
        changes: Vec<TwinCommit>,
        mut rows: Vec<RowChange>,
        done: CommitCompletion<CommitPermit>,
    ) -> CommitTicket {
        rows.reserve(changes.len());
        let mut events: Vec<TwinEvent> = Vec::new();
        let mut raise = None;

        for TwinCommit { twin, rows: images, events: outbound, delete_floor, registered, fleet_step, will, .. } in
            changes
        {
            rows.extend(images.into_iter().map(|(kind, row)| row_change(kind, &twin, row)));
            rows.extend(outbound.iter().filter_map(index_change));
            rows.extend(registered.map(|registered| DeviceCertificateRow::change(&twin, *registered)));
            rows.extend(fleet_step.map(|done| fleet_step_change(&twin, *done)));
            rows.extend(will.map(|will| self.will_change(&twin, will)));
            if outbound.iter().any(|event| matches!(event.kind, TwinEventKind::Deleted { .. })) {
                Self::delete_other_rows(&twin, &mut rows);
            }
            events.extend(outbound);
            raise = delete_floor.map(|floor| (twin, floor)).or(raise);
        }

        if let Some((twin, floor)) = raise {
            return self.cell.floors.raise(&twin, floor, |slot, row| {
                rows.push(RowChange::put(Family::HomeSlot, home_slot::key(slot), encode(&row)));
                self.lead.commit(rows, events, done)
            });
        }

        if !events.iter().any(|event| kind_of(event).is_some()) {
            return self.lead.commit(rows, events, done);
        }
        if let Some(_none_are_kept) = self.cell.kept_events.guard_if_none_stored(&events) {
            return self.lead.commit(rows, events, done);
        }

        let kept: Vec<_> = events.iter().map(|event| self.row_of_event(event)).collect();
        let mut numbering = self.cell.kept_events.numbering();
        for (event, kept) in events.iter_mut().zip(kept) {
            event.no = kept.and_then(|(kind, row)| numbering.keep(&self.lead, kind, row, &mut rows));
        }
        self.lead.commit(rows, events, done)
    }

    /// The kind and the row with which an event is stored; `None` if such events are never stored.
    fn row_of_event(&self, event: &TwinEvent) -> Option<(EventKind, Bytes)> {
        let kind = kind_of(event)?;
        // If the site's row is unreadable, use incarnation 0, so that the event is never replayed to a later site with
        // the same id.
        let incarnation = self.cell.directory.get().and_then(|directory| directory.site_incarnation(&event.site).ok());
        Some((kind, kept_row(event, incarnation.unwrap_or_default())?))
    }

    /// Adds deletions to `rows` for all remaining rows that a deleted twin owns, skipping rows that its grain has
    /// already deleted.
    fn delete_other_rows(twin: &TwinId, rows: &mut Vec<RowChange>) {
        for row_type in RowType::ALL.iter().filter(|row_type| row_type.owner == RowOwner::Twin) {
            let deletion = RowChange::delete(row_type.family, row_type.twin_key(twin));
            if !rows.contains(&deletion) {
                rows.push(deletion);
            }
        }
    }
}

fn row_change(kind: RowKind, twin: &TwinId, value: Option<Bytes>) -> RowChange {
    let (family, key) = match kind {
        RowKind::Hot => (Family::TwinHot, twin_hot::key(twin)),
        RowKind::Head => (Family::TwinHead, twin_head::key(twin)),
        RowKind::Desired => (Family::TwinDesired, twin_desired::key(twin)),
        RowKind::Marks => (Family::TwinMarks, twin_marks::key(twin)),
        RowKind::Alarms => (Family::TwinAlarms, twin_alarms::key(twin)),
        RowKind::Home => (Family::Home, home::key(twin)),
    };
    RowChange { family, key, value }
}

/// Returns the update to a site's twin index when an event creates or deletes a twin. The update is committed in the
/// same log entry as the event.
fn index_change(event: &TwinEvent) -> Option<RowChange> {
    let key = || site_twin::key(&event.site, &event.twin);
    match event.kind {
        TwinEventKind::Created => Some(RowChange::put(Family::SiteTwin, key(), Bytes::from_static(&[1]))),
        TwinEventKind::Deleted { .. } => Some(RowChange::delete(Family::SiteTwin, key())),
        _ => None,
    }
}

/// The row that records a twin's progress in a bulk change. It is committed in the same log entry as the write to the
/// twin.
fn fleet_step_change(twin: &TwinId, FleetStepDone { change, site, touched }: FleetStepDone) -> RowChange {
    /// Mirrors the progress row of the `twin-changes` crate. Only the variant that a grain writes is included.
    #[derive(serde::Serialize)]
    enum ChangeTwinRow {
        Changed(Vec<FleetChangedProperty>),
    }
    let key = cluster_family::change_twin(change, &site, twin);
    RowChange::put(Family::Cluster, key, encode(&ChangeTwinRow::Changed(touched)))
}

#[cfg(test)]
mod tests {
    use twin_core::clock::SystemClock;
    use twin_storage::families::cell as cell_family;
    use twin_storage::{Storage, StorageOptions};

    use super::*;
    use crate::registry::directory::CellRow;
    use crate::{ClusterOptions, FIRST_CELL, NodeHandle};

    #[tokio::test(flavor = "multi_thread")]
    async fn owner_clock_carries_the_lineage_of_a_recovered_cell() {
        let data = tempfile::tempdir().unwrap();
        let storage = Storage::open(StorageOptions::in_directory(data.path())).unwrap();
        let clock = Arc::new(SystemClock::new());
        let cluster = NodeHandle::start(storage, ClusterOptions::default(), clock).await.unwrap().first_cell();
        let before = cluster.store.time().unwrap().owner;
        assert_eq!(before.lineage, 1);
        // Write the cell's row with a higher lineage, as a recovery would.
        let row = CellRow::first(5);
        let row = RowChange::put(Family::Cell, cell_family::key(FIRST_CELL), encode(&row));
        cluster.directory.commit(vec![row]).await.unwrap();
        cluster.usurp().await;
        let leads_anew = async {
            while !cluster.directory.time().is_ok_and(|time| time.owner.term > before.term) {
                cluster.pause(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), leads_anew).await.expect("it is elected again");
        let after = cluster.store.time().unwrap().owner;
        assert_eq!((after.lineage, cluster.directory.time().unwrap().owner), (5, after));
        cluster.node().shutdown().await;
    }
}
