//! Tracks which contents are cached, wanted or evictable. No I/O; time is passed in.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tokio::time::Instant;
use twin_core::content::ContentId;
use twin_core::ids::TwinId;
use twin_transports::frames::content::ContentClaim;

use crate::error::ContentError;
use crate::limits::{
    CONTENTS_MAX, ORDER_SAVES, REQUEST_LASTS, REQUESTS_MAX, RETRY_DENIED, RETRY_FAILED, TRANSFERS_MAX,
};
use crate::ranking::Ranking;
use crate::stored::{StoredContent, charge};

/// The cache's in-memory bookkeeping.
///
/// **Invariant:** each change of a content's state is followed by [`Self::rank`], so that no operation has to scan all
/// contents. The only exception is a change of a file's length, which [`Self::review`] detects later.
#[derive(Default)]
pub(crate) struct CacheState {
    stored: HashMap<ContentId, Cached>,
    uses: u64,
    by_twin: HashMap<TwinId, BTreeSet<ContentId>>,
    named: HashMap<ContentId, BTreeSet<TwinId>>,
    /// The contents that readers are waiting for, each with the time at which its request expires.
    requested: HashMap<ContentId, Instant>,
    prefetch: Vec<ContentId>,
    pinned: Vec<ContentId>,
    /// Each content's latest failure, and the time of the next attempt.
    failures: HashMap<ContentId, (ContentError, Instant)>,
    /// The wanted contents that are not stored yet. Contents that have not failed come first, then the others by their
    /// next retry time.
    to_admit: Ranking<(Option<Instant>, Urgency)>,
    /// The wanted contents that are partly stored, ordered by urgency and then by fewest missing bytes.
    to_transfer: Ranking<(Urgency, u64)>,
    /// The wanted contents whose latest failure is not transient, and so needs an operator's action.
    blocked: Ranking<Urgency>,
    /// The eviction candidates: stored contents that no twin references, least recently used first. Wanted or pinned
    /// contents come last.
    to_evict: Ranking<(bool, u64)>,
    /// Total bytes that the `stored` contents count against the size limit. `missing_bytes` is the total number of
    /// their bytes that are not downloaded yet.
    charged_bytes: u64,
    missing_bytes: u64,
    /// Number of admissions since the LRU order was last saved.
    unsaved_admissions: usize,
}

struct Cached {
    /// The content's files. A reference count above one means that the content is open, and must not be evicted.
    content: Arc<StoredContent>,
    /// The value of the `uses` counter at the content's latest access, for LRU ordering.
    used: u64,
    /// The content's missing bytes when it was last ranked.
    missing_bytes: u64,
}

/// Why a content is wanted. The variants are ordered from most to least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Named,
    Requested,
    Prefetch,
}

/// A wanted content that is not complete yet.
pub(crate) struct Wanted {
    pub(crate) claim: ContentClaim,
    pub(crate) urgency: Urgency,
    /// The content's files; `None` if the content is not admitted yet.
    pub(crate) stored: Option<Arc<StoredContent>>,
    pub(crate) failure: Option<(ContentError, Instant)>,
}

impl Wanted {
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.failure.as_ref().is_none_or(|(_, retry_at)| now >= *retry_at)
    }
}

impl CacheState {
    /// Replaces the set of contents that a twin references. Returns whether any content was added.
    pub(crate) fn name(&mut self, twin: &TwinId, contents: BTreeSet<ContentId>) -> bool {
        let before = self.by_twin.remove(twin).unwrap_or_default();
        for content in before.difference(&contents) {
            if self.named.get_mut(content).is_some_and(|twins| twins.remove(twin) && twins.is_empty()) {
                self.named.remove(content);
                self.open(*content);
                self.rank(*content);
            }
        }
        for content in contents.difference(&before) {
            self.named.entry(*content).or_default().insert(twin.clone());
            self.failures.remove(content);
            self.rank(*content);
        }
        let has_new = !contents.is_subset(&before);
        if !contents.is_empty() {
            self.by_twin.insert(twin.clone(), contents);
        }
        has_new
    }

    pub(crate) fn set_prefetch(&mut self, prefetch: Vec<ContentId>, pinned: Vec<ContentId>) {
        if (&self.prefetch, &self.pinned) != (&prefetch, &pinned) {
            let affected = [&self.prefetch[..], &self.pinned, &prefetch, &pinned].concat();
            self.prefetch = prefetch;
            self.pinned = pinned;
            for id in affected {
                self.rank(id);
            }
        }
    }

