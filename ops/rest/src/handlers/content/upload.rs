//! Uploads of content files and their signatures.

use actix_web::http::StatusCode;
use actix_web::http::header::ContentLength;
use actix_web::web::{Bytes, Data, Payload};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use tokio::time::timeout;
use twin_cluster::tokens::TokenScope;
use twin_content::{ContentUpload, UploadOptions};
use twin_core::content::CONTENT_BYTES_MAX;

use super::rows::ContentBody;
use super::{content_id, contents_for_write};
use crate::RestState;
use crate::declaration::routes;
use crate::limits::CONTENT_IDLE_TIMEOUT;
use crate::request::body::read_bytes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::routing::auth::admitted;

routes! {
    PUT "/content/{id}" => put {
        scope: Steer, cell: ThisNode, site_tokens: Refused,
        idempotency: Refused("an upload (the request is safe to retry)"),
        openapi(
            tag = "content", operation_id = "putContent", summary = "Uploads a content file of up to 4 GiB",
            description = "The request needs a Content-Length. It is answered once a majority of the voters has synced the file. Uploading an existing content changes the settings that are given, and postpones its garbage collection.",
            params(
                ("id" = String, Path, description = "The content's SHA-256, in hex"),
                ("name" = Option<String>, Query, description = "The file name: ASCII letters, digits and `._-+`"),
                ("keep" = Option<bool>, Query, description = "Never garbage-collect the content"),
                ("public" = Option<bool>, Query, description = "Serve the content without a token at /content/{id}. Requires scope `operate`"),
            ),
            request_body(content = String, content_type = "application/octet-stream", description = "The file"),
            responses(
                (status = 200, description = "The content already existed", body = ContentBody),
                (status = 201, description = "The content is new", body = ContentBody),
                (status = 409, description = "A node runs a release that does not support content files"),
                (status = 411, description = "Content-Length is missing"),
                (status = 422, description = "The body does not match the SHA-256 in the path"),
                (status = 507, description = "The content quota would be exceeded, or a disk is full"),
            ),
        )
    }

    PUT "/content/{id}/signature" => sign {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("a signature (the request is safe to retry)"),
        openapi(
            tag = "content", operation_id = "putContentSignature",
            summary = "Stores a content file's signature, which gateways verify",
            params(("id" = String, Path, description = "The content's SHA-256, in hex")),
            request_body(content = String, content_type = "application/octet-stream", description = "A minisign signature file of up to 1 KiB"),
            responses(
                (status = 204, description = "Stored"),
                (status = 404, description = "Content not found"),
                (status = 422, description = "The body is not a minisign signature file"),
            ),
        )
    }
}

async fn put(request: HttpRequest, mut payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let size_bytes = request.get_header::<ContentLength>().map(|length| *length as u64).ok_or_else(|| {
        HttpProblem::new(StatusCode::LENGTH_REQUIRED, "length-required", "an upload needs a Content-Length header")
    })?;
    let upload = match receive(&request, &mut payload, &rest, size_bytes).await {
        Ok(upload) => upload,
        Err(problem) => {
            // Drain the body first: a client that is still sending when the connection closes would never see the
            // response.
            let is_sending = size_bytes <= CONTENT_BYTES_MAX && problem.status() != StatusCode::REQUEST_TIMEOUT;
            while is_sending && matches!(next_bytes(&mut payload).await, Ok(Some(_))) {}
            return Err(problem);
        }
    };
    // The token may have expired or been revoked during a long upload.
    admitted(&rest, &request)?;
    let (info, is_new) = upload.finish().await?;
    json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &ContentBody::from(info))
}

async fn receive(
    request: &HttpRequest,
    payload: &mut Payload,
    rest: &RestState,
    size_bytes: u64,
) -> Result<ContentUpload, HttpProblem> {
    let query = QueryParameters::of(request)?;
    let id = content_id(request)?;
    let caller = admitted(rest, request)?;
    let options = UploadOptions {
        name: query.get("name").map(str::to_owned),
        is_kept: query.flag("keep")?,
        is_public: query.flag("public")?,
    };
    if options.is_public.is_some() && caller.scope() < TokenScope::Operate {
        return Err(HttpProblem::scope(&caller, TokenScope::Operate));
    }
    let mut upload = contents_for_write(rest, request).await?.begin_upload(id, size_bytes, options).await?;
    while let Some(bytes) = next_bytes(payload).await? {
        upload.write(&bytes).await?;
    }
    Ok(upload)
}

async fn next_bytes(payload: &mut Payload) -> Result<Option<Bytes>, HttpProblem> {
    let next = timeout(CONTENT_IDLE_TIMEOUT, payload.next()).await.map_err(|_| {
        let detail = format!("the upload was idle for {} s", CONTENT_IDLE_TIMEOUT.as_secs());
        HttpProblem::new(StatusCode::REQUEST_TIMEOUT, "request-timeout", detail)
    })?;
    next.transpose().map_err(HttpProblem::broken_body)
}

async fn sign(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let signature = read_bytes(&request, payload.into_inner()).await?;
    let id = content_id(&request)?;
    twin_api::content::check_signature(&signature)
        .map_err(|detail| HttpProblem::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-signature", detail))?;
    contents_for_write(&rest, &request).await?.set_signature(id, signature.into()).await?;
    Ok(HttpResponse::NoContent().finish())
}
