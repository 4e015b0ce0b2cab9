//! The task that runs one batch. It is the only owner of the batch's items.

use std::collections::{BTreeSet, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use actix_web::web::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::{CancellationToken, PollSemaphore};
use twin_cluster::CellHandle;
use twin_core::command::CommandAnswer;
use twin_core::grain::ReplyHandle;
use twin_core::refusal::Refusal;
use twin_storage::StorageBudgets;
use twin_transports::server::SubmittedMessage;

use super::answers::{BatchAnswerQueue, BatchItemAnswer, ItemChunk};
use super::feed::BodyFeedEvent;
use super::framing::BatchFraming;
use super::intake::{broken_body, line_timeout, stopping};
use super::job::{BadItem, BatchOperation, ParsedItem};
use super::lines::{BodyLine, LineSplitter};
use super::pace::BatchPacer;
use super::stall::BusyRetry;
use super::tally::BatchTally;
use super::window::{BatchWindow, ResultSubject};
use super::{item, result};
use crate::RestState;
use crate::limits::{
    BATCH_CHUNK_ITEMS_MAX, BATCH_IDLE_TIMEOUT, BATCH_RESULT_BYTES, BATCH_STALL_TIMEOUT, REQUEST_BYTES,
};
use crate::metrics::{BatchMetrics, ItemCounts};
use crate::request::problem::HttpProblem;
use crate::routing::forward::{another_leads, until_another_leads};

/// A parsed item that is ready to be submitted to the cell.
struct ReadyItem {
    item: u64,
    read: ParsedItem,
    line_bytes: usize,
}

/// The state of a running batch.
pub(super) struct BatchRun<J: BatchOperation> {
    job: J,
    cluster: CellHandle,
    budgets: Arc<StorageBudgets>,
    metrics: BatchMetrics,
    counts: ItemCounts,
    tally: BatchTally,
    closing: CancellationToken,
    unread_timeout: Duration,
    chunks: Receiver<BodyFeedEvent>,
    results: Sender<Bytes>,
    answers: Arc<BatchAnswerQueue>,
    /// A scratch buffer for `collect`, kept to reuse its allocation.
    taken: Vec<BatchItemAnswer>,
    lines: LineSplitter,
    form: BatchFraming,
    /// The item members that earlier results have already reported as ignored.
    ignored: BTreeSet<&'static str>,
    window: BatchWindow<J::Outcome>,
    /// Parsed items that wait to be submitted, in order: at most one chunk, plus the items being retried after `Busy`.
    ready: VecDeque<ReadyItem>,
    pace: Arc<BatchPacer>,
    /// The pacer's semaphore. Polling it keeps this batch's position in the semaphore's wait queue.
    room: PollSemaphore,
    /// The number of permits that the batch is waiting for.
    wanted: Option<u32>,
    /// The permits acquired for the next chunk.
    granted: Option<OwnedSemaphorePermit>,
    stall: BusyRetry,
    /// Set while the cell has no leader. No items are submitted until a leader is elected or this deadline passes.
    hold_until: Option<Instant>,
    /// Whether more of the request body may be read.
    is_open: bool,
    /// The deadline for the body's next chunk, while the batch is waiting for one.
    idle_at: Option<Instant>,
    out: Vec<u8>,
    /// The deadline for sending `out`, while the channel to the client is full.
    unread_at: Option<Instant>,
    /// Whether the client has closed the response stream. The items that the client sent are still executed.
    is_unread: bool,
}

impl<J: BatchOperation> BatchRun<J> {
    pub(super) fn new(
        job: J,
        cluster: CellHandle,
        rest: &RestState,
        (counts, tally): (ItemCounts, BatchTally),
        chunks: Receiver<BodyFeedEvent>,
        results: Sender<Bytes>,
    ) -> Self {
        let metrics = rest.metrics.batches.clone();
        let pace = Arc::clone(&rest.pace);
        let window = BatchWindow::new(J::OUTCOME_BYTES_MAX, metrics.in_flight.clone());

        Self {
            job,
            cluster,
            budgets: Arc::clone(&rest.budgets),
            metrics,
            counts,
            tally,
            closing: rest.closing.clone(),
            unread_timeout: rest.unread_timeout,
            chunks,
            results,
            answers: Arc::default(),
            taken: Vec::new(),
            lines: LineSplitter::new(J::LINE_BYTES_MAX),
            form: BatchFraming::Unknown,
            ignored: BTreeSet::new(),
            window,
            ready: VecDeque::new(),
            room: PollSemaphore::new(pace.room()),
            pace,
            wanted: None,
            granted: None,
            stall: BusyRetry::default(),
            hold_until: None,
            is_open: true,
            idle_at: None,
            out: Vec::new(),
            unread_at: None,
            is_unread: false,
        }
    }

    /// Runs the batch until all items are answered, or the client stops reading results.
    pub(super) async fn run(mut self) {
        let are_all_counted = self.answer().await;
        self.job.end(self.tally.registered, are_all_counted).await;
    }

    /// The batch's main loop. Returns `false` if the client stopped reading results; some items may then have taken
    /// effect without being counted.
    async fn answer(&mut self) -> bool {
        loop {
            self.collect();
            self.retry();
            self.read();
            self.prepare().await;
            let has_submitted = self.submit_chunk();
            self.write();

            let has_lines = self.lines.has_more();
            if !self.is_open && !has_lines && self.window.is_empty() && self.out.is_empty() {
                return true;
            }
            if has_submitted {
                // Submitting a chunk takes CPU time, so let this thread's other tasks run.
                tokio::task::yield_now().await;
                continue;
            }

            // `write` may have freed space in the window. Do not wait in that case: no event would wake this task for
            // lines that are already buffered.
            let has_more_to_do = has_lines && self.takes_items();
            if !has_more_to_do && !self.wait().await {
                tracing::warn!(
                    timeout_s = self.unread_timeout.as_secs(),
                    "REST batch request aborted: the client is not reading the results"
                );
                return false;
            }
        }
    }

    /// Moves the queued answers into the window.
    fn collect(&mut self) {
        let mut taken = std::mem::take(&mut self.taken);
        self.answers.take(&mut taken);
        for (item, answer) in taken.drain(..) {
            self.settle(item, answer);
        }
        self.taken = taken;
    }

    fn settle(&mut self, item: u64, answer: Result<CommandAnswer, Refusal>) {
        let outcome = match answer {
            Ok(answer) => self.job.settle(answer),
            Err(refusal) => {
                let now = Instant::now();
                let is_pressed = matches!(refusal, Refusal::Busy { .. } | Refusal::Unavailable { .. });
                // A full disk needs an operator's intervention, so do not wait: return the refusal immediately, as for
                // a single write.
                let will_pass = !self.closing.is_cancelled() && !self.budgets.disk_is_full();
                let waits = is_pressed && will_pass && self.stall.may_wait(now, BATCH_STALL_TIMEOUT);

                match (&refusal, refusal.retry_after()) {
                    // `Busy` guarantees that the item had no effect, so it is safe to retry.
                    (Refusal::Busy { .. }, Some(after)) if waits && !self.window.is_overtaken(item) => {
                        self.window.mark_waiting(item);
                        if self.stall.add(item, now + after) {
                            self.metrics.stalls.inc();
                        }
                        return;
                    }
                    // This item's outcome may be unknown, so only the client may retry it. Later items wait for an
                    // election. If another node is already the leader, the later items are refused instead, so that the
                    // client's retry reaches that node.
                    (Refusal::Unavailable { .. }, _) if waits && !another_leads(&self.cluster) => {
                        self.hold_until = Some(now + BATCH_STALL_TIMEOUT);
                    }
                    _ => {}
                }

                if !is_pressed {
                    self.stall.reset_timeout();
                }
                Err(self.job.refused(refusal))
            }
        };

        let mut outcome_bytes = 0;
        if let Ok(outcome) = &outcome {
            self.stall.reset_timeout();
            outcome_bytes = self.job.outcome_bytes(outcome);
        }
        self.window.finish(item, outcome, outcome_bytes);
    }

    /// Once the retry time has come, puts the items that were refused as `Busy` back at the front of `ready`.
    fn retry(&mut self) {
        if !self.stall.is_waiting() {
            return;
        }
        for item in self.stall.take_due(Instant::now()).into_iter().rev() {
            let Some(text) = self.window.text(item) else { continue };
            let line_bytes = text.len();
            match self.job.read(text) {
                Ok(Some(read)) => self.ready.push_front(ReadyItem { item, read, line_bytes }),
                // The same line parsed as an item before, so this should not happen.
                Ok(None) => self.window.finish(
                    item,
                    Err(HttpProblem::internal("internal error: a batch line parsed differently when it was retried")),
                    0,
                ),
                Err(BadItem { problem, .. }) => self.window.finish(item, Err(problem), 0),
            }
        }
    }

    /// Parses buffered lines while the batch can take more items.
    fn read(&mut self) {
        while self.takes_items() && self.lines.has_more() {
            if let Some((number, line)) = self.lines.next() {
                self.take_line(number, line);
            }
        }
    }

    /// Calls the job's `prepare` for each ready item, and treats a failure as that item's answer.
    async fn prepare(&mut self) {
        let mut at = 0;
        while let Some(ready) = self.ready.get(at) {
            match self.job.prepare(&ready.read).await {
                Ok(()) => at += 1,
                Err(refusal) => {
                    let item = ready.item;
                    self.ready.remove(at);
                    self.settle(item, Err(refusal));
                }
            }
        }
    }

    /// Whether there are ready items that may be submitted now.
    fn may_submit(&self) -> bool {
        !self.ready.is_empty() && !self.stall.is_waiting() && self.hold_until.is_none()
    }

    /// Submits a chunk to the cell, if items are ready and the pacer has granted permits. Returns whether a chunk was
    /// submitted.
    fn submit_chunk(&mut self) -> bool {
        if !self.may_submit() {
            // Release the permits, so that other batches can use them meanwhile.
            self.granted = None;
            return false;
        }

        let Some(room) = self.granted.take().or_else(|| self.try_acquire_permits()) else { return false };
        let items = self.ready.len().min(room.num_permits());
        let given: Vec<ReadyItem> = self.ready.drain(..items).collect();
        let turn = self.pace.begin(room);
        let chunk = ItemChunk::new(given.iter().map(|ready| ready.item).collect(), turn, &self.answers);

        let submissions = given.into_iter().zip(0..).map(|(ReadyItem { item, read, line_bytes }, index)| {
            self.window.mark_submitted(item);
            let ParsedItem { twin, command, .. } = read;
            SubmittedMessage {
                twin,
                command,
                bytes: REQUEST_BYTES + line_bytes,
                reply: ReplyHandle::shared(chunk.clone(), index),
            }
        });
        self.cluster.submit_all(submissions.collect());

        // Handle immediate refusals before submitting the next chunk, so that later items do not overtake a refused
        // item.
        if self.answers.take_pressure() {
            self.collect();
        }
        true
    }

    /// Tries to acquire permits for the ready chunk without waiting. On failure, sets `wanted`, so that `wait` joins
    /// the semaphore's queue.
    fn try_acquire_permits(&mut self) -> Option<OwnedSemaphorePermit> {
        if self.wanted.is_some() {
            return None;
        }
        let items = self.ready.len().min(BATCH_CHUNK_ITEMS_MAX) as u32;
        let room = self.pace.room().try_acquire_many_owned(items).ok();
        if room.is_none() {
            self.wanted = Some(items);
        }
        room
    }

    fn takes_items(&self) -> bool {
        self.window.has_room()
            && self.ready.len() < BATCH_CHUNK_ITEMS_MAX
            && !self.stall.is_waiting()
            && self.hold_until.is_none()
    }

    fn take_line(&mut self, number: u64, line: BodyLine) {
        let text = match self.form.item_of(line, J::LINE_BYTES_MAX) {
            None => return,
            Some(Err(problem)) => return self.window.push_refused(number, ResultSubject::Unknown, problem),
            Some(Ok(text)) => text,
        };
        match self.job.read(&text) {
            Ok(None) => {}
            Ok(Some(mut read)) => {
                let item = self.window.push(number, read.twin.clone(), &text);
                self.window.remark(item, std::mem::take(&mut read.remarks));
                self.ready.push_back(ReadyItem { item, read, line_bytes: text.len() });
            }
            Err(BadItem { id, problem }) => {
                self.window.push_refused(number, id.map_or(ResultSubject::Unknown, ResultSubject::Text), problem);
            }
        }
    }

    /// Sends as many finished results as the channel to the client accepts. The other results stay in the window, which
    /// keeps accepting items until it is full. So a client can send a full window of items before it reads any result.
    fn write(&mut self) {
        loop {
            while self.out.len() < BATCH_RESULT_BYTES
                && let Some(mut finished) = self.window.pop()
            {
                match &finished.outcome {
                    Ok(_) => {
                        finished.remarks.ignored.retain(|name| self.ignored.insert(name));
                        self.tally.registered += u64::from(finished.remarks.registers);
                        self.tally.done += 1;
                        self.counts.count_ok(1);
                    }
                    Err(problem) => {
                        self.tally.refused += 1;
                        self.counts.count_refused(problem.code());
                    }
                }
                if !self.is_unread {
                    result::write(&self.job, &finished, &mut self.out);
                }
            }

            if self.out.is_empty() {
                return;
            }
            match self.results.try_reserve() {
                Ok(place) => {
                    place.send(std::mem::take(&mut self.out).into());
                    self.unread_at = None;
                }
                Err(TrySendError::Full(())) => {
                    self.unread_at.get_or_insert_with(|| Instant::now() + self.unread_timeout);
                    return;
                }
                Err(TrySendError::Closed(())) => {
                    self.is_unread = true;
                    self.unread_at = None;
                    self.out.clear();
                }
            }
        }
    }

    /// Waits until there is work to do. Returns `false` if the client has read no results for `unread_timeout`.
    async fn wait(&mut self) -> bool {
        // Read the body only while the batch can take more items. This applies backpressure to the client.
        let reads = self.is_open && !self.lines.has_more() && self.takes_items();
        let now = Instant::now();
        self.idle_at = reads.then(|| self.idle_at.unwrap_or(now + BATCH_IDLE_TIMEOUT));

        let idle_at = self.idle_at;
        let retry_at = self.stall.retry_at();
        let hold_until = self.hold_until;
        let unread_at = self.unread_at;
        let wanted = self.wanted.filter(|_| self.granted.is_none());

        tokio::select! {
            () = self.answers.some() => {}
            // `PollSemaphore` keeps its place in the queue when this future is dropped and created again.
            room = poll_fn(|context| self.room.poll_acquire_many(context, wanted.unwrap_or(1))), if wanted.is_some() => {
                self.granted = room;
                self.wanted = None;
            }
            fed = self.chunks.recv(), if reads => self.take(fed),
            // The channel has capacity again, or is closed. The next `write` handles both cases.
            () = async { drop(self.results.reserve().await) }, if unread_at.is_some() => {}
            () = sleep_until(unread_at.unwrap_or(now)), if unread_at.is_some() => return false,
            () = sleep_until(idle_at.unwrap_or(now)), if idle_at.is_some() => self.close(Some(line_timeout())),
            () = sleep_until(retry_at.unwrap_or(now)), if retry_at.is_some() => {}
            _ = timeout_at(hold_until.unwrap_or(now), lead_settled(&self.cluster)), if hold_until.is_some() => {
                self.hold_until = None;
            }
            () = self.closing.cancelled(), if self.is_open => self.close(Some(stopping())),
        }

        true
    }

    fn take(&mut self, fed: Option<BodyFeedEvent>) {
        self.idle_at = None;
        match fed {
            Some(BodyFeedEvent::Chunk(chunk)) => self.lines.push(chunk),
            Some(BodyFeedEvent::End) => self.close(None),
            Some(BodyFeedEvent::Broken(why)) => self.close(Some(broken_body(&why))),
            None => self
                .close(Some(HttpProblem::bad_request("broken-body", "the request body was interrupted in this line"))),
        }
    }

    /// Stops reading the body. A trailing partial line is the last item if the body is complete. Otherwise it is
    /// refused with `broken`, because the rest of the line is unknown.
    fn close(&mut self, broken: Option<HttpProblem>) {
        self.is_open = false;
        self.chunks.close();
        if self.lines.has_more() {
            // Unprocessed lines remain only if the node is stopping. They are still processed before the batch ends.
            return;
        }
        match (self.lines.last(), broken) {
            (None, _) => {}
            (Some((number, line)), None) => self.take_line(number, line),
            (Some((_, BodyLine::Whole(text))), Some(_)) if item::is_blank(&text) => {}
            (Some((number, _)), Some(problem)) => self.window.push_refused(number, ResultSubject::Unknown, problem),
        }
    }
}

/// Resolves once this node accepts commands, or another node leads the cell.
async fn lead_settled(cluster: &CellHandle) {
    tokio::select! {
        () = cluster.ready() => {}
        () = until_another_leads(cluster) => {}
    }
}
