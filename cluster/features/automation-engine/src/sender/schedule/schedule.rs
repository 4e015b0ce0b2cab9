//! Schedules the delivery turns of one sink's sites.

use std::collections::BTreeMap;
use std::time::Duration;

use twin_core::ids::SiteId;

use super::lane::Lane;
use super::pace::Pace;
use super::probes::{ProbeKind, Probes};
use super::turn::{FailedRequest, FailureKind, Outcome, Turn, Work};
use crate::limits::{
    BACKOFF_MIN, PAGE, PROBES_AT_ONCE, RETRIES_IN_FLIGHT, RETRY_PAUSE, SHARING_PAUSE, TURN_BYTES_MAX,
    TURN_REQUESTS_MAX, TURNS_IN_FLIGHT,
};
use crate::queues::QueueRow;

/// The state of a sink's deliveries in one cell.
///
/// **Invariant:** a site has one turn at a time, from [`Self::next`] to [`Self::release`], which keeps its items in
/// order.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// Maximum number of deliveries per request in the sink's format.
    batch_max: usize,
    lanes: BTreeMap<SiteId, Lane>,
    /// The highest position assigned in the round-robin order.
    last_place: u64,
    pace: Pace,
    /// The backoff state while the sink is being probed. Set when a request fails, and cleared when the receiver
    /// accepts a request.
    probes: Option<Probes>,
    /// The start of the latest accepted request.
    accepted_from: Option<Duration>,
    in_flight: usize,
    retries_in_flight: usize,
    /// Until this time, a request carries items of only one site.
    share_at: Duration,
}

/// The order in which sites get their turns: the lowest rank goes first, compared field by field.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Set while the sink is being probed: the kind of the site's probe, and the site's number of failures.
    prospect: Option<(Option<ProbeKind>, u32)>,
    lacks_critical_alarm: bool,
    place: u64,
}

impl Schedule {
    pub(crate) fn new(batch_max: usize) -> Self {
        Self { batch_max, ..Self::default() }
    }

    /// Records the state of a site's queue, with `None` for an empty queue. Returns whether the result of
    /// [`Self::next`] or [`Self::failure`] may have changed.
    pub(crate) fn set_queue(&mut self, site: SiteId, queue: Option<QueueRow>) -> bool {
        let lane = self.lanes.entry(site.clone()).or_insert_with(|| Lane::at(self.last_place));
        let before = lane.queue.map(|_| lane.probe_kind());
        let was_failing = lane.fault.is_some();
        // Reset the lane if the stream id has changed: a site that was deleted and recreated has different items under
        // the same sequence numbers.
        if lane.queue.map(|queue| queue.stream) != queue.map(|queue| queue.stream) {
            lane.advance(self.batch_max);
        }
        lane.queue = queue;
        if queue.is_none() && !lane.is_busy {
            self.lanes.remove(&site);
            return was_failing;
        }
        before != Some(lane.probe_kind())
    }

    /// Begins the next turn, choosing among the available sites.
    ///
    /// # Errors
    /// No turn is due. The error holds the time at which to poll again, or `None` if no turn can begin until a turn
    /// ends or a queue changes.
    pub(crate) fn next(
        &mut self,
        now: Duration,
        is_available: impl Fn(&SiteId) -> bool,
    ) -> Result<Turn, Option<Duration>> {
        if self.in_flight == TURNS_IN_FLIGHT || self.lanes.is_empty() {
            return Err(None);
        }
        if self.pace.open_at() > now {
            return Err(Some(self.pace.open_at()));
        }

        let mut queues = loop {
            let Some((site, _)) = self.due(now).min_by_key(|(_, lane)| self.rank(lane)) else {
                return Err(self.lanes.values().filter_map(|lane| self.due_at(lane)).min());
            };
            let site = site.clone();
            let lane = self.lane(&site);
            match lane.queue {
                Some(queue) if is_available(&site) => break vec![(site, queue)],
                _ => lane.not_before = now + RETRY_PAUSE,
            }
        };

        let lane = &self.lanes[&queues[0].0];
        let is_smooth = self.probes.is_none() && self.pace.is_unlimited();
        let work = lane.work(self.batch_max, if is_smooth { TURN_REQUESTS_MAX } else { 1 });
        let is_retry = lane.fault.is_some();
        if let (Some(probes), Some(kind)) = (&mut self.probes, lane.probe_kind()) {
            probes.start(kind, now);
        } else if lane.is_healthy() && self.batch_max > 1 && self.share_at <= now {
            self.add_sharing_sites(&mut queues, now, is_available);
        }

        for (site, _) in &queues {
            self.lane(site).is_busy = true;
        }
        self.pace.start(now);
        self.in_flight += 1;
        self.retries_in_flight += usize::from(is_retry);
        Ok(Turn { queues, work, started_at: now, is_retry })
    }

