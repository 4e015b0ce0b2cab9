//! Requests a cell's part of a response from the cell's leader. If that is this node, the request goes through an
//! in-memory stream.

use actix_web::HttpRequest;
use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderMap, HeaderValue};
use actix_web::web::Bytes;
use futures_util::StreamExt as _;
use hyper::http::{Request, header};
use serde::Deserialize;
use tokio::io::duplex;
use tokio::time::{Instant, sleep_until};
use twin_cluster::membership::role::NodeRole;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::trace::SpanKind;

use super::bodies::{ForwardedRequestBody, ForwardedResponseBody};
use super::connect::{connect, over};
use super::heads::{CELL_HEADER, PART_HEADER, PART_SITE_HEADER};
use super::send::query_interrupted;
use super::span::{forward_span, propagate, set_server};
use crate::RestState;
use crate::limits::{
    CELL_ANSWER_BYTES_MAX, CELL_STREAM_BYTES, FORWARD_REPEAT_INTERVAL, FORWARD_RETRY_AFTER, FORWARD_RETRY_TIMEOUT,
};
use crate::request::body::JSON;
use crate::request::problem::HttpProblem;

/// A request for one cell on behalf of a client.
#[derive(Clone)]
pub(crate) struct CellRequest {
    /// The request's path and query string.
    pub(crate) target: String,
    /// The body of a POST; `None` for a GET.
    pub(crate) body: Option<Bytes>,
    /// Additional headers, beyond those of every request to a cell. A body's content type is JSON unless these headers
    /// set another.
    pub(crate) headers: Vec<(&'static str, String)>,
    /// Whether this is a stale read, which this node's own replica serves if it has one.
    pub(crate) is_stale: bool,
    /// Whether the response is a bulk download: an export or a backup.
    pub(crate) is_download: bool,
}

/// Value of [`PART_HEADER`] that asks a cell for its partial result of a query.
pub(crate) const QUERY_PART: &str = "question";

impl CellRequest {
    fn is_query(&self) -> bool {
        self.headers.iter().any(|(name, value)| *name == PART_HEADER && value == QUERY_PART)
    }
}

/// A cell's response with status 200.
pub(crate) struct CellAnswer {
    /// The replica's staleness, for a stale read.
    pub(crate) staleness_ms: Option<u64>,
    pub(crate) content_type: String,
    pub(crate) body: ForwardedResponseBody,
}

impl CellAnswer {
    /// Reads the whole body. Fails if it exceeds `CELL_ANSWER_BYTES_MAX`.
    pub(crate) async fn bytes(mut self) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        while let Some(chunk) = self.body.next().await {
            bytes.extend_from_slice(&chunk.map_err(|error| error.to_string())?);
            if bytes.len() > CELL_ANSWER_BYTES_MAX {
                return Err(format!(
                    "the cell's response exceeds the limit of {CELL_ANSWER_BYTES_MAX} bytes; request fewer results"
                ));
            }
        }
        Ok(bytes)
    }
}

/// The reason why a request to a cell did not get a 200 response.
pub(crate) enum CellFailure {
    /// The cell's leader was not reached, or did not serve the request.
    Unreached(String),
    /// The connection was lost, and the cell may have received the request.
    Lost(String),
    /// The cell refused the request with an error that applies to the client's request as well.
    Refused(HttpProblem),
}

impl From<String> for CellFailure {
    fn from(why: String) -> Self {
        Self::Unreached(why)
    }
}

/// The error body of another node's response.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RemoteRefusal {
    code: String,
    detail: String,
    limit: Option<u64>,
    retry_after_ms: Option<u64>,
}

/// A cell's error codes that are passed on to the client, since they also apply to the merged response. After any other
/// code, the cell is treated as unavailable.
const PASSED_ON: [&str; 12] = [
    "answer-too-large",
    "bad-cursor",
    "bad-question",
    "busy",
    "insufficient-scope",
    "no-role",
    "outside-site",
    "site-not-found",
    "staleness-unknown",
    "token-expired",
    "twin-not-found",
    "unauthorized",
];

/// Sends a retry-safe request to a cell, and retries for a few seconds if the cell has no leader or the response is
/// lost. A query is not retried once the cell may have received it.
///
/// # Errors
/// 503 `unavailable`, with the name of the cell; 503 `query-interrupted` if a query's response was lost; or the cell's
/// own refusal.
pub(crate) async fn ask_cell(
    rest: &RestState,
    request: &HttpRequest,
    cell: CellId,
    asked: &CellRequest,
) -> Result<CellAnswer, HttpProblem> {
    let silence = if asked.is_stale { std::time::Duration::ZERO } else { rest.cluster.cell.node().cell_silence(cell) };
    if silence >= FORWARD_RETRY_TIMEOUT {
        return Err(unavailable(rest, cell, &format!("no contact with the cell's leader for {} s", silence.as_secs())));
    }
    let give_up_at = Instant::now() + FORWARD_RETRY_TIMEOUT;
    loop {
        let why = match ask_cell_once(rest, request, cell, asked).await {
            Ok(answer) => return Ok(answer),
            Err(CellFailure::Refused(problem)) => return Err(problem),
            Err(CellFailure::Lost(why)) if asked.is_query() => return Err(cell_query_interrupted(rest, cell, &why)),
            Err(CellFailure::Unreached(why) | CellFailure::Lost(why)) => why,
        };
        if Instant::now() >= give_up_at || rest.closing.is_cancelled() {
            return Err(unavailable(rest, cell, &why));
        }
        sleep_until(Instant::now() + FORWARD_REPEAT_INTERVAL).await;
    }
}

