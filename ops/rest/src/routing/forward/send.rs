//! The standby's side of forwarding: sends a request to the active node, and retries it where that is safe.

use actix_web::HttpMessage as _;
use actix_web::HttpResponse;
use actix_web::dev::{Payload, ServiceRequest};
use actix_web::http::header::{ContentLength, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::web::Bytes;
use tokio::time::{Instant, sleep_until};
use twin_backup::MEDIA_TYPE;
use twin_cluster::membership::ClusterMember;
use twin_core::trace::SpanKind;

use super::bodies::ForwardedRequestBody;
use super::connect::connect;
use super::heads::{CELL_HEADER, answer_of, request_of};
use super::nodes::ActiveNode;
use super::span::{forward_span, propagate, set_server};
use crate::RestState;
use crate::connections::forwarded::FromStandbyMarker;
use crate::connections::unauthenticated::AnonymousConnection;
use crate::declaration::{API, Route, RouteTrait, Scope};
use crate::limits::{FORWARD_KEPT_BYTES_MAX, FORWARD_REPEAT_INTERVAL, FORWARD_RETRY_AFTER, FORWARD_RETRY_TIMEOUT};
use crate::request::body::read_bytes;
use crate::request::departure::{client_left, has_gone};
use crate::request::idempotency::{KEY, RETRY};
use crate::request::problem::HttpProblem;
use crate::request::segments::node_name;

/// Why there is no response from the active node.
enum ForwardFailure {
    /// No part of the request reached the node.
    Unreached(String),
    /// The node may have received the request.
    Lost(String),
    /// Reading the client's request body failed.
    Broken(String),
}

/// The body of a request that is safe to forward more than once.
enum ResendableBody {
    /// No body, since the request only reads. Both nodes would ignore the body of a GET.
    Nothing,
    /// The buffered body of a write with an idempotency key, by which the active node recognises a retry.
    Kept(Bytes),
}

impl ResendableBody {
    /// Buffers the body if the request may be retried. Returns `None` if it may be forwarded only once; the body then
    /// stays in the request.
    async fn of(traits: &[RouteTrait], request: &mut ServiceRequest) -> Result<Option<Self>, HttpProblem> {
        if matches!(*request.method(), Method::GET | Method::HEAD) {
            return Ok(Some(Self::Nothing));
        }
        if traits.contains(&RouteTrait::Query)
            || traits.contains(&RouteTrait::ListFile)
            || !request.headers().contains_key(KEY)
        {
            return Ok(None);
        }
        let length = request.get_header::<ContentLength>().map(|length| *length);
        let payload = request.take_payload();
        if matches!(payload, Payload::None) || length.is_some_and(|length| length <= FORWARD_KEPT_BYTES_MAX) {
            let body = read_bytes(request, payload).await?.into();
            return Ok(Some(Self::Kept(body)));
        }
        request.set_payload(payload);
        Ok(None)
    }

    fn payload(&self) -> Payload {
        match self {
            Self::Kept(body) if !body.is_empty() => Payload::from(body.clone()),
            Self::Nothing | Self::Kept(_) => Payload::None,
        }
    }
}

/// Marks a forwarded request whose route needs no token.
struct PublicRouteMarker;

/// Forwards a request to the active node, and returns the response. Returns `None` if this node is the active one, and
/// must serve the request itself.
pub(crate) async fn forward(
    rest: &RestState,
    route: Option<&Route>,
    request: &mut ServiceRequest,
) -> Option<HttpResponse> {
    let traits = route.map_or(&[][..], |route| route.traits);
    let node = match rest.nodes.active() {
        ActiveNode::Here => return None,
        ActiveNode::There(node) => node,
        ActiveNode::Nowhere { retry_after } => {
            let detail =
                "no node is active at the moment: an election is in progress, or too few nodes can reach each other";
            return Some(refuse(rest, request, no_active_node(detail).retry_after(retry_after)));
        }
    };

    if route.is_some_and(|route| route.scope == Scope::Public) {
        request.extensions_mut().insert(PublicRouteMarker);
    }
    if request.conn_data::<FromStandbyMarker>().is_some() {
        let detail = "the request was forwarded to a node that is no longer active; nothing was changed";
        return Some(refuse(rest, request, no_active_node(detail).retry_after(FORWARD_RETRY_AFTER)));
    }

    let content = match ResendableBody::of(traits, request).await {
        Ok(content) => content,
        Err(problem) => return Some(HttpResponse::from_error(problem)),
    };
    let payload = content.as_ref().map_or_else(|| request.take_payload(), ResendableBody::payload);
    let sent = tokio::select! {
        sent = send(rest, &node, traits, request, payload) => sent,
        // If the client disconnects, close the forwarding stream, which makes the active node stop processing the list
        // file.
        () = has_gone(request.request()), if traits.contains(&RouteTrait::ListFile) => return Some(client_left().response()),
    };

    let problem = match sent {
        Ok(answer) => return Some(answer),
        Err(ForwardFailure::Broken(error)) => {
            HttpProblem::bad_request("broken-body", format!("failed to read the request body: {error}"))
        }
        Err(ForwardFailure::Unreached(error)) => {
            tracing::debug!(node = node.name, %error, "failed to reach the active node");
            let detail = "the active node is unreachable from this node; nothing was changed";
            no_active_node(detail).retry_after(FORWARD_RETRY_AFTER)
        }
        Err(ForwardFailure::Lost(error)) => {
            tracing::debug!(node = node.name, %error, "lost the connection to the active node before it responded");
            match content {
                Some(content) => return repeat(rest, traits, request, &content).await,
                None if traits.contains(&RouteTrait::Query) => {
                    query_interrupted("the active node was lost before it responded")
                }
                None => lost(false),
            }
        }
    };
    Some(refuse(rest, request, problem))
}

/// Responds with `problem`, adding the name of the request's cell to a server error. The cell is not named for Azure's
/// API, where the token has not been checked yet.
fn refuse(rest: &RestState, request: &ServiceRequest, problem: HttpProblem) -> HttpResponse {
    HttpResponse::from_error(match rest.cell {
        Some(cell) if request.match_info().as_str().starts_with(API) => rest.cluster.blame_cell(cell, problem),
        _ => problem,
    })
}

/// Retries a request whose response was lost, as soon as an active node accepts it. Gives up if the response is lost
/// again, or after a timeout. Returns `None` if this node has become the active node.
async fn repeat(
    rest: &RestState,
    traits: &[RouteTrait],
    request: &mut ServiceRequest,
    content: &ResendableBody,
) -> Option<HttpResponse> {
    let reads = !matches!(content, ResendableBody::Kept(_));
    if !reads {
        request.headers_mut().insert(RETRY, HeaderValue::from_static("true"));
    }

    let deadline = Instant::now() + FORWARD_RETRY_TIMEOUT;
    while Instant::now() < deadline {
        match rest.nodes.active() {
            ActiveNode::Here => {
                if !matches!(content, ResendableBody::Nothing) {
                    request.set_payload(content.payload());
                }
                return None;
            }
            ActiveNode::Nowhere { .. } => {}
            ActiveNode::There(node) => match send(rest, &node, traits, request, content.payload()).await {
                // A temporary refusal tells the client that nothing was changed, which would be misleading: the first
                // attempt may have taken effect. Keep retrying.
                Ok(answer) if !reads && is_temporary_refusal(answer.status()) => {}
                Ok(answer) => return Some(answer),
                Err(ForwardFailure::Unreached(_)) => {}
                Err(ForwardFailure::Lost(_) | ForwardFailure::Broken(_)) => break,
            },
        }
        sleep_until(Instant::now() + FORWARD_REPEAT_INTERVAL).await;
    }

    Some(refuse(rest, request, lost(reads)))
}

/// Whether the status is a temporary refusal, from a node that is overloaded or does not lead yet.
fn is_temporary_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
}

