//! Simulates the queues, the clock and the receiver for a schedule. An item is a string that begins with its site, such
//! as `b:3 bad`.

use std::collections::BTreeMap;
use std::time::Duration;

use twin_core::ids::SiteId;

use crate::limits::OTHER_SITES_WAIT_MAX;
use crate::queues::QueueRow;
use crate::sender::schedule::{FailedRequest, Failure, FailureKind, GAP, Outcome, Schedule, Turn, Work};

/// A status, and its `Retry-After` in seconds.
pub(super) type Response = (u16, Option<u64>);
pub(super) const OK: Response = (200, None);
/// The receiver does not respond, and the request times out.
pub(super) const HANG: Response = (0, None);

/// A simulated receiver. Its arguments are the time in seconds and a request's items.
type Receiver = Box<dyn FnMut(f64, &str) -> Response>;
type Queue = (QueueRow, BTreeMap<u64, String>);

struct Flight {
    end: Duration,
    turn: Turn,
    outcome: Outcome,
    deliveries: Vec<(SiteId, u64)>,
}

pub(super) struct SinkModel {
    pub(super) schedule: Schedule,
    pub(super) receiver: Receiver,
    now: Duration,
    queues: BTreeMap<SiteId, Queue>,
    flights: Vec<Flight>,
    pub(super) requests: usize,
    /// The accepted items, each with the time of its acceptance in seconds.
    pub(super) accepted: Vec<(f64, String)>,
    pub(super) dropped: Vec<String>,
}

impl SinkModel {
    pub(super) fn new(batch_max: usize, receiver: impl FnMut(f64, &str) -> Response + 'static) -> Self {
        Self {
            schedule: Schedule::new(batch_max),
            receiver: Box::new(receiver),
            now: Duration::ZERO,
            queues: BTreeMap::new(),
            flights: Vec::new(),
            requests: 0,
            accepted: Vec::new(),
            dropped: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, site: &str, count: usize, text: &str) {
        let id: SiteId = site.parse().unwrap();
        let (row, items) = self.queues.entry(id.clone()).or_default();
        for _ in 0..count {
            let sequence = row.next.max(1);
            items.insert(sequence, format!("{site}:{sequence} {text}").trim().to_owned());
            row.last_critical = (text == "critical").then_some(sequence).or(row.last_critical);
            row.next = sequence + 1;
        }
        self.publish(&id);
    }

    /// Adds an item, and returns the seconds until it is accepted.
    pub(super) fn delay_of(&mut self, site: &str, text: &str) -> f64 {
        let added_s = self.now.as_secs_f64();
        self.add(site, 1, text);
        let item = self.queues[&site.parse::<SiteId>().unwrap()].1.values().last().unwrap().clone();
        self.run(30);
        self.accepted.iter().find(|(_, other)| *other == item).map_or(f64::INFINITY, |(at_s, _)| at_s - added_s)
    }

    /// The accepted items whose text begins with a prefix.
    pub(super) fn accepted_of(&self, prefix: &str) -> Vec<&str> {
        self.accepted.iter().map(|(_, item)| item.as_str()).filter(|item| item.starts_with(prefix)).collect()
    }

    pub(super) fn run(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            let wake_at = loop {
                match self.schedule.next(self.now, |site| site.as_str() != "moving") {
                    Ok(turn) => self.start(turn),
                    Err(wake_at) => break wake_at,
                }
            };
            assert!(wake_at.is_none_or(|at| at > self.now), "the sender must not spin");
            self.now = self.flights.iter().map(|flight| flight.end).chain(wake_at).fold(end, Duration::min);
            while let Some(at) = self.flights.iter().position(|flight| flight.end <= self.now) {
                let flight = self.flights.remove(at);
                self.finish(flight);
            }
        }
    }

