//! Tracks the twins that a session serves, and the changes of `desired` still to be fetched for them. Plain data: no
//! task, no clock.
//!
//! **No lost wake-up.** A change sets `dirty`, and a fetch clears `dirty` *before* it begins. So a change during the
//! fetch leaves `dirty` set, and the twin is queued again when the fetch ends.
//!
//! **Bounds.** All state is per attached twin, of which there are at most `max`. A change of any other twin is ignored.

use std::collections::{HashMap, VecDeque};

use twin_core::ids::TwinId;
use twin_core::numbers::{Stay, Version};

/// A request for a twin's desired changes since a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DesiredFetch {
    pub(super) twin: TwinId,
    /// The version that the gateway has, or will have once everything sent has arrived.
    pub(super) since: Version,
    ticket: u64,
}

/// The action that a desired change requires of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DesiredAction {
    /// No action, because the session does not serve the twin.
    Nothing,
    /// The change directly follows the last version sent.
    Follows {
        /// The last version sent.
        from: Version,
    },
    /// The missing changes must be fetched, because the change does not follow the last version sent, or because an
    /// attach or a fetch is pending.
    Fetch,
}

#[derive(Debug, Default)]
struct AttachedTwin {
    /// The gateway's `Stay` under which the twin is attached; `None` if the twin is not attached, but an attach is in
    /// progress.
    stay: Option<Stay>,
    /// The number of attaches in progress.
    attaching: u32,
    sent: Version,
    /// The latest version of `desired` that the twin is known to have recorded as delivered.
    recorded: Version,
    dirty: bool,
    /// The ticket of the twin's entry in the fetch queue; an entry with another ticket is stale.
    queued: Option<u64>,
    /// Ticket of the fetch under way; a reply with another ticket is stale.
    fetching: Option<u64>,
    /// Whether the last fetch failed, and will be retried by the next call of `tick`.
    waiting: bool,
}

#[derive(Debug)]
pub(super) struct AttachedTwins {
    entries: HashMap<TwinId, AttachedTwin>,
    queue: VecDeque<(TwinId, u64)>,
    tickets: u64,
    max: usize,
}

/// The session has reached its limit of attached twins.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooManyAttachedTwins;

