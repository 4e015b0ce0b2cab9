//! Support for observers of all cells: event ids that differ between cells, event storage from a cell's creation, and
//! markers for sites that move in.
//!
//! If the first cell stores events, a new cell stores its events from the start, so that disconnected observers miss
//! nothing.

use std::sync::Arc;

use twin_consensus::refusals::owner_changed;
use twin_consensus::{CommitCallback, LeaderHandle};
use twin_core::event::EventNo;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::families::Family;
use twin_storage::families::cluster::EventKind;

use super::cell::CellStore;
use crate::FIRST_CELL;
use crate::cell::events::arrival::SiteArrival;
use crate::cell::events::event_ring::{EventId, StoredEventCursor};
use crate::cell::events::replay::KeptEventsBookkeeping;

impl CellStore {
    /// The value that identifies this cell in its event ids, so that no cell mistakes another cell's event id for its
    /// own. It is the first half of the cluster's random id, which a further cell mixes with its own number and
    /// lineage.
    pub(crate) fn event_id_scope(&self) -> u64 {
        let cluster = self.directory.get().and_then(|directory| directory.registry().cluster().ok());
        let life = cluster.map_or_default(|cluster| cluster.life);
        let life = life.iter().take(8).fold(0, |half, byte| half << 8 | u64::from(*byte));
        match self.reader.cell() {
            FIRST_CELL => life,
            cell => life ^ (self.lineage().unwrap_or(1) << 32) ^ u64::from(cell.get()),
        }
    }

    /// The id of the newest event. An observer at this id has received every event committed so far.
    pub(crate) fn newest_event(&self) -> EventId {
        let newest = self.observers.newest();
        let kept = StoredEventCursor { life: self.event_id_scope(), ..newest.kept.unwrap_or_default() };
        EventId { kept: Some(kept), ..newest }
    }

    /// Turns on event storage in a new cell if the first cell stores events. Must be called before the cell starts
    /// serving.
    ///
    /// **Invariant:** an observer of all cells that subscribed before this cell was created misses none of this cell's
    /// events, however late the observer discovers the cell.
    pub(super) fn observe_if_new(&self, lead: &LeaderHandle) {
        let Some(directory) = self.directory.get().filter(|_| self.reader.cell() != FIRST_CELL) else { return };
        let is_observed = |row: KeptEventsBookkeeping| row.events.is_kept || row.alarms.is_kept;
        if KeptEventsBookkeeping::read(directory.registry().reader()).is_ok_and(is_observed)
            && KeptEventsBookkeeping::read(&self.reader).is_ok_and(|row| row == KeptEventsBookkeeping::default())
            && self.reader.scan(Family::Site, &[], None, 1).is_ok_and(|sites| sites.rows.is_empty())
        {
            self.kept_events.store_from_beginning(lead);
            self.observers.observe_from_beginning(self.event_id_scope());
        }
    }

    /// Commits the marker for a site that moves in from cell `from`, where its events ended at `after`. Does nothing if
    /// events are not being stored.
    pub(crate) async fn mark_arrival(
        &self,
        lead: &LeaderHandle,
        site: &SiteId,
        (from, after): (CellId, EventId),
    ) -> Result<(), Refusal> {
        let (sender, committed) = tokio::sync::oneshot::channel();
        {
            let arrival = SiteArrival { no: EventNo::default(), site: site.clone(), from, after };
            let mut numbering = self.kept_events.numbering();
            let mut rows = Vec::new();
            let Some(no) = numbering.keep(lead, EventKind::Event, arrival.row(), &mut rows) else { return Ok(()) };
            let observers = Arc::clone(&self.observers);
            // The callback runs in commit order, like the delivery of other events.
            let done = CommitCallback::call(move |outcome| {
                if outcome.is_ok() {
                    observers.site_arrived(SiteArrival { no, ..arrival });
                }
                let _ = sender.send(outcome);
            });
            lead.commit(rows, Vec::new(), done);
        }
        committed.await.unwrap_or_else(|_| Err(owner_changed()))
    }
}