/// Forwards an authenticated request to the node that the path names. Returns `None`, and leaves the request unchanged,
/// if the path names this node or an unknown node, or if the request was already forwarded.
pub(crate) async fn forward_to_named(rest: &RestState, request: &mut ServiceRequest) -> Option<HttpResponse> {
    let name = node_name(request.request()).ok()?;
    if request.conn_data::<FromStandbyMarker>().is_some() || name == rest.cluster.cell.node().this_node().name {
        return None;
    }
    // Names are unique, except while a node is being replaced. The last match is the replacement.
    let node = rest.nodes.all().into_iter().rfind(|node| node.name == name)?;

    let payload = request.take_payload();
    let problem = match send(rest, &node, &[], request, payload).await {
        Ok(answer) => return Some(answer),
        Err(ForwardFailure::Broken(error)) => {
            HttpProblem::bad_request("broken-body", format!("failed to read the request body: {error}"))
        }
        Err(ForwardFailure::Unreached(error)) => {
            let detail = format!("node {name} is unreachable, and nothing was changed: {error}");
            let problem = HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "node-unreachable", detail);
            problem.retry_after(FORWARD_RETRY_AFTER)
        }
        Err(ForwardFailure::Lost(error)) => {
            let detail = format!(
                "the connection to node {name} was lost before it responded, so the outcome is unknown: {error}"
            );
            HttpProblem::new(StatusCode::GATEWAY_TIMEOUT, "outcome-unknown", detail)
        }
    };
    Some(problem.response())
}

