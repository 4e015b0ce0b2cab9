//! Downloads of content files, whole or by byte range.

use std::sync::Arc;

use actix_web::body::SizedStream;
use actix_web::http::header::{self, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use futures_util::stream::{empty, unfold};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use twin_content::limits::RETRY_AFTER_MS;
use twin_content::{ContentError, ContentStream, Contents};
use twin_core::refusal::Refusal;
use twin_http::{ByteRange, media_type};

use super::{OCTET_STREAM, content_id, contents, segment};
use crate::RestState;
use crate::declaration::routes;
use crate::request::conditional::{ConditionalRead, read_condition};
use crate::request::problem::HttpProblem;

routes! {
    GET "/content/{id}" => get {
        scope: Read, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "content", operation_id = "getContent", summary = "Downloads a content file",
            description = "Supports HEAD, If-Match, If-None-Match, If-Range, and Range with one range of bytes. The media type follows the name's extension.",
            params(("id" = String, Path, description = "The content's SHA-256, in hex")),
            responses(
                (status = 200, description = "The content", content_type = "*/*", body = String),
                (status = 206, description = "The range", content_type = "*/*", body = String),
                (status = 304, description = "Not modified"),
                (status = 404, description = "Content not found"),
                (status = 412, description = "The `If-Match` precondition failed"),
                (status = 416, description = "The range starts past the end"),
            ),
        )
    }

    GET "/content/{id}/{name}" => get_named {
        scope: Read, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "content", operation_id = "getNamedContent",
            summary = "Downloads a content file with the media type of the file name in the URL",
            params(("id" = String, Path, description = "The content's SHA-256, in hex"), ("name" = String, Path, description = "A file name")),
            responses(
                (status = 200, description = "The content", content_type = "*/*", body = String),
                (status = 206, description = "The range", content_type = "*/*", body = String),
                (status = 304, description = "Not modified"),
                (status = 404, description = "Content not found"),
                (status = 412, description = "The `If-Match` precondition failed"),
                (status = 416, description = "The range starts past the end"),
            ),
        )
    }

    GET "/content/{id}/stored" => stored {
        scope: Operate, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "content", operation_id = "backUpContent",
            summary = "Downloads a content file for a backup, in the node's file format (encrypted if the node's state is)",
            params(("id" = String, Path, description = "The content's SHA-256, in hex")),
            responses(
                (status = 200, description = "The file", content_type = "application/octet-stream", body = String),
                (status = 404, description = "Content not found"),
            ),
        )
    }

    GET "/content/{id}" => get_public {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
    }

    GET "/content/{id}/{name}" => get_public {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
    }
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    respond(&request, &contents(&rest)?, permit(&rest.content_downloads)?, "private").await
}

async fn get_named(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    get(request, rest).await
}

/// Serves a public content file without requiring a token. A private file gets the same 404 as an unknown file, and
/// causes no request to another node.
async fn get_public(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = content_id(&request)?;
    let contents = contents(&rest)?;
    contents.info(id)?.filter(|info| info.is_public).ok_or(ContentError::NotFound(id))?;
    respond(&request, &contents, permit(&rest.public_downloads)?, "public").await
}

async fn stored(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let permit = permit(&rest.content_downloads)?;
    let (bytes, stream) = contents(&rest)?.export(content_id(&request)?).await?;
    Ok(HttpResponse::Ok().content_type(OCTET_STREAM).body(SizedStream::new(bytes, holding(stream, permit))))
}

async fn respond(
    request: &HttpRequest,
    contents: &Contents,
    permit: OwnedSemaphorePermit,
    caches: &str,
) -> Result<HttpResponse, HttpProblem> {
    let id = content_id(request)?;
    let reader = contents.open(id).await?;
    let size = reader.info().size_bytes;

    let etag = format!("\"{id}\"");
    let mut response = HttpResponse::Ok();
    response
        .insert_header((header::ETAG, etag.as_str()))
        .insert_header((header::CACHE_CONTROL, format!("{caches}, max-age=31536000, immutable")))
        .insert_header((header::ACCEPT_RANGES, "bytes"))
        // Sandbox the response, since uploaded HTML would otherwise run on the console's origin.
        .insert_header((header::CONTENT_SECURITY_POLICY, "sandbox"))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"));
    if read_condition(request, &etag)? == ConditionalRead::NotModified {
        return Ok(response.status(StatusCode::NOT_MODIFIED).finish());
    }

    let range = request.headers().get(header::RANGE).map(HeaderValue::as_bytes);
    let if_range = request.headers().get_all(header::IF_RANGE).map(HeaderValue::as_bytes);
    let range = match ByteRange::requested(range, if_range, &etag, size) {
        None => 0..size,
        Some(range) if range.bytes.is_empty() => {
            let detail = format!("the requested range is outside the content, which has {size} bytes");
            let mut refusal = HttpProblem::new(StatusCode::RANGE_NOT_SATISFIABLE, "bad-range", detail).response();
            if let Ok(value) = HeaderValue::try_from(range.content_range) {
                refusal.headers_mut().insert(header::CONTENT_RANGE, value);
            }
            return Ok(refusal);
        }
        Some(range) => {
            response.status(StatusCode::PARTIAL_CONTENT).insert_header((header::CONTENT_RANGE, range.content_range));
            range.bytes
        }
    };

    response.content_type(media_type(segment(request, 1).or(reader.info().name.as_deref()).unwrap_or_default()));
    let bytes = range.end - range.start;
    // Use an empty stream for HEAD, because the server would otherwise read the whole file only to discard it.
    let stream: ContentStream = if *request.method() == Method::HEAD { empty().boxed() } else { reader.range(range) };
    let mut response = response.body(SizedStream::new(bytes, holding(stream, permit)));
    // Some firmware updaters match header names case-sensitively.
    response.head_mut().set_camel_case_headers(true);
    Ok(response)
}

fn permit(downloads: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Refusal> {
    let busy =
        |_| Refusal::Busy { what: "too many downloads are in progress".to_owned(), retry_after_ms: RETRY_AFTER_MS };
    Arc::clone(downloads).try_acquire_owned().map_err(busy)
}

/// Holds the permit for as long as the stream lives.
fn holding(stream: ContentStream, permit: OwnedSemaphorePermit) -> ContentStream {
    unfold((stream, permit), |(mut stream, permit): (ContentStream, OwnedSemaphorePermit)| async move {
        let bytes = stream.next().await?.inspect_err(|error| tracing::warn!(%error, "content download aborted"));
        Some((bytes, (stream, permit)))
    })
    .fuse()
    .boxed()
}
