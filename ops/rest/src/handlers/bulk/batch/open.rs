//! Starts a batch of any kind: checks the request's head, spawns the batch's tasks, and returns the streaming response.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use tokio::sync::mpsc;
use twin_core::trace::Span;

use super::feed::feed;
use super::intake::BatchIntake;
use super::job::BatchOperation;
use super::rounds::MultiCellBatch;
use super::run::BatchRun;
use super::tally::BatchTally;
use crate::RestState;
use crate::limits::{BATCH_CHUNKS_MAX, BATCH_RETRY_AFTER, BATCH_WINDOW_ITEMS_MAX, BATCHES_MAX};
use crate::metrics::ItemCounts;
use crate::request::body::{AcceptedContentType, NDJSON, check_content_type};
use crate::request::document::streamed;
use crate::request::problem::HttpProblem;
use crate::routing::guard::audit_end;

/// Starts a batch, and returns its streaming response.
pub(super) fn open(
    request: &HttpRequest,
    payload: Payload,
    rest: &RestState,
    job: impl BatchOperation,
    counts: ItemCounts,
) -> Result<HttpResponse, HttpProblem> {
    check_content_type(request, AcceptedContentType::Ndjson)?;

    let places = if rest.is_for_all_cells { &rest.split_batches } else { &rest.batches };
    let Ok(permit) = Arc::clone(places).try_acquire_owned() else {
        let detail = format!("the limit of {BATCHES_MAX} concurrent batches is reached; try again later");
        let problem = HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail).with_limit(BATCHES_MAX as u64);
        return Err(problem.retry_after(BATCH_RETRY_AFTER));
    };

    let (to_batch, chunks) = mpsc::channel(BATCH_CHUNKS_MAX);
    let (to_client, results) = mpsc::channel(BATCH_CHUNKS_MAX);
    let (tally, ended) = BatchTally::new();
    audit_end(request, ended);
    actix_web::rt::spawn(feed(payload, to_batch));

    if rest.is_for_all_cells {
        let (to_rounds, queue) = mpsc::channel(BATCH_WINDOW_ITEMS_MAX);
        rest.runtime.spawn(BatchIntake::new(job, to_rounds).run(chunks, rest.closing.clone()));
        let registry = rest.cluster.registry()?.clone();
        let rounds = MultiCellBatch::new(rest, request, (counts, tally), to_client);
        actix_web::rt::spawn(Span::current().instrument(Box::pin(async move {
            rounds.run(registry, queue).await;
            drop(permit);
        })));
        return Ok(streamed(NDJSON, results));
    }

    let batch = BatchRun::new(job, rest.cluster.cell()?.clone(), rest, (counts, tally), chunks, to_client);
    // Run on the node's runtime, so that the batch does not delay this actix worker's other requests. Only the reading
    // of the body must stay on the worker.
    let pace = Arc::clone(&rest.pace);
    let cluster = rest.cluster.cell()?.clone();
    rest.runtime.spawn(Span::current().instrument(Box::pin(async move {
        let _open = pace.enter(&cluster);
        batch.run().await;
        drop(permit);
    })));
    Ok(streamed(NDJSON, results))
}
