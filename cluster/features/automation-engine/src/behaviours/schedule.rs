//! The addressees that have mail, in the order in which they are served. Scheduling is fair between sites: the site
//! that has used the least time is next.
//!
//! **Invariant:** an addressee is in at most one [`Claim`] at a time, which keeps its mail in order.

use std::collections::{BTreeSet, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use foldhash::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use twin_core::ids::SiteId;

use crate::limits::{RETRY_PAUSE, ROUND_TIME_MAX};

/// The time that a site is charged for each claimed addressee, so that sites take turns even if their work is not
/// timed.
const CLAIM_COST: Duration = Duration::from_micros(1);

/// When to serve an addressee again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// Before the claim's other addressees, because this addressee was not served.
    First,
    /// After the addressees that are already waiting.
    Again,
    /// After a pause, even if more mail arrives.
    After(Duration),
    /// When more mail arrives.
    Idle,
}

pub(super) struct Schedule<K> {
    state: Mutex<State<K>>,
    changed: Notify,
}

struct State<K> {
    /// Each addressee that is ready, claimed or paused, with whether mail has arrived since it was last claimed.
    known: HashMap<(SiteId, K), bool>,
    /// The sites in `ready`, ordered by the time that they have used.
    sites: BTreeSet<(Duration, SiteId)>,
    used: HashMap<SiteId, Duration>,
    /// The time that the first site of the latest claim had used. When a site becomes ready, its used time is raised to
    /// at least this value, so that it accumulates no credit while idle.
    floor: Duration,
    ready: HashMap<SiteId, VecDeque<K>>,
    paused: BTreeSet<(Instant, SiteId, K)>,
}

/// A claimed addressee.
pub(super) struct ClaimEntry<K> {
    pub(super) site: SiteId,
    pub(super) addressee: K,
    /// When to serve the addressee again.
    pub(super) next: Next,
}

/// A set of addressees that one task serves exclusively. Dropping the claim returns them to the schedule, by default
/// with a pause before they are ready again.
pub(super) struct Claim<'a, K: Clone + Ord + Hash> {
    schedule: &'a Schedule<K>,
    pub(super) entries: Vec<ClaimEntry<K>>,
}

impl<K> Default for Schedule<K> {
    fn default() -> Self {
        let state = State {
            known: HashMap::default(),
            sites: BTreeSet::new(),
            used: HashMap::default(),
            floor: Duration::ZERO,
            ready: HashMap::default(),
            paused: BTreeSet::new(),
        };
        Self { state: Mutex::new(state), changed: Notify::new() }
    }
}

impl<K: Clone + Ord + Hash> Schedule<K> {
    /// Schedules addressees that have new mail. The mail's rows must be applied, or submitted to the committer.
    pub(super) fn note(&self, addressees: Vec<(SiteId, K)>) {
        if addressees.is_empty() {
            return;
        }
        let mut state = self.state.lock();
        for (site, addressee) in addressees {
            if state.known.insert((site.clone(), addressee.clone()), true).is_none() {
                state.push(site, addressee);
            }
        }
        self.changed.notify_one();
    }

    /// Waits until an addressee is ready, and claims up to `limit` addressees.
    pub(super) async fn claim(&self, limit: usize) -> Claim<'_, K> {
        loop {
            let (entries, is_more, resume_at) = {
                let mut state = self.state.lock();
                let entries = state.take(limit, Instant::now());
                (entries, !state.known.is_empty(), state.paused.first().map(|(at, ..)| *at))
            };
            if !entries.is_empty() {
                // Wake another task to claim the rest, or to run the timer of the paused addressees.
                if is_more {
                    self.changed.notify_one();
                }
                return Claim { schedule: self, entries };
            }
            tokio::select! {
                () = self.changed.notified() => {}
                () = sleep_until(resume_at.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600))) => {}
            }
        }
    }
}

impl<K: Clone + Ord + Hash> State<K> {
    fn push(&mut self, site: SiteId, addressee: K) {
        let ready = self.ready.entry(site.clone()).or_default();
        if ready.is_empty() {
            let used = self.used.entry(site.clone()).or_default();
            *used = self.floor.max(*used);
            self.sites.insert((*used, site));
        }
        ready.push_back(addressee);
    }

    fn charge(&mut self, site: &SiteId, cost: Duration) {
        let used = self.used.entry(site.clone()).or_default();
        if self.sites.remove(&(*used, site.clone())) {
            self.sites.insert((*used + cost, site.clone()));
        }
        *used += cost;
    }

