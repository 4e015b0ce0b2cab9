//! Runs a batch that spans several cells, in rounds. A round splits the items received so far into one part per cell,
//! sends each part to its cell's leader as a separate batch with the client's token, and relays the results in request
//! order.
//!
//! **Invariant:** the items of one twin take effect in order. A round starts only after the previous round is answered,
//! and within a round no twin appears in two parts.
//!
//! **Invariant:** a part that a cell may have started is never retried. Items whose results were lost are refused as
//! `unavailable`.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use actix_web::web::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::{Instant, sleep_until};
use twin_cluster::{FIRST_CELL, RegistryHandle};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::intake::{CellItem, QueuedLine};
use super::lines::{BodyLine, LineSplitter};
use super::part_results::PartResults;
use super::result::write_refused;
use super::tally::BatchTally;
use super::window::ResultSubject;
use crate::RestState;
use crate::limits::{
    BATCH_PART_RESULT_BYTES_MAX, BATCH_RESULT_BYTES, BATCH_WINDOW_ITEMS_MAX, FORWARD_REPEAT_INTERVAL,
    FORWARD_RETRY_AFTER, FORWARD_RETRY_TIMEOUT,
};
use crate::metrics::ItemCounts;
use crate::request::body::NDJSON;
use crate::request::consent::path_with_consent;
use crate::request::problem::HttpProblem;
use crate::routing::forward::{CellAnswer, CellFailure, CellRequest, ask_cell_once};

/// The lines of a round, each with its target cell. The cell is meaningless for a line that is already refused.
type BatchLinesByCell = Vec<(CellId, QueuedLine)>;

/// A cell's streaming response to its part of a round.
struct CellBatchResponse {
    answer: CellAnswer,
    lines: LineSplitter,
}

/// The error for a client that has read no results for [`RestState::unread_timeout`].
struct ClientReadTimeout;

/// A batch whose items go to several cells.
pub(super) struct MultiCellBatch {
    rest: RestState,
    request: HttpRequest,
    /// Counters of the items that this node refuses itself. The cells count all other items.
    counts: ItemCounts,
    tally: BatchTally,
    part_results: PartResults,
    /// The cells to which the last part could not be sent. Until such a cell accepts a part again, each further part
    /// gets a single attempt, so that the cell does not delay every round.
    failing: BTreeSet<CellId>,
    out: Vec<u8>,
    results: Sender<Bytes>,
}

impl MultiCellBatch {
    pub(super) fn new(
        rest: &RestState,
        request: &HttpRequest,
        (counts, tally): (ItemCounts, BatchTally),
        results: Sender<Bytes>,
    ) -> Self {
        let rest = rest.clone();
        let request = request.clone();
        let part_results = PartResults::default();
        Self { rest, request, counts, tally, part_results, failing: BTreeSet::new(), out: Vec::new(), results }
    }

    /// Runs until all items are answered, or the client stops reading results.
    pub(super) async fn run(mut self, registry: RegistryHandle, mut queue: Receiver<QueuedLine>) {
        let mut waiting = VecDeque::new();
        loop {
            if waiting.is_empty() {
                let mut come = Vec::new();
                if queue.recv_many(&mut come, BATCH_WINDOW_ITEMS_MAX).await == 0 {
                    return;
                }
                waiting = come.into();
            }
            let registry = registry.clone();
            // Routing may read the registry from disk, so it runs on a blocking thread.
            let routed = self.rest.runtime.spawn_blocking(move || (next_round(&registry, &mut waiting), waiting));
            let Ok((round, left)) = routed.await else { return };
            waiting = left;
            if self.carry_out(round).await.is_err() {
                tracing::warn!(
                    timeout_s = self.rest.unread_timeout.as_secs(),
                    "REST batch request aborted: the client is not reading the results"
                );
                return;
            }
        }
    }

    async fn carry_out(&mut self, round: BatchLinesByCell) -> Result<(), ClientReadTimeout> {
        let mut bodies: BTreeMap<CellId, Vec<u8>> = BTreeMap::new();
        for (cell, queued) in &round {
            if let Ok(item) = &queued.item {
                let body = bodies.entry(*cell).or_default();
                body.extend_from_slice(&item.text);
                body.push(b'\n');
            }
        }

        let sent = bodies.into_iter().map(async |(cell, body)| (cell, self.send(cell, body.into()).await));
        let mut parts: BTreeMap<_, _> = join_all(sent).await.into_iter().collect();
        self.failing.retain(|cell| !parts.contains_key(cell));
        self.failing.extend(parts.iter().filter(|(_, part)| part.is_err()).map(|(cell, _)| *cell));

        for (cell, queued) in round {
            match (queued.item, parts.get_mut(&cell)) {
                (Ok(item), Some(part)) => self.pass_on(cell, part, queued.line, item).await?,
                (Ok(item), None) => {
                    self.refuse(
                        queued.line,
                        &ResultSubject::Twin(item.twin),
                        &HttpProblem::internal(
                            "internal error: the batch item was not routed to any cell (Raft group)",
                        ),
                    );
                }
                (Err((named, problem)), _) => self.refuse(queued.line, &named, &problem),
            }
            if self.out.len() >= BATCH_RESULT_BYTES {
                self.flush().await?;
            }
        }

        self.flush().await
    }