    /// Sends the first request of a turn.
    fn start(&mut self, turn: Turn) {
        let (from, batch, with_gap, accepted) = match turn.work {
            Work::Oldest { batch, with_gap, accepted, .. } => (0, batch, with_gap, accepted),
            Work::Witness(from) => (from, 1, false, None),
        };
        let of_queue = |(site, row): &(SiteId, QueueRow)| {
            let gap = (with_gap && row.dropped > row.reported).then(|| (GAP, format!("{site}:gap")));
            let items = self.queues[site].1.range(from..).map(|(sequence, text)| (*sequence, text.clone()));
            let all = gap.into_iter().chain(items).take(batch);
            all.map(|(sequence, text)| ((site.clone(), sequence), text)).collect::<Vec<_>>()
        };
        let (deliveries, texts): (Vec<_>, Vec<_>) = turn.queues.iter().flat_map(of_queue).unzip();
        assert!(deliveries.len() <= batch);
        let first = deliveries[0].1;
        let mut outcome = Outcome { last: deliveries.last().map(|(_, sequence)| *sequence), ..Outcome::default() };
        // Vary the duration, like that of a real request.
        let mut end = self.now + Duration::from_micros(2000 + (self.requests as u64 * 7919) % 2000);
        // Simulates a sink format that sends no request for a notice.
        if accepted != Some(first) && !texts.iter().all(|text| text.contains("notice")) {
            self.requests += 1;
            let (status, retry_after) = (self.receiver)(end.as_secs_f64(), &texts.join(","));
            let is_adopted = texts[0].contains("adopted");
            if status == HANG.0 {
                end += if turn.queues.len() > 1 { OTHER_SITES_WAIT_MAX } else { Duration::from_secs(15) };
            }
            if status == OK.0 {
                outcome.accepted = 1;
                self.accepted.extend(texts.into_iter().map(|text| (end.as_secs_f64(), text)));
            } else {
                let kind = match status {
                    400 => FailureKind::Rejected,
                    429 => FailureKind::TooManyRequests,
                    503 => FailureKind::Unavailable,
                    _ => FailureKind::Other,
                };
                let failure =
                    Failure { kind, retry_after: retry_after.map(Duration::from_secs), message: status.to_string() };
                outcome.last = None;
                outcome.failed = Some(FailedRequest { first, deliveries: deliveries.len(), is_adopted, failure });
            }
        }
        self.flights.push(Flight { end, turn, outcome, deliveries });
    }

    fn finish(&mut self, Flight { turn, outcome, deliveries, .. }: Flight) {
        let is_delivered = outcome.last.is_some() && matches!(turn.work, Work::Oldest { .. });
        let is_dropped = self.schedule.finish(&turn, outcome, self.now);
        assert!(!is_dropped || deliveries.len() == 1);
        for (site, sequence) in deliveries.into_iter().filter(|_| is_delivered || is_dropped) {
            let (row, items) = self.queues.get_mut(&site).unwrap();
            let Some(item) = items.remove(&sequence) else {
                row.reported = row.dropped;
                continue;
            };
            row.first = sequence + 1;
            row.dropped += u64::from(is_dropped);
            self.dropped.extend(is_dropped.then_some(item));
        }
        for (site, _) in &turn.queues {
            self.publish(site);
            self.schedule.release(site, Duration::ZERO);
        }
    }

    fn publish(&mut self, site: &SiteId) {
        let (row, items) = self.queues.get_mut(site).unwrap();
        row.items = items.len() as u64;
        self.schedule.set_queue(site.clone(), Some(*row).filter(|row| row.items > 0 || row.dropped > row.reported));
    }
}

/// A receiver that returns `response` for requests with an item whose text contains `bad`, and accepts all other
/// requests.
pub(super) fn failing_bad(response: Response) -> impl FnMut(f64, &str) -> Response {
    move |_, items| if items.contains("bad") { response } else { OK }
}

/// A receiver that limits its rate with a token bucket.
pub(super) fn limited(per_second: f64, burst: f64, refusal: Response) -> impl FnMut(f64, &str) -> Response {
    let mut tokens = burst;
    let mut filled_s = 0.0;
    move |now_s, _| {
        tokens = burst.min(tokens + (now_s - filled_s).max(0.0) * per_second);
        filled_s = now_s.max(filled_s);
        if tokens < 1.0 {
            return refusal;
        }
        tokens -= 1.0;
        OK
    }
}

/// The items of a site with these sequence numbers.
pub(super) fn items(site: &str, sequences: impl IntoIterator<Item = usize>) -> Vec<String> {
    sequences.into_iter().map(|sequence| format!("{site}:{sequence}")).collect()
}
