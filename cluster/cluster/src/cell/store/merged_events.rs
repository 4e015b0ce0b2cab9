//! A cell's support for observers of all cells: its ids are its own, it keeps events from its beginning, and it marks where sites arrive.
//!
//! A new cell keeps events from its start if the first cell keeps any, so that disconnected observers miss nothing.

use std::sync::Arc;

use twin_consensus::refusals::owner_changed;
use twin_consensus::{CommitCallback, LeaderHandle};
use twin_core::event::EventNo;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::families::Family;
use twin_storage::families::cluster::EventKind;

use super::cell::Cell;
use crate::FIRST_CELL;
use crate::cell::events::arrival::SiteArrival;
use crate::cell::events::event_ring::{EventId, StoredEventCursor};
use crate::cell::events::replay::KeptEventsBookkeeping;

impl Cell {
    /// The life that ids of events name: half of the cluster's random name, changed by the number and lineage of a further cell. So no cell takes
    /// another's id for one of its own.
    pub(crate) fn life_of_events(&self) -> u64 {
        let cluster = self.directory.get().and_then(|directory| directory.registry().cluster().ok());
        let life = cluster.map(|cluster| cluster.life).unwrap_or_default();
        let life = life.iter().take(8).fold(0, |half, byte| half << 8 | u64::from(*byte));
        match self.reader.cell() {
            FIRST_CELL => life,
            cell => life ^ (self.lineage().unwrap_or(1) << 32) ^ u64::from(cell.get()),
        }
    }

    /// Id of the newest event. An observer that has reached it lacks nothing that is committed now.
    pub(crate) fn newest_event(&self) -> EventId {
        let newest = self.observers.newest();
        let kept = StoredEventCursor { life: self.life_of_events(), ..newest.kept.unwrap_or_default() };
        EventId { kept: Some(kept), ..newest }
    }

    /// Has a new cell keep its events from the first one on, if the first cell keeps any. To be called before the cell serves.
    ///
    /// **Invariant:** an observer of all cells that began before this cell was made misses none of its events, however late it learns of it.
    pub(super) fn observe_if_new(&self, lead: &LeaderHandle) {
        let Some(directory) = self.directory.get().filter(|_| self.reader.cell() != FIRST_CELL) else { return };
        let is_observed = |row: KeptEventsBookkeeping| row.events.is_kept || row.alarms.is_kept;
        if KeptEventsBookkeeping::read(directory.registry().reader()).is_ok_and(is_observed)
            && KeptEventsBookkeeping::read(&self.reader).is_ok_and(|row| row == KeptEventsBookkeeping::default())
            && self.reader.scan(Family::Site, &[], None, 1).is_ok_and(|sites| sites.rows.is_empty())
        {
            self.kept_events.keep_from_beginning(lead);
            self.observers.observe_from_beginning(self.life_of_events());
        }
    }

    /// Commits the mark that a site comes from a cell whose events ended at an id. Does nothing where no events are kept.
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
            // Called in the order of the commits, as events are spread.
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
