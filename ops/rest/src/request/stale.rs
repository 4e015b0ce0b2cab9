//! `?consistency=stale`: reads from this node's own replica, and reports how stale it may be. This needs neither the
//! active node nor a majority.
//!
//! **Invariant:** the staleness is determined before the replica is read. So the data may be fresher than the reported
//! staleness suggests, but never older.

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

/// The query parameter that requests a stale read, which the receiving node serves itself.
pub(crate) const CONSISTENCY: &str = "consistency";
pub(crate) const STALENESS: HeaderName = HeaderName::from_static("twinmesh-staleness-ms");

/// This node's replica, as the source of a stale read.
pub(crate) struct StaleReadSource<'a> {
    rest: &'a RestState,
    /// How far the replica may lag behind the newest commit; `None` if this node has not reached an active node since
    /// it started.
    age: Option<Duration>,
}

impl<'a> StaleReadSource<'a> {
    /// Returns the source if the query asks for a stale read, otherwise `None`. Fails with 503 if the staleness is
    /// unknown.
    pub(crate) fn asked(query: &QueryParameters, rest: &'a RestState) -> Result<Option<Self>, HttpProblem> {
        let copy = Self::asked_of_any_age(query, rest)?;
        // In a read of all cells, each cell checks its own replica's staleness.
        if !rest.is_for_all_cells && copy.as_ref().is_some_and(|copy| copy.age.is_none()) {
            Err(unknown())
        } else {
            Ok(copy)
        }
    }

    /// Returns the source if the query asks for a stale read, even if the staleness is unknown.
    pub(crate) fn asked_of_any_age(query: &QueryParameters, rest: &'a RestState) -> Result<Option<Self>, HttpProblem> {
        Ok(query.choice(CONSISTENCY, &[("stale", ())])?.map(|()| Self { rest, age: rest.nodes.staleness() }))
    }

    /// Runs a read command on the node's replica.
    pub(crate) async fn read(&self, twin: &TwinId, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        self.rest.cluster.read_stale(twin, command).await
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
        self.rest.cluster.list_twins_stale(query).await
    }

    /// The response body for a twin that was read from this replica.
    pub(crate) fn body<'d>(&self, document: &'d TwinDocument) -> TwinBody<'d> {
        if self.is_of_active() {
            TwinBody::new(document, self.rest.cluster.is_connected(document))
        } else {
            TwinBody::of_standby(document)
        }
    }

    /// Whether this node is the active one. Only the active node knows which devices are connected.
    pub(crate) fn is_of_active(&self) -> bool {
        self.rest.is_active()
    }

    /// Adds the staleness header, if the staleness is known.
    pub(crate) fn tell(&self, mut response: HttpResponse) -> HttpResponse {
        if let Some(age) = self.age {
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            response.headers_mut().insert(STALENESS, HeaderValue::from(age_ms));
        }
        response
    }
}

/// The 503 for a replica whose staleness is unknown.
pub(crate) fn unknown() -> HttpProblem {
    let detail =
        "cannot tell how outdated this node's data is: it has not reached an active node (leader) since it started";
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "staleness-unknown", detail).retry_after(FORWARD_RETRY_AFTER)
}
