//! The write path shared by PUT and PATCH of a twin, and by PUT, PATCH and DELETE of a section or property.

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse};
use twin_core::command::{ChangeKind, CommandAnswer, SectionChange, TwinCommand};
use twin_core::ids::{IdempotencyKey, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;

use super::documents::document_of;
use super::history::writer;
use super::wait::WaitRequest;
use crate::RestState;
use crate::limits::REQUEST_BYTES;
use crate::request::document::answer_write;
use crate::request::idempotency::{key, once, tell};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;

/// The query parameter that makes a write of `desired` count as a change even if the values are the same, so that they
/// are resent to the device.
pub(crate) const AGAIN: &str = "again";

/// The options of a write, from the request's query parameters and headers.
pub(crate) struct WriteOptions {
    key: Option<IdempotencyKey>,
    wait: Option<WaitRequest>,
    /// Whether setting a desired property to its current value counts as a change.
    is_again: bool,
    request: HttpRequest,
}

impl WriteOptions {
    /// Reads the request's query parameters and idempotency key.
    pub(crate) fn read(request: &HttpRequest) -> Result<Self, HttpProblem> {
        let query = QueryParameters::of(request)?;
        let is_again = query.flag(AGAIN)?.unwrap_or(false);
        Ok(Self { wait: WaitRequest::read(&query)?, is_again, key: key(request.headers())?, request: request.clone() })
    }

    /// If `again` is set, rewrites the command so that unchanged desired values count as changes.
    async fn change(&self, rest: &RestState, twin: &TwinId, change: TwinCommand) -> Result<TwinCommand, HttpProblem> {
        let again = |SectionChange { at, kind }| SectionChange { at, kind: kind.again() };
        Ok(match change {
            change if !self.is_again => change,
            TwinCommand::Steer { tags, desired, precondition } => {
                TwinCommand::Steer { tags, desired: desired.map(again), precondition }
            }
            TwinCommand::Put { site, tags, desired, precondition } => {
                // A twin's site is immutable, so it can be checked by a separate read.
                let (document, _) = document_of(rest, twin, TwinCommand::Read, 0).await?;
                if site.is_some_and(|site| site != document.site) {
                    return Err(Refusal::OtherSite { site: document.site }.into());
                }
                let whole = |value| SectionChange { at: Path::root(), kind: ChangeKind::Replace(value) };
                TwinCommand::Steer { tags: tags.map(whole), desired: desired.map(whole).map(again), precondition }
            }
            change => change,
        })
    }
}

/// Applies a write, and responds with the twin's document once the write is committed and any requested wait is over.
pub(crate) async fn steer(
    rest: &RestState,
    twin: &TwinId,
    change: TwinCommand,
    body_bytes: usize,
    how: WriteOptions,
) -> Result<HttpResponse, HttpProblem> {
    let change = once(how.change(rest, twin, change).await?, how.key).by(writer(&how.request));
    // Subscribe to the twin before the write, so that no later commit is missed, and so that nothing is written if the
    // limit of waiting requests is reached.
    let waiting = how.wait.map(|wait| wait.begin(rest, how.request, twin)).transpose()?;

    let answer = rest.cluster.call(twin, change, REQUEST_BYTES + body_bytes).await?;
    let (document, created, once) = match answer {
        CommandAnswer::Document { document, created } => (document, created, None),
        CommandAnswer::Once(mut answer) => match answer.document.take() {
            Some(document) => (document, answer.outcome.created, Some(answer)),
            None => {
                return Err(HttpProblem::internal("internal error: a write with an idempotency key returned no twin"));
            }
        },
        other => {
            return Err(HttpProblem::internal(format!(
                "unexpected reply from the twin: expected a document, got {other:?}"
            )));
        }
    };

    let done = if created { StatusCode::CREATED } else { StatusCode::OK };
    let mut response = match waiting {
        None => answer_write(done, &document, rest.cluster.is_connected(&document))?,
        Some(waiting) => {
            let version = once.as_ref().map_or(document.desired_version, |once| once.outcome.desired_version);
            waiting.answer(rest, done, document, version).await?
        }
    };
    if let Some(once) = &once {
        tell(&mut response, once);
    }
    Ok(response)
}
