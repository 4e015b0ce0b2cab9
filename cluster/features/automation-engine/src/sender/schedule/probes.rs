//! Backs off while a receiver has accepted nothing since its last failure. The requests sent in that state are probes.

use std::time::Duration;

use twin_backoff::Backoff;

use crate::limits::{BACKOFF_MAX, BACKOFF_MIN, PROBES_AT_ONCE};

/// The kinds of probes, most likely to succeed first. Each kind has its own backoff, and a probe does not lengthen the
/// backoff of the kinds listed before its own. So one site's failing items never delay another site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProbeKind {
    /// A request for a site that has no failed delivery.
    NewSite,
    /// The site's oldest item was rejected, and the site has a later item that was never sent.
    NewItem,
    Retry,
}

#[derive(Debug)]
pub(super) struct Probes {
    /// The time of the first failure.
    pub(super) since: Duration,
    /// The number of probes of each kind. `open_at` holds the earliest start of each kind's next probe.
    counts: [u32; 3],
    open_at: [Duration; 3],
}

impl Probes {
    pub(super) const fn new(since: Duration) -> Self {
        Self { since, counts: [0; 3], open_at: [Duration::ZERO; 3] }
    }

    pub(super) const fn open_at(&self, kind: ProbeKind) -> Duration {
        self.open_at[kind as usize]
    }

    /// The number of sites that were tried since the first failure.
    pub(super) const fn sites_tried(&self) -> u32 {
        self.counts[ProbeKind::NewSite as usize]
    }

    pub(super) const fn has_started(&self) -> bool {
        self.counts[ProbeKind::Retry as usize] > 0
    }

    pub(super) fn start(&mut self, kind: ProbeKind, now: Duration) {
        let count = self.counts[kind as usize].saturating_add(1);
        self.counts[kind as usize..].fill(count);
        self.open_at[kind as usize..].fill(now + count.checked_sub(PROBES_AT_ONCE).map_or(Duration::ZERO, backoff));
        self.fail(now);
    }

    /// Schedules the next probe no later than `latest`.
    pub(super) fn open_by(&mut self, latest: Duration) {
        self.open_at = self.open_at.map(|at| at.min(latest));
    }

    /// Begins the pause before the next retry.
    pub(super) fn fail(&mut self, now: Duration) {
        let retry = ProbeKind::Retry as usize;
        self.open_at[retry] = now + backoff(self.counts[retry]);
    }
}

/// The pause after `repeats` repeated failures.
pub(super) fn backoff(repeats: u32) -> Duration {
    Backoff::new(BACKOFF_MIN, BACKOFF_MAX).nth(repeats)
}
