//! `GET /api/v1/exports`: streams all twins, or those of a site or id prefix, as NDJSON.
//!
//! **Invariant:** an export holds only one page of stored twins and a few chunks of output in memory, however many
//! twins there are and however slowly the client reads.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::{Method, StatusCode, header};
use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use twin_core::history::History;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::view::{TwinView, ViewError};
use twin_query::ParsedQuery;
use twin_query_engine::{ExportCursor, ExportPage, ExportQuery};
use twin_storage::StorageFailure;
use utoipa::ToSchema;

use crate::declaration::routes;
use crate::handlers::monitoring::health::storage_failed;
use crate::handlers::twins::history::EntryBody;
use crate::handlers::twins::queries::bad_query_problem;
use crate::limits::{
    BATCH_CHUNKS_MAX, BATCH_RESULT_BYTES, BATCH_RETRY_AFTER, BATCH_STALL_TIMEOUT, CURSOR_BYTES_MAX, EXPORT_PAGE_TWINS,
    EXPORTS_MAX, PREFIX_BYTES_MAX,
};
use crate::metrics::BatchMetrics;
use crate::request::body::NDJSON;
use crate::request::document::streamed;
use crate::request::problem::{HttpProblem, ItemProblem};
use crate::request::query::QueryParameters;
use crate::request::segments::parse_site;
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::{ClusterAccess, RestState, all_cells};

routes! {
    GET "/exports" => get {
        scope: Read, cell: List, site_tokens: SiteParameter, idempotency: Ignored,
        local_with: CONSISTENCY,
        traits: [Export],
        openapi(
            tag = "bulk", operation_id = "export",
            summary = "Exports all twins, or those of a site or with a prefix, one per line",
            description = "The response is NDJSON with one twin per line, ordered by site and id, followed by the line `{\"end\": true, \
                           \"twins\"}`. A response without that line is incomplete: it was truncated, or it ends with `{\"end\": false}` and the \
                           error. To resume, repeat the request with `cursor` set to `<site>/<id>` of the last complete line. Each line is a \
                           separate linearizable read, which reflects at least everything committed when the request arrived. Twins created or \
                           deleted during the export may or may not be included. If the client reads nothing for 30 s, the connection is closed.",
            params(
                ("site" = Option<String>, Query, description = "Only twins of this site", max_length = 64, pattern = "^[A-Za-z0-9._-]*$"),
                ("prefix" = Option<String>, Query, description = "Only twins whose id starts with this prefix", max_length = 127, pattern = r"^[A-Za-z0-9\-._%#*?!(),:;=@$'+]*$"),
                ("where" = Option<String>, Query, description = "Only twins that match this condition, in the syntax of `WHERE` in `POST /api/v1/query`", max_length = 8192),
                ("history" = Option<bool>, Query, description = "`true`: include each twin's history"),
                ("cursor" = Option<String>, Query, description = "Resume after this twin: `<site>/<id>`", max_length = 512),
                ("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$"),
            ),
            responses(
                (status = 200, description = "NDJSON: one JSON object per line", body = ref("#/components/schemas/ExportLine"), content_type = "application/x-ndjson"),
                (status = 404, description = "Site not found"),
            ),
        )
    }
}

/// The last line of a complete export.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExportEnd {
    /// Always true.
    pub(crate) end: bool,
    /// Number of twins in this response.
    pub(crate) twins: u64,
    /// Present and true if the site in `cursor` does not exist or was deleted. The response contains the twins that
    /// sort after that site.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub(crate) cursor_site_missing: bool,
}

/// The last line of an export that failed.
#[derive(Serialize, ToSchema)]
pub(crate) struct ExportBroken<'a> {
    /// Always false.
    end: bool,
    #[serde(flatten)]
    problem: ItemProblem<'a>,
}

impl<'a> ExportBroken<'a> {
    pub(crate) fn new(problem: &'a HttpProblem) -> Self {
        Self { end: false, problem: problem.of_item() }
    }
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let with_history = query.flag("history")?.unwrap_or(false);
    let copy = StaleReadSource::asked(&query, &rest)?;
    let site = query.get("site").map(parse_site).transpose()?;
    let prefix = query.get("prefix").map(parse_prefix).transpose()?.unwrap_or_default();
    let condition = query.get("where").map(ParsedQuery::parse_condition).transpose();
    let condition = condition.map_err(|error| bad_query_problem(&error))?.map(Arc::new);
    let cursor = query.get("cursor").map(|cursor| parse_cursor(cursor, site.as_ref())).transpose()?;

    if rest.is_for_all_cells {
        return all_cells::export(&request, &rest, &query, copy.is_some()).await;
    }

    let (cursor_site, after) = cursor.unzip();
    let find_site = async |site: &SiteId| match &copy {
        Some(_) => rest.cluster.site_stale(site),
        None => rest.cluster.site(site).await,
    };
    if let Some(site) = &site {
        find_site(site).await?;
    }

