//! An observer's stream of live events.
//!
//! **Invariant:** a slow observer keeps no events in memory. Only the bounded [ring](super::event_ring) owns events, so
//! an observer misses any event that is evicted before the observer has read it.

use std::sync::{Arc, Weak};

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

use super::event_ring::EventWithId;
use super::wanted_reports::ReportSubscriptionGuard;

/// An observer's stream of all events since its observation began.
#[derive(Debug)]
pub struct EventStream {
    events: Receiver<Weak<EventWithId>>,
    /// The first event after a gap of missed events, buffered for the next receive call.
    next: Option<Arc<EventWithId>>,
    /// Keeps the observer's report subscription alive.
    _hold: ReportSubscriptionGuard,
}

impl EventStream {
    pub(super) fn new(events: Receiver<Weak<EventWithId>>, hold: ReportSubscriptionGuard) -> Self {
        Self { events, next: None, _hold: hold }
    }

    /// Receives the next event. Cancel safe.
    ///
    /// # Errors
    /// `Lagged` with the number of missed events, or `Closed` if the stream has ended.
    pub async fn recv(&mut self) -> Result<Arc<EventWithId>, RecvError> {
        if let Some(next) = self.next.take() {
            return Ok(next);
        }
        let event = self.events.recv().await?;
        event.upgrade().ok_or_else(|| RecvError::Lagged(self.skip_missed()))
    }

    /// Returns the next event without waiting.
    ///
    /// # Errors
    /// The same cases as [`Self::recv`], and `Empty` if no event is available.
    pub fn try_recv(&mut self) -> Result<Arc<EventWithId>, TryRecvError> {
        if let Some(next) = self.next.take() {
            return Ok(next);
        }
        let event = self.events.try_recv()?;
        event.upgrade().ok_or_else(|| TryRecvError::Lagged(self.skip_missed()))
    }

    /// Called after a missed event. Skips the missed events that directly follow it, and returns the total number
    /// missed.
    fn skip_missed(&mut self) -> u64 {
        let mut missed = 1;
        loop {
            match self.events.try_recv().map(|event| event.upgrade()) {
                Ok(None) => missed += 1,
                Err(TryRecvError::Lagged(more)) => missed += more,
                Ok(next) => {
                    self.next = next;
                    return missed;
                }
                Err(TryRecvError::Empty | TryRecvError::Closed) => return missed,
            }
        }
    }
}