/// The 503 error for a response that cannot be completed because a cell's part is missing.
pub(crate) fn unavailable(rest: &RestState, cell: CellId, why: &str) -> HttpProblem {
    let name = rest.cluster.name_of_cell(cell).unwrap_or_else(|_| cell.to_string());
    let detail = format!("failed to read from cell {name} (Raft group), so the response would be incomplete: {why}");
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail).retry_after(FORWARD_RETRY_AFTER)
}

/// The error for a query during which the connection to a cell's leader was lost.
pub(crate) fn cell_query_interrupted(rest: &RestState, cell: CellId, why: &str) -> HttpProblem {
    query_interrupted(unavailable(rest, cell, why).detail())
}

/// Sends a request to a cell's leader, without retrying.
pub(crate) async fn ask_cell_once(
    rest: &RestState,
    request: &HttpRequest,
    cell: CellId,
    asked: &CellRequest,
) -> Result<CellAnswer, CellFailure> {
    let client = request.peer_addr();
    let is_here = || asked.is_stale && rest.cluster.cell.node().has_replica_of(cell);
    let role = rest.cluster.cell.node().role_in(cell);

    let span = forward_span();
    let (mut sender, connection) = if role.is_active() || is_here() {
        let own = rest.own.get().ok_or_else(|| "this node is starting".to_owned())?;
        let (near, far) = duplex(CELL_STREAM_BYTES);
        own.serve(Box::new(far), client).await.map_err(|error| error.to_string())?;
        over(Box::new(near)).await?
    } else if let NodeRole::Standby { active: Some(leader) } = role {
        set_server(&span, &leader);
        connect(rest, &leader, client, asked.is_download).await?
    } else {
        return Err("the cell has no known leader".to_owned().into());
    };

    let token = request.headers().get(AUTHORIZATION).map_or_default(HeaderValue::as_bytes);
    let mut sent = match &asked.body {
        None => Request::get(&asked.target),
        Some(_) if asked.headers.iter().any(|(name, _)| *name == "content-type") => Request::post(&asked.target),
        Some(_) => Request::post(&asked.target).header(header::CONTENT_TYPE, JSON),
    };
    sent = sent.header(header::HOST, "node").header(header::AUTHORIZATION, token).header(CELL_HEADER, cell.get());
    for (name, value) in &asked.headers {
        sent = sent.header(*name, value);
    }

    let body = match &asked.body {
        None => ForwardedRequestBody::new(&HeaderMap::new(), Payload::None),
        Some(body) => {
            let mut length = HeaderMap::new();
            length.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
            ForwardedRequestBody::new(&length, Payload::from(body.clone()))
        }
    };
    let mut sent = sent.body(body).map_err(|error| error.to_string())?;
    propagate(&span, &mut sent);

    let answer = sender.send_request(sent).await.map_err(|error| match error {
        error if error.is_canceled() => CellFailure::Unreached(error.to_string()),
        error => CellFailure::Lost(error.to_string()),
    })?;
    span.set_http_status(answer.status().as_u16(), SpanKind::Client);

    let text = |name: &str| answer.headers().get(name).and_then(|value| value.to_str().ok());
    let staleness_ms = text("twinmesh-staleness-ms").and_then(|age| age.parse().ok());
    let content_type = text("content-type").unwrap_or_default().to_owned();
    let status = StatusCode::from_u16(answer.status().as_u16()).map_err(|error| error.to_string())?;
    let answer = CellAnswer {
        staleness_ms,
        content_type,
        body: ForwardedResponseBody::new(answer.into_body(), connection, None),
    };

    if status == StatusCode::OK {
        return Ok(answer);
    }

    let refused = serde_json::from_slice(&answer.bytes().await?);
    let refused: RemoteRefusal = refused.map_err(|_| format!("the cell's leader responded with status {status}"))?;
    let Some(code) = PASSED_ON.into_iter().find(|code| *code == refused.code) else {
        return Err(refused.detail.into());
    };
    let problem =
        refused.limit.into_iter().fold(HttpProblem::new(status, code, refused.detail), HttpProblem::with_limit);
    let after = refused.retry_after_ms.map(std::time::Duration::from_millis);
    Err(CellFailure::Refused(after.into_iter().fold(problem, HttpProblem::retry_after)))
}

/// The site to which the merging node limits this cell's part. The cell then refuses the request unless it serves that
/// site.
pub(crate) fn wanted_site(request: &HttpRequest) -> Option<SiteId> {
    wanted_part(request)?;
    SiteId::new(request.headers().get(PART_SITE_HEADER)?.to_str().ok()?).ok()
}

/// The value of the part header, if another node requests this cell's part of a response; `None` for a client's
/// request.
pub(crate) fn wanted_part(request: &HttpRequest) -> Option<&str> {
    request.conn_data::<crate::connections::forwarded::FromStandbyMarker>()?;
    request.headers().get(PART_HEADER)?.to_str().ok()
}