    if request.method() == Method::HEAD {
        let mut response = HttpResponse::Ok();
        response.content_type(NDJSON).insert_header((header::CACHE_CONTROL, "no-store"));
        let response = response.body(actix_web::body::None::new());
        return Ok(if let Some(copy) = copy { copy.tell(response) } else { response });
    }

    let Ok(permit) = Arc::clone(&rest.exports).try_acquire_owned() else {
        let detail = format!("the limit of {EXPORTS_MAX} concurrent exports is reached; try again later");
        let problem = HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail).with_limit(EXPORTS_MAX as u64);
        return Err(problem.retry_after(BATCH_RETRY_AFTER));
    };

    let query = ExportQuery { site, prefix, condition, after, limit: EXPORT_PAGE_TWINS, with_history };
    // Read the first page before the response begins, so that a failure can be reported as an HTTP status.
    let first = match &copy {
        Some(_) => rest.cluster.export_on(query.clone()).await,
        None => rest.cluster.export(query.clone()).await,
    };
    let first = first.map_err(|refusal| storage_failure_problem(&rest.failure).unwrap_or_else(|| refusal.into()))?;

    // It is not an error if the cursor's site does not exist: it may have been deleted before the export was resumed.
    // The export continues after that site.
    let cursor_site_missing = match &cursor_site {
        Some(site) => matches!(find_site(site).await, Err(Refusal::SiteNotFound { .. })),
        None => false,
    };

    let (to_client, chunks) = tokio::sync::mpsc::channel(BATCH_CHUNKS_MAX);
    let export = RunningExport {
        cluster: rest.cluster.clone(),
        metrics: rest.metrics.batches.clone(),
        closing: rest.closing.clone(),
        unread_timeout: rest.unread_timeout,
        failure: rest.failure.clone(),
        query,
        cursor_site_missing,
        to_client,
        out: Vec::new(),
    };
    export.metrics.exports_open.inc();
    // Run on the node's runtime, so that the export does not delay this actix worker's other requests.
    rest.runtime.spawn(async move {
        export.run(first).await;
        drop(permit);
    });

    let answer = streamed(NDJSON, chunks);
    Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer })
}

fn parse_prefix(text: &str) -> Result<String, HttpProblem> {
    // Append a character before validating, because "." and ".." are valid prefixes but not valid ids.
    match TwinId::new(&format!("{text}-")) {
        Ok(_) => Ok(text.to_owned()),
        Err(error) => {
            let problem = HttpProblem::bad_request("bad-prefix", format!("invalid twin id prefix {text:?}: {error}"));
            Err(problem.with_limit(PREFIX_BYTES_MAX as u64))
        }
    }
}

fn parse_cursor(text: &str, site: Option<&SiteId>) -> Result<(SiteId, ExportCursor), HttpProblem> {
    text.split_once('/')
        .filter(|_| text.len() <= CURSOR_BYTES_MAX)
        .and_then(|(site, twin)| Some((SiteId::new(site).ok()?, TwinId::new(twin).ok()?)))
        .filter(|(of, _)| site.is_none_or(|site| site == of))
        .map(|(site, twin)| {
            let place = ExportCursor::at(&site, &twin);
            (site, place)
        })
        .ok_or_else(|| {
            let detail = "cursor must be `<site>/<id>` of the last complete line of an export with the same `site`";
            HttpProblem::bad_request("bad-cursor", detail).with_limit(CURSOR_BYTES_MAX as u64)
        })
}

/// The state of a running export.
struct RunningExport {
    cluster: ClusterAccess,
    metrics: BatchMetrics,
    closing: CancellationToken,
    unread_timeout: Duration,
    failure: watch::Receiver<Option<StorageFailure>>,
    query: ExportQuery,
    cursor_site_missing: bool,
    to_client: Sender<Bytes>,
    out: Vec<u8>,
}

/// The error for a client that has disconnected, or has read nothing for `unread_timeout`.
struct ClientGone;

/// Returns a 500 problem if the storage has failed. A 503 would invite a retry, but a restarted node would hit the same
/// failure and stop again.
fn storage_failure_problem(failure: &watch::Receiver<Option<StorageFailure>>) -> Option<HttpProblem> {
    storage_failed(failure, StatusCode::INTERNAL_SERVER_ERROR)
}

/// Builds the non-retryable error for a stored twin that cannot be read.
fn unreadable(refusal: &Refusal) -> HttpProblem {
    match refusal {
        Refusal::Unavailable { message, .. } => HttpProblem::internal(message.clone()),
        other => HttpProblem::internal(other.to_string()),
    }
}

impl RunningExport {
    async fn run(mut self, first: ExportPage) {
        if let Err(ClientGone) = self.send_all(first).await {
            tracing::info!("export aborted: the client stopped reading");
        }
        self.metrics.exports_open.dec();
    }