    /// Returns the contents on the prefetch list that are completely cached.
    pub(crate) fn prefetched(&self) -> Vec<ContentId> {
        let is_complete =
            |id: &ContentId| self.stored.get(id).is_some_and(|cached| cached.content.missing_bytes() == 0);
        self.prefetch.iter().copied().filter(is_complete).collect()
    }

    /// Adds a newly admitted or loaded content, which must not be in the cache already.
    pub(crate) fn insert(&mut self, stored: StoredContent) {
        let id = stored.id;
        self.uses += 1;
        self.unsaved_admissions += 1;
        self.charged_bytes += charge(stored.size_bytes());
        self.failures.remove(&id);
        self.stored.insert(id, Cached { content: Arc::new(stored), used: self.uses, missing_bytes: 0 });
        self.rank(id);
    }

    /// Returns a cached content, and marks it as recently used.
    pub(crate) fn open(&mut self, id: ContentId) -> Option<Arc<StoredContent>> {
        let cached = self.stored.get_mut(&id)?;
        self.uses += 1;
        cached.used = self.uses;
        let content = Arc::clone(&cached.content);
        self.rank(id);
        Some(content)
    }

    /// Marks a content as wanted for a reader. Fails if the content has just failed with a non-transient error, or if
    /// the request would exceed `REQUESTS_MAX`.
    pub(crate) fn request(&mut self, id: ContentId, now: Instant) -> Result<(), ContentError> {
        if let Some((error, _)) =
            self.failures.get(&id).filter(|(error, retry_at)| now < *retry_at && !error.is_transient())
        {
            return Err(error.clone());
        }
        if self.named.contains_key(&id) {
            return Ok(());
        }
        if self.requested.len() >= REQUESTS_MAX && !self.requested.contains_key(&id) {
            return Err(ContentError::Unavailable(format!(
                "the limit of {REQUESTS_MAX} requested downloads is reached; retry later"
            )));
        }
        self.requested.insert(id, now + REQUEST_LASTS);
        self.rank(id);
        Ok(())
    }

    pub(crate) fn fail(&mut self, id: ContentId, error: ContentError, now: Instant) {
        let delay = if error.is_transient() { RETRY_FAILED } else { RETRY_DENIED };
        if !error.is_transient() {
            self.requested.remove(&id);
        }
        self.failures.insert(id, (error, now + delay));
        self.rank(id);
    }

    pub(crate) fn claim(&self, content: ContentId) -> ContentClaim {
        ContentClaim { content, twin: self.named.get(&content).and_then(|twins| twins.first().cloned()) }
    }

    fn urgency(&self, id: ContentId) -> Option<Urgency> {
        let named = self.named.contains_key(&id).then_some(Urgency::Named);
        let requested = self.requested.contains_key(&id).then_some(Urgency::Requested);
        named.or(requested).or(self.prefetch.contains(&id).then_some(Urgency::Prefetch))
    }

    /// Updates a content's position in each ranking.
    pub(crate) fn rank(&mut self, id: ContentId) {
        let stored = self.stored.get_mut(&id).map(|cached| {
            let before = std::mem::replace(&mut cached.missing_bytes, cached.content.missing_bytes());
            self.missing_bytes = self.missing_bytes + cached.missing_bytes - before;
            (cached.missing_bytes, cached.used)
        });
        let (missing_bytes, used) = stored.unzip();
        if missing_bytes == Some(0) {
            self.requested.remove(&id);
        }
        let urgency = self.urgency(id);
        let wanted = urgency.filter(|_| missing_bytes != Some(0));
        let (error, retry_at) = self.failures.get(&id).map(|(error, retry_at)| (error, *retry_at)).unzip();
        self.to_admit.set(id, wanted.filter(|_| stored.is_none()).map(|urgency| (retry_at, urgency)));
        self.to_transfer.set(id, wanted.zip(missing_bytes));
        self.blocked.set(id, wanted.filter(|_| error.is_some_and(|error| !error.is_transient())));
        let used = used.filter(|_| urgency != Some(Urgency::Named));
        self.to_evict.set(id, used.map(|used| (urgency.is_some() || self.pinned.contains(&id), used)));
    }

    /// Removes expired requests and failures, and re-ranks files that have grown or were found damaged. Scans all
    /// contents.
    pub(crate) fn review(&mut self, now: Instant) {
        let mut changed: Vec<ContentId> =
            self.requested.extract_if(|_, until| now >= *until).map(|(id, _)| id).collect();
        let resized = self.stored.iter().filter(|(_, cached)| cached.missing_bytes != cached.content.missing_bytes());
        changed.extend(resized.map(|(id, _)| *id));
        for id in changed {
            self.rank(id);
        }
        self.failures.retain(|id, (_, retry_at)| {
            now < *retry_at || self.to_admit.contains(*id) || self.to_transfer.contains(*id)
        });
    }

