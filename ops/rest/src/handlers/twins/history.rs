//! `/api/v1/twins/{id}/history`: lists a twin's latest changes. Also provides the author that the history records for a
//! request's changes.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::twins as api;

use twin_core::history::{Author, HistoryEntry, SectionDiff, Writer};
use twin_core::time_text::rfc3339;
use twin_core::value::Value;
use twin_transports::auth::hex;
use utoipa::ToSchema;

use crate::RestState;
use crate::declaration::routes;
use crate::request::consent::consent;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::twin_id;
use crate::request::stale::{CONSISTENCY, StaleReadSource};

routes! {
    GET "/twins/{id}/history" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "twins", operation_id = "getHistory",
            summary = "Lists the latest changes to a twin's tags and desired properties with their authors, oldest first",
            params(("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$")),
            responses((status = 200, description = "The history", body = HistoryBody<'_>), (status = 404, description = "Twin not found")),
        )
    }
}

/// The latest changes of a twin's `tags` and `desired`.
#[derive(Serialize, ToSchema)]
#[schema(as = History)]
pub(crate) struct HistoryBody<'a> {
    /// The latest 32 changes, oldest first; fewer if they exceed 4 KiB in storage.
    #[schema(max_items = 32)]
    history: Vec<EntryBody<'a>>,
}

/// A change of `tags`, `desired` or both.
#[derive(Serialize, ToSchema)]
#[schema(as = HistoryEntry)]
pub(crate) struct EntryBody<'a> {
    /// Version of the whole twin after the change. Reports also increase this version.
    version: u64,
    /// Time of the change, by the active node's clock.
    at: String,
    by: api::Author,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    tags: Option<DiffBody<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    desired: Option<DiffBody<'a>>,
}

/// The effective change of one section.
#[derive(Serialize, ToSchema)]
#[schema(as = HistoryDiff)]
pub(crate) struct DiffBody<'a> {
    /// Version of the section after the change; each change increases it by one.
    version: u64,
    /// RFC 7396 merge patch from the old section to the new one.
    #[schema(value_type = Object)]
    patch: &'a Value,
    /// The reverse merge patch: the old values, with null for properties that did not exist.
    #[schema(value_type = Object)]
    before: &'a Value,
    /// Present and true if the change was too large to store in full: both patches omit some top-level properties.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    shortened: bool,
    /// Names of the omitted properties, as many as fit in 256 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Vec<String>>)]
    omitted: Option<&'a [Box<str>]>,
}

impl<'a> From<&'a SectionDiff> for DiffBody<'a> {
    fn from(diff: &'a SectionDiff) -> Self {
        Self {
            version: diff.version.get(),
            patch: &diff.patch,
            before: &diff.before,
            shortened: diff.omitted.is_some(),
            omitted: diff.omitted.as_deref(),
        }
    }
}

impl<'a> From<&'a HistoryEntry> for EntryBody<'a> {
    fn from(HistoryEntry { version, at, by, tags, desired }: &'a HistoryEntry) -> Self {
        let by = api::Author {
            person: by.person.as_deref().map(str::to_owned),
            token: by.token.as_deref().map(str::to_owned),
            parent: by.parent.as_deref().map(str::to_owned),
            policy: by.policy.as_deref().map(str::to_owned),
            change: by.change.as_deref().map(str::to_owned),
            rule: by.rule.as_deref().map(str::to_owned),
            gateway: by.gateway.as_deref().map(str::to_owned),
            behaviour: by.behaviour.as_deref().map(str::to_owned),
            template: by.template.as_deref().map(str::to_owned),
            client: by.client.as_deref().map(str::to_owned),
            certificate: by.certificate.as_deref().map(hex),
        };
        Self {
            version: *version,
            at: rfc3339(*at),
            by,
            tags: tags.as_ref().map(DiffBody::from),
            desired: desired.as_ref().map(DiffBody::from),
        }
    }
}

/// The caller of the changes that a request makes.
pub(crate) fn writer(request: &HttpRequest) -> Writer {
    let author = request.extensions().get::<Arc<Author>>().cloned().unwrap_or_default();
    Writer { author, consent: consent(request), predecessor: None }
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let copy = StaleReadSource::asked(&QueryParameters::of(&request)?, &rest)?;
    let twin = twin_id(&request)?;
    let entries = match &copy {
        Some(_) => rest.cluster.history_stale(&twin).await?,
        None => rest.cluster.history(&twin).await?,
    };
    let answer = json(StatusCode::OK, &HistoryBody { history: entries.iter().map(EntryBody::from).collect() })?;
    Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer })
}
