//! Contents that a change sends to a site before any twin names them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use twin_core::content::ContentId;
use twin_core::ids::{ChangeId, SiteId};
use twin_core::refusal::Refusal;

use crate::feature::ContentDelivery;
use crate::limits::{PREFETCH_CHANGES_MAX, PREFETCH_CONTENTS_MAX, PREFETCH_LEASE, SETTLE_AFTER};

/// How many of a site's gateways have a change's contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PrefetchProgress {
    /// The number of connected gateways that have a cache.
    pub gateways: u32,
    /// The number of these gateways that have all contents.
    pub complete: u32,
    /// `false` while gateways may still be reconnecting, because the cell's leader is new or the site has just moved to
    /// this cell.
    pub is_settled: bool,
}

impl PrefetchProgress {
    /// Returns true if the gateways have had time to reconnect, and all connected gateways have all contents.
    pub fn is_complete(self) -> bool {
        self.is_settled && self.complete == self.gateways
    }
}

/// Tracks how long a site's gateways have been able to connect to this cell.
#[derive(Default)]
pub(crate) struct Settling {
    since: Duration,
    epoch: Option<u64>,
}

impl Settling {
    pub(crate) fn new(since: Duration) -> Self {
        Self { since, epoch: None }
    }

    /// Returns true if the gateways have had time to connect. A new site epoch restarts the timer, since the site may
    /// have moved to another cell and back.
    fn is_settled(&mut self, epoch: Option<u64>, now: Duration) -> bool {
        if std::mem::replace(&mut self.epoch, epoch).is_some_and(|known| Some(known) != epoch) {
            self.since = now;
        }
        now.saturating_sub(self.since) >= SETTLE_AFTER
    }
}

/// The prefetches of one site.
#[derive(Default)]
pub(crate) struct Prefetches(BTreeMap<ChangeId, Prefetch>);

struct Prefetch {
    fetch: BTreeSet<ContentId>,
    pin: BTreeSet<ContentId>,
    repeated_at: Duration,
}

impl Prefetches {
    fn set(&mut self, change: &ChangeId, prefetch: Prefetch) {
        self.0.remove(change);
        let oldest = self.0.iter().min_by_key(|(_, known)| known.repeated_at).map(|(oldest, _)| oldest.clone());
        if let Some(oldest) = oldest.filter(|_| self.0.len() >= PREFETCH_CHANGES_MAX) {
            self.0.remove(&oldest);
        }
        self.0.insert(change.clone(), prefetch);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, prefetch| now.saturating_sub(prefetch.repeated_at) < PREFETCH_LEASE);
    }

    /// Returns true if a change prefetches this content at the site, which permits the site to read it.
    pub(crate) fn permits(&self, content: ContentId) -> bool {
        self.0.values().any(|prefetch| prefetch.fetch.contains(&content))
    }

    /// Returns the contents to fetch, and the contents to pin. If there are too many, the contents of changes with
    /// higher ids are left out until other changes end.
    pub(crate) fn lists(&self) -> (Vec<ContentId>, Vec<ContentId>) {
        let mut fetch = Vec::new();
        let mut pin = Vec::new();
        for prefetch in self.0.values() {
            for (list, contents) in [(&mut fetch, &prefetch.fetch), (&mut pin, &prefetch.pin)] {
                for content in contents {
                    if list.len() < PREFETCH_CONTENTS_MAX && !list.contains(content) {
                        list.push(*content);
                    }
                }
            }
        }
        (fetch, pin)
    }
}

impl ContentDelivery {
    /// Tells a site's gateways to fetch and keep the contents in `fetch`, and to keep any contents in `pin` that they
    /// already have. Replaces the change's earlier call.
    ///
    /// Nothing is stored: the caller repeats the call while the change is open, at least every [`PREFETCH_LEASE`].
    pub fn prefetch(
        &self,
        site: &SiteId,
        change: &ChangeId,
        fetch: &BTreeSet<ContentId>,
        pin: &BTreeSet<ContentId>,
    ) -> Result<(), Refusal> {
        if fetch.len().max(pin.len()) > PREFETCH_CONTENTS_MAX {
            let message = format!(
                "a bulk change can download in advance (prefetch) at most {PREFETCH_CONTENTS_MAX} content files per site"
            );
            return Err(Refusal::Invalid { message });
        }
        self.cell.lead()?;
        self.cell.check_site(site)?;
        let prefetch = Prefetch { fetch: fetch.clone(), pin: pin.clone(), repeated_at: self.now() };
        self.site(site).table.lock().prefetches.set(change, prefetch);
        Ok(())
    }

    /// Ends a change's prefetch at all sites of the cell.
    pub fn end_prefetch(&self, change: &ChangeId) {
        for site in self.state.sites.lock().values() {
            site.table.lock().prefetches.0.remove(change);
        }
    }

    /// Counts the gateways that have all contents of a change's [prefetch](Self::prefetch).
    pub fn prefetch_progress(&self, site: &SiteId, change: &ChangeId) -> Result<PrefetchProgress, Refusal> {
        self.cell.lead()?;
        self.cell.check_site(site)?;
        let epoch = self.cell.site_epoch(site)?;
        let site = self.site(site);
        let now = self.now();
        let is_leader_settled = now.saturating_sub(*self.state.leading_since.lock()) >= SETTLE_AFTER;
        let mut table = site.table.lock();
        table.arbiter.forget_silent(now);
        let is_settled = table.settling.is_settled(epoch, now) && is_leader_settled;
        let mut progress = PrefetchProgress { is_settled, ..PrefetchProgress::default() };
        for (_, report) in table.arbiter.reports() {
            let has_all =
                |prefetch: &Prefetch| prefetch.fetch.iter().all(|content| report.prefetched.contains(content));
            progress.gateways += 1;
            progress.complete += u32::from(table.prefetches.0.get(change).is_some_and(has_all));
        }
        Ok(progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_unsettled_after_each_move() {
        let arrived = SETTLE_AFTER * 100;
        let mut settling = Settling::new(arrived);
        assert!(!settling.is_settled(Some(2), arrived));
        assert!(settling.is_settled(Some(2), arrived + SETTLE_AFTER));
        assert!(!settling.is_settled(Some(4), arrived * 2));
        assert!(settling.is_settled(Some(4), arrived * 2 + SETTLE_AFTER));
    }

    #[test]
    fn prefetches_are_bounded_and_lapse_unless_repeated() {
        let mut prefetches = Prefetches::default();
        let content = |number: usize| ContentId::new([number as u8; 32]);
        for number in 0..=PREFETCH_CHANGES_MAX {
            let (fetch, pin) = (BTreeSet::from([content(number)]), BTreeSet::from([content(99)]));
            let change = ChangeId::new(&format!("fw-{number}")).unwrap();
            prefetches.set(&change, Prefetch { fetch, pin, repeated_at: Duration::from_secs(number as u64) });
        }
        assert_eq!([0, 1, 99].map(|number| prefetches.permits(content(number))), [false, true, false]);
        assert_eq!(prefetches.lists().1, [content(99)]);
        prefetches.expire(PREFETCH_LEASE + Duration::from_secs(15));
        assert_eq!(prefetches.lists().0, [content(16)]);
    }
}
