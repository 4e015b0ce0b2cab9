//! Asking.

use std::time::Duration;

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use twin_consensus::refusals::owner_changed;
use twin_core::refusal::Refusal;
use twin_storage::GroupReader;

use super::super::cluster::Cluster;
use super::answer::{QueryError, QueryPage, QueryRequest, answer};
use super::partial::{PartialAnswer, partial_answer};
use super::record::TwinRecordContext;
use super::scan::is_wide;
use crate::limits::{QUESTION_WAIT, SCANS_MAX};

impl Cluster {
    /// Answers a question by what is committed when it is asked, or later. Where the caller goes, the answer is no longer looked for.
    ///
    /// # Errors
    /// [`QueryError::Answer`] where it would not be whole. [`Refusal::Invalid`] for a cursor of another answer, [`Refusal::SiteNotFound`], and
    /// [`Refusal::Busy`] while [`SCANS_MAX`] others go through all twins.
    pub async fn ask(&self, ask: QueryRequest) -> Result<QueryPage, QueryError> {
        self.inner.cell.confirm_committed().await?;
        self.ask_here(ask, true, answer).await
    }

    /// This cell's part of the answer that all cells give. `is_copy`: by what this node has, which need not be the newest.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub async fn ask_part(&self, ask: QueryRequest, is_copy: bool) -> Result<PartialAnswer, QueryError> {
        if !is_copy {
            self.inner.cell.confirm_committed().await?;
        }
        let is_active = !is_copy || self.role().is_active();
        self.ask_here(ask, is_active, partial_answer).await
    }

    /// Answers a query from this node's own copy. Whether devices are connected is known only where the node is active.
    ///
    /// # Errors
    /// As [`Self::ask`].
    pub async fn ask_copy(&self, ask: QueryRequest) -> Result<QueryPage, QueryError> {
        let is_active = self.role().is_active();
        self.ask_here(ask, is_active, answer).await
    }

    async fn ask_here<A: Send + 'static>(
        &self,
        mut ask: QueryRequest,
        is_active: bool,
        answer: fn(&GroupReader, &QueryRequest, TwinRecordContext<'_>, &CancellationToken) -> Result<A, QueryError>,
    ) -> Result<A, QueryError> {
        ask.site = self.site_limit().cloned().or(ask.site);
        self.has_site(ask.site.as_ref())?;
        let place = if is_wide(&ask.question.reach(), ask.site.as_ref()) {
            let place = timeout(QUESTION_WAIT, self.inner.node.scans.clone().acquire_owned()).await;
            Some(place.ok().and_then(Result::ok).ok_or_else(busy)?)
        } else {
            None
        };
        let (cluster, cancel) = (self.clone(), CancellationToken::new());
        // Dropped with the caller's future.
        let _cancelled = cancel.clone().drop_guard();
        let asked = tokio::task::spawn_blocking(move || {
            let beside = TwinRecordContext { cluster: &cluster, is_active, are_versions_short: ask.are_versions_short };
            let answered = answer(cluster.inner.cell.reader(), &ask, beside, &cancel);
            drop(place);
            answered
        });
        asked.await.unwrap_or_else(|_| Err(owner_changed().into()))
    }
}

fn busy() -> Refusal {
    let what = format!("the room for questions that look at all twins ({SCANS_MAX} at a time)");
    Refusal::Busy { what, retry_after_ms: Duration::from_secs(1).as_millis() as u64 }
}