/// Builds the 503 response for when no active node can be reached. `detail` must not name a node, since the client's
/// token may not have been checked.
fn no_active_node(detail: &str) -> HttpProblem {
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "no-active-node", detail)
}

/// The error for a query whose serving node was lost. Clients do not retry it automatically, since the query may have
/// crashed that node.
pub(super) fn query_interrupted(loss: &str) -> HttpProblem {
    let detail = format!(
        "{loss}. Nothing was changed. The request may have caused the loss: check that node's log before you retry"
    );
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "query-interrupted", detail).retry_after(FORWARD_RETRY_AFTER)
}

fn lost(reads: bool) -> HttpProblem {
    if reads {
        let detail = "the connection to the active node was lost before it responded; retry the request";
        return no_active_node(detail).retry_after(FORWARD_RETRY_AFTER);
    }
    let detail = "the connection to the active node was lost after the request was forwarded: whether it took effect is unknown. If the \
                  request had an Idempotency-Key, retry with the same key; otherwise read the current state first";
    HttpProblem::new(StatusCode::GATEWAY_TIMEOUT, "outcome-unknown", detail)
}

/// Sends the request over a new stream.
async fn send(
    rest: &RestState,
    node: &ClusterMember,
    traits: &[RouteTrait],
    request: &ServiceRequest,
    payload: Payload,
) -> Result<HttpResponse, ForwardFailure> {
    rest.metrics.forwarding.sent.inc();

    let is_download = traits.contains(&RouteTrait::Backup) || traits.contains(&RouteTrait::Export);
    let span = forward_span();
    set_server(&span, node);
    let connected = connect(rest, node, request.peer_addr(), is_download).await;
    let (mut to, connection) = connected.map_err(ForwardFailure::Unreached)?;

    let body = ForwardedRequestBody::new(request.headers(), payload);
    let mut sent = request_of(request, body).map_err(|error| ForwardFailure::Broken(error.to_string()))?;
    if let Some(cell) = rest.cell {
        sent.headers_mut().insert(CELL_HEADER, cell.get().into());
    }
    propagate(&span, &mut sent);

    let answer = to.send_request(sent).await.map_err(|error| match error {
        error if error.is_canceled() => ForwardFailure::Unreached(error.to_string()),
        error if error.is_user() => ForwardFailure::Broken(error.to_string()),
        error => {
            rest.metrics.forwarding.lost.inc();
            ForwardFailure::Lost(error.to_string())
        }
    })?;
    span.set_http_status(answer.status().as_u16(), SpanKind::Client);

    if answer.status().is_success()
        && let Some(client) = request.conn_data::<AnonymousConnection>()
    {
        // A successful response proves that the client has a valid token, unless the route needs no token.
        if !request.extensions().contains::<PublicRouteMarker>() {
            client.mark_authenticated();
        }
        if answer.headers().get("content-type").is_some_and(|kind| kind == MEDIA_TYPE) {
            client.takes_backup();
        }
    }

    Ok(answer_of(answer, connection, &rest.closing))
}
