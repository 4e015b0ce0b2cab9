//! `/api/v1/changes:preview`: the dry run of a bulk change.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::changes as api;
use twin_changes::{ChangePreview, PreviewedWave, RolloutWave, wave_sizes};
use twin_core::history::HistoryEntry;
use twin_core::ids::TwinId;
use twin_query::text_order_warning;
use utoipa::ToSchema;

use super::plan;
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::twins::history::DiffBody;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::typed::read_body;

routes! {
    POST "/changes:preview" => post {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        traits: [Query],
        openapi(
            tag = "changes", operation_id = "previewChange",
            summary = "Previews a bulk change that selects its twins by a condition (dry run)",
            params(("values" = Option<String>, Query, description = "`false`: only count the selected twins of each rollout wave, which is faster", pattern = "^(true|false)?$")),
            request_body(content = api::ChangeInput, content_type = "application/json"),
            responses((status = 200, description = "The preview", body = PreviewBody<'_>), (status = 404, description = "A wave names a site that does not exist")),
        )
    }
}

/// The result of a change's dry run.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangePreview)]
pub(crate) struct PreviewBody<'a> {
    /// Number of selected twins.
    twins: u64,
    /// Number of sites with selected twins.
    sites: u64,
    /// The size of each wave.
    waves: Vec<api::ChangeWaveSize>,
    /// Number of selected twins that already have the values that the change would set.
    unchanged: u64,
    /// Number of twins for which a filter or a document rule would refuse the patch, or which need `discard=coverage`.
    refused: u64,
    /// Up to five of the refused twins, with reasons.
    #[schema(inline)]
    refusals: Vec<RefusalBody<'a>>,
    /// Up to five twins that would change, with their old and new values.
    examples: Vec<ExampleBody<'a>>,
    /// Up to five twins in which a desired number would change by the largest factor, the largest first.
    largest: Vec<ExampleBody<'a>>,
    /// If `where` selects no twins: a variant of the condition that does select twins, with numbers quoted or quoted
    /// values unquoted.
    #[schema(inline)]
    suggestion: Option<api::Suggestion>,
    /// Why the change would pause before its first write: its prices move by implausible factors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pause: Option<String>,
    /// Likely mistakes in the conditions, such as versions that are compared as text.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

pub(super) fn wave_size_body(wave: PreviewedWave) -> api::ChangeWaveSize {
    api::ChangeWaveSize { sites: wave.sites, twins: wave.twins }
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

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let with_values = QueryParameters::of(&request)?.flag("values")?.unwrap_or(true);
    let (_, mut plan) = plan::read(read_body(&request, payload).await?)?;
    if !with_values {
        (plan.tags, plan.desired) = (None, None);
    }
    let preview = rest.cluster.changes()?.preview(&plan).await?;
    let warnings = plan.conditions().filter_map(|(member, condition)| text_order_warning(member, condition)).collect();
    json(StatusCode::OK, &PreviewBody { warnings, ..PreviewBody::new(&preview, &plan.waves) })
}

impl<'a> PreviewBody<'a> {
    pub(super) fn new(preview: &'a ChangePreview, waves: &[RolloutWave]) -> Self {
        let example = |(twin, entry): &'a (TwinId, HistoryEntry)| ExampleBody {
            device_id: twin.as_str(),
            tags: entry.tags.as_ref().map(DiffBody::from),
            desired: entry.desired.as_ref().map(DiffBody::from),
        };

        Self {
            twins: preview.sites.values().sum(),
            sites: preview.sites.len() as u64,
            waves: wave_sizes(waves, &preview.sites).into_iter().map(wave_size_body).collect(),
            unchanged: preview.unchanged,
            refused: preview.refused,
            refusals: preview
                .refusals
                .iter()
                .map(|(twin, reason)| RefusalBody { device_id: twin.as_str(), reason })
                .collect(),
            examples: preview.examples.iter().map(example).collect(),
            largest: preview.largest.iter().map(example).collect(),
            suggestion: preview
                .suggestion
                .as_ref()
                .map(|(condition, twins)| api::Suggestion { r#where: condition.clone(), twins: *twins }),
            pause: preview.jumps.pause_reason(),
            warnings: Vec::new(),
        }
    }
}