    /// Handles the outcome of a turn. Returns true if its failed request held a single delivery that must now be
    /// dropped.
    pub(crate) fn finish(&mut self, turn: &Turn, Outcome { accepted, last, failed }: Outcome, now: Duration) -> bool {
        self.in_flight -= 1;
        self.retries_in_flight -= usize::from(turn.is_retry);
        if accepted > 0 {
            self.accept(turn.started_at, accepted, now);
        }

        let is_throttled = failed.as_ref().is_some_and(|request| {
            !self.lanes[&turn.queues[0].0].is_singled_out() && self.pace.throttle(&request.failure, now)
        });
        // A throttled site keeps its position in the round-robin order. Otherwise a rate limiter that refuses every
        // second request could starve the site.
        if is_throttled && last.is_none() {
            return false;
        }

        for (site, _) in &turn.queues {
            self.last_place += 1;
            let Some(lane) = self.lanes.get_mut(site) else { continue };
            lane.place = self.last_place;
            match turn.work {
                Work::Witness(_) => lane.end_witness(last.filter(|_| accepted > 0)),
                Work::Oldest { .. } if last.is_some() => lane.advance(self.batch_max),
                Work::Oldest { .. } => {}
            }
            if last.is_none() && failed.is_none() {
                lane.not_before = now + RETRY_PAUSE;
            }
        }

        failed.filter(|_| !is_throttled).is_some_and(|request| self.fail(turn, request, now))
    }

    /// Ends a site's turn. Call this once [`Self::set_queue`] has reflected the removal of the turn's items.
    pub(crate) fn release(&mut self, site: &SiteId, not_before: Duration) {
        let lane = self.lane(site);
        lane.is_busy = false;
        lane.not_before = lane.not_before.max(not_before);
        if lane.queue.is_none() {
            self.lanes.remove(site);
        }
    }

    /// Ends all backoffs and resets the pacing, so that deliveries are retried at once.
    pub(crate) fn retry_now(&mut self) {
        self.probes = None;
        self.pace = Pace::default();
        for lane in self.lanes.values_mut() {
            lane.not_before = Duration::ZERO;
        }
    }

    /// The latest error, if the receiver or one site keeps failing.
    pub(crate) fn failure(&self) -> Option<String> {
        // Do not report a first rejection while its follow-up requests may still identify a bad item.
        let has_failed = |lane: &Lane| {
            self.probes.as_ref().is_some_and(|probes| probes.has_started() || lane.probe_kind().is_some())
        };
        let failing = self.lanes.iter().filter(|(_, lane)| has_failed(lane) || lane.is_singled_out());
        let faults = failing.filter_map(|(site, lane)| Some((site, lane, lane.fault.as_ref()?)));
        let (site, lane, fault) = faults.max_by_key(|(.., fault)| fault.at)?;
        let message = &fault.failure.message;
        Some(if lane.is_singled_out() { format!("site {site}: {message}") } else { message.clone() })
    }

    fn accept(&mut self, started_at: Duration, requests: u32, now: Duration) {
        self.accepted_from = self.accepted_from.max(Some(started_at));
        self.pace.accept(started_at, requests, now);
        if let Some(probes) = self.probes.take().filter(|probes| probes.sites_tried() > PROBES_AT_ONCE) {
            for lane in self.lanes.values_mut() {
                lane.excuse(now.saturating_sub(probes.since));
            }
        }
    }

