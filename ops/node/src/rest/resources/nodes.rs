//! `/api/v1/nodes`.

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_cluster::membership::changes::NodeChangeError;
use twin_cluster::membership::overview::ClusterView;
use twin_cluster::{DiskView, GatewaysSummary, GroupView, NodeView};
use twin_core::value::Value;
use utoipa::ToSchema;

use crate::rest::RestState;
use crate::rest::request::body::{AcceptedContentType, bodiless, members, read_json};
use crate::rest::request::document::{json, render, time};
use crate::rest::request::once::keyless;
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::query::QueryParameters;
use crate::rest::request::segments::node_name;
use crate::rest::request::stale::{CONSISTENCY, StaleReadSource};

/// All nodes.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Nodes)]
pub(crate) struct NodesBody {
    nodes: Vec<NodeBody>,
    /// Name of the node that serves gateways and answers requests.
    active: Option<String>,
    /// How many of the nodes that vote, answer and have caught up may be lost now before writes stop; null: only the active node knows.
    #[schema(required)]
    losses_survived: Option<usize>,
}

/// A node.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Node)]
pub(crate) struct NodeBody {
    name: String,
    /// `core` or `edge`.
    role: String,
    /// The zone in which it stands; null: it was given none.
    #[schema(required)]
    zone: Option<String>,
    /// The address of the node's REST API.
    http: Option<String>,
    /// The address that the node's QUIC endpoint listens on.
    quic: Option<String>,
    #[schema(format = DateTime)]
    started_at: Option<String>,
    /// The node's address for other nodes.
    peer: Option<String>,
    /// `active`, `standby`, `learner` (it has a copy and no vote), `joining`, `draining` (it leaves the lead to the others) or `away`.
    state: &'static str,
    /// Does a node of another cluster answer at its `peer`? It lost its disk, and was started without `--join`.
    address_taken: bool,
    /// `ok`, `full` (it has no room for writes) or `hangs` (a write to it does not end). Null: the node has not said so lately.
    #[schema(required)]
    disk: Option<&'static str>,
    /// Does it vote?
    voter: bool,
    /// Would writes stop without it now? Null: only the active node knows.
    #[schema(required)]
    needed: Option<bool>,
    /// Does it leave the lead to the others? One that is `active` all the same leads because no other one can. Null: only the active node
    /// knows.
    #[schema(required)]
    draining: Option<bool>,
    /// Log entries that its copy lacks; null: only the active node knows.
    #[schema(required)]
    lag_entries: Option<u64>,
    /// The node's copy has everything that was committed this many milliseconds ago; null if unknown.
    lag_ms: Option<u64>,
    /// The node's Raft groups.
    groups: Vec<GroupBody>,
    /// The gateways with sessions on it; null: only the active node knows.
    #[schema(required)]
    gateways: Option<GatewaysBody>,
}

/// The gateways of a node in sum, by their last heartbeats.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = NodeGateways)]
pub(crate) struct GatewaysBody {
    /// How many.
    connected: u64,
    /// Of them, those that proved themselves by a certificate.
    by_certificate: u64,
    /// Messages in their outboxes.
    backlog_messages: u64,
    /// Bytes in their outboxes.
    backlog_bytes: u64,
    /// Age of the oldest message in any of them; 0: there is none.
    oldest_message_ms: u64,
    /// Number of gateways that run on battery.
    on_battery: u64,
    /// Lowest charge of any battery; null: none tells of one.
    battery_percent_min: Option<u8>,
}

impl From<GatewaysSummary> for GatewaysBody {
    fn from(summary: GatewaysSummary) -> Self {
        Self {
            connected: summary.connected,
            by_certificate: summary.by_certificate,
            backlog_messages: summary.backlog_messages,
            backlog_bytes: summary.backlog_bytes,
            oldest_message_ms: summary.oldest_message_ms,
            on_battery: summary.on_battery,
            battery_percent_min: summary.battery_percent_min,
        }
    }
}

