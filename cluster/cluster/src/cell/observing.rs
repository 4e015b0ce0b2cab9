//! Observing and following the events of twins and gateways.

use std::sync::Arc;

use twin_core::document::TwinDocument;
use twin_core::event::EventNo;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::refusal::Refusal;

use super::handle::CellHandle;
use crate::cell::events::event_ring::EventWithId;
use crate::cell::events::replay::{EventPredicate, EventReplay};
use crate::cell::events::{EventId, EventSubscription, ReportSelection, StreamResetReason, TwinFollower};
use crate::cell::gateways::GatewaysSummary;

impl CellHandle {
    /// Whether the device is attached through a gateway that is connected and serves it.
    pub fn is_connected(&self, document: &TwinDocument) -> bool {
        document.gateway.as_ref().is_some_and(|gateway| self.is_connected_through(gateway, &document.id))
    }

    /// Whether `gateway` has a session in which this device is attached.
    pub fn is_connected_through(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.sessions.serves(gateway, twin)
    }

    /// Subscribes to all committed events, from now on or after the given event id. The first subscription waits for
    /// the commit that enables event storage.
    pub async fn observe(&self, after: Option<Result<EventId, StreamResetReason>>) -> EventSubscription {
        self.observe_with(&ReportSelection::All, after).await
    }

    /// Like [`Self::observe`], but guarantees report events only for the selected twins. Reports that no observer
    /// selects emit no events.
    pub async fn observe_with(
        &self,
        reports: &ReportSelection,
        after: Option<Result<EventId, StreamResetReason>>,
    ) -> EventSubscription {
        self.store.observe(after, self.store.event_id_scope(), reports).await
    }

    /// Returns up to `count` events after `id` from the ring, for an observer that catches up in pages.
    ///
    /// # Errors
    /// The ring does not have the events after `id`.
    pub fn events_after(&self, id: EventId, count: usize) -> Result<Vec<Arc<EventWithId>>, StreamResetReason> {
        self.observers.first_after(id, count)
    }

    /// Replays the stored device events and alarms that follow `after`. If `after` is `None`, the observer's position
    /// is unknown, and the replay starts at the oldest stored event. If the observer subscribed first, there is no gap
    /// between the replay and its live stream.
    pub fn replay(&self, after: Option<EventNo>, wants: EventPredicate) -> EventReplay {
        self.store.replay(after, wants)
    }

    /// The site's incarnation, which is higher than that of every deleted site with the same id. Returns 0 if `site`
    /// does not exist.
    pub fn site_incarnation(&self, site: &SiteId) -> Result<u64, Refusal> {
        self.directory.site_incarnation(site)
    }

    /// The number of followers: clients that wait for a change of one twin (not Raft followers).
    pub fn followers(&self) -> usize {
        self.observers.followers().count()
    }

    /// Starts following a twin's changes. `None` if the limit on followers is reached.
    pub fn follow(&self, twin: &TwinId) -> Option<TwinFollower> {
        self.observers.followers().follow(twin)
    }

    /// Summarizes the status reported by the gateways that have sessions with this cell on this node.
    pub fn gateways_summary(&self) -> GatewaysSummary {
        self.sessions.summary()
    }
}
