//! Limits the total memory of responses to queries and lists: how many are built concurrently, and how many bytes are
//! still unsent.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::HttpResponse;
use actix_web::body::SizedStream;
use actix_web::http::StatusCode;
use actix_web::web::Bytes;
use futures_util::stream;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use twin_cluster::limits::SCAN_PERMIT_TIMEOUT;
use twin_core::numbers::CellId;

use crate::RestState;
use crate::limits::{
    ANSWER_CHUNK_BYTES, ANSWERS_BUILT_MAX, ANSWERS_UNSENT_BYTES_MAX, BUSY_RETRY_AFTER, SITE_TOKENS_SHARE,
};
use crate::request::body::JSON;
use crate::request::problem::HttpProblem;

/// The node's budgets for responses to queries and lists.
pub(crate) struct AnswerMemory {
    /// Slots for responses that are being built.
    slots: Mutex<BTreeMap<Queue, Arc<Semaphore>>>,
    /// One permit for each byte of unsent responses.
    unsent: Arc<Semaphore>,
}

/// Identifies a group of requests that share slots. The groups are separate because each can stall independently: a
/// cell may lose its majority, and a merged response waits for each cell's part.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Queue {
    /// The cell that the requests read, or `None` if they read all cells.
    cell: Option<CellId>,
    is_stale: bool,
    is_site_token: bool,
}

impl Default for AnswerMemory {
    fn default() -> Self {
        Self { slots: Mutex::default(), unsent: Arc::new(Semaphore::new(ANSWERS_UNSENT_BYTES_MAX)) }
    }
}

impl AnswerMemory {
    async fn slot(&self, queue: Queue) -> Result<OwnedSemaphorePermit, HttpProblem> {
        let count = if queue.is_site_token { ANSWERS_BUILT_MAX / SITE_TOKENS_SHARE } else { ANSWERS_BUILT_MAX };
        let slots = self.slots.lock().entry(queue).or_insert_with(|| Arc::new(Semaphore::new(count))).clone();
        let slot = timeout(SCAN_PERMIT_TIMEOUT, slots.acquire_owned()).await.ok().and_then(Result::ok);
        slot.ok_or_else(|| busy(format!("the limit of {count} concurrent queries and list requests is reached"), count))
    }
}

/// Waits for a slot in which to build a response from one cell, or from all cells if `cell` is `None`.
///
/// # Errors
/// 429 after [`SCAN_PERMIT_TIMEOUT`].
pub(crate) async fn answer_slot(
    rest: &RestState,
    cell: Option<CellId>,
    is_stale: bool,
) -> Result<OwnedSemaphorePermit, HttpProblem> {
    rest.answers.slot(Queue { cell, is_stale, is_site_token: rest.cluster.is_limited() }).await
}

/// Builds a 200 response whose JSON counts against [`ANSWERS_UNSENT_BYTES_MAX`] until it is sent.
///
/// # Errors
/// 429 while that budget is exhausted.
pub(crate) fn counted_response(rest: &RestState, mut json: Vec<u8>) -> Result<HttpResponse, HttpProblem> {
    let mut response = HttpResponse::Ok();
    response.content_type(JSON);
    let length = json.len();
    if length <= ANSWER_CHUNK_BYTES {
        return Ok(response.body(json));
    }

    let is_site_token = rest.cluster.is_limited();
    let limit = if is_site_token { ANSWERS_UNSENT_BYTES_MAX / SITE_TOKENS_SHARE } else { ANSWERS_UNSENT_BYTES_MAX };
    let unsent = &rest.answers.unsent;
    let fits = ANSWERS_UNSENT_BYTES_MAX - unsent.available_permits() + length <= limit;
    let Some(permit) = fits.then(|| unsent.clone().try_acquire_many_owned(length as u32).ok()).flatten() else {
        return Err(busy(
            format!("the memory for responses that clients have not read yet has reached its limit of {limit} bytes"),
            limit,
        ));
    };

    json.shrink_to_fit();
    // Send small chunks, because the server copies each chunk in full into a buffer that lives as long as the
    // connection.
    let chunks = (0..length).step_by(ANSWER_CHUNK_BYTES).map(move |from| {
        let _counted = &permit;
        Ok::<_, !>(Bytes::copy_from_slice(&json[from..length.min(from + ANSWER_CHUNK_BYTES)]))
    });
    Ok(response.body(SizedStream::new(length as u64, stream::iter(chunks))))
}

fn busy(cause: String, limit: usize) -> HttpProblem {
    let problem = HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", format!("{cause}; try again later"));
    problem.with_limit(limit as u64).retry_after(BUSY_RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use twin_cluster::FIRST_CELL;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_queue_refuses_requests_without_blocking_other_queues() {
        let memory = AnswerMemory::default();
        let stores = Queue { cell: Some(FIRST_CELL), is_stale: false, is_site_token: true };
        let mut held = Vec::new();
        for _ in 0..ANSWERS_BUILT_MAX / SITE_TOKENS_SHARE {
            held.push(memory.slot(stores).await.unwrap());
        }
        assert_eq!(memory.slot(stores).await.unwrap_err().code(), "busy");
        assert!(memory.slot(Queue { is_site_token: false, ..stores }).await.is_ok());
        assert!(memory.slot(Queue { cell: Some(FIRST_CELL.next()), ..stores }).await.is_ok());
        held.pop();
        assert!(memory.slot(stores).await.is_ok());
    }
}