/// A Raft group on a node.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Group)]
pub(crate) struct GroupBody {
    /// The group's number.
    group: u32,
    name: String,
    /// Does it lead here?
    leader: bool,
    /// Raft term.
    term: u64,
    /// Index of the last log entry.
    last_log: u64,
    /// Index of the last applied entry.
    applied: u64,
}

impl From<GroupView> for GroupBody {
    fn from(group: GroupView) -> Self {
        Self {
            group: group.group,
            name: group.name,
            leader: group.leader,
            term: group.term,
            last_log: group.last_log,
            applied: group.applied,
        }
    }
}

impl From<NodeView> for NodeBody {
    fn from(node: NodeView) -> Self {
        Self {
            name: node.name,
            role: node.role,
            zone: node.zone,
            http: node.http,
            quic: node.quic,
            started_at: node.started_at.and_then(time),
            peer: node.peer,
            state: node.state.as_str(),
            address_taken: node.address_taken,
            disk: node.disk.map(DiskView::as_str),
            voter: node.voter,
            needed: node.needed,
            draining: node.draining,
            lag_entries: node.lag_entries,
            lag_ms: node.lag.map(|lag| lag.as_millis() as u64),
            groups: node.groups.into_iter().map(Into::into).collect(),
            gateways: node.gateways.map(Into::into),
        }
    }
}

impl From<ClusterView> for NodesBody {
    fn from(ClusterView { nodes, active, losses_survived }: ClusterView) -> Self {
        Self { nodes: nodes.into_iter().map(Into::into).collect(), active, losses_survived }
    }
}

#[utoipa::path(
    get, path = "/api/v1/nodes", tag = "nodes", operation_id = "listNodes", summary = "The nodes and their Raft groups",
    description = "With `consistency=stale` the node that is asked answers by its own copy, also while no node is active. The states then say which nodes \
                   answer it; what only the active node knows is null.",
    params(("consistency" = Option<String>, Query, description = "`stale`: as this node has it, which may be as old as `Twinmesh-Staleness-Ms` says; without that header nobody knows", pattern = "^(stale)?$")),
    responses((status = 200, description = "The nodes", body = NodesBody)),
)]
pub(crate) async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    // After a power cut that is all there is to see, until a majority is back.
    if let Some(copy) = StaleReadSource::asked_of_any_age(&QueryParameters::read(&request, &[CONSISTENCY])?, &rest)? {
        return Ok(copy.tell(json(StatusCode::OK, &NodesBody::from(rest.cluster.cell()?.overview_of_copy().await?))?));
    }
    json(StatusCode::OK, &NodesBody::from(rest.cluster.registry()?.overview_of_all_cells().await?))
}

/// An invitation of a node.
#[derive(ToSchema)]
#[schema(as = NodeInvitation)]
#[allow(dead_code, reason = "describes a body that is read member by member")]
pub(crate) struct InviteBody {
    /// Name of a node that is lost and does not answer: it goes once the new one has caught up.
    replace: Option<String>,
}

/// A join token.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = JoinToken)]
pub(crate) struct InvitedBody {
    /// For `twind serve --join-token-file`. Shown once, and good for one node.
    token: String,
    /// From then on it is refused.
    #[schema(format = DateTime)]
    expires_at: Option<String>,
}

impl From<NodeChangeError> for HttpProblem {
    fn from(error: NodeChangeError) -> Self {
        let detail = error.to_string();
        match error {
            NodeChangeError::NotFound { .. } => Self::new(StatusCode::NOT_FOUND, "node-not-found", detail),
            NodeChangeError::Needed(_) => Self::new(StatusCode::CONFLICT, "node-needed", detail),
            NodeChangeError::Refused(refusal) => refusal.into(),
        }
    }
}

