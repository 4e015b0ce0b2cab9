//! `/api/v1/cells`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_cluster::zones::Zone;
use twin_cluster::{CellChangeError, CellView};
use twin_core::value::Value;
use utoipa::ToSchema;

use crate::rest::RestState;
use crate::rest::request::body::{AcceptedContentType, bodiless, members, read_json};
use crate::rest::request::document::json;
use crate::rest::request::once::keyless;
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::query::QueryParameters;
use crate::rest::request::segments::cell_name;
use crate::rest::routing::guard::audit_detail;

/// All cells.
#[derive(Serialize, ToSchema)]
#[schema(as = Cells)]
pub(crate) struct CellsBody {
    cells: Vec<CellBody>,
}

/// A cell: a Raft group that stores the twins of its sites.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Cell)]
pub(crate) struct CellBody {
    /// The one that every cluster has is `first`.
    name: String,
    /// The node that leads it; null: none is known to.
    leader: Option<String>,
    /// The nodes that have a copy of it.
    nodes: Vec<String>,
    /// The nodes of the cell that do not answer.
    away: Vec<String>,
    /// The node from whose copy it is being recovered; null: it is not.
    #[schema(required)]
    recovering_from: Option<String>,
    /// The zone that it is led from whenever a node there can; null: any.
    #[schema(required)]
    zone: Option<String>,
    /// The zone that all its copies stay in; null: any.
    within: Option<String>,
    /// How many sites it has.
    sites: usize,
}

impl From<CellView> for CellBody {
    fn from(CellView { name, leader, voters, away, recovering_from, zone, within, sites }: CellView) -> Self {
        Self { name, leader, nodes: voters, away, recovering_from, zone, within, sites }
    }
}

/// A new cell.
#[derive(ToSchema)]
#[schema(as = NewCell)]
#[allow(dead_code, reason = "describes a body that is read member by member")]
pub(crate) struct AddBody {
    /// Letters, digits, dots, dashes and underscores.
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")]
    name: String,
    /// The node that leads it at first, and whose zone it gets; one that leads no other cell unless given.
    near: Option<String>,
    /// A zone such as `eu/de`: only nodes in it ever get a copy of the cell.
    #[schema(max_length = 128, pattern = "^[A-Za-z0-9._-]+(/[A-Za-z0-9._-]+)*$")]
    within: Option<String>,
}

#[utoipa::path(
    get, path = "/api/v1/cells", tag = "nodes", operation_id = "listCells", summary = "The cells, and which node leads each",
    responses((status = 200, description = "The cells", body = CellsBody)),
)]
pub(crate) async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let cells = rest.cluster.registry()?.cells().await?.into_iter().map(Into::into).collect();
    json(StatusCode::OK, &CellsBody { cells })
}

#[utoipa::path(
    post, path = "/api/v1/cells", tag = "nodes", operation_id = "addCell", summary = "Adds a cell on three nodes",
    description = "From then on no earlier release opens the files of any node, also after the cell is removed.",
    request_body(content = AddBody, content_type = "application/json"),
    responses(
        (status = 201, description = "Added", body = CellBody),
        (status = 404, description = "There is no such node"),
        (status = 409, description = "There are not three nodes (in the zone `within`, with `near` among them), or one does not answer or has an earlier release"),
    ),
)]
pub(crate) async fn post(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "adding a cell (a repeat is refused, as its name is taken)")?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["name", "near", "within"], "a cell")?;
    let text = |member: &str| match given.get(member) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.to_string())),
        Some(_) => Err(HttpProblem::rule("not-a-string", format!("/{member}"), format!("{member} is a name"))),
    };
    let (name, near) = (text("name")?, text("near")?);
    let name = name.ok_or_else(|| HttpProblem::rule("not-a-string", "/name", "a cell has a name"))?;
    let within = text("within")?.map(|zone| zone.parse::<Zone>()).transpose();
    let within = within.map_err(|error| HttpProblem::rule("not-a-zone", "/within", error.to_string()))?;
    audit_detail(&request, format!("cell {name}"));
    let added = rest.cluster.registry()?.add_cell(&name, near.as_deref(), within.as_ref()).await?;
    json(StatusCode::CREATED, &CellBody::from(added))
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

#[utoipa::path(
    delete, path = "/api/v1/cells/{name}", tag = "nodes", operation_id = "removeCell", summary = "Removes a cell that has no sites",
    description = "Each node deletes its files of the cell, one that is away when it is back.",
    params(("name" = String, Path, description = "Its name")),
    responses(
        (status = 204, description = "It is gone"),
        (status = 404, description = "There is none of that name"),
        (status = 409, description = "It has sites, or one is on its way to it or from it (`cell-not-empty`)"),
    ),
)]
pub(crate) async fn remove(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "removing a cell (a repeat is 404 once it is gone)")?;
    bodiless(payload, "the removal of a cell").await?;
    rest.cluster.registry()?.remove_cell(&cell_name(&request)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// The recovery of a cell.
#[derive(ToSchema)]
#[schema(as = CellRecovery)]
#[allow(dead_code, reason = "describes a body that is read member by member")]
pub(crate) struct RecoverBody {
    /// The node whose copy of the cell counts.
    from: String,
}

#[utoipa::path(
    post, path = "/api/v1/cells/{name}/recover", tag = "nodes", operation_id = "recoverCell",
    summary = "Recovers a cell that has lost its majority from one node's copy",
    description = "Nothing takes it back: what the other nodes have of the cell is deleted, and writes that only they had are lost. It is over once \
                   the cell is listed with a `leader` and without `recoveringFrom`.",
    params(("name" = String, Path, description = "Its name")),
    request_body(content = RecoverBody, content_type = "application/json"),
    responses(
        (status = 202, description = "The recovery has begun", body = CellBody),
        (status = 404, description = "There is no cell of that name"),
        (status = 409, description = "It has a majority (`cell-not-lost`), or that node does not answer with a copy of it (`no-copy`)"),
    ),
)]
pub(crate) async fn recover(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "recovering a cell (a repeat changes nothing)")?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["from"], "a recovery")?;
    let from = given.get("from").and_then(Value::as_str);
    let from = from.ok_or_else(|| HttpProblem::rule("not-a-string", "/from", "from is the name of a node"))?;
    audit_detail(&request, format!("from node {from}"));
    let cell = rest.cluster.registry()?.recover_cell(&cell_name(&request)?, from).await?;
    json(StatusCode::ACCEPTED, &CellBody::from(cell))
}