    /// Sends a part to its cell. Retries for up to `FORWARD_RETRY_TIMEOUT` while the cell is unreachable or busy,
    /// unless the cell is in `failing` or this node is stopping.
    async fn send(&self, cell: CellId, body: Bytes) -> Result<CellBatchResponse, HttpProblem> {
        let asked = CellRequest {
            target: path_with_consent(&self.request),
            body: Some(body),
            headers: vec![("content-type", NDJSON.to_owned())],
            is_stale: false,
            is_download: false,
        };

        let give_up_at = Instant::now() + FORWARD_RETRY_TIMEOUT;
        loop {
            let problem = match ask_cell_once(&self.rest, &self.request, cell, &asked).await {
                Ok(answer) => {
                    return Ok(CellBatchResponse { answer, lines: LineSplitter::new(BATCH_PART_RESULT_BYTES_MAX) });
                }
                Err(CellFailure::Lost(_)) => return Err(self.lost(cell)),
                Err(CellFailure::Refused(problem)) if problem.code() != "busy" => return Err(problem),
                Err(CellFailure::Refused(busy)) => busy,
                Err(CellFailure::Unreached(why)) => {
                    self.unavailable(cell, &format!("is unavailable, and nothing was changed: {why}"))
                }
            };

            if self.failing.contains(&cell) || Instant::now() >= give_up_at || self.rest.closing.is_cancelled() {
                return Err(problem);
            }
            sleep_until(Instant::now() + FORWARD_REPEAT_INTERVAL).await;
        }
    }

    /// Relays the next result of a cell's part, which belongs to `item`. If the part has failed, writes a refusal for
    /// the item instead.
    async fn pass_on(
        &mut self,
        cell: CellId,
        part: &mut Result<CellBatchResponse, HttpProblem>,
        line: u64,
        item: CellItem,
    ) -> Result<(), ClientReadTimeout> {
        loop {
            let CellBatchResponse { answer, lines } = match part {
                Ok(part) => part,
                Err(problem) => {
                    self.refuse(line, &ResultSubject::Twin(item.twin), problem);
                    return Ok(());
                }
            };
            match lines.next() {
                Some((_, BodyLine::Whole(result))) => {
                    let is_done = self.part_results.write(&result, line, &mut self.out);
                    *if is_done { &mut self.tally.done } else { &mut self.tally.refused } += 1;
                    return Ok(());
                }
                Some((_, BodyLine::TooLong(_))) => {}
                None => {
                    self.flush().await?;
                    if let Some(Ok(chunk)) = answer.body.next().await {
                        lines.push(chunk);
                        continue;
                    }
                }
            }

            *part = Err(self.lost(cell));
        }
    }

    fn refuse(&mut self, line: u64, named: &ResultSubject, problem: &HttpProblem) {
        self.tally.refused += 1;
        self.counts.count_refused(problem.code());
        write_refused(line, named, problem, &mut self.out);
        self.out.push(b'\n');
    }

    /// Sends the buffered results. A disconnected client is not an error: the items that it sent are still carried out.
    async fn flush(&mut self) -> Result<(), ClientReadTimeout> {
        if self.out.is_empty() {
            return Ok(());
        }
        match self.results.send_timeout(std::mem::take(&mut self.out).into(), self.rest.unread_timeout).await {
            Ok(()) | Err(SendTimeoutError::Closed(_)) => Ok(()),
            Err(SendTimeoutError::Timeout(_)) => Err(ClientReadTimeout),
        }
    }

    fn lost(&self, cell: CellId) -> HttpProblem {
        self.unavailable(cell, "became unavailable before responding; whether the item took effect is unknown")
    }

    fn unavailable(&self, cell: CellId, what: &str) -> HttpProblem {
        let name = self.rest.cluster.name_of_cell(cell).unwrap_or_else(|_| cell.to_string());
        let problem = HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", format!("cell {name} {what}"));
        problem.retry_after(FORWARD_RETRY_AFTER).shortened()
    }
}

/// Takes the lines for the next round from the front of `waiting`. Stops before the first line whose twin is already in
/// another cell's part. May block on disk reads.
fn next_round(registry: &RegistryHandle, waiting: &mut VecDeque<QueuedLine>) -> BatchLinesByCell {
    let mut round = Vec::new();
    let mut cells = HashMap::new();
    while let Some(mut queued) = waiting.pop_front() {
        let mut cell = FIRST_CELL;
        if let Ok(item) = &queued.item {
            match cell_of(registry, item) {
                Ok(found) if *cells.entry(item.twin.clone()).or_insert(found) == found => cell = found,
                Ok(_) => {
                    waiting.push_front(queued);
                    break;
                }
                Err(refusal) => queued.item = Err((ResultSubject::Twin(item.twin.clone()), refusal.into())),
            }
        }
        round.push((cell, queued));
    }
    round
}

/// Returns an item's cell, according to this node's replica of the registry. If the replica is stale, the cell refuses
/// the item with a temporary error.
fn cell_of(registry: &RegistryHandle, item: &CellItem) -> Result<CellId, Refusal> {
    match &item.site {
        Some(site) => Ok(registry.cell_of_site(site)?.unwrap_or(FIRST_CELL)),
        None => registry.cell_of_twin(&item.twin),
    }
}
