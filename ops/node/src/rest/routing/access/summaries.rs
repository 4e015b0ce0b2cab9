//! The summary of a cell's sites, computed once for all who look, and only while they do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::http::StatusCode;
use actix_web::web::{Bytes, Data};
use tokio::sync::Mutex;
use twin_cluster::{FIRST_CELL, SiteCounts};
use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, WallTime};

use crate::limits::{SITES_FOUND_MAX, SITES_PART, SUMMARY_INTERVAL};
use crate::rest::RestState;
use crate::rest::request::body::JSON;
use crate::rest::request::document::{json, render, time};
use crate::rest::request::problem::HttpProblem;
use crate::rest::resources::site_summary::{SiteSummaryBody, SummaryBody};

/// The twins of all sites, counted.
struct TwinCounts {
    of_sites: BTreeMap<SiteId, SiteCounts>,
    counted_at: Option<String>,
}

/// The summary that was computed last.
#[derive(Default)]
struct CachedSummary {
    counts: Option<Arc<TwinCounts>>,
    is_counting: bool,
    /// When counting ended, by the monotonic clock.
    counted: Option<Duration>,
    /// The counts are newer than the sites below.
    is_outdated: bool,
    /// When the sites were looked at, by the monotonic clock.
    made: Option<Duration>,
    at: WallTime,
    sites: Vec<SiteSummaryBody>,
    /// The whole summary as JSON.
    body: Bytes,
}

/// The summary of a cell's sites, which all who look share.
#[derive(Clone, Default)]
struct SiteSummary(Arc<Mutex<CachedSummary>>);

/// The summaries of all cells that this node was asked about.
#[derive(Clone, Default)]
pub(crate) struct SiteSummaries(Arc<parking_lot::Mutex<BTreeMap<CellId, SiteSummary>>>);

impl SiteSummaries {
    fn of(&self, cell: CellId) -> SiteSummary {
        self.0.lock().entry(cell).or_default().clone()
    }
}

impl SiteSummary {
    /// Counts the twins, unless that is under way or was done lately.
    fn count(&self, latest: &mut CachedSummary, rest: &Data<RestState>) {
        let now = rest.clock.monotonic();
        if latest.is_counting || latest.counted.is_some_and(|at| now.saturating_sub(at) < SUMMARY_INTERVAL) {
            return;
        }
        latest.is_counting = true;
        let (summary, rest) = (self.clone(), rest.clone());
        let runtime = rest.runtime.clone();
        runtime.spawn(async move {
            let counted = tokio::select! {
                counted = rest.cluster.cell.count_twins() => counted,
                () = rest.closing.cancelled() => return,
            };
            let mut latest = summary.0.lock().await;
            latest.is_counting = false;
            latest.counted = Some(rest.clock.monotonic());
            match counted {
                Ok(of_sites) => {
                    latest.counts = Some(Arc::new(TwinCounts { of_sites, counted_at: time(rest.clock.wall()) }));
                    latest.is_outdated = true;
                }
                Err(refusal) => tracing::warn!(%refusal, "failed to count twins for the site summary"),
            }
        });
    }
}

impl CachedSummary {
    /// Looks at the sites anew, unless that was done lately.
    async fn look(&mut self, rest: &RestState) -> Result<(), HttpProblem> {
        let now = rest.clock.monotonic();
        if !self.is_outdated && self.made.is_some_and(|made| now.saturating_sub(made) < SUMMARY_INTERVAL) {
            return Ok(());
        }
        let at = rest.clock.wall();
        let mut sites = Vec::new();
        let mut page = rest.cluster.cell.sites().sites(None, SITES_PART).await?;
        loop {
            sites.extend(
                page.sites
                    .iter()
                    .map(|site| SiteSummaryBody::new(site, self.counts.as_ref().map(|counts| &counts.of_sites))),
            );
            let Some(last) = page.next else { break };
            page = rest.cluster.cell.sites().sites_of_copy(Some(last), SITES_PART).await?;
        }
        self.sites = sites;
        (self.made, self.at, self.is_outdated) = (Some(now), at, false);
        self.body = render(&self.body_of(&self.sites))?.into();
        Ok(())
    }

    fn body_of<'a>(&'a self, sites: &'a [SiteSummaryBody]) -> SummaryBody<'a> {
        let counted_at = self.counts.as_ref().and_then(|counts| counts.counted_at.as_deref());
        SummaryBody { at: time(self.at), counted_at, sites, missing: Vec::new() }
    }
}

/// Answers with the summary of `only` one site or of all, within the site limit. `sought`: only sites with a gateway whose title has this text.
pub(crate) async fn summarize(
    rest: &Data<RestState>,
    only: Option<SiteId>,
    sought: Option<&str>,
) -> Result<HttpResponse, HttpProblem> {
    let only = rest.cluster.limit(only)?;
    let summary = rest.summaries.of(rest.cell.unwrap_or(FIRST_CELL));
    let mut latest = summary.0.lock().await;
    summary.count(&mut latest, rest);
    latest.look(rest).await?;
    let one;
    let sites = match only {
        None if sought.is_none() => return Ok(HttpResponse::Ok().content_type(JSON).body(latest.body.clone())),
        None => &latest.sites[..],
        Some(only) => {
            let incarnation = rest.cluster.cell.site_incarnation(&only)?;
            one = match latest.sites.binary_search_by(|site| site.id.as_str().cmp(only.as_str())) {
                Ok(at) if latest.sites[at].incarnation == incarnation => [latest.sites[at].clone()],
                // One that was made since, or there is none.
                _ => [SiteSummaryBody::new(
                    &rest.cluster.site(&only).await?,
                    latest.counts.as_ref().map(|counts| &counts.of_sites),
                )],
            };
            &one[..]
        }
    };
    let Some(folded) = sought.map(str::to_lowercase) else { return json(StatusCode::OK, &latest.body_of(sites)) };
    let found: Vec<_> =
        sites.iter().filter_map(|site| site.with_gateways_found(&folded)).take(SITES_FOUND_MAX).collect();
    json(StatusCode::OK, &latest.body_of(&found))
}