    fn wanted(&self, id: ContentId, urgency: Urgency) -> Wanted {
        let stored = self.stored.get(&id).map(|cached| Arc::clone(&cached.content));
        Wanted { claim: self.claim(id), urgency, stored, failure: self.failures.get(&id).cloned() }
    }

    /// Returns the next content to admit: the most urgent one that has not failed, or else the one whose retry is
    /// longest overdue.
    pub(crate) fn next_admission(&self, now: Instant) -> Option<Wanted> {
        let ((_, urgency), id) = self.to_admit.iter().next()?;
        Some(self.wanted(id, urgency)).filter(|wanted| wanted.is_due(now))
    }

    /// Returns whether any wanted content is partly stored.
    pub(crate) fn has_transfers(&self) -> bool {
        self.to_transfer.iter().next().is_some()
    }

    /// The contents to transfer now, ordered by urgency and then by fewest missing bytes.
    pub(crate) fn next_transfers(&mut self, now: Instant) -> Vec<Wanted> {
        self.rank_growing();
        let wanted = self.to_transfer.iter().map(|((urgency, _), id)| self.wanted(id, urgency));
        wanted.filter(|wanted| wanted.is_due(now)).take(TRANSFERS_MAX).collect()
    }

    /// Returns the contents that are blocked by a failure that needs an operator's action, most urgent first.
    pub(crate) fn blocked(&self, now: Instant) -> impl Iterator<Item = Wanted> {
        let wanted = self.blocked.iter().map(|(urgency, id)| self.wanted(id, urgency));
        wanted.filter(move |wanted| wanted.stored.is_none() || !wanted.is_due(now))
    }

    /// Re-ranks the contents whose transfers may be running.
    fn rank_growing(&mut self) {
        let first: Vec<ContentId> = self.to_transfer.iter().take(TRANSFERS_MAX).map(|(_, id)| id).collect();
        for id in first {
            self.rank(id);
        }
    }

    /// Returns the cached contents, least recently used first, if enough contents were admitted since the order was
    /// last saved to justify saving it again.
    pub(crate) fn order_to_save(&mut self) -> Option<Vec<ContentId>> {
        if self.unsaved_admissions * ORDER_SAVES < self.stored.len() {
            return None;
        }
        self.unsaved_admissions = 0;
        let mut order: Vec<(u64, ContentId)> = self.stored.iter().map(|(id, cached)| (cached.used, *id)).collect();
        order.sort_unstable();
        Some(order.into_iter().map(|(_, id)| id).collect())
    }

    /// Evicts contents until `needed_bytes` fit both under the cache's size limit and into the free `disk_bytes`;
    /// evicts nothing if that is impossible. Returns the contents whose files must be deleted. Contents that are open
    /// or referenced by a twin are never evicted. Wanted or pinned contents are evicted only to make room for a content
    /// that a twin references.
    pub(crate) fn make_room(
        &mut self,
        needed_bytes: u64,
        urgency: Urgency,
        cap_bytes: u64,
        disk_bytes: i128,
    ) -> Result<Vec<ContentId>, ContentError> {
        self.rank_growing();
        let under_cap = i128::from(cap_bytes) - i128::from(self.charged_bytes);
        let mut free = under_cap.min(disk_bytes - i128::from(self.missing_bytes));

        let allowed = self.to_evict.iter().take_while(|((is_kept, _), _)| urgency == Urgency::Named || !is_kept);
        let mut candidates = allowed.map(|(_, id)| id).filter(|id| Arc::strong_count(&self.stored[id].content) == 1);
        let mut evicted = Vec::new();
        while free < i128::from(needed_bytes) || self.stored.len() - evicted.len() >= CONTENTS_MAX {
            let Some(id) = candidates.next() else {
                let is_short = free < i128::from(needed_bytes);
                return Err(ContentError::NoRoom {
                    needed_bytes,
                    free_bytes: if is_short { free.max(0) as u64 } else { 0 },
                });
            };
            free += i128::from(charge(self.stored[&id].content.size_bytes()));
            evicted.push(id);
        }
        drop(candidates);
        for id in &evicted {
            if let Some(cached) = self.stored.remove(id) {
                self.charged_bytes -= charge(cached.content.size_bytes());
                self.missing_bytes -= cached.missing_bytes;
            }
            self.rank(*id);
        }
        Ok(evicted)
    }
}

#[cfg(test)]
mod tests;
