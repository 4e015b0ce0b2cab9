//! Batch reads and updates, with a separate result for each twin.
//!
//! Items are sent in slices. Each slice is one request, small enough to be sent completely before its results are read.
//! Results arrive in item order, so after an interrupted response the client knows which items have no result.
//!
//! **Invariant:** the items for one twin take effect in order: a slice contains each twin at most once, and all of its
//! results are received before the next slice is sent.

use std::collections::HashSet;
use std::iter::Peekable;
use std::time::Duration;
use std::{fmt, vec};

use serde::Deserialize;
use serde_json::{Map, Value};
use ureq::http::Method;

use super::{Twin, Update};
use crate::key::RetrySafety;
use crate::limits::{BATCH_BYTES_MAX, BATCH_READS_MAX, BATCH_UPDATES_MAX};
use crate::retry::{RetryDecision, RetryState, RetryTimer};
use crate::{ApiPath, BatchLine, BatchResult, BatchResults, Client, Error, Problem, Request};

/// The result of one update in a batch.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Updated {
    /// The twin's version after the change.
    pub version: u64,
    /// The version of `desired` after the change.
    pub desired_version: u64,
    /// The twin's etag after the change.
    pub etag: String,
    /// Whether an earlier attempt, or an earlier call with the same key, had already applied the update.
    #[serde(default)]
    pub replayed: bool,
}

/// An iterator over each item's id and result, in input order. Items are sent lazily, so memory use is bounded.
/// Iteration continues after a refused item and even if the cluster is unreachable, so the caller should stop at any
/// unexpected error.
#[must_use = "nothing is sent until the results are read"]
pub struct Batch<'a, T> {
    client: Client,
    route: &'static str,
    items_max: usize,
    read: fn(Value) -> serde_json::Result<T>,
    items: Peekable<Box<dyn Iterator<Item = PendingBatchItem> + 'a>>,
    results: vec::IntoIter<(String, Result<T, Error>)>,
}

struct PendingBatchItem {
    id: String,
    /// The item as a JSON object, without its idempotency key.
    line: String,
    tries: RetryState,
}

impl PendingBatchItem {
    fn new(id: String, mut members: Map<String, Value>, safety: RetrySafety) -> Self {
        members.insert("id".to_owned(), id.clone().into());
        Self { id, line: Value::Object(members).to_string(), tries: RetryState::new(safety) }
    }
}

impl Client {
    /// Applies a merge patch to each of many twins. Each item has its own idempotency key and retries, as in
    /// [`Self::patch_twin`].
    pub fn batch_update<'a>(&self, updates: impl IntoIterator<Item = (String, Update)> + 'a) -> Batch<'a, Updated> {
        let items = updates.into_iter().map(|(id, update)| {
            let mut members = update.sections();
            members.extend(update.if_match.map(|etag| ("ifMatch".to_owned(), etag.into())));
            PendingBatchItem::new(id, members, (&update.key).into())
        });
        Batch::new(self, "twins:batchUpdate", BATCH_UPDATES_MAX, serde_json::from_value, Box::new(items))
    }

    /// Reads many twins. A missing twin is refused with `twin-not-found`.
    pub fn batch_get<'a>(&self, ids: impl IntoIterator<Item = String> + 'a) -> Batch<'a, Twin> {
        let items = ids.into_iter().map(|id| PendingBatchItem::new(id, Map::new(), RetrySafety::Reads));
        let read = |mut result: Value| serde_json::from_value(result["twin"].take());
        Batch::new(self, "twins:batchGet", BATCH_READS_MAX, read, Box::new(items))
    }
}

impl<'a, T> Batch<'a, T> {
    fn new(
        client: &Client,
        route: &'static str,
        items_max: usize,
        read: fn(Value) -> serde_json::Result<T>,
        items: Box<dyn Iterator<Item = PendingBatchItem> + 'a>,
    ) -> Self {
        Self {
            client: client.clone(),
            route,
            items_max,
            read,
            items: items.peekable(),
            results: Vec::new().into_iter(),
        }
    }

