//! `/api/v1/rules/{name}/test`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_core::ids::DefinitionName;
use utoipa::ToSchema;

use super::definitions::read_definition;
use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::definition_name;

routes! {
    POST "/rules/{name}/test" => post {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        traits: [Query],
        openapi(
            tag = "automation", operation_id = "testRule",
            summary = "Shows what a rule would do now, without storing it",
            request_body(content = ref("#/components/schemas/RuleInput"), content_type = "application/json"),
            responses((status = 200, description = "The counts", body = RuleTestBody<'_>)),
        )
    }
}

/// The result of a rule's dry run.
#[derive(Serialize, ToSchema)]
#[schema(as = RuleTest)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RuleTestBody<'a> {
    /// Number of twins that `where` selects.
    matches: u64,
    /// Number of selected twins for which the condition holds now, ignoring `for`.
    holds_now: u64,
    /// Number of selected twins for which the condition is unknown, because a value is missing or has a different type.
    unknown: u64,
    /// Up to ten twins for which the condition holds.
    examples: &'a [String],
    /// Other rules that write the same property of the same twin as this rule.
    conflicts: Vec<&'a str>,
    /// Up to ten properties that a store rule writes but that are not editable in the site of a selected twin, such as
    /// `/fan in store-17`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    not_editable: Vec<&'a str>,
    /// Up to ten twins for which a store rule would not run, because they have no gateway or their gateway is not
    /// `twin-agent`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without_agent: Vec<&'a str>,
    /// Likely mistakes in the conditions, such as versions that are compared as text.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<&'a str>,
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let name = definition_name(&request)?;
    let rule = read_definition(&request, payload).await?;
    let preview = rest.cluster.automation().of_all_sites()?.preview_rule(&name, rule).await?;
    let body = RuleTestBody {
        matches: preview.matches,
        holds_now: preview.holds_now,
        unknown: preview.unknown,
        examples: &preview.examples,
        conflicts: preview.conflicts.iter().map(DefinitionName::as_str).collect(),
        not_editable: preview.not_editable.iter().map(String::as_str).collect(),
        without_agent: preview.without_agent.iter().map(String::as_str).collect(),
        warnings: preview.warnings.iter().map(String::as_str).collect(),
    };
    json(StatusCode::OK, &body)
}
