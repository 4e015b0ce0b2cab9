//! `/api/v1/content`, and public content files under `/content`. The receiving node handles uploads and downloads
//! itself, so the files' bytes are never forwarded.

pub(crate) mod delivery;
pub(crate) mod download;
pub(crate) mod rows;
pub(crate) mod upload;

use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use twin_content::{ContentError, Contents};
use twin_core::content::ContentId;

use crate::RestState;
use crate::declaration::Route;
use crate::request::problem::HttpProblem;
use crate::request::segments::percent_decode;
use crate::routing::auth::admitted;

const OCTET_STREAM: &str = "application/octet-stream";

/// The routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [download::routes(), upload::routes(), rows::routes(), delivery::routes()].concat()
}

/// Returns the handle of the content feature. Refuses a caller who is limited to sites.
pub(crate) fn contents(rest: &RestState) -> Result<Contents, HttpProblem> {
    Ok(rest.cluster.cell()?.feature())
}

/// Like [`contents`], but for a write. A standby's replica of the registry may lag, so this function waits for the
/// replica to catch up and then checks the token again.
async fn contents_for_write(rest: &RestState, request: &HttpRequest) -> Result<Contents, HttpProblem> {
    let contents = contents(rest)?;
    contents.catch_up().await?;
    admitted(rest, request)?;
    Ok(contents)
}

/// Returns the path segment at index `at`, counted from the segment after `content`.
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
            _ => Self::internal(detail),
        }
    }
}
