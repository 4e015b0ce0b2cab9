//! `/api/v1/content`, and public contents under `/content`. The node that is asked handles the bytes itself, so they are never forwarded.

pub(crate) mod delivery;
pub(crate) mod download;
pub(crate) mod rows;
pub(crate) mod upload;

use actix_web::HttpRequest;
use actix_web::http::{Method, StatusCode};
use actix_web::web;
use twin_cluster::tokens::TokenScope;
use twin_content::{ContentError, Contents};
use twin_core::content::ContentId;

use crate::RestState;
use crate::request::problem::HttpProblem;
use crate::request::segments::percent_decode;
use crate::routing::auth::admitted;
use crate::routing::routes::ApiEndpoint;

const OCTET_STREAM: &str = "application/octet-stream";

/// The routes that need a token.
pub(crate) fn endpoints() -> Vec<ApiEndpoint> {
    vec![
        ApiEndpoint::at("/content").on(Method::GET, web::to(rows::list)),
        ApiEndpoint::at("/content/{id}")
            .on(Method::GET, web::to(download::get))
            .on(Method::PUT, web::to(upload::put))
            .on(Method::DELETE, web::to(rows::delete))
            .changed_by(TokenScope::Steer)
            .deleted_by(TokenScope::Operate)
            .of_this_node(),
        ApiEndpoint::at("/content/{id}/status").on(Method::GET, web::to(rows::status)),
        ApiEndpoint::at("/content/{id}/signature").on(Method::PUT, web::to(upload::sign)).changed_by(TokenScope::Steer),
        ApiEndpoint::at("/content/{id}/stored")
            .on(Method::GET, web::to(download::stored))
            .read_by(TokenScope::Operate)
            .of_this_node(),
        ApiEndpoint::at("/content/{id}/{name}").on(Method::GET, web::to(download::get_named)).of_this_node(),
    ]
}

/// The handle to contents. Refused for a site's token.
pub(crate) fn contents(rest: &RestState) -> Result<Contents, HttpProblem> {
    Ok(rest.cluster.cell()?.feature())
}

/// The handle for a write. A standby's copy of the registry may lag, so it catches up and checks the token again.
async fn contents_for_write(rest: &RestState, request: &HttpRequest) -> Result<Contents, HttpProblem> {
    let contents = contents(rest)?;
    contents.catch_up().await?;
    admitted(rest, request)?;
    Ok(contents)
}

/// A segment of the path: 0 is the one after `content`.
fn segment(request: &HttpRequest, at: usize) -> Option<&str> {
    request.uri().path().split('/').skip_while(|segment| *segment != "content").nth(at + 1)
}

fn content_id(request: &HttpRequest) -> Result<ContentId, HttpProblem> {
    let text = percent_decode(segment(request, 0).unwrap_or_default())?;
    text.parse::<ContentId>().map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

impl From<ContentError> for HttpProblem {
    fn from(error: ContentError) -> Self {
        let detail = error.to_string();
        match error {
            ContentError::Refused(refusal) => refusal.into(),
            ContentError::NotFound(_) => Self::new(StatusCode::NOT_FOUND, "content-not-found", detail),
            ContentError::HashMismatch(_) => Self::new(StatusCode::UNPROCESSABLE_ENTITY, "hash-mismatch", detail),
            ContentError::Full(_) => Self::new(StatusCode::INSUFFICIENT_STORAGE, "content-full", detail),
            ContentError::InUse(_) => Self::new(StatusCode::CONFLICT, "content-in-use", detail),
            ContentError::NodesTooOld(_) => Self::new(StatusCode::CONFLICT, "nodes-too-old", detail),
            _ => Self::internal(detail),
        }
    }
}
