//! `/api/v1/cells`: lists, adds, removes, recovers and balances cells.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::cluster as api;
use twin_cluster::zones::Zone;
use twin_cluster::{CellChangeError, CellView, ReplicaStanding};
use twin_core::loss::{Consent, LossKind};

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::consent::consent;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::cell_name;
use crate::request::typed::read_body;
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
            request_body(content = api::NewCell, content_type = "application/json"),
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
            request_body(content = api::BalanceSwitch, content_type = "application/json"),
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
        loses: [Devices],
        openapi(
            tag = "nodes", operation_id = "recoverCell",
            summary = "Recovers a cell that has lost its majority, from one node's replica",
            description = "This cannot be undone: the other nodes' replicas of the cell are deleted, and writes that only those replicas had are \
                           lost. The recovery is complete once the cell is listed with a `leader` and without `recoveringFrom`.",
            params(("name" = String, Path, description = "The cell's name")),
            request_body(content = api::CellRecovery, content_type = "application/json"),
            responses(
                (status = 202, description = "The recovery has started", body = api::Cell),
                (status = 404, description = "Cell not found"),
                (status = 409, description = "The cell still has a majority (`cell-not-lost`), or the node is unreachable or has no replica of the cell (`no-copy`), or its replica lacks sites (`loses-devices`)"),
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

async fn list(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let cells = rest.cluster.registry()?.cells().await?.into_iter().map(cell_body).collect();
    json(StatusCode::OK, &api::Cells { cells })
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let api::NewCell { name, near, within } = read_body(&request, payload).await?;
    let within = within.map(|zone| zone.parse::<Zone>()).transpose();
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
            CellChangeError::OldSurvivor(_) => Self::nodes_too_old(detail),
            CellChangeError::Refused(refusal) => refusal.into(),
        }
    }
}

async fn remove(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "removing a cell").await?;
    rest.cluster.registry()?.remove_cell(&cell_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn recover(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let api::CellRecovery { from } = read_body(&request, payload).await?;
    audit_detail(&request, format!("from node {from}"));
    let consent =
        if rest.cluster.checks_losses() { consent(&request) } else { Consent::default().with(LossKind::Devices) };
    let cell = rest.cluster.registry()?.recover_cell(&cell_name(&request)?, &from, consent).await?;
    json(StatusCode::ACCEPTED, &cell_body(cell))
}

async fn balance(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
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
    let api::BalanceSwitch { enabled: is_enabled } = read_body(&request, payload).await?;
    audit_detail(&request, format!("enabled: {is_enabled}"));
    rest.cluster.registry()?.set_balance(is_enabled).await?;
    balance(request, rest).await
}