    fn take(&mut self, limit: usize, now: Instant) -> Vec<ClaimEntry<K>> {
        while self.paused.first().is_some_and(|(at, ..)| *at <= now)
            && let Some((_, site, addressee)) = self.paused.pop_first()
        {
            self.push(site, addressee);
        }

        let mut entries = Vec::new();
        self.floor = self.sites.first().map_or(self.floor, |(used, _)| *used);
        // Skip sites whose used time exceeds `floor` by more than a round's maximum duration. Otherwise every round
        // would include a turn of their slow code.
        while entries.len() < limit
            && let Some((used, site)) =
                self.sites.first().filter(|(used, _)| *used <= self.floor + ROUND_TIME_MAX).cloned()
        {
            let ready = self.ready.entry(site.clone()).or_default();
            let addressee = ready.pop_front();
            if ready.is_empty() {
                self.ready.remove(&site);
                self.sites.remove(&(used, site.clone()));
            }
            let Some(addressee) = addressee else { continue };
            self.charge(&site, CLAIM_COST);
            self.known.insert((site.clone(), addressee.clone()), false);
            entries.push(ClaimEntry { site, addressee, next: Next::After(RETRY_PAUSE) });
        }
        entries
    }
}

impl<K: Clone + Ord + Hash> Claim<'_, K> {
    /// Adds `cost` to the time used by the site of the claim's entry at index `at`.
    pub(super) fn charge(&self, at: usize, cost: Duration) {
        self.schedule.state.lock().charge(&self.entries[at].site, cost);
    }
}

impl<K: Clone + Ord + Hash> Drop for Claim<'_, K> {
    fn drop(&mut self) {
        self.entries.sort_by_key(|entry| entry.next != Next::First);
        let mut state = self.schedule.state.lock();
        for ClaimEntry { site, addressee, next } in self.entries.drain(..) {
            let key = (site, addressee);
            match next {
                Next::After(pause) => {
                    state.paused.insert((Instant::now() + pause, key.0, key.1));
                }
                Next::Idle if state.known.get(&key) != Some(&true) => {
                    state.known.remove(&key);
                }
                _ => state.push(key.0, key.1),
            }
        }
        self.schedule.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Claims up to three addressees, and releases each with the result of `next`. Returns the claimed addressees.
    async fn serve(schedule: &Schedule<u8>, next: impl Fn(u8) -> Next) -> Vec<u8> {
        let mut claim = schedule.claim(3).await;
        for entry in &mut claim.entries {
            entry.next = next(entry.addressee);
        }
        claim.entries.iter().map(|entry| entry.addressee).collect()
    }

    #[tokio::test]
    async fn sites_take_turns_and_paused_twins_are_skipped() {
        let (schedule, site) = (Schedule::default(), |name: &str| SiteId::new(name).unwrap());
        schedule.note(vec![(site("a"), 1_u8), (site("a"), 2), (site("a"), 3), (site("a"), 1), (site("b"), 9)]);
        let next = |twin| if twin == 1 { Next::After(Duration::from_secs(3600)) } else { Next::Idle };
        assert_eq!(serve(&schedule, next).await, [1, 9, 2]);
        schedule.note(vec![(site("a"), 1), (site("a"), 4)]);
        assert_eq!(serve(&schedule, |twin| if twin == 3 { Next::Again } else { Next::First }).await, [3, 4]);

        let mut claim = schedule.claim(1).await;
        schedule.note(vec![(site("a"), 4)]);
        assert_eq!(serve(&schedule, |_| Next::Idle).await, [3], "a claimed twin is not served twice");
        claim.entries[0].next = Next::Idle;
        drop(claim);
        assert_eq!(serve(&schedule, |_| Next::Idle).await, [4], "mail that arrived during the claim is served");
    }

    /// Serves rounds as a worker does. Each site's name is the cost of its turns in milliseconds. Returns the site of
    /// each turn served.
    async fn run_rounds(schedule: &Schedule<u32>, rounds: usize) -> Vec<u64> {
        let mut served = Vec::new();
        for _ in 0..rounds {
            let mut claim = schedule.claim(128).await;
            let mut round = Duration::ZERO;
            for at in 0..claim.entries.len() {
                claim.entries[at].next = Next::First;
                if round < ROUND_TIME_MAX {
                    let cost_ms = claim.entries[at].site.as_str().parse().unwrap();
                    claim.charge(at, Duration::from_millis(cost_ms));
                    claim.entries[at].next = Next::Idle;
                    round += Duration::from_millis(cost_ms);
                    served.push(cost_ms);
                }
            }
        }
        served
    }

    #[tokio::test]
    async fn sites_get_equal_time_whatever_their_turns_cost() {
        let schedule = Schedule::default();
        let note = |site: &str, twins: u32| {
            schedule.note((0..twins).map(|twin| (SiteId::new(site).unwrap(), twin)).collect());
        };
        note("90", 1000);
        run_rounds(&schedule, 50).await;
        note("2", 1);
        assert_eq!(run_rounds(&schedule, 1).await, [2], "an idle site is next");

        note("1", 10_000);
        note("40", 1000);
        let served = run_rounds(&schedule, 100).await;
        let used_ms = [1, 40, 90].map(|site| served.iter().filter(|cost_ms| **cost_ms == site).sum::<u64>());
        assert!(used_ms.iter().all(|ms| *ms > 900 && ms.abs_diff(used_ms[0]) <= 2 * 90), "{used_ms:?}");
    }
}
