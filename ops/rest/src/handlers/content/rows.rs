//! Routes that list, describe and delete content files.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_content::{ContentError, ContentInfo};
use twin_core::content::{ContentId, NAME_PREFIX};
use twin_core::time_text::rfc3339;
use utoipa::ToSchema;

use super::{content_id, contents, contents_for_write};
use crate::RestState;
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;

routes! {
    GET "/content" => list {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "content", operation_id = "listContent", summary = "Lists the uploaded content files",
            params(
                ("cursor" = Option<String>, Query, description = "The `next` of the previous page"),
                ("hidden" = Option<bool>, Query, description = "Include content files that are about to be garbage-collected"),
            ),
            responses((status = 200, description = "One page of results, which may be empty even if more pages follow", body = ContentList)),
        )
    }

    GET "/content/{id}/status" => status {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "content", operation_id = "getContentStatus",
            summary = "Returns a content file's settings and signature, and the nodes that have it",
            params(("id" = String, Path, description = "The content's SHA-256, in hex")),
            responses((status = 200, description = "The status", body = ContentStatus), (status = 404, description = "Content not found")),
        )
    }

    DELETE "/content/{id}" => delete {
        scope: Operate, cell: ThisNode, site_tokens: Refused,
        idempotency: Refused("deleting a content (a retry gets 404 once it is deleted)"),
        openapi(
            tag = "content", operation_id = "deleteContent",
            summary = "Deletes a content file, if a scan of all twins finds no reference to it",
            params(("id" = String, Path, description = "The content's SHA-256, in hex")),
            responses(
                (status = 204, description = "Deleted"),
                (status = 404, description = "Content not found"),
                (status = 409, description = "A twin, a rule or a change references the content"),
            ),
        )
    }
}

/// A content: an uploaded file, such as firmware or a video.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContentBody {
    /// The content's SHA-256, in hex.
    sha256: String,
    /// The reference to use in a twin's desired properties.
    reference: String,
    /// The file name.
    name: Option<String>,
    /// The size in bytes.
    size_bytes: u64,
    /// The time of the first upload.
    uploaded_at: String,
    /// The minisign signature file.
    signature: Option<String>,
    /// Whether nodes serve the content without a token.
    public: bool,
    /// Whether the content was uploaded with `keep`, and so is never garbage-collected.
    keep: bool,
    /// Whether the content is about to be garbage-collected.
    hidden: bool,
    /// Number of consecutive daily scans that found the content neither referenced nor downloaded.
    unnamed_scans: u32,
}

impl From<ContentInfo> for ContentBody {
    fn from(info: ContentInfo) -> Self {
        let suffix = info.name.as_ref().map_or_default(|name| format!("/{name}"));
        Self {
            sha256: info.id.to_string(),
            reference: format!("{NAME_PREFIX}{}{suffix}", info.id),
            size_bytes: info.size_bytes,
            uploaded_at: rfc3339(info.uploaded_at),
            signature: info.signature.as_ref().map(|signature| String::from_utf8_lossy(signature).into_owned()),
            public: info.is_public,
            keep: info.is_kept,
            hidden: info.is_hidden(),
            unnamed_scans: info.unnamed_scans,
            name: info.name,
        }
    }
}

/// A page of contents.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContentList {
    /// The contents, in the order of their hashes.
    contents: Vec<ContentBody>,
    /// The cursor of the next page; null on the last page.
    next: Option<String>,
    /// The total size of all contents in bytes, including those about to be garbage-collected.
    used_bytes: u64,
    /// The limit on the total size of all contents, in bytes.
    quota_bytes: u64,
}

/// A content, and the state of its copy on each node.
#[derive(Serialize, ToSchema)]
pub(crate) struct ContentStatus {
    /// The content.
    content: ContentBody,
    /// Each node's copy of the content, ordered by node name.
    nodes: Vec<ContentCopy>,
}

/// A node's copy of a content.
#[derive(Serialize, ToSchema)]
pub(crate) struct ContentCopy {
    /// The node's name.
    name: String,
    /// Whether the node has the file, with no known damage; null if the node does not respond.
    stored: Option<bool>,
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let after = query.get("cursor").map(str::parse::<ContentId>).transpose();
    let after = after.map_err(|_| {
        HttpProblem::bad_request("bad-cursor", "invalid cursor: use the `next` value of the previous page of contents")
    })?;
    let shows_hidden = query.flag("hidden")? == Some(true);
    let contents = contents(&rest)?;
    contents.catch_up().await?;
    let page = contents.page(after)?;
    let list = ContentList {
        contents: page
            .contents
            .into_iter()
            .filter(|info| shows_hidden || !info.is_hidden())
            .map(ContentBody::from)
            .collect(),
        next: page.next.map(|id| id.to_string()),
        used_bytes: contents.totals()?.size_bytes,
        quota_bytes: contents.quota_bytes()?,
    };
    json(StatusCode::OK, &list)
}

async fn status(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = content_id(&request)?;
    let contents = contents(&rest)?;
    let content = ContentBody::from(contents.confirmed_info(id).await?.ok_or(ContentError::NotFound(id))?);
    let nodes = contents.copies(id).await.into_iter().map(|(name, stored)| ContentCopy { name, stored }).collect();
    json(StatusCode::OK, &ContentStatus { content, nodes })
}

async fn delete(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "deleting a content").await?;
    let id = content_id(&request)?;
    let contents = contents_for_write(&rest, &request).await?;
    let _permit = rest.cluster.cell()?.feature_context().scan_permit().await?;
    contents.delete(id).await?;
    Ok(HttpResponse::NoContent().finish())
}
