//! `/api/v1/nodes`: lists the nodes, and manages their membership and leadership.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::cluster as api;
use twin_cluster::membership::changes::NodeChangeError;
use twin_cluster::membership::overview::ClusterView;
use twin_cluster::{Departure, GatewaysSummary, GroupView, NodeView};

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::document::{created_secret, json, render, time};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::node_name;
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::request::typed::read_body;

routes! {
    GET "/nodes" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "nodes", operation_id = "listNodes", summary = "Lists the nodes and their Raft groups",
            description = "With `consistency=stale`, the node responds from its own replica, even while there is no active node. The states then \
                           reflect which nodes it can reach, and fields that only the active node knows are null.",
            params(("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age, and is absent if the age is unknown", pattern = "^(stale)?$")),
            responses((status = 200, description = "The nodes", body = api::Nodes)),
        )
    }

    POST "/nodes:invite" => invite {
        scope: Operate, cell: First, site_tokens: Refused,
        // With an idempotency key, a standby would retry the request after a lost response, and so create a second
        // token.
        idempotency: Refused("inviting a node (each request creates a new join token)"),
        openapi(
            tag = "nodes", operation_id = "inviteNode", summary = "Creates a join token for one new node",
            request_body(content = api::NodeInvitation, content_type = "application/json"),
            responses((status = 201, description = "The join token, valid for an hour", body = api::JoinToken), (status = 400, description = "The node to replace does not exist"), (status = 409, description = "The node to replace is still reachable")),
        )
    }

    DELETE "/nodes/{name}" => remove {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("removing a node (a retry gets 404 once the node is removed)"),
        openapi(
            tag = "nodes", operation_id = "removeNode", summary = "Removes a node at once, and repairs its cells afterwards",
            params(("name" = String, Path, description = "The node's name")),
            responses((status = 204, description = "Removed"), (status = 409, description = "The node cannot be removed: it is the active node (leader), or is needed for a majority"), (status = 404, description = "Node not found")),
        )
    }

    POST "/nodes/{name}/leave" => leave {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("letting a node leave (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "leaveNode", summary = "Lets a node hand over its cells, and then removes it",
            description = "Repeat the request until it responds with 204. An offline node is removed at once.",
            params(("name" = String, Path, description = "The node's name")),
            request_body(content = api::NodeLeave, content_type = "application/json"),
            responses((status = 204, description = "Removed"), (status = 202, description = "The node is leaving", body = api::NodeLeaving), (status = 404, description = "Node not found"), (status = 409, description = "Too few nodes would stay, or a majority needs the offline node")),
        )
    }

    DELETE "/nodes/{name}/leave" => stay {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("letting a node stay (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "cancelLeaveNode", summary = "Lets a leaving node stay",
            params(("name" = String, Path, description = "The node's name")),
            responses((status = 204, description = "The node is not leaving"), (status = 404, description = "Node not found")),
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

fn gateways_body(summary: GatewaysSummary) -> api::NodeGateways {
    api::NodeGateways {
        connected: summary.connected,
        by_certificate: summary.by_certificate,
        backlog_messages: summary.backlog_messages,
        backlog_bytes: summary.backlog_bytes,
        oldest_message_ms: summary.oldest_message_ms,
        on_battery: summary.on_battery,
        battery_percent_min: summary.battery_percent_min,
    }
}

fn group_body(group: GroupView) -> api::Group {
    api::Group {
        group: group.group,
        name: group.name,
        leader: group.leader,
        term: group.term,
        last_log: group.last_log,
        applied: group.applied,
    }
}

fn node_body(node: NodeView) -> api::Node {
    api::Node {
        name: node.name,
        role: node.role,
        zone: node.zone,
        http: node.http,
        quic: node.quic,
        started_at: node.started_at.and_then(time),
        peer: node.peer,
        state: Some(node.state.as_str().to_owned()),
        address_taken: node.address_taken,
        disk: node.disk.map(|disk| disk.as_str().to_owned()),
        voter: Some(node.voter),
        needed: node.needed,
        draining: node.draining,
        leaving: node.is_leaving,
        version: node.version,
        lag_entries: node.lag_entries,
        lag_ms: node.lag.map(|lag| lag.as_millis() as u64),
        groups: node.groups.into_iter().map(group_body).collect(),
        gateways: node.gateways.map(gateways_body),
    }
}

fn nodes_body(ClusterView { version, nodes, active, losses_survived }: ClusterView) -> api::Nodes {
    api::Nodes { nodes: nodes.into_iter().map(node_body).collect(), active, losses_survived, version: Some(version) }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    // Accept a replica of any staleness: after a power cut, it is the only source of data until a majority of the nodes
    // has restarted.
    if let Some(copy) = StaleReadSource::asked_of_any_age(&QueryParameters::of(&request)?, &rest)? {
        return Ok(copy.tell(json(StatusCode::OK, &nodes_body(rest.cluster.cell()?.overview_stale().await?))?));
    }
    json(StatusCode::OK, &nodes_body(rest.cluster.registry()?.overview_of_all_cells().await?))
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
    let api::NodeInvitation { replace } = read_body(&request, payload).await?;
    let (token, until) = rest.cluster.registry()?.invite_node(rest.certificates.ca_pem(), replace).await?;
    let body = api::JoinToken { token: token.to_text(), expires_at: time(until) };
    Ok(created_secret(render(&body)?))
}

async fn remove(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "removing a node").await?;
    erase(&rest, &node_name(&request)?, true).await??;
    Ok(HttpResponse::NoContent().finish())
}

/// Removes a node, unless other nodes have yet to fetch a content file from it.
async fn erase(rest: &RestState, name: &str, may_leave_two: bool) -> Result<Result<(), NodeChangeError>, HttpProblem> {
    let registry = rest.cluster.registry()?;
    let _turn = registry.removal_turn().await;
    Ok(match crate::handlers::content::contents(rest)?.needed_from(name).await? {
        Some(id) => Err(NodeChangeError::Needed(format!(
            "other nodes have yet to fetch content {id} from {name}: try again later, and check that they have room for the file"
        ))),
        None => registry.remove_node(name, may_leave_two).await,
    })
}

async fn leave(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let may_leave_two = read_body::<api::NodeLeave>(&request, payload).await?.leave_two == Some(true);
    let name = node_name(&request)?;
    let waits_for = match rest.cluster.registry()?.begin_leaving(&name, may_leave_two).await? {
        Departure::Waiting(reason) => reason,
        departure => match erase(&rest, &name, may_leave_two).await? {
            Ok(()) => return Ok(HttpResponse::NoContent().finish()),
            Err(NodeChangeError::Needed(reason)) if departure == Departure::Ready => reason,
            Err(error) => return Err(error.into()),
        },
    };
    json(StatusCode::ACCEPTED, &api::NodeLeaving { waits_for })
}

async fn stay(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "letting a node stay").await?;
    rest.cluster.registry()?.cancel_leaving(&node_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Checks that the path names this node. A request that names another existing node has already been forwarded there,
/// so any other name is unknown.
fn check_names_this_node(request: &HttpRequest, rest: &RestState) -> Result<(), HttpProblem> {
    let name = node_name(request).unwrap_or_default();
    if name == rest.cluster.node()?.this_node().name { Ok(()) } else { Err(NodeChangeError::NotFound { name }.into()) }
}

async fn drain(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "draining a node").await?;
    check_names_this_node(&request, &rest)?;
    rest.cluster.node()?.drain().await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn resume(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "resuming a node").await?;
    check_names_this_node(&request, &rest)?;
    rest.cluster.node()?.resume().await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn prefer(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "making a node active").await?;
    rest.cluster.registry()?.prefer_node(&node_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}
