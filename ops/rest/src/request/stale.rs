//! `?consistency=stale`: a reading of this node's own copy, which says how old it may be. It needs neither the active node nor a majority.
//!
//! **Invariant:** the age is asked before the copy is read. What is read may be newer than it says, never older.

use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderName, HeaderValue};
use twin_cluster::{TwinPage, TwinQuery};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;

use super::document::TwinBody;
use super::problem::HttpProblem;
use super::query::QueryParameters;
use crate::RestState;
use crate::limits::FORWARD_RETRY_AFTER;

/// The query parameter that asks for it, and is answered by the node that is asked.
pub(crate) const CONSISTENCY: &str = "consistency";
pub(crate) const STALENESS: HeaderName = HeaderName::from_static("twinmesh-staleness-ms");

/// This node's copy.
pub(crate) struct StaleReadSource<'a> {
    rest: &'a RestState,
    /// How much older than the newest commit it may be; `None`: this node has heard of no active one since it started.
    age: Option<Duration>,
}

impl<'a> StaleReadSource<'a> {
    /// `None`: the caller wants what holds now.
    pub(crate) fn asked(query: &QueryParameters, rest: &'a RestState) -> Result<Option<Self>, HttpProblem> {
        let copy = Self::asked_of_any_age(query, rest)?;
        // Each cell says it of its own copy.
        if !rest.is_for_all_cells && copy.as_ref().is_some_and(|copy| copy.age.is_none()) {
            Err(unknown())
        } else {
            Ok(copy)
        }
    }

    /// The node's copy if the query asks for a stale read, even if the copy's age is unknown.
    pub(crate) fn asked_of_any_age(query: &QueryParameters, rest: &'a RestState) -> Result<Option<Self>, HttpProblem> {
        match query.get(CONSISTENCY) {
            None => Ok(None),
            Some("stale") => Ok(Some(Self { rest, age: rest.nodes.staleness() })),
            Some(other) => {
                let detail = format!("query parameter \"consistency\" must be `stale` or omitted, not {other:?}");
                Err(HttpProblem::bad_request("bad-parameter", detail))
            }
        }
    }

    /// Runs a read command on the node's copy.
    pub(crate) async fn read(&self, twin: &TwinId, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        self.rest.cluster.read_copy(twin, command).await
    }

    pub(crate) async fn twin(&self, twin: &TwinId) -> Result<Box<TwinDocument>, HttpProblem> {
        match self.read(twin, TwinCommand::Read).await? {
            CommandAnswer::Document { document, .. } => Ok(document),
            other => Err(HttpProblem::internal(format!(
                "unexpected reply from the twin: expected a document, got {other:?}"
            ))),
        }
    }

    pub(crate) async fn twins(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.rest.cluster.list_copy(query).await
    }

    /// A twin of it, as clients see it.
    pub(crate) fn body<'d>(&self, document: &'d TwinDocument) -> TwinBody<'d> {
        if self.is_of_active() {
            TwinBody::new(document, self.rest.cluster.is_connected(document))
        } else {
            TwinBody::of_standby(document)
        }
    }

    /// Is it that of the active node, which also knows who is connected?
    pub(crate) fn is_of_active(&self) -> bool {
        self.rest.is_active()
    }

    /// Says how old it may be, if that is known.
    pub(crate) fn tell(&self, mut response: HttpResponse) -> HttpResponse {
        if let Some(age) = self.age {
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            response.headers_mut().insert(STALENESS, HeaderValue::from(age_ms));
        }
        response
    }
}

/// 503: the copy may lack anything.
pub(crate) fn unknown() -> HttpProblem {
    let detail =
        "cannot tell how outdated this node's data is: it has not reached an active node (leader) since it started";
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "staleness-unknown", detail).retry_after(FORWARD_RETRY_AFTER)
}
