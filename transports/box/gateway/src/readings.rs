//! Tracks the twin reads in progress: the callers, the frames sent, and the retries. Plain data behind its own lock.
//!
//! Reads of concurrent callers are batched into shared request frames.
//!
//! **Invariant:** each read completes exactly once: with the node's response, at its deadline, or when the gateway
//! shuts down.
//!
//! Reads do not fail when a session ends: unanswered twins are requested again in the next session. A temporarily
//! refused read is retried after the delay that the node gave. Retries are safe because a read changes nothing, and
//! every attempt starts after the application's call.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use foldhash::fast::RandomState;
use tokio::sync::oneshot;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::view::TwinView;
use twin_transports::frames::readings::Views;
use twin_transports::limits::{READ_TWINS_MAX, READS_IN_FLIGHT_MAX};

use crate::error::GetError;
use crate::limits::{EAGER_BATCHES, READINGS_MAX, RETRY_AFTER_MAX, WORTHWHILE_MESSAGES};

/// The result for each requested twin, in request order.
pub(crate) type ReadResults = Vec<Result<TwinView, Refusal>>;

/// The session state, as far as it concerns reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ReadLinkState {
    /// There is no session, and no replacement is being opened.
    #[default]
    Away,
    /// A session is open.
    Open,
    /// The session is being replaced by a new session on a link that is already connected.
    Replacing,
}

/// A pending read request of the application.
#[derive(Debug)]
struct PendingRead {
    twins: Vec<TwinId>,
    results: Vec<Option<Result<TwinView, Refusal>>>,
    /// The number of results still to come.
    left: usize,
    deadline: Duration,
    reply: oneshot::Sender<ReadResults>,
}

/// A contiguous range of the twins of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TwinRange {
    ask: u64,
    first: usize,
    count: usize,
}

/// A read request frame that was sent and is not yet fully answered.
#[derive(Debug)]
struct SentReadFrame {
    runs: Vec<TwinRange>,
    /// The number of the frame's twins whose results have arrived.
    answered: usize,
}

/// A read request frame that is ready to send.
#[derive(Debug, PartialEq)]
pub(crate) struct OutgoingReadFrame {
    pub(crate) request: u64,
    pub(crate) twins: Vec<TwinId>,
}

/// A completed read, whose results are delivered after the lock is released.
#[derive(Debug)]
pub(crate) struct CompletedRead {
    reply: oneshot::Sender<ReadResults>,
    results: ReadResults,
}

impl CompletedRead {
    pub(crate) fn tell(self) {
        // The caller may have given up.
        drop(self.reply.send(self.results));
    }
}

/// The twin reads in progress.
#[derive(Debug, Default)]
pub(crate) struct PendingReads {
    link: ReadLinkState,
    asks: HashMap<u64, PendingRead, RandomState>,
    next_ask: u64,
    /// The total number of twins in `asks`.
    twins: usize,
    /// The twins to request, oldest first.
    waiting: VecDeque<TwinRange>,
    /// The number of twins in `waiting`.
    waiting_twins: usize,
    /// The twins to retry, keyed by the time of the retry.
    later: BTreeMap<Duration, Vec<TwinRange>>,
    sent: HashMap<u64, SentReadFrame, RandomState>,
    next_request: u64,
}

impl PendingReads {
    /// Queues a read. Fails immediately unless a session is open or being replaced.
    pub(crate) fn ask(
        &mut self,
        twins: Vec<TwinId>,
        deadline: Duration,
    ) -> Result<oneshot::Receiver<ReadResults>, GetError> {
        if self.link == ReadLinkState::Away {
            return Err(GetError::NotConnected);
        }
        if self.twins + twins.len() > READINGS_MAX {
            self.forget_closed();
        }
        if self.twins + twins.len() > READINGS_MAX {
            return Err(GetError::Busy);
        }

        let (reply, receiver) = oneshot::channel();
        let count = twins.len();
        let ask = self.next_ask;
        self.next_ask += 1;
        self.twins += count;
        let mut results = Vec::new();
        results.resize_with(count, || None);

        self.asks.insert(ask, PendingRead { twins, results, left: count, deadline, reply });
        self.wait(TwinRange { ask, first: 0, count });
        Ok(receiver)
    }

    /// Returns whether a session is open or being replaced.
    pub(crate) fn is_linked(&self) -> bool {
        self.link != ReadLinkState::Away
    }

    /// Drops the reads whose callers have cancelled them, to free capacity.
    fn forget_closed(&mut self) {
        let twins = &mut self.twins;
        self.asks.retain(|_, ask| {
            let open = !ask.reply.is_closed();
            *twins -= if open { 0 } else { ask.twins.len() };
            open
        });
        let asks = &self.asks;
        let waiting_twins = &mut self.waiting_twins;
        self.waiting.retain(|run| {
            let open = asks.contains_key(&run.ask);
            *waiting_twins -= if open { 0 } else { run.count };
            open
        });
    }

    fn wait(&mut self, run: TwinRange) {
        self.waiting_twins += run.count;
        self.waiting.push_back(run);
    }

    /// Records that a session has opened.
    pub(crate) fn connected(&mut self) {
        self.link = ReadLinkState::Open;
    }

    /// Records that the session is about to be replaced by a new session.
    pub(crate) fn replacing(&mut self) {
        self.link = ReadLinkState::Replacing;
    }

    /// Records that no session is expected soon, so that new reads fail immediately.
    pub(crate) fn away(&mut self) {
        self.link = ReadLinkState::Away;
    }

