//! Observers' subscriptions to reports. Reports are most of a node's work, so a report without a subscriber emits no
//! event.
//!
//! **Invariant:** the ring records every report of a subscribed twin after the sequence number that
//! [`WantedReports::add`] returns. A subscription lasts while an observer holds it, and for [`RESUMABLE_FOR`] after the
//! last observer leaves.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use twin_core::ids::{SiteId, TwinId};

use crate::limits::{RESUMABLE_FOR, WANTED_REPORTS_NAMED_MAX};

/// The twins whose reports an observer wants. Events other than reports reach every observer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReportSelection {
    /// No twin.
    None,
    /// The reports of one twin.
    Twin(TwinId),
    /// The twins of one site.
    Site(SiteId),
    /// All twins.
    All,
}

/// Keeps a report subscription alive while an observer holds it.
#[derive(Clone, Debug, Default)]
pub(super) struct ReportSubscriptionGuard(Arc<()>);

#[derive(Debug)]
struct ReportSubscription {
    hold: ReportSubscriptionGuard,
    /// The sequence number after which the ring has recorded every subscribed report.
    since: u64,
    /// When a sweep first found that no observer holds this subscription.
    left_at: Option<Duration>,
}

impl ReportSubscription {
    fn new(since: u64) -> Self {
        Self { hold: ReportSubscriptionGuard::default(), since, left_at: None }
    }

    fn lasts(&mut self, now: Duration) -> bool {
        Arc::strong_count(&self.hold.0) > 1 || now.saturating_sub(*self.left_at.get_or_insert(now)) < RESUMABLE_FOR
    }
}

#[derive(Debug, Default)]
struct ReportSubscriptions {
    all: Option<ReportSubscription>,
    sites: HashMap<SiteId, ReportSubscription>,
    twins: HashMap<TwinId, ReportSubscription>,
}

/// The report subscriptions of a cell's observers.
#[derive(Debug, Default)]
pub(super) struct WantedReports {
    subscriptions: RwLock<ReportSubscriptions>,
    /// Whether `subscriptions` includes a subscription to all twins. `has_named` is the equivalent flag for
    /// subscriptions to individual sites or twins. The two flags let most reports skip the lock.
    has_all: AtomicBool,
    has_named: AtomicBool,
}

impl WantedReports {
    /// Whether this twin's reports have a subscriber. `site` is `None` for a twin that does not exist yet.
    pub(super) fn include(&self, twin: &TwinId, site: Option<&SiteId>) -> bool {
        if self.has_all.load(Ordering::Relaxed) {
            return true;
        }
        self.has_named.load(Ordering::Relaxed) && {
            let subscriptions = self.subscriptions.read();
            site.is_none_or(|site| subscriptions.sites.contains_key(site)) || subscriptions.twins.contains_key(twin)
        }
    }

    /// Adds a subscription. Returns its guard, and the sequence number after which the ring has recorded every `wanted`
    /// report. If no existing subscription covers these reports, calls `begin` to get that number.
    pub(super) fn add(&self, wanted: &ReportSelection, begin: impl FnOnce() -> u64) -> (ReportSubscriptionGuard, u64) {
        let mut guard = self.subscriptions.write();
        let subscriptions = &mut *guard;
        let of_all = subscriptions.all.as_ref().map(|subscription| subscription.since);
        let new = || ReportSubscription::new(of_all.unwrap_or_else(begin));
        let has_room = subscriptions.sites.len() + subscriptions.twins.len() < WANTED_REPORTS_NAMED_MAX;
        let subscription = match wanted {
            ReportSelection::None => return (ReportSubscriptionGuard::default(), 0),
            ReportSelection::Site(site) if has_room || subscriptions.sites.contains_key(site) => {
                subscriptions.sites.entry(site.clone()).or_insert_with(new)
            }
            ReportSelection::Twin(twin) if has_room || subscriptions.twins.contains_key(twin) => {
                subscriptions.twins.entry(twin.clone()).or_insert_with(new)
            }
            ReportSelection::Site(_) | ReportSelection::Twin(_) | ReportSelection::All => {
                subscriptions.all.get_or_insert_with(new)
            }
        };
        subscription.left_at = None;
        let added = (subscription.hold.clone(), subscription.since);
        self.publish(subscriptions);
        added
    }

    /// Drops the subscriptions that no observer has held for [`RESUMABLE_FOR`].
    pub(super) fn sweep(&self, now: Duration) {
        let mut subscriptions = self.subscriptions.write();
        subscriptions.all.take_if(|subscription| !subscription.lasts(now));
        subscriptions.sites.retain(|_, subscription| subscription.lasts(now));
        subscriptions.twins.retain(|_, subscription| subscription.lasts(now));
        self.publish(&subscriptions);
    }

    /// Drops all subscriptions, when the ring stops recording or restarts.
    pub(super) fn clear(&self) {
        let mut subscriptions = self.subscriptions.write();
        *subscriptions = ReportSubscriptions::default();
        self.publish(&subscriptions);
    }

    fn publish(&self, subscriptions: &ReportSubscriptions) {
        self.has_all.store(subscriptions.all.is_some(), Ordering::Relaxed);
        self.has_named.store(!subscriptions.sites.is_empty() || !subscriptions.twins.is_empty(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn twin(id: &str) -> TwinId {
        TwinId::new(id).unwrap()
    }

    fn site(id: &str) -> SiteId {
        SiteId::new(id).unwrap()
    }

    #[test]
    fn subscriptions_cover_only_the_selected_sites_and_twins() {
        let wanted = WantedReports::default();
        let includes = |id: &str, of: &str| wanted.include(&twin(id), Some(&site(of)));
        wanted.add(&ReportSelection::None, || unreachable!());
        assert!(!includes("a", "s"));
        wanted.add(&ReportSelection::Site(site("s")), || 1);
        wanted.add(&ReportSelection::Twin(twin("b")), || 2);
        assert_eq!([includes("a", "s"), includes("b", "t"), includes("a", "t")], [true, true, false]);
    }

    #[test]
    fn subscription_outlives_its_last_guard_by_the_resume_timeout() {
        let (wanted, of_site) = (WantedReports::default(), ReportSelection::Site(site("s")));
        let (all, _) = wanted.add(&ReportSelection::All, || 3);
        let (hold, since) = wanted.add(&of_site, || unreachable!());
        assert_eq!(since, 3, "its reports were wanted with all others");
        drop(all);
        for (times, is_wanted) in [(0, true), (1, false)] {
            wanted.sweep(RESUMABLE_FOR * times);
            assert_eq!(wanted.include(&twin("a"), Some(&site("t"))), is_wanted);
        }
        drop(hold);
        wanted.sweep(RESUMABLE_FOR * 2);
        assert_eq!(wanted.add(&of_site, || 9).1, 3);
        wanted.sweep(RESUMABLE_FOR * 3);
        wanted.sweep(RESUMABLE_FOR * 4);
        assert_eq!(wanted.add(&of_site, || 9).1, 9);
    }

    #[test]
    fn too_many_individual_subscriptions_fall_back_to_all_reports() {
        let wanted = WantedReports::default();
        for number in 0..=WANTED_REPORTS_NAMED_MAX {
            assert!(!wanted.include(&twin("other"), Some(&site("s"))));
            wanted.add(&ReportSelection::Twin(twin(&format!("t{number}"))), || 1);
        }
        assert!(wanted.include(&twin("other"), Some(&site("s"))));
        assert_eq!(wanted.subscriptions.read().twins.len(), WANTED_REPORTS_NAMED_MAX);
    }
}
