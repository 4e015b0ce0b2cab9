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
    /// Is the device attached through a gateway that is connected and serves it?
    pub fn is_connected(&self, document: &TwinDocument) -> bool {
        document.gateway.as_ref().is_some_and(|gateway| self.is_connected_through(gateway, &document.id))
    }

    /// Whether a device that is attached through this gateway is connected.
    pub fn is_connected_through(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.sessions.serves(gateway, twin)
    }

    /// Watches all committed events: from now on, or from the event with an id on. The first observer waits for a commit.
    pub async fn observe(&self, after: Option<Result<EventId, StreamResetReason>>) -> EventSubscription {
        self.observe_with(&ReportSelection::All, after).await
    }

    /// Watches as [`Self::observe`] does, but is sure to hear only these twins' reports. Reports that nobody wants cost nothing.
    pub async fn observe_with(
        &self,
        reports: &ReportSelection,
        after: Option<Result<EventId, StreamResetReason>>,
    ) -> EventSubscription {
        self.store.observe(after, self.store.life_of_events(), reports).await
    }

    /// The first so many events after one, for an observer that reads what it missed bit by bit.
    ///
    /// # Errors
    /// The ring does not have them.
    pub fn events_after(&self, id: EventId, count: usize) -> Result<Vec<Arc<EventWithId>>, StreamResetReason> {
        self.observers.first_after(id, count)
    }

    /// Events and alarms of devices that were committed after one, for an observer that has missed them; `None`: it is not known which it has.
    /// With an observation that was begun before, there is no gap between the two.
    pub fn replay(&self, after: Option<EventNo>, wants: EventPredicate) -> EventReplay {
        self.store.replay(after, wants)
    }

    /// A number that is higher for a site than for every deleted site that had its id; 0 if there is no such site.
    pub fn site_incarnation(&self, site: &SiteId) -> Result<u64, Refusal> {
        self.directory.site_incarnation(site)
    }

    /// Number of followers waiting for something to happen to a twin.
    pub fn followers(&self) -> usize {
        self.observers.followers().count()
    }

    /// Waits for something to happen to a twin. `None`: as many do so as may.
    pub fn follow(&self, twin: &TwinId) -> Option<TwinFollower> {
        self.observers.followers().follow(twin)
    }

    /// Sums up the status reported by the gateways with sessions here.
    pub fn gateways_summary(&self) -> GatewaysSummary {
        self.sessions.summary()
    }
}
