//! `/api/v1/cells`: lists, adds, removes, recovers and balances cells.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::cluster as api;
use twin_cluster::zones::Zone;
use twin_cluster::{CellChangeError, CellView, ReplicaStanding};
use twin_core::value::Value;
use utoipa::ToSchema;

use crate::RestState;
use crate::request::body::{AcceptedContentType, bodiless, members, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::cell_name;
use crate::route::routes;
use crate::routing::guard::audit_detail;

routes! {
    GET "/cells" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "nodes", operation_id = "listCells", summary = "Lists the cells (Raft groups that store sites) and their leaders",
            responses((status = 200, description = "The cells", body = api::Cells)),
        )
    }

    POST "/cells" => post {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("adding a cell (a retry is refused because the name is taken)"),
        openapi(
            tag = "nodes", operation_id = "addCell", summary = "Adds a cell (Raft group) on three nodes",
            request_body(content = AddBody, content_type = "application/json"),
            responses(
                (status = 201, description = "Added", body = api::Cell),
                (status = 404, description = "Node not found"),
                (status = 409, description = "Fewer than three nodes are available (in the zone `within`, if given), or the node `near` is outside that zone"),
            ),
        )
    }

    GET "/cells:balance" => balance {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "nodes", operation_id = "getBalance", summary = "Shows what the controller of cells is doing, and why",
            responses((status = 200, description = "The controller's status", body = api::Balance)),
        )
    }

    PUT "/cells:balance" => put_balance {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("turning balancing on or off (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "setBalance", summary = "Allows or forbids adding cells and moving sites for load",
            request_body(content = BalanceBody, content_type = "application/json"),
            responses(
                (status = 200, description = "The controller's status", body = api::Balance),
            ),
        )
    }

    DELETE "/cells/{name}" => remove {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("removing a cell (a retry gets 404 once the cell is removed)"),
        openapi(
            tag = "nodes", operation_id = "removeCell", summary = "Removes a cell (Raft group) that has no sites",
            description = "Each node deletes its files for the cell; an offline node does so when it returns.",
            params(("name" = String, Path, description = "The cell's name")),
            responses(
                (status = 204, description = "Removed"),
                (status = 404, description = "Cell not found"),
                (status = 409, description = "The cell has sites, or a site is moving to or from it (`cell-not-empty`)"),
            ),
        )
    }

    POST "/cells/{name}/recover" => recover {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("recovering a cell (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "recoverCell",
            summary = "Recovers a cell that has lost its majority, from one node's replica",
            description = "This cannot be undone: the other nodes' replicas of the cell are deleted, and writes that only those replicas had are \
                           lost. The recovery is complete once the cell is listed with a `leader` and without `recoveringFrom`.",
            params(("name" = String, Path, description = "The cell's name")),
            request_body(content = RecoverBody, content_type = "application/json"),
            responses(
                (status = 202, description = "The recovery has started", body = api::Cell),
                (status = 404, description = "Cell not found"),
                (status = 409, description = "The cell still has a majority (`cell-not-lost`), or the node is unreachable or has no replica of the cell (`no-copy`)"),
            ),
        )
    }
}

fn cell_body(view: CellView) -> api::Cell {
    let CellView {
        name,
        leader,
        voters,
        away,
        recovering_from,
        zone,
        within,
        sites,
        replicas,
        leaderless,
        has_lost_majority,
        survivor,
        critical_zone,
    } = view;
    let word = |standing| match standing {
        Some(ReplicaStanding::Leads) => "leader",
        Some(ReplicaStanding::Votes) => "voter",
        Some(ReplicaStanding::Copy) => "learner",
        Some(ReplicaStanding::NoCopy) => "no-copy",
        None => "unreachable",
    };

    let replicas = replicas.into_iter().map(|(node, standing)| (node, word(standing).to_owned())).collect();
    let leaderless_seconds = leaderless.map(|time| time.as_secs());
    api::Cell {
        name,
        leader,
        nodes: voters,
        away,
        recovering_from,
        zone,
        within,
        sites,
        replicas,
        leaderless_seconds,
        majority_lost: has_lost_majority,
        survivor,
        critical_zone,
    }
}