    async fn send_all(&mut self, mut page: ExportPage) -> Result<(), ClientGone> {
        let mut twins = 0;
        let mut skipped = None;

        loop {
            for (at, (twin, view)) in page.twins.iter().enumerate() {
                let from = self.out.len();
                if let Err(error) = write_twin(twin, view, page.histories.get(at), &mut self.out) {
                    self.out.truncate(from);
                    let problem = HttpProblem::internal(format!("failed to read twin {twin}: {error}"));
                    return self.end(&ExportBroken::new(&problem)).await;
                }
                twins += 1;
                self.metrics.exported.inc();
                if self.out.len() >= BATCH_RESULT_BYTES {
                    self.send().await?;
                }
            }

            skipped = skipped.or(page.unreadable);
            let Some(next) = page.next else { break };
            self.query.after = Some(next);
            page = match self.read().await {
                Ok(page) => page,
                Err(problem) => return self.end(&ExportBroken::new(&problem)).await,
            };
        }

        if let Some(refusal) = skipped {
            return self.end(&ExportBroken::new(&unreadable(&refusal))).await;
        }
        let cursor_site_missing = self.cursor_site_missing;
        self.end(&ExportEnd { end: true, twins, cursor_site_missing }).await
    }

    /// Reads the next page. Retries temporary refusals for up to `BATCH_STALL_TIMEOUT`.
    async fn read(&self) -> Result<ExportPage, HttpProblem> {
        let give_up_at = Instant::now() + BATCH_STALL_TIMEOUT;
        loop {
            if self.closing.is_cancelled() {
                let stopping = HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "the node is stopping");
                // If the storage has failed, report that instead: it may be why the node is stopping.
                return Err(
                    storage_failure_problem(&self.failure).unwrap_or_else(|| stopping.retry_after(BATCH_RETRY_AFTER))
                );
            }

            let refusal = match self.cluster.export_on(self.query.clone()).await {
                Ok(page) => return Ok(page),
                Err(refusal) => refusal,
            };
            if let Some(failed) = storage_failure_problem(&self.failure) {
                return Err(failed);
            }
            let Some(pause) = refusal.retry_after().filter(|_| Instant::now() < give_up_at) else {
                return Err(refusal.into());
            };

            tokio::select! {
                () = sleep_until(Instant::now() + pause) => {}
                () = self.closing.cancelled() => {}
            }
        }
    }

    async fn end(&mut self, line: &impl Serialize) -> Result<(), ClientGone> {
        if let Err(error) = serde_json::to_writer(&mut self.out, line) {
            // The export then has no valid last line, so the client correctly treats it as incomplete.
            tracing::error!(%error, "failed to serialize the last line of an export");
        }
        self.out.push(b'\n');
        self.send().await
    }

    async fn send(&mut self) -> Result<(), ClientGone> {
        let chunk = std::mem::take(&mut self.out).into();
        match timeout(self.unread_timeout, self.to_client.send(chunk)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ClientGone),
        }
    }
}

fn write_twin(twin: &TwinId, view: &TwinView, history: Option<&History>, out: &mut Vec<u8>) -> Result<(), ViewError> {
    let view = view.open()?;
    let office = view.office()?.ok_or_else(|| {
        ViewError::Record("internal error: the twin was read without its tags and metadata".to_owned())
    })?;
    let site = office.site;
    let version = view.version();
    let etag = view.steering_etag();
    // Ids contain no characters that need escaping in JSON.
    let _ = write!(out, r#"{{"id":"{twin}","site":"{site}","version":{version},"etag":"{etag}","tags":"#);
    view.write_tags_json(out)?;
    out.extend_from_slice(br#","desired":"#);
    view.write_plain_desired_json(out)?;
    out.extend_from_slice(br#","reported":"#);
    view.write_plain_reported_json(out)?;
    if let Some(history) = history {
        let entries = history.entries().map_err(|error| ViewError::Record(error.to_string()))?;
        let entries: Vec<_> = entries.iter().filter(|entry| entry.version <= version).map(EntryBody::from).collect();
        out.extend_from_slice(br#","history":"#);
        serde_json::to_writer(&mut *out, &entries).map_err(|error| ViewError::Record(error.to_string()))?;
    }
    out.extend_from_slice(b"}\n");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_needs_a_valid_id_and_a_site_that_matches_the_export() {
        let site = |id| SiteId::new(id).unwrap();
        let at = (site("s"), ExportCursor::at(&site("s"), &TwinId::new("a#1").unwrap()));
        assert_eq!(parse_cursor("s/a#1", None).unwrap(), at);
        assert_eq!(parse_cursor("s/a#1", Some(&site("s"))).unwrap(), at);
        assert!(parse_cursor("s/a#1", Some(&site("other"))).is_err());
        for bad in ["", "s", "s/", "/a", "s/a/b", "s t/a", &format!("s/{}", "x".repeat(600))] {
            assert!(parse_cursor(bad, None).is_err(), "{bad}");
        }
    }

    #[test]
    fn prefix_must_be_a_valid_start_of_a_twin_id() {
        for good in [".", "..", "a%", &"x".repeat(127)] {
            assert_eq!(parse_prefix(good).unwrap(), good);
        }
        for bad in ["a b", "a/b", &"x".repeat(128)] {
            assert_eq!(parse_prefix(bad).unwrap_err().response().status(), 400, "{bad}");
        }
    }
}
