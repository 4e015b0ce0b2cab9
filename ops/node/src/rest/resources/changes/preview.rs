//! `/api/v1/changes:preview`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use utoipa::ToSchema;

use super::plan::{self, PlanBody};
use crate::rest::RestState;
use crate::rest::request::body::{AcceptedContentType, read_json};
use crate::rest::request::document::json;
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::query::QueryParameters;
use crate::rest::resources::history::DiffBody;

/// What a change would do now.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangePreview)]
pub(crate) struct PreviewBody<'a> {
    /// Twins that `where` selects.
    twins: u64,
    /// Their sites.
    sites: u64,
    /// The size of each wave.
    #[schema(inline)]
    waves: Vec<WaveBody>,
    /// Twins that already have the values.
    unchanged: u64,
    /// Twins for which a filter or a document rule would refuse the patch.
    refused: u64,
    /// Up to five of those.
    #[schema(inline)]
    refusals: Vec<RefusalBody<'a>>,
    /// Up to five twins that would change, with their old and new values.
    examples: Vec<ExampleBody<'a>>,
}

#[derive(Serialize, ToSchema)]
struct WaveBody {
    sites: u64,
    twins: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
struct RefusalBody<'a> {
    device_id: &'a str,
    reason: &'a str,
}

/// The effect of a change on one twin.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = ChangePreviewExample)]
struct ExampleBody<'a> {
    device_id: &'a str,
    tags: Option<DiffBody<'a>>,
    desired: Option<DiffBody<'a>>,
}

#[utoipa::path(
    post, path = "/api/v1/changes:preview", tag = "changes", operation_id = "previewChange",
    summary = "Shows what a change with `where` would do now, and changes nothing",
    request_body(content = PlanBody, content_type = "application/json"),
    responses((status = 200, description = "The preview", body = PreviewBody<'_>)),
)]
pub(crate) async fn post(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let (_, plan) = plan::read(read_json(&request, payload, AcceptedContentType::Json).await?.value)?;
    let preview = rest.cluster.changes()?.preview(&plan).await?;
    let examples = preview.examples.iter().map(|(twin, entry)| ExampleBody {
        device_id: twin.as_str(),
        tags: entry.tags.as_ref().map(DiffBody::from),
        desired: entry.desired.as_ref().map(DiffBody::from),
    });
    let body = PreviewBody {
        twins: preview.sites.values().sum(),
        sites: preview.sites.len() as u64,
        waves: preview.waves(&plan).into_iter().map(|wave| WaveBody { sites: wave.sites, twins: wave.twins }).collect(),
        unchanged: preview.unchanged,
        refused: preview.refused,
        refusals: preview
            .refusals
            .iter()
            .map(|(twin, reason)| RefusalBody { device_id: twin.as_str(), reason })
            .collect(),
        examples: examples.collect(),
    };
    json(StatusCode::OK, &body)
}
