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

use crate::RestState;
use crate::request::body::{AcceptedContentType, bodiless, members, read_json};
use crate::request::document::{json, render, time};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::node_name;
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::route::routes;

routes! {
    GET "/nodes" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "nodes", operation_id = "listNodes", summary = "Lists the nodes and their Raft groups",
            description = "With `consistency=stale`, the node responds from its own replica, even while there is no active node. The states then \
                           reflect which nodes it can reach, and fields that only the active node knows are null.",
            params(("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age, and is absent if the age is unknown", pattern = "^(stale)?$")),
            responses((status = 200, description = "The nodes", body = NodesBody)),
        )
    }

    POST "/nodes:invite" => invite {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("inviting a node (each request creates a new join token)"),
        openapi(
            tag = "nodes", operation_id = "inviteNode", summary = "Creates a join token for one new node",
            request_body(content = InviteBody, content_type = "application/json"),
            responses((status = 201, description = "The join token, valid for an hour", body = InvitedBody), (status = 400, description = "The node to replace does not exist"), (status = 409, description = "The node to replace is still reachable")),
        )
    }

    DELETE "/nodes/{name}" => remove {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("removing a node (a retry gets 404 once the node is removed)"),
        openapi(
            tag = "nodes", operation_id = "removeNode", summary = "Removes a node from the cluster",
            params(("name" = String, Path, description = "The node's name")),
            responses((status = 204, description = "Removed"), (status = 409, description = "The node cannot be removed: it is the active node (leader), or is needed for a majority"), (status = 404, description = "Node not found")),
        )
    }

    POST "/nodes/{name}/drain" => drain {
        scope: Operate, cell: NamedNode, site_tokens: Refused,
        idempotency: Refused("draining a node (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "drainNode",
            summary = "Drains a node before a restart: it gives up leadership until it restarts, or for at most an hour",
            params(("name" = String, Path, description = "The node's name")),
            responses((status = 204, description = "The node is drained, and is not the active node"), (status = 404, description = "Node not found"), (status = 409, description = "The node is the only one in the cluster"), (status = 503, description = "No other node can take over, or the node is unreachable")),
        )
    }

    POST "/nodes/{name}/resume" => resume {
        scope: Operate, cell: NamedNode, site_tokens: Refused,
        idempotency: Refused("resuming a node (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "resumeNode",
            summary = "Resumes a drained node, so that it may lead again",
            params(("name" = String, Path, description = "The node's name")),
            responses((status = 204, description = "The node is no longer drained"), (status = 404, description = "Node not found"), (status = 503, description = "The node is unreachable")),
        )
    }

    POST "/nodes/{name}/prefer" => prefer {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("making a node active (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "preferNode", summary = "Makes a node the active node (leader) immediately",
            params(("name" = String, Path, description = "The node's name")),
            responses((status = 204, description = "The node is now the active node (leader)"), (status = 404, description = "Node not found"), (status = 409, description = "The node is drained, or is about to replace another node"), (status = 503, description = "The node is not responding, or has not caught up")),
        )
    }
}

/// All nodes.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Nodes)]
pub(crate) struct NodesBody {
    nodes: Vec<NodeBody>,
    /// Name of the active node, which serves gateways and requests.
    active: Option<String>,
    /// How many voting nodes can fail now without stopping writes; null in a response from a standby.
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
    /// The node's zone; null if none is configured.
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
    /// `active`, `standby`, `learner` (a replica without a vote), `joining`, `draining` (avoids leadership) or `away` (unreachable).
    state: &'static str,
    /// Whether a node of another cluster responds at the `peer` address, because this node lost its disk and was started without `--join`.
    address_taken: bool,
    /// `ok`, `full` (no space for writes) or `hangs` (a disk write does not complete); null if the node has not reported recently.
    #[schema(required)]
    disk: Option<&'static str>,
    /// Whether the node is a voter.
    voter: bool,
    /// Whether writes would stop if this node failed now; null in a response from a standby.
    #[schema(required)]
    needed: Option<bool>,
    /// Whether the node is drained, and so avoids leadership. A drained node stays `active` only if no other node can lead. Null in a response
    /// from a standby.
    #[schema(required)]
    draining: Option<bool>,
    /// Replication lag in log entries; null in a response from a standby.
    #[schema(required)]
    lag_entries: Option<u64>,
    /// Replication lag in milliseconds: the replica has everything that was committed this long ago; null if unknown.
    lag_ms: Option<u64>,
    /// The node's Raft groups.
    groups: Vec<GroupBody>,
    /// The gateways connected to this node; null in a response from a standby.
    #[schema(required)]
    gateways: Option<GatewaysBody>,
}

