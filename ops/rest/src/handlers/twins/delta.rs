//! `/api/v1/twins/{id}/delta`.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::numbers::Version;
use utoipa::ToSchema;

use crate::RestState;
use crate::declaration::routes;
use crate::limits::REQUEST_BYTES;
use crate::request::document::json;
use crate::request::ops_json::{OpBody, bodies};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::twin_id;
use crate::request::stale::{CONSISTENCY, StaleReadSource};

routes! {
    GET "/twins/{id}/delta" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "twins", operation_id = "getDelta",
            summary = "Reads the merged changes to `desired` since a version, or a full snapshot",
            params(
                ("since" = u64, Query, description = "The `$version` of `desired` that the caller has, or 0 for none", minimum = 0),
                ("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$"),
            ),
            responses((status = 200, description = "The changes to `desired` since that version", body = DeltaBody<'_>), (status = 404, description = "Twin not found")),
        )
    }
}

/// The changes to `desired` since version `from`.
#[derive(Serialize, ToSchema)]
#[schema(as = Delta)]
pub(crate) struct DeltaBody<'a> {
    /// The version that the caller already has.
    from: u64,
    /// The version after applying `ops`.
    to: u64,
    /// Whether `ops` is a full snapshot, which replaces everything that the caller has.
    snapshot: bool,
    ops: Vec<OpBody<'a>>,
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let copy = StaleReadSource::asked(&query, &rest)?;
    let twin = twin_id(&request)?;
    let Some(since) = query.number("since", 0..=i64::MAX as u64)? else {
        let detail = "query parameter \"since\" is required: the `$version` of desired that you have, or 0";
        return Err(HttpProblem::bad_request("missing-parameter", detail));
    };

    let read = TwinCommand::ReadDelta { since: Version::new(since) };
    let answer = match &copy {
        Some(copy) => Box::pin(copy.read(&twin, read)).await?,
        None => rest.cluster.call(&twin, read, REQUEST_BYTES).await?,
    };
    let delta = match answer {
        CommandAnswer::Delta(delta) => delta,
        other => {
            return Err(HttpProblem::internal(format!(
                "unexpected reply from the twin: expected a delta, got {other:?}"
            )));
        }
    };

    let from = delta.from.get();
    let to = delta.to.get();
    let ops = bodies(&delta.ops);
    let answer = json(StatusCode::OK, &DeltaBody { from, to, snapshot: delta.snapshot, ops })?;
    Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer })
}
