//! The sites that are sealed in this cell. A sealed site is moving to another cell, or has moved and its rows are not
//! deleted yet.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use crate::limits::{MOVE_SLOW_AFTER, RETRY_MOVE_MS, RETRY_SLOW_MOVE_MS};

/// The leader's in-memory set of sealed sites. Checked in each turn of a grain, which costs one atomic load if the set
/// is empty.
#[derive(Debug, Default)]
pub(crate) struct SealedSites {
    is_any: AtomicBool,
    /// The sealed sites, each with the time at which this leader first saw the seal.
    sites: RwLock<HashMap<SiteId, Instant>>,
    /// For each site that is moving to this cell: the number of its latest move, and when this cell first refused a
    /// request because of that move.
    arrivals: Mutex<HashMap<SiteId, (u64, Instant)>>,
}

impl SealedSites {
    /// Replaces the set with the committed seals.
    pub(super) fn load(&self, sealed: HashSet<SiteId>) {
        let mut sites = self.sites.write();
        self.is_any.store(!sealed.is_empty(), Ordering::SeqCst);
        *sites = sealed.into_iter().map(|site| (site, Instant::now())).collect();
    }

    /// Seals a site, so that no new work begins in it.
    pub(crate) fn insert(&self, site: &SiteId) {
        let mut sites = self.sites.write();
        sites.entry(site.clone()).or_insert_with(Instant::now);
        self.is_any.store(true, Ordering::SeqCst);
    }

    pub(crate) fn remove(&self, site: &SiteId) {
        let mut sites = self.sites.write();
        sites.remove(site);
        self.is_any.store(!sites.is_empty(), Ordering::SeqCst);
    }

    /// Returns a retryable refusal if the site is sealed.
    pub(crate) fn check(&self, site: &SiteId) -> Result<(), Refusal> {
        let sealed = self.is_any.load(Ordering::SeqCst).then(|| self.sites.read().get(site).copied());
        sealed.flatten().map_or(Ok(()), |since| Err(closed_since(site, since)))
    }

    /// The refusal for a site that the move `number` has assigned to this cell, but that the cell has not opened yet.
    pub(super) fn not_opened(&self, site: &SiteId, number: u64) -> Refusal {
        let mut arrivals = self.arrivals.lock();
        let known = arrivals.get(site).filter(|(known, _)| *known == number);
        let since = known.map_or_else(Instant::now, |(_, since)| *since);
        arrivals.insert(site.clone(), (number, since));
        closed_since(site, since)
    }
}

/// The refusal for a site that has been unavailable since `since` because of a move. The site stays unavailable however
/// long the move takes, because only the registry knows whether the other cell owns it by now.
fn closed_since(site: &SiteId, since: Instant) -> Refusal {
    if since.elapsed() < MOVE_SLOW_AFTER {
        return moves(site);
    }
    let message = format!(
        "site {site} has been moving to another cell (Raft group) for {} s, and nothing was changed. A move needs a majority in both cells and in cell \
         `first`: run `twinctl doctor`. Reads work with ?consistency=stale",
        since.elapsed().as_secs()
    );
    Refusal::Unavailable { message, retry_after_ms: RETRY_SLOW_MOVE_MS }
}

/// The refusal while a site is between two cells. Gateways of all releases wait and retry.
pub(crate) fn moves(site: &SiteId) -> Refusal {
    Refusal::Busy { what: format!("site {site} is moving to another cell (Raft group)"), retry_after_ms: RETRY_MOVE_MS }
}

/// Removes the name of a twin's site from a retryable refusal, since the caller may be another site's gateway or token.
pub(super) fn without_site_name(mut refusal: Refusal, site: &SiteId) -> Refusal {
    if let Refusal::Busy { what: text, .. } | Refusal::Unavailable { message: text, .. } = &mut refusal {
        *text = text.replace(&format!("site {site}"), "the twin's site");
    }
    refusal
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refusal_during_a_slow_site_move_has_an_explanation_and_a_longer_retry_time() {
        let (sealed, site) = (SealedSites::default(), SiteId::default_site());
        sealed.insert(&site);
        let retries =
            |number| [sealed.check(&site).unwrap_err(), sealed.not_opened(&site, number)].map(|no| no.retry_after());
        let [quick, slow] = [RETRY_MOVE_MS, RETRY_SLOW_MOVE_MS].map(|ms| Some(Duration::from_millis(ms)));
        assert_eq!(retries(1), [quick, quick]);
        tokio::time::advance(MOVE_SLOW_AFTER).await;
        assert_eq!(retries(1), [slow, slow]);
        assert_eq!(retries(2), [slow, quick], "the next move begins anew");
        assert!(sealed.check(&site).unwrap_err().to_string().contains("majority"));
    }
}