    /// Handles the end of a session: puts its unanswered twins at the front of the queue, for the next session.
    pub(crate) fn disconnected(&mut self) {
        if self.link == ReadLinkState::Open {
            self.link = ReadLinkState::Away;
        }
        let mut sent: Vec<(u64, SentReadFrame)> = self.sent.drain().collect();
        sent.sort_unstable_by_key(|(request, _)| *request);
        for (_, sent) in sent.into_iter().rev() {
            for run in rest(sent).into_iter().rev() {
                self.waiting_twins += run.count;
                self.waiting.push_front(run);
            }
        }
    }

    /// Returns the next frame to send. If no frame can be sent now, returns `Err` with the time of the next retry, if
    /// one is scheduled.
    pub(crate) fn take(&mut self, now: Duration) -> Result<OutgoingReadFrame, Option<Duration>> {
        while let Some(entry) = self.later.first_entry()
            && *entry.key() <= now
        {
            for run in entry.remove() {
                self.wait(run);
            }
        }

        let in_flight = self.sent.len();
        let worthwhile = in_flight < EAGER_BATCHES || self.waiting_twins >= WORTHWHILE_MESSAGES;
        if self.waiting.is_empty() || in_flight >= READS_IN_FLIGHT_MAX || !worthwhile {
            return Err(self.later.first_key_value().map(|(time, _)| *time));
        }

        let mut twins = Vec::with_capacity(self.waiting_twins.min(READ_TWINS_MAX));
        let mut runs = Vec::new();
        while twins.len() < READ_TWINS_MAX
            && let Some(mut run) = self.waiting.pop_front()
        {
            self.waiting_twins -= run.count;
            // The caller may have cancelled the read.
            let Some(ask) = self.asks.get(&run.ask).filter(|ask| !ask.reply.is_closed()) else {
                self.remove(run.ask);
                continue;
            };

            let room = READ_TWINS_MAX - twins.len();
            if run.count > room {
                let rest = TwinRange { first: run.first + room, count: run.count - room, ..run };
                self.waiting_twins += rest.count;
                self.waiting.push_front(rest);
                run.count = room;
            }
            twins.extend_from_slice(&ask.twins[run.first..run.first + run.count]);
            runs.push(run);
        }

        if twins.is_empty() {
            return self.take(now);
        }

        self.next_request += 1;
        self.sent.insert(self.next_request, SentReadFrame { runs, answered: 0 });
        Ok(OutgoingReadFrame { request: self.next_request, twins })
    }

    /// Handles a full or partial response. Returns the reads that are now complete, and whether the request is
    /// finished.
    pub(crate) fn answered(&mut self, views: Views, now: Duration) -> (Vec<CompletedRead>, bool) {
        let Views { request, first, results } = views;
        let Some(mut sent) = self.sent.remove(&request) else { return (Vec::new(), false) };
        if first as usize != sent.answered {
            // Ignore an out-of-order response, and retry all unanswered twins of the request.
            tracing::warn!(
                request,
                first,
                expected = sent.answered,
                "twin read results arrived out of order; retrying"
            );
            self.later(now, rest(sent));
            return (Vec::new(), true);
        }

        let from = sent.answered;
        let total: usize = sent.runs.iter().map(|run| run.count).sum();
        let to = total.min(from + results.len());
        let mut results = results.into_iter();
        let mut done = Vec::new();
        // The offset of the current range within the request.
        let mut at = 0;

        for run in &sent.runs {
            let first = from.max(at);
            let last = to.min(at + run.count);
            if first < last {
                self.fill(TwinRange { first: run.first + first - at, count: last - first, ..*run }, &mut results, now);
                if self.asks.get(&run.ask).is_some_and(|ask| ask.left == 0) {
                    done.extend(self.remove(run.ask).map(PendingRead::answer));
                }
            }
            at += run.count;
        }

        sent.answered = to;
        let complete = to == total;
        if !complete {
            self.sent.insert(request, sent);
        }
        (done, complete)
    }

    fn remove(&mut self, ask: u64) -> Option<PendingRead> {
        let ask = self.asks.remove(&ask)?;
        self.twins -= ask.twins.len();
        Some(ask)
    }

    fn fill(
        &mut self,
        run: TwinRange,
        results: &mut impl Iterator<Item = Result<bytes::Bytes, Refusal>>,
        now: Duration,
    ) {
        let Some(ask) = self.asks.get_mut(&run.ask) else {
            // The read was cancelled: skip its results.
            results.by_ref().take(run.count).for_each(drop);
            return;
        };

        let mut again = Vec::new();
        for (place, result) in (run.first..run.first + run.count).zip(results) {
            if let Err(refusal) = &result
                && let Some(pause) = refusal.retry_after()
                && now + pause.min(RETRY_AFTER_MAX) < ask.deadline
            {
                again.push((now + pause.min(RETRY_AFTER_MAX), TwinRange { ask: run.ask, first: place, count: 1 }));
                continue;
            }
            ask.left -= usize::from(ask.results[place].is_none());
            ask.results[place] = Some(result.map(TwinView::new));
        }

        for (time, run) in again {
            self.later(time, vec![run]);
        }
    }

    fn later(&mut self, time: Duration, runs: Vec<TwinRange>) {
        self.later.entry(time).or_default().extend(runs);
    }
}

impl PendingRead {
    /// Completes the read. All of its results must have arrived.
    fn answer(self) -> CompletedRead {
        CompletedRead { reply: self.reply, results: self.results.into_iter().flatten().collect() }
    }
}

/// Returns the twin ranges of a sent frame that are still unanswered.
fn rest(sent: SentReadFrame) -> Vec<TwinRange> {
    let mut passed = sent.answered;
    let unanswered = |run: TwinRange| {
        let answered = passed.min(run.count);
        passed -= answered;
        TwinRange { first: run.first + answered, count: run.count - answered, ..run }
    };
    sent.runs.into_iter().map(unanswered).filter(|run| run.count > 0).collect()
}

#[cfg(test)]
mod tests;
