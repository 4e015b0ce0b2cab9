//! Parses the items of a batch that spans several cells, reading ahead as far as the batch's window allows.

use std::sync::Arc;

use actix_web::http::StatusCode;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;

use super::feed::BodyFeedEvent;
use super::framing::BatchFraming;
use super::item;
use super::job::{BadItem, BatchOperation};
use super::lines::{BodyLine, LineSplitter};
use super::window::ResultSubject;
use crate::limits::{BATCH_IDLE_TIMEOUT, BATCH_ITEM_BYTES, BATCH_STALL_TIMEOUT, BATCH_WINDOW_BYTES_MAX};
use crate::request::problem::HttpProblem;

/// A request line that is waiting for its result.
pub(super) struct QueuedLine {
    /// The line's number in the client's body, starting at 1.
    pub(super) line: u64,
    pub(super) item: Result<CellItem, (ResultSubject, HttpProblem)>,
    /// Counts the line's bytes against the window until the line is dropped.
    _room: OwnedSemaphorePermit,
}

/// A valid item, to be sent to a cell.
pub(super) struct CellItem {
    pub(super) twin: TwinId,
    /// The twin's target site, if the item specifies a site.
    pub(super) site: Option<SiteId>,
    /// The line as the client sent it.
    pub(super) text: Box<[u8]>,
}

/// Splits a body into items, and refuses invalid lines exactly as a cell would.
pub(super) struct BatchIntake<J> {
    job: J,
    lines: LineSplitter,
    form: BatchFraming,
    room: Arc<Semaphore>,
    queue: Sender<QueuedLine>,
}

impl<J: BatchOperation> BatchIntake<J> {
    pub(super) fn new(job: J, queue: Sender<QueuedLine>) -> Self {
        let room = Arc::new(Semaphore::new(BATCH_WINDOW_BYTES_MAX));
        Self { job, lines: LineSplitter::new(J::LINE_BYTES_MAX), form: BatchFraming::Unknown, room, queue }
    }

    /// Reads until the body ends, fails or times out, the node stops, or the queue's receiver is dropped.
    pub(super) async fn run(mut self, mut chunks: Receiver<BodyFeedEvent>, closing: CancellationToken) {
        let broken = loop {
            let fed = tokio::select! {
                () = self.queue.closed() => return,
                () = closing.cancelled() => break Some(stopping()),
                fed = timeout(BATCH_IDLE_TIMEOUT, chunks.recv()) => fed,
            };
            match fed {
                Ok(Some(BodyFeedEvent::Chunk(chunk))) => self.lines.push(chunk),
                Ok(Some(BodyFeedEvent::End)) => break None,
                Ok(Some(BodyFeedEvent::Broken(why))) => break Some(broken_body(&why)),
                Ok(None) => break Some(broken_body("the connection was closed")),
                Err(_) => break Some(line_timeout()),
            }

            while let Some((number, line)) = self.lines.next() {
                self.take_line(number, line).await;
            }
        };

        match (self.lines.last(), broken) {
            (None, _) => {}
            (Some((number, line)), None) => self.take_line(number, line).await,
            (Some((_, BodyLine::Whole(text))), Some(_)) if item::is_blank(&text) => {}
            (Some((number, _)), Some(problem)) => self.enqueue(number, Err((ResultSubject::Unknown, problem))).await,
        }
    }

    async fn take_line(&mut self, number: u64, line: BodyLine) {
        let read = match self.form.item_of(line, J::LINE_BYTES_MAX) {
            None => return,
            Some(Err(problem)) => Err((ResultSubject::Unknown, problem)),
            Some(Ok(text)) => match self.job.read(&text) {
                Ok(None) => return,
                // Copy the text, because a slice would keep its whole chunk in memory.
                Ok(Some(read)) => {
                    Ok(CellItem { site: read.command.names_site().cloned(), twin: read.twin, text: text[..].into() })
                }
                Err(BadItem { id, problem }) => {
                    Err((id.map_or(ResultSubject::Unknown, ResultSubject::Text), problem.shortened()))
                }
            },
        };
        self.enqueue(number, read).await;
    }

    /// Queues a line once the window has capacity for it. This wait applies backpressure to the client.
    async fn enqueue(&mut self, line: u64, item: Result<CellItem, (ResultSubject, HttpProblem)>) {
        let bytes = BATCH_ITEM_BYTES + item.as_ref().map_or(0, |item| item.text.len());
        if let Ok(room) = Arc::clone(&self.room).acquire_many_owned(bytes as u32).await {
            // Sending fails only if the receiver is dropped, which `run` detects in its next iteration.
            let _ = self.queue.send(QueuedLine { line, item, _room: room }).await;
        }
    }
}

/// Returns the error for a line that is incomplete because the request body was interrupted.
pub(super) fn broken_body(why: &str) -> HttpProblem {
    HttpProblem::bad_request("broken-body", format!("the request body was interrupted in this line: {why}"))
}

/// The problem for a line whose remainder did not arrive within the idle timeout.
pub(super) fn line_timeout() -> HttpProblem {
    let detail = format!("timed out after {} s waiting for the rest of this batch line", BATCH_IDLE_TIMEOUT.as_secs());
    HttpProblem::new(StatusCode::REQUEST_TIMEOUT, "request-timeout", detail)
}

/// The problem for a line that was partly received when the node began to stop.
pub(super) fn stopping() -> HttpProblem {
    let message = "the node is stopping".to_owned();
    let retry_after_ms = BATCH_STALL_TIMEOUT.as_millis() as u64;
    Refusal::Unavailable { message, retry_after_ms }.into()
}