    fn next_slice(&mut self) -> Vec<PendingBatchItem> {
        let mut slice = Vec::new();
        let mut twins = HashSet::new();
        let mut bytes = 0;
        while slice.len() < self.items_max
            && bytes < BATCH_BYTES_MAX
            && let Some(item) = self.items.next_if(|item| twins.insert(item.id.clone()))
        {
            bytes += item.line.len();
            slice.push(item);
        }
        slice
    }

    /// Sends a slice, and retries the failed items that are safe to retry, until each item has a final outcome.
    fn finish(&self, slice: Vec<PendingBatchItem>) -> Vec<(String, Result<T, Error>)> {
        let mut backoff = RetryTimer::begin(self.client.retry_for);
        let mut outcomes = Vec::with_capacity(slice.len());
        let mut waiting: Vec<(usize, PendingBatchItem)> = slice.into_iter().enumerate().collect();

        while !waiting.is_empty() {
            let mut again = Vec::new();
            let mut pause = None;
            let results = self.send(&waiting);
            for ((place, mut item), result) in waiting.drain(..).zip(results) {
                let Err(error) = result else {
                    outcomes.push((place, item.id, result));
                    continue;
                };
                let elapsed = backoff.elapsed();
                match item.tries.failed(&error, elapsed) {
                    RetryDecision::WithoutKey => again.push((place, item, error)),
                    // Retry only if the requested delay fits in the retry period, so that one item cannot use up the
                    // other items' retry time.
                    RetryDecision::Pause(asked) if elapsed.saturating_add(asked) < self.client.retry_for => {
                        pause = pause.max(Some(asked));
                        again.push((place, item, error));
                    }
                    RetryDecision::Pause(_) | RetryDecision::GiveUp => {
                        outcomes.push((place, item.id, Err(item.tries.outcome(error))));
                    }
                }
            }

            let goes_on = pause.is_none_or(|asked| backoff.pause(asked));
            for (place, item, error) in again {
                if goes_on && item.tries.may_send(backoff.elapsed()) {
                    waiting.push((place, item));
                } else {
                    outcomes.push((place, item.id, Err(item.tries.outcome(error))));
                }
            }
        }

        outcomes.sort_unstable_by_key(|(place, ..)| *place);
        outcomes.into_iter().map(|(_, id, outcome)| (id, outcome)).collect()
    }

    /// Sends the items once and returns a result for each. If the response is interrupted, the remaining items get that
    /// error.
    fn send(&self, items: &[(usize, PendingBatchItem)]) -> Vec<Result<T, Error>> {
        let mut request = Request::new(Method::POST, ApiPath::new(self.route));
        if items.iter().all(|(_, item)| item.tries.safety == RetrySafety::Reads) {
            request.safety = RetrySafety::Reads;
        }
        let mut results = Vec::with_capacity(items.len());
        let lines =
            items.iter().map(|(_, item)| BatchLine { json: item.line.as_bytes(), key: item.tries.safety.key() });
        let response = self.client.retrying_for(Duration::ZERO).send_batch(request, lines);
        if let Err(error) = response.and_then(|response| self.read_results(response, &mut results)) {
            self.client.avoid(&error);
            results.resize_with(items.len(), || Err(error.clone()));
        }
        results
    }

    fn read_results(&self, response: BatchResults<Value>, results: &mut Vec<Result<T, Error>>) -> Result<(), Error> {
        let url = response.url.clone();
        let unexpected = |reason: String| Error::Answer { url: url.clone(), reason };
        for result in response {
            let BatchResult { fields, line } = result?;
            results.push(match fields["status"].as_u64().and_then(|status| u16::try_from(status).ok()) {
                Some(200..=299) => (self.read)(fields).map_err(|error| unexpected(error.to_string())),
                Some(status) => Err(Problem::read(status, None, &line).into()),
                None => return Err(unexpected("a batch result has no status".to_owned())),
            });
        }
        Ok(())
    }
}

impl<T> Iterator for Batch<'_, T> {
    type Item = (String, Result<T, Error>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.results.len() == 0 {
            let slice = self.next_slice();
            self.results = self.finish(slice).into_iter();
        }
        self.results.next()
    }
}

impl<T> fmt::Debug for Batch<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("route", &self.route).finish_non_exhaustive()
    }
}