#[utoipa::path(
    post, path = "/api/v1/nodes:invite", tag = "nodes", operation_id = "inviteNode", summary = "Invites one node into the cluster",
    request_body(content = InviteBody, content_type = "application/json"),
    responses((status = 201, description = "Its token, for an hour", body = InvitedBody), (status = 400, description = "There is no node that could be replaced"), (status = 409, description = "The node to be replaced answers")),
)]
pub(crate) async fn invite(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    // A standby would send it again where its answer was lost.
    keyless(&request, "inviting a node (each invitation is a new one)")?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["replace"], "an invitation")?;
    let replace = match given.get("replace") {
        None | Some(Value::Null) => None,
        Some(Value::String(name)) => Some(name.to_string()),
        Some(_) => return Err(HttpProblem::rule("not-a-string", "/replace", "replace is the name of a node")),
    };
    let (token, until) = rest.cluster.registry()?.invite_node(rest.certificates.ca_pem(), replace).await?;
    let body = InvitedBody { token: token.to_text(), expires_at: time(until) };
    Ok(HttpResponse::build(StatusCode::CREATED)
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .content_type(crate::rest::request::body::JSON)
        .body(render(&body)?))
}

#[utoipa::path(
    delete, path = "/api/v1/nodes/{name}", tag = "nodes", operation_id = "removeNode", summary = "Removes a node from the cluster",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 204, description = "It is no member any more"), (status = 409, description = "The cluster needs it"), (status = 404, description = "There is none of that name")),
)]
pub(crate) async fn remove(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "removing a node (a repeat is 404 once it is gone)")?;
    bodiless(payload, "the removal of a node").await?;
    rest.cluster.registry()?.remove_node(&node_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Checks that this node is asked about itself: requests about others were sent on to them.
fn is_this_node(request: &HttpRequest, rest: &RestState) -> Result<(), HttpProblem> {
    let name = node_name(request).unwrap_or_default();
    if name == rest.cluster.node()?.this_node().name { Ok(()) } else { Err(NodeChangeError::NotFound { name }.into()) }
}

#[utoipa::path(
    post, path = "/api/v1/nodes/{name}/drain", tag = "nodes", operation_id = "drainNode",
    summary = "Has a node leave the lead to the others until its next start, or for an hour at most",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 204, description = "It is not the active one any more"), (status = 404, description = "There is none of that name"), (status = 409, description = "It is the only node"), (status = 503, description = "No other node can take over, or it does not answer")),
)]
pub(crate) async fn drain(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "draining a node (which may be asked for again)")?;
    bodiless(payload, "draining a node").await?;
    is_this_node(&request, &rest)?;
    rest.cluster.node()?.drain().await?;
    Ok(HttpResponse::NoContent().finish())
}

#[utoipa::path(
    post, path = "/api/v1/nodes/{name}/resume", tag = "nodes", operation_id = "resumeNode",
    summary = "Ends the drain of a node: it may lead again",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 204, description = "It is not drained"), (status = 404, description = "There is none of that name"), (status = 503, description = "It does not answer")),
)]
pub(crate) async fn resume(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "the end of a drain (which may be asked for again)")?;
    bodiless(payload, "the end of a drain").await?;
    is_this_node(&request, &rest)?;
    rest.cluster.node()?.resume().await?;
    Ok(HttpResponse::NoContent().finish())
}

#[utoipa::path(
    post, path = "/api/v1/nodes/{name}/prefer", tag = "nodes", operation_id = "preferNode", summary = "Makes a node the active one, now",
    params(("name" = String, Path, description = "Its name")),
    responses((status = 204, description = "It is the active one"), (status = 404, description = "There is none of that name"), (status = 409, description = "It is drained, or is about to take the place of another node"), (status = 503, description = "It has not caught up")),
)]
pub(crate) async fn prefer(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "preferring a node (which may be asked for again)")?;
    bodiless(payload, "preferring a node").await?;
    rest.cluster.registry()?.prefer_node(&node_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}
