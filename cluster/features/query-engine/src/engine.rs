//! The handle that runs queries.

use tokio_util::sync::CancellationToken;
use twin_cluster::feature::{FeatureContext, Placement};
use twin_consensus::refusals::owner_changed;
use twin_core::site::SiteGroup;
use twin_storage::GroupReader;

use crate::answer::{QueryError, QueryPage, QueryRequest, answer};
use crate::partial::{PartialAnswer, partial_answer};
use crate::record::TwinRecordContext;
use crate::scan::is_wide;

/// Runs queries in one cell. Cheap to clone.
#[derive(Clone)]
pub struct QueryEngine {
    pub(crate) cell: FeatureContext,
    /// If set, queries and exports see only the twins of this group's sites.
    pub(crate) group: Option<SiteGroup>,
}

impl QueryEngine {
    /// Creates the engine of a cell.
    pub const fn new(cell: FeatureContext) -> Self {
        Self { cell, group: None }
    }

    /// Limits queries and exports to a group of sites.
    pub fn within(self, group: Option<SiteGroup>) -> Self {
        Self { group, ..self }
    }

    /// Answers a query from state that includes everything committed before the call. Dropping the future cancels the
    /// scan.
    ///
    /// # Errors
    /// [`QueryError::Answer`] if the answer is too large or a sum overflows. Otherwise a refusal, for example for an
    /// invalid cursor, an unknown site or a failed read, or `busy` while other queries hold all scan permits.
    pub async fn query(&self, request: QueryRequest) -> Result<QueryPage, QueryError> {
        self.cell.confirm_committed().await?;
        self.run(request, false, answer).await
    }

    /// Answers a query from this node's replica, without a read barrier. Only the leader knows whether devices are
    /// connected.
    ///
    /// # Errors
    /// As [`Self::query`].
    pub async fn query_stale(&self, request: QueryRequest) -> Result<QueryPage, QueryError> {
        self.run(request, true, answer).await
    }

    /// Computes this cell's part of an answer over all cells. If `is_stale` is set, reads this node's own copy without
    /// a read barrier.
    ///
    /// # Errors
    /// As [`Self::query`].
    pub async fn query_part(&self, request: QueryRequest, is_stale: bool) -> Result<PartialAnswer, QueryError> {
        if !is_stale {
            self.cell.confirm_committed().await?;
        }
        self.run(request, is_stale, partial_answer).await
    }

    async fn run<A: Send + 'static>(
        &self,
        request: QueryRequest,
        is_stale: bool,
        answer: fn(&GroupReader, &QueryRequest, TwinRecordContext<'_>, &CancellationToken) -> Result<A, QueryError>,
    ) -> Result<A, QueryError> {
        match &request.site {
            Some(site) if is_stale => Placement(&self.cell).check_site_is_readable(site)?,
            Some(site) => self.cell.check_site(site)?,
            None => {}
        }

        let is_active = !is_stale || self.cell.is_leader();
        let is_wide = is_wide(&request.query.reach(), request.site.as_ref());
        let permit = if is_wide { Some(self.cell.scan_permit().await?) } else { None };

        let cell = self.cell.clone();
        let cancel = CancellationToken::new();
        // Cancels the scan when the caller drops the future.
        let _cancelled = cancel.clone().drop_guard();
        let group = self.group.clone();
        let answered = tokio::task::spawn_blocking(move || {
            let context = TwinRecordContext {
                cell: &cell,
                group: group.as_ref(),
                is_active,
                is_azure_form: request.is_azure_form,
            };
            let answered = answer(cell.reader(), &request, context, &cancel);
            drop(permit);
            answered
        });

        answered.await.unwrap_or_else(|_| Err(owner_changed().into()))
    }
}