/// A new cell.
#[derive(ToSchema)]
#[schema(as = NewCell)]
#[allow(dead_code, reason = "describes a body that is read member by member")]
pub(crate) struct AddBody {
    /// The cell's name, made of letters, digits, dots, dashes and underscores.
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")]
    name: String,
    /// The cell's initial leader, whose zone becomes the cell's zone. Defaults to the node that leads the fewest cells.
    near: Option<String>,
    /// Restricts the cell's replicas to nodes in this zone, such as `eu/de`.
    #[schema(max_length = 128, pattern = "^[A-Za-z0-9._-]+(/[A-Za-z0-9._-]+)*$")]
    within: Option<String>,
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let cells = rest.cluster.registry()?.cells().await?.into_iter().map(cell_body).collect();
    json(StatusCode::OK, &api::Cells { cells })
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["name", "near", "within"], "a cell")?;
    let text = |member: &str| match given.get(member) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.to_string())),
        Some(_) => Err(HttpProblem::rule("not-a-string", format!("/{member}"), format!("{member} must be a string"))),
    };
    let name = text("name")?;
    let near = text("near")?;
    let name =
        name.ok_or_else(|| HttpProblem::rule("not-a-string", "/name", "name is required: the name of the new cell"))?;
    let within = text("within")?.map(|zone| zone.parse::<Zone>()).transpose();
    let within = within.map_err(|error| HttpProblem::rule("not-a-zone", "/within", error.to_string()))?;
    audit_detail(&request, format!("cell {name}"));
    let added = rest.cluster.registry()?.add_cell(&name, near.as_deref(), within.as_ref()).await?;
    json(StatusCode::CREATED, &cell_body(added))
}

impl From<CellChangeError> for HttpProblem {
    fn from(error: CellChangeError) -> Self {
        let detail = error.to_string();
        match error {
            CellChangeError::NotFound { .. } => Self::new(StatusCode::NOT_FOUND, "cell-not-found", detail),
            CellChangeError::NotEmpty(_) => Self::new(StatusCode::CONFLICT, "cell-not-empty", detail),
            CellChangeError::NotLost(_) => Self::new(StatusCode::CONFLICT, "cell-not-lost", detail),
            CellChangeError::NoCopy(_) => Self::new(StatusCode::CONFLICT, "no-copy", detail),
            CellChangeError::Refused(refusal) => refusal.into(),
        }
    }
}

async fn remove(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    bodiless(payload, "removing a cell").await?;
    rest.cluster.registry()?.remove_cell(&cell_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// The request body for recovering a cell.
#[derive(ToSchema)]
#[schema(as = CellRecovery)]
#[allow(dead_code, reason = "describes a body that is read member by member")]
pub(crate) struct RecoverBody {
    /// The node whose replica the cell is recovered from.
    from: String,
}

async fn recover(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["from"], "a cell recovery")?;
    let from = given.get("from").and_then(Value::as_str);
    let from = from.ok_or_else(|| HttpProblem::rule("not-a-string", "/from", "from must be a string (a node name)"))?;
    audit_detail(&request, format!("from node {from}"));
    let cell = rest.cluster.registry()?.recover_cell(&cell_name(&request)?, from).await?;
    json(StatusCode::ACCEPTED, &cell_body(cell))
}

/// The request body for turning balancing on or off.
#[derive(ToSchema)]
#[schema(as = BalanceSwitch)]
#[allow(dead_code, reason = "describes a body that is read member by member")]
pub(crate) struct BalanceBody {
    /// Whether the cluster automatically adds cells and moves sites to balance the load.
    enabled: bool,
}

async fn balance(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let status = rest.cluster.registry()?.balance_status().await?;
    let mut body = api::Balance::default();
    body.enabled = status.is_enabled;
    body.moves_replicas = true;
    body.activity = status.activity;
    body.cells_needed = status.cells_needed;
    body.lacking = status.lacking;
    json(StatusCode::OK, &body)
}

async fn put_balance(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let Some(&Value::Bool(is_enabled)) = members(body.value, &["enabled"], "the balancing switch")?.get("enabled")
    else {
        return Err(HttpProblem::rule("not-a-boolean", "/enabled", "enabled must be true or false"));
    };
    audit_detail(&request, format!("enabled: {is_enabled}"));
    rest.cluster.registry()?.set_balance(is_enabled).await?;
    balance(request, rest).await
}
