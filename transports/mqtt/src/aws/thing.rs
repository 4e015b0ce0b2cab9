//! Tracks a client's subscriptions to each thing, and which of those things have changed since the client was last
//! notified.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use twin_core::ids::TwinId;
use twin_core::numbers::Version;
use twin_core::view::TwinView;
use twin_transports::server::{TwinWatcher, WatchGuard};

use super::topic;

/// A client's subscriptions to one thing.
#[derive(Default)]
pub(crate) struct SubscribedThing {
    /// The subtopic of each of the client's filters for this thing.
    filters: BTreeSet<Box<str>>,
    /// The watch that reports changes of the thing. Held while the client subscribes to the thing's change
    /// notifications; not needed for subscriptions to responses only.
    pub(crate) watching: Option<WatchGuard>,
    /// The state that the client was last sent; `None` if the thing had no twin or is not watched.
    pub(crate) known: Option<LastSentShadow>,
    /// The pending job that was last sent to the client, identified by the version of `desired` that wrote it.
    pub(crate) sent_job: Option<Version>,
    /// The value of `sent_job` when the client's latest packet arrived. If the connection is lost, the client is
    /// assumed to have missed any job sent after that packet.
    pub(crate) confirmed_job: Option<Version>,
}

/// The state of a thing as last sent to a client, with its share of the memory budget.
pub(crate) struct LastSentShadow {
    pub(crate) view: TwinView,
    _permit: OwnedSemaphorePermit,
}

impl LastSentShadow {
    /// Caches `view` and charges its size to the memory budget. Returns `None` if the budget is exhausted.
    pub(crate) fn new(view: &TwinView, budget: &Arc<Semaphore>) -> Option<Self> {
        let bytes = view.packed().len() as u32;
        let budget = budget.clone().try_acquire_many_owned(bytes).ok()?;
        Some(Self { view: view.detached(), _permit: budget })
    }
}

impl SubscribedThing {
    pub(crate) fn listen(&mut self, filter: &str) {
        self.filters.insert(filter.into());
    }

    pub(crate) fn forget(&mut self, filter: &str) {
        self.filters.remove(filter);
    }

    /// Returns the client's topic filters for this thing, as subtopics.
    pub(crate) fn filters(&self) -> impl ExactSizeIterator<Item = &str> {
        self.filters.iter().map(|filter| &**filter)
    }

    pub(crate) fn has_filters(&self) -> bool {
        !self.filters.is_empty()
    }

    pub(crate) fn is_subscribed_to(&self, subtopic: &str) -> bool {
        self.filters.iter().any(|filter| topic::matches(filter, subtopic))
    }

    /// Whether any of the client's filters for this thing matches notifications of changes that other writers make.
    pub(crate) fn subscribes_to_changes(&self) -> bool {
        self.filters().any(topic::follows_changes)
    }
}

/// The set of things that have changed since their last notification. A thing is listed once, however often it changed,
/// and things are dequeued round-robin.
#[derive(Default)]
pub(crate) struct ChangedThings {
    noted: Mutex<ChangedThingsState>,
    wake: Notify,
}

#[derive(Default)]
struct ChangedThingsState {
    things: BTreeSet<TwinId>,
    last_taken: Option<TwinId>,
}

impl TwinWatcher for ChangedThings {
    fn changed(&self, thing: &TwinId) {
        self.noted.lock().things.insert(thing.clone());
        self.wake.notify_one();
    }
}

impl ChangedThings {
    pub(crate) fn next(&self) -> Option<TwinId> {
        let mut noted = self.noted.lock();
        let behind = noted.last_taken.take().and_then(|last| {
            noted.things.range::<TwinId, _>((Bound::Excluded(&last), Bound::Unbounded)).next().cloned()
        });
        let thing = behind.or_else(|| noted.things.first().cloned())?;
        noted.things.remove(&thing);
        noted.last_taken = Some(thing.clone());
        Some(thing)
    }

    /// Waits until at least one thing has changed. No wake-up is lost, because `notify_one` stores a permit if nobody
    /// is waiting.
    pub(crate) async fn some(&self) {
        while self.noted.lock().things.is_empty() {
            self.wake.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frequently_changing_thing_does_not_starve_others() {
        let (changes, [a, b]) = (ChangedThings::default(), ["a", "b"].map(|id| TwinId::new(id).unwrap()));
        changes.changed(&b);
        for _ in 0..2 {
            changes.changed(&a);
            changes.some().await;
            assert!(changes.next().is_some());
        }
        assert_eq!(changes.next(), Some(a));
        assert_eq!(changes.next(), None);
    }
}