impl AttachedTwins {
    pub(super) fn new(max: usize) -> Self {
        Self { entries: HashMap::new(), queue: VecDeque::new(), tickets: 0, max }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_attached(&self, twin: &TwinId) -> bool {
        self.entries.get(twin).is_some_and(|entry| entry.stay.is_some())
    }

    /// Whether the twin is attached, and is not known to have recorded the delivery of this version.
    pub(super) fn lacks_delivery(&self, twin: &TwinId, version: Version) -> bool {
        self.entries.get(twin).is_some_and(|entry| entry.stay.is_some() && entry.recorded < version)
    }

    /// Caches the delivered version that the twin has recorded, so that a repeated confirmation from the gateway does
    /// not cause the twin to be loaded.
    pub(super) fn set_recorded(&mut self, twin: &TwinId, version: Version) {
        if let Some(entry) = self.entries.get_mut(twin) {
            entry.recorded = version;
        }
    }

    /// Registers a twin before its attach is submitted, so that a change right after the attach commits is not missed.
    pub(super) fn begin_attach(&mut self, twin: &TwinId) -> Result<(), TooManyAttachedTwins> {
        if self.entries.len() >= self.max && !self.entries.contains_key(twin) {
            return Err(TooManyAttachedTwins);
        }
        let entry = self.entries.entry(twin.clone()).or_default();
        entry.attaching += 1;
        entry.recorded = Version::default();
        Ok(())
    }

    /// Completes a successful attach. `knows` is the gateway's version of `desired`, and `current` is the twin's.
    /// Returns whether a fetch was queued.
    pub(super) fn attached(&mut self, twin: &TwinId, stay: Stay, knows: Version, current: Version) -> bool {
        let Some(entry) = self.entries.get_mut(twin) else { return false };
        entry.attaching = entry.attaching.saturating_sub(1);
        entry.stay = Some(stay);
        entry.sent = knows;
        // A fetch in flight started from the gateway's earlier version, so its reply is now stale.
        entry.dirty |= entry.fetching.take().is_some() || current != knows;
        self.queue_if_due(twin)
    }

    /// Completes a refused attach. Returns whether a fetch was queued.
    pub(super) fn attach_refused(&mut self, twin: &TwinId) -> bool {
        let Some(entry) = self.entries.get_mut(twin) else { return false };
        entry.attaching = entry.attaching.saturating_sub(1);
        if entry.stay.is_none() {
            self.remove_if_idle(twin);
            return false;
        }
        self.queue_if_due(twin)
    }

    /// Records that the gateway no longer serves the twin. Does nothing unless the twin is currently attached under
    /// `stay`.
    pub(super) fn detach(&mut self, twin: &TwinId, stay: Stay) {
        if self.entries.get(twin).is_some_and(|entry| entry.stay == Some(stay)) {
            self.lost(twin);
        }
    }

    /// Notes that the twin is no longer attached through this session.
    pub(super) fn lost(&mut self, twin: &TwinId) {
        if let Some(entry) = self.entries.get_mut(twin) {
            entry.stay = None;
            entry.fetching = None;
            self.remove_if_idle(twin);
        }
    }

    /// Marks the twin's `desired` as changed. Returns whether a fetch was queued.
    pub(super) fn changed(&mut self, twin: &TwinId) -> bool {
        let Some(entry) = self.entries.get_mut(twin) else { return false };
        entry.dirty = true;
        self.queue_if_due(twin)
    }

    /// Decides how to handle a change that incremented the version of `desired` to `version`. Modifies no state: the
    /// caller follows up with [`AttachedTwins::sent`] or [`AttachedTwins::changed`].
    pub(super) fn action_for(&self, twin: &TwinId, version: Version) -> DesiredAction {
        let Some(entry) = self.entries.get(twin) else { return DesiredAction::Nothing };
        let is_quiet = entry.stay.is_some()
            && entry.attaching == 0
            && entry.queued.is_none()
            && entry.fetching.is_none()
            && !entry.dirty
            && !entry.waiting;
        // Version 0 means that the gateway has no copy, so no delta can follow it.
        if is_quiet && entry.sent.get() > 0 && entry.sent.next() == version {
            DesiredAction::Follows { from: entry.sent }
        } else {
            DesiredAction::Fetch
        }
    }

    /// Notes that the delta up to this version was queued for sending.
    pub(super) fn sent(&mut self, twin: &TwinId, version: Version) {
        if let Some(entry) = self.entries.get_mut(twin) {
            entry.sent = version;
        }
    }

    /// Starts the next queued fetch, if any.
    pub(super) fn next_fetch(&mut self) -> Option<DesiredFetch> {
        while let Some((twin, ticket)) = self.queue.pop_front() {
            let Some(entry) = self.entries.get_mut(&twin).filter(|entry| entry.queued == Some(ticket)) else {
                continue;
            };
            entry.queued = None;
            if entry.stay.is_none() {
                continue;
            }
            entry.dirty = false;
            entry.fetching = Some(ticket);
            return Some(DesiredFetch { since: entry.sent, ticket, twin });
        }
        None
    }

    /// Whether the fetch is still current, so that its delta should be sent.
    pub(super) fn wants(&self, fetch: &DesiredFetch) -> bool {
        self.entries.get(&fetch.twin).is_some_and(|entry| entry.fetching == Some(fetch.ticket))
    }

    /// Handles a fetched delta that is too large to send: queues the fetch of a snapshot, unless the delta was itself a
    /// snapshot.
    pub(super) fn unsendable(&mut self, fetch: &DesiredFetch, is_snapshot: bool) {
        let Some(entry) = self.entries.get_mut(&fetch.twin).filter(|entry| entry.fetching == Some(fetch.ticket)) else {
            return;
        };
        entry.fetching = None;
        if !is_snapshot {
            entry.sent = Version::default();
            entry.dirty = true;
        }
        self.queue_if_due(&fetch.twin);
    }

    /// Completes a fetch whose delta leads to version `to`. Returns `false`, and changes nothing, if the fetch is
    /// stale.
    pub(super) fn fetched(&mut self, fetch: &DesiredFetch, to: Version) -> bool {
        let Some(entry) = self.entries.get_mut(&fetch.twin).filter(|entry| entry.fetching == Some(fetch.ticket)) else {
            return false;
        };
        entry.fetching = None;
        entry.sent = to;
        self.queue_if_due(&fetch.twin);
        true
    }

    /// Completes a failed fetch. If `again` is true, the next call of `tick` retries the fetch.
    pub(super) fn failed(&mut self, fetch: &DesiredFetch, again: bool) {
        let Some(entry) = self.entries.get_mut(&fetch.twin).filter(|entry| entry.fetching == Some(fetch.ticket)) else {
            return;
        };
        entry.fetching = None;
        if again {
            entry.dirty = true;
            entry.waiting = true;
        } else {
            self.queue_if_due(&fetch.twin);
        }
    }

    /// Queues the failed fetches for a retry. Returns whether a fetch was queued.
    pub(super) fn tick(&mut self) -> bool {
        let waiting: Vec<TwinId> =
            self.entries.iter().filter(|(_, entry)| entry.waiting).map(|(twin, _)| twin.clone()).collect();
        let mut due = false;
        for twin in waiting {
            if let Some(entry) = self.entries.get_mut(&twin) {
                entry.waiting = false;
            }
            due |= self.queue_if_due(&twin);
        }
        due
    }

    fn queue_if_due(&mut self, twin: &TwinId) -> bool {
        let Some(entry) = self.entries.get_mut(twin) else { return false };
        let due = entry.dirty
            && entry.stay.is_some()
            && entry.attaching == 0
            && entry.queued.is_none()
            && entry.fetching.is_none()
            && !entry.waiting;
        if due {
            self.tickets += 1;
            entry.queued = Some(self.tickets);
            self.queue.push_back((twin.clone(), self.tickets));
            // Twins that were detached while queued leave stale queue entries, which must not pile up.
            if self.queue.len() > 2 * self.entries.len() + 64 {
                let entries = &self.entries;
                self.queue.retain(|(twin, ticket)| entries.get(twin).is_some_and(|e| e.queued == Some(*ticket)));
            }
        }
        due
    }

    fn remove_if_idle(&mut self, twin: &TwinId) {
        if self.entries.get(twin).is_some_and(|entry| entry.attaching == 0 && entry.stay.is_none()) {
            self.entries.remove(twin);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn twin(name: &str) -> TwinId {
        TwinId::new(name).unwrap()
    }

    fn v(version: u64) -> Version {
        Version::new(version)
    }

    fn attached(twins: &mut AttachedTwins, name: &str, knows: u64, current: u64) {
        twins.begin_attach(&twin(name)).unwrap();
        twins.attached(&twin(name), Stay::default(), v(knows), v(current));
    }

    #[test]
    fn a_change_during_a_fetch_leads_to_another_fetch() {
        let mut twins = AttachedTwins::new(4);
        attached(&mut twins, "a", 1, 2);
        let first = twins.next_fetch().unwrap();
        assert_eq!(first.since, v(1));
        assert!(!twins.changed(&twin("a")), "one fetch at a time");
        assert_eq!(twins.next_fetch(), None);
        assert!(twins.fetched(&first, v(2)));
        let second = twins.next_fetch().expect("the change must not be lost");
        assert_eq!(second.since, v(2));
        assert!(twins.fetched(&second, v(3)));
        assert_eq!(twins.next_fetch(), None);
    }

    #[test]
    fn a_change_between_the_commit_of_an_attach_and_its_answer_is_not_lost() {
        let mut twins = AttachedTwins::new(4);
        twins.begin_attach(&twin("a")).unwrap();
        assert!(!twins.changed(&twin("a")));
        assert!(twins.attached(&twin("a"), Stay::default(), v(5), v(5)));
        assert_eq!(twins.next_fetch().unwrap().since, v(5));
    }

    #[test]
    fn an_attach_during_a_fetch_discards_its_reply_and_fetches_again() {
        let mut twins = AttachedTwins::new(4);
        attached(&mut twins, "a", 1, 2);
        let old = twins.next_fetch().unwrap();
        attached(&mut twins, "a", 0, 0);
        assert!(!twins.fetched(&old, v(2)));
        assert_eq!(twins.next_fetch().unwrap().since, v(0));
    }

    #[test]
    fn a_change_is_forwarded_only_if_it_is_the_next_version_and_no_fetch_is_pending() {
        let mut twins = AttachedTwins::new(4);
        assert_eq!(twins.action_for(&twin("a"), v(3)), DesiredAction::Nothing);
        twins.begin_attach(&twin("a")).unwrap();
        assert_eq!(twins.action_for(&twin("a"), v(3)), DesiredAction::Fetch, "not attached yet");
        twins.attached(&twin("a"), Stay::default(), v(2), v(2));
        assert_eq!(twins.action_for(&twin("a"), v(3)), DesiredAction::Follows { from: v(2) });
        twins.sent(&twin("a"), v(3));
        assert_eq!(twins.action_for(&twin("a"), v(3)), DesiredAction::Fetch);
        assert_eq!(twins.action_for(&twin("a"), v(5)), DesiredAction::Fetch, "4 is missing");
        assert!(twins.changed(&twin("a")));
        assert_eq!(twins.action_for(&twin("a"), v(4)), DesiredAction::Fetch, "a fetch is to be made");
        let fetch = twins.next_fetch().unwrap();
        assert_eq!((fetch.since, twins.action_for(&twin("a"), v(4))), (v(3), DesiredAction::Fetch));
        twins.fetched(&fetch, v(5));
        assert_eq!(twins.action_for(&twin("a"), v(6)), DesiredAction::Follows { from: v(5) });
    }

    #[test]
    fn an_oversized_delta_is_refetched_once_as_a_snapshot() {
        let mut twins = AttachedTwins::new(4);
        attached(&mut twins, "a", 3, 9);
        let fetch = twins.next_fetch().unwrap();
        twins.unsendable(&fetch, false);
        let again = twins.next_fetch().unwrap();
        assert_eq!(again.since, v(0));
        twins.unsendable(&again, true);
        assert_eq!(twins.next_fetch(), None);
    }

    #[test]
    fn a_detached_twin_is_forgotten_and_a_failed_fetch_waits_for_the_tick() {
        let mut twins = AttachedTwins::new(1);
        attached(&mut twins, "a", 1, 2);
        assert_eq!(twins.begin_attach(&twin("b")), Err(TooManyAttachedTwins));
        let fetch = twins.next_fetch().unwrap();
        twins.failed(&fetch, true);
        assert!(!twins.changed(&twin("a")));
        assert_eq!(twins.next_fetch(), None);
        assert!(twins.tick());
        let fetch = twins.next_fetch().unwrap();
        twins.detach(&twin("a"), Stay::default());
        assert_eq!(twins.len(), 0);
        assert!(!twins.fetched(&fetch, v(2)));
        assert!(!twins.changed(&twin("a")));
    }

    #[test]
    fn entries_of_detached_twins_do_not_pile_up_in_the_queue() {
        let mut twins = AttachedTwins::new(4);
        for _ in 0..10_000 {
            attached(&mut twins, "a", 1, 2);
            twins.detach(&twin("a"), Stay::default());
        }
        assert!(twins.queue.len() <= 70, "{}", twins.queue.len());
    }
}