    fn fail(&mut self, turn: &Turn, request: FailedRequest, now: Duration) -> bool {
        let asked_until = now + request.failure.retry_after.unwrap_or_default();
        let is_too_many = request.failure.kind == FailureKind::TooManyRequests;
        // A `Retry-After` that only one site has received applies only to that site, unless the status is 429.
        let is_second_site =
            self.probes.is_some() && self.lanes.values().any(|lane| lane.fault.is_some() && !lane.is_singled_out());
        if !turn.is_retry && (is_second_site || is_too_many) {
            self.pace.hold(asked_until);
        }

        let probes = self.probes.get_or_insert_with(|| Probes::new(now));
        probes.fail(now);
        // The receiver is alive, but other senders, such as other cells, are using up its rate limit. Probe again when
        // `Retry-After` ends.
        if is_too_many && request.failure.retry_after.is_some() {
            probes.open_by(asked_until.max(now + BACKOFF_MIN));
        }

        let [(site, _)] = &turn.queues[..] else {
            self.share_at = now + SHARING_PAUSE;
            return false;
        };

        let accepted_from = self.accepted_from;
        let lane = self.lane(site);
        lane.not_before = lane.not_before.max(asked_until);
        let is_dropped = matches!(turn.work, Work::Oldest { .. }) && lane.fail(request, accepted_from, now);
        if is_dropped {
            lane.not_before = asked_until;
            self.probes = None;
        }
        is_dropped
    }

    /// Adds further sites to a turn, in rank order, as long as all their items fit into one request.
    fn add_sharing_sites(
        &self,
        queues: &mut Vec<(SiteId, QueueRow)>,
        now: Duration,
        is_available: impl Fn(&SiteId) -> bool,
    ) {
        let mut others: Vec<_> =
            self.due(now).filter(|(site, lane)| **site != queues[0].0 && lane.is_healthy()).collect();
        others.sort_by_key(|(_, lane)| self.rank(lane));
        // Reserve one delivery per site for a possible gap message.
        let mut deliveries = queues[0].1.items + 1;
        let mut bytes = queues[0].1.bytes;
        for (site, queue) in others.into_iter().take(PAGE).filter_map(|(site, lane)| Some((site, lane.queue?))) {
            deliveries += queue.items + 1;
            bytes += queue.bytes;
            if deliveries > self.batch_max as u64 || bytes > TURN_BYTES_MAX as u64 {
                break;
            }
            queues.extend(is_available(site).then(|| (site.clone(), queue)));
        }
    }

    fn due(&self, now: Duration) -> impl Iterator<Item = (&SiteId, &Lane)> {
        self.lanes.iter().filter(move |(_, lane)| self.due_at(lane).is_some_and(|at| at <= now))
    }

    /// The earliest start of a site's next turn; `None` if a turn in flight must end first.
    fn due_at(&self, lane: &Lane) -> Option<Duration> {
        if lane.is_busy || lane.fault.is_some() && self.retries_in_flight == RETRIES_IN_FLIGHT {
            return None;
        }
        let probe_at = self.probes.as_ref().zip(lane.probe_kind()).map(|(probes, kind)| probes.open_at(kind));
        Some(lane.not_before.max(probe_at.unwrap_or_default()))
    }

    /// Ranks a site for the next turn. Probes go to the sites that are most likely to succeed.
    fn rank(&self, lane: &Lane) -> Rank {
        let failures = lane.fault.as_ref().map_or(0, |fault| fault.failures);
        let prospect = self.probes.as_ref().map(|_| (lane.probe_kind(), failures));
        let lacks_critical_alarm = !lane.queue.is_some_and(|queue| queue.has_critical_alarm());
        Rank { prospect, lacks_critical_alarm, place: lane.place }
    }

    fn lane(&mut self, site: &SiteId) -> &mut Lane {
        self.lanes.get_mut(site).unwrap_or_else(|| unreachable!("a site keeps its lane during its turn"))
    }
}
