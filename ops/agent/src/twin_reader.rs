//! Reads of the local twins. They need no outbox, so they work while a long backlog is still being loaded.

use std::sync::Arc;

use parking_lot::Mutex;
use twin_gateway::TwinId;

use crate::subscriptions::{Subscriber, Subscriptions, TwinPatterns};
use crate::twins::{LocalTwins, Object};

#[derive(Clone)]
pub(crate) struct TwinReader {
    /// The id of the box's own twin.
    pub(crate) own_id: TwinId,
    pub(crate) twins: Arc<Mutex<LocalTwins>>,
    pub(crate) subscriptions: Arc<Subscriptions>,
}

impl TwinReader {
    /// Creates a reader over the stored twins, with their pending edits applied, and adds the box's own twin.
    pub(crate) fn new(own_id: TwinId, mut twins: LocalTwins) -> Self {
        twins.served(&own_id);
        for (id, twin) in &mut twins.by_id {
            twin.refresh();
            twins.pending.count(id, twin.store.queue.pending());
            if twin.store.queue.next().is_some() {
                twins.pending.offer(id);
            }
        }
        Self { own_id, twins: Arc::new(Mutex::new(twins)), subscriptions: Arc::default() }
    }

    /// Subscribes to `desired`, beginning with the current state of all matching twins.
    pub(crate) fn subscribe(&self, patterns: TwinPatterns, takes_calls: bool) -> Arc<Subscriber> {
        let subscriber = self.subscriptions.add(patterns, takes_calls);
        self.twins.lock().by_id.keys().for_each(|id| subscriber.notify(id));
        subscriber
    }

    /// Returns a twin's `desired` with the local edits applied, and its revision. Returns `None` if the device should
    /// not follow this `desired`.
    pub(crate) fn desired(&self, id: &TwinId) -> Option<(Object, u64)> {
        self.twins.lock().by_id.get(id).and_then(|twin| Some((twin.current_desired()?.clone(), twin.revision())))
    }
}