/// Totals for a node's gateways, as of their last heartbeats.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = NodeGateways)]
pub(crate) struct GatewaysBody {
    /// Number of connected gateways.
    connected: u64,
    /// Number of connected gateways that authenticated with a certificate.
    by_certificate: u64,
    /// Messages in the gateways' outboxes.
    backlog_messages: u64,
    /// Bytes in the gateways' outboxes.
    backlog_bytes: u64,
    /// Age of the oldest message in any outbox; 0 if all are empty.
    oldest_message_ms: u64,
    /// Number of gateways that run on battery.
    on_battery: u64,
    /// Lowest battery charge; null if no gateway reports one.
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
    /// Whether this node leads the group.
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

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    // After a power cut that is all there is to see, until a majority is back.
    if let Some(copy) = StaleReadSource::asked_of_any_age(&QueryParameters::read(&request, &[CONSISTENCY])?, &rest)? {
        return Ok(copy.tell(json(StatusCode::OK, &NodesBody::from(rest.cluster.cell()?.overview_of_copy().await?))?));
    }
    json(StatusCode::OK, &NodesBody::from(rest.cluster.registry()?.overview_of_all_cells().await?))
}

/// The request body for inviting a node.
#[derive(ToSchema)]
#[schema(as = NodeInvitation)]
#[allow(dead_code, reason = "describes a body that is read member by member")]
pub(crate) struct InviteBody {
    /// Name of a lost, unreachable node to replace. That node is removed once the new one has caught up.
    replace: Option<String>,
}

/// A join token.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = JoinToken)]
pub(crate) struct InvitedBody {
    /// The token for `twind serve --join-token-file`. Shown only once, and valid for one node.
    token: String,
    /// When the token expires.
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

async fn invite(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    // A standby would send it again where its answer was lost.
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["replace"], "an invitation")?;
    let replace = match given.get("replace") {
        None | Some(Value::Null) => None,
        Some(Value::String(name)) => Some(name.to_string()),
        Some(_) => return Err(HttpProblem::rule("not-a-string", "/replace", "replace must be a string (a node name)")),
    };
    let (token, until) = rest.cluster.registry()?.invite_node(rest.certificates.ca_pem(), replace).await?;
    let body = InvitedBody { token: token.to_text(), expires_at: time(until) };
    Ok(HttpResponse::build(StatusCode::CREATED)
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .content_type(crate::request::body::JSON)
        .body(render(&body)?))
}

async fn remove(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    bodiless(payload, "removing a node").await?;
    let name = node_name(&request)?;
    if let Some(id) = crate::routes::content::contents(&rest)?.needed_from(&name).await? {
        let message = format!(
            "other nodes have yet to fetch content {id} from {name}: try again later, and check that they have room for the file"
        );
        return Err(NodeChangeError::Needed(message).into());
    }
    rest.cluster.registry()?.remove_node(&name).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Checks that this node is asked about itself: requests about others were sent on to them.
fn is_this_node(request: &HttpRequest, rest: &RestState) -> Result<(), HttpProblem> {
    let name = node_name(request).unwrap_or_default();
    if name == rest.cluster.node()?.this_node().name { Ok(()) } else { Err(NodeChangeError::NotFound { name }.into()) }
}

async fn drain(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    bodiless(payload, "draining a node").await?;
    is_this_node(&request, &rest)?;
    rest.cluster.node()?.drain().await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn resume(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    bodiless(payload, "resuming a node").await?;
    is_this_node(&request, &rest)?;
    rest.cluster.node()?.resume().await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn prefer(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    bodiless(payload, "making a node active").await?;
    rest.cluster.registry()?.prefer_node(&node_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}
