//! Sends the writes of one stage to the node.
//!
//! Creations and patches are sent in batches. A write that gets no final result in its batch is resent as an individual
//! request, which is retried and returns the exact error.
//!
//! **Invariant:** every write is conditional, so repeating a write is safe. A twin that has changed since the survey is
//! left to the next survey.

use std::sync::atomic::{AtomicUsize, Ordering};

use indicatif::ProgressBar;
use serde::Deserialize;
use serde_json::json;
use twin_client::limits::BATCH_BYTES_MAX;
use twin_client::{ApiPath, BatchLine, Method, Request};

use super::survey::Write;
use super::values::Stage;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{CONVERGE_BATCH_WRITES, CONVERGE_WRITERS};

const AFTER_FAILURE: &str = "the writes to other twins stay; remove the cause, and run the command again to continue";

/// Carries out the writes in batches. If a write is refused, no further batch is sent.
pub(super) fn write_all(client: &Client, stage: Stage, mut writes: &[Write]) -> Result<(), CommandError> {
    let progress = ProgressBar::new(writes.len() as u64);
    while !writes.is_empty() {
        let batch;
        (batch, writes) = writes.split_at(batch_length(writes));

        let mut results = send_batch(client, stage, batch).into_iter();
        let unsettled: Vec<&Write> =
            batch.iter().filter(|_| !results.next().is_some_and(|result| result.is_settled())).collect();
        progress.inc((batch.len() - unsettled.len()) as u64);

        send_each(client, stage, &unsettled, &progress)?;
    }
    Ok(())
}

/// Returns the number of writes in the next batch. A batch is small enough to be sent in full before any of its results
/// is read.
fn batch_length(writes: &[Write]) -> usize {
    let mut bytes = 0;
    let has_room = |write: &&Write| {
        let has_room = bytes < BATCH_BYTES_MAX;
        bytes += write.body.len();
        has_room
    };
    writes.iter().take(CONVERGE_BATCH_WRITES).take_while(has_room).count()
}

/// A line of a batch's response.
#[derive(Deserialize)]
struct ItemResult {
    status: u16,
    #[serde(default)]
    code: String,
}

impl ItemResult {
    fn is_settled(&self) -> bool {
        matches!(self.status, 200..=299 | 412) || self.code == "twin-not-found"
    }
}

/// Sends a batch, and returns the results that arrived, in the order of the writes. Returns no results if the stage has
/// no batch route.
fn send_batch(client: &Client, stage: Stage, writes: &[Write]) -> Vec<ItemResult> {
    let route = match stage {
        Stage::Replacements | Stage::Deletions => return Vec::new(),
        Stage::Creations => "imports",
        Stage::Tags | Stage::Desired | Stage::TagRemovals | Stage::MoveEnds => "twins:batchUpdate",
    };
    let items: Vec<String> = writes.iter().map(|write| batch_line(stage, write)).collect();
    let lines = items.iter().map(|item| BatchLine { json: item.as_bytes(), key: None });
    let Ok(results) = client.send_batch(route, lines) else { return Vec::new() };
    results.map_while(Result::ok).map(|result| result.fields).collect()
}

/// Formats a write as one NDJSON line: its body, plus the twin's id and the precondition.
fn batch_line(stage: Stage, write: &Write) -> String {
    let condition = match stage {
        Stage::Creations => r#""ifNoneMatch":"*""#.to_owned(),
        _ => format!(r#""ifMatch":{}"#, json!(quoted_etag(write))),
    };
    let members = write.body.strip_prefix('{').unwrap_or_default();
    let comma = if members == "}" { "" } else { "," };
    format!("{{\"id\":{},{condition}{comma}{members}\n", json!(write.id))
}

fn quoted_etag(write: &Write) -> String {
    format!("\"{}\"", write.etag.as_deref().unwrap_or_default())
}

fn request(stage: Stage, write: &Write) -> Result<Request, CommandError> {
    let path = ApiPath::new("twins").segment(write.id.as_str())?;
    Ok(match stage {
        Stage::Replacements => Request::new(Method::POST, path.segment("replace")?).json(&write.body),
        Stage::Creations => Request::new(Method::PUT, path).header("if-none-match", "*").json(&write.body),
        Stage::Deletions => Request::new(Method::DELETE, path).header("if-match", quoted_etag(write)),
        _ => Request::new(Method::PATCH, path).header("if-match", quoted_etag(write)).json(&write.body),
    })
}

/// Sends each write as its own request, several at a time.
fn send_each(client: &Client, stage: Stage, writes: &[&Write], progress: &ProgressBar) -> Result<(), CommandError> {
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some(write) = writes.get(next.fetch_add(1, Ordering::Relaxed)) {
            match client.ask(request(stage, write)?.repeatable()) {
                Err(CommandError::Refused(problem)) if problem.status == 412 || problem.is("twin-not-found") => {}
                Ok(_) => progress.inc(1),
                Err(error) => {
                    next.store(writes.len(), Ordering::Relaxed);
                    progress.suspend(|| eprintln!("stopped at twin {}; {AFTER_FAILURE}", write.id));
                    return Err(error);
                }
            }
        }
        Ok(())
    };

    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..CONVERGE_WRITERS.min(writes.len())).map(|_| scope.spawn(work)).collect();
        writers
            .into_iter()
            .try_for_each(|writer| writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
