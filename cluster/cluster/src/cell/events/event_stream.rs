//! An observer's stream of live events.
//!
//! **Invariant:** an observer that is slow keeps no event in memory. The [ring](super::event_ring) alone does, within its bounds, and what it
//! has given up the observer has missed.

use std::sync::{Arc, Weak};

use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

use super::event_ring::EventWithId;
use super::wanted_reports::ReportSubscriptionGuard;

/// An observer's stream of all events since its observation began.
#[derive(Debug)]
pub struct EventStream {
    events: Receiver<Weak<EventWithId>>,
    /// The first event after a run of missed ones.
    next: Option<Arc<EventWithId>>,
    /// Keeps the reports coming that the observer wants.
    _hold: ReportSubscriptionGuard,
}

impl EventStream {
    pub(super) fn new(events: Receiver<Weak<EventWithId>>, hold: ReportSubscriptionGuard) -> Self {
        Self { events, next: None, _hold: hold }
    }

    /// The next event. Loses nothing if it is dropped.
    ///
    /// # Errors
    /// How many events were missed, or that there will be no more.
    pub async fn recv(&mut self) -> Result<Arc<EventWithId>, RecvError> {
        if let Some(next) = self.next.take() {
            return Ok(next);
        }
        let event = self.events.recv().await?;
        event.upgrade().ok_or_else(|| RecvError::Lagged(self.pass_missed()))
    }

    /// Returns the next event without waiting.
    ///
    /// # Errors
    /// As of [`Self::recv`], or that there is none just now.
    pub fn try_recv(&mut self) -> Result<Arc<EventWithId>, TryRecvError> {
        if let Some(next) = self.next.take() {
            return Ok(next);
        }
        let event = self.events.try_recv()?;
        event.upgrade().ok_or_else(|| TryRecvError::Lagged(self.pass_missed()))
    }

    /// Skips any further missed events after a first one, and returns how many were missed in all.
    fn pass_missed(&mut self) -> u64 {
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
