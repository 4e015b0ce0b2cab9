//! The summary of a cell's sites, computed on demand and cached for all callers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::{Bytes, Data};
use tokio::sync::Mutex;
use twin_cluster::FIRST_CELL;
use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, WallTime};
use twin_health::{CellCounts, Health};

use crate::RestState;
use crate::handlers::sites::summary::{SiteSummaryBody, SummaryBody};
use crate::limits::{SITES_FOUND_MAX, SITES_PART, SUMMARY_INTERVAL};
use crate::request::body::JSON;
use crate::request::document::{render, time};
use crate::request::problem::HttpProblem;

/// The summary that was computed last.
#[derive(Default)]
struct CachedSummary {
    /// When the twins in `sites` were counted.
    counted_at: Option<WallTime>,
    /// When the summary was computed, by the monotonic clock.
    made: Option<Duration>,
    at: WallTime,
    sites: Vec<SiteSummaryBody>,
    /// The whole summary as JSON.
    body: Bytes,
}

/// The cached summary of a cell's sites, shared by all callers.
#[derive(Clone, Default)]
struct SiteSummary(Arc<Mutex<CachedSummary>>);

/// The cached summaries, one for each cell whose summary has been requested from this node.
#[derive(Clone, Default)]
pub(crate) struct SiteSummaries(Arc<parking_lot::Mutex<BTreeMap<CellId, SiteSummary>>>);

impl SiteSummaries {
    fn of(&self, cell: CellId) -> SiteSummary {
        self.0.lock().entry(cell).or_default().clone()
    }
}

impl CachedSummary {
    /// Recomputes the summary, unless it is recent and was computed from the same counts.
    async fn renew(&mut self, rest: &RestState, counts: Option<&CellCounts>) -> Result<(), HttpProblem> {
        let now = rest.clock.monotonic();
        let counted_at = counts.map(|counts| counts.at);
        if self.counted_at == counted_at && self.made.is_some_and(|made| now.saturating_sub(made) < SUMMARY_INTERVAL) {
            return Ok(());
        }
        let health = rest.cluster.cell.feature::<Health>();
        let at = rest.clock.wall();
        let mut sites = Vec::new();
        let mut page = rest.cluster.cell.sites().sites(None, SITES_PART).await?;
        let alarms = health.open_alarms(None).await;
        loop {
            let problems = health.assess(&page.sites, counts, alarms.as_ref()).await?;
            sites.extend(
                page.sites.iter().zip(problems).map(|(site, problems)| SiteSummaryBody::new(site, counts, problems)),
            );
            let Some(last) = page.next else { break };
            page = rest.cluster.cell.sites().sites_stale(Some(last), SITES_PART).await?;
        }
        self.body = render_summary(at, counts, &sites)?;
        (self.made, self.at, self.counted_at, self.sites) = (Some(now), at, counted_at, sites);
        Ok(())
    }
}

fn render_summary(at: WallTime, counts: Option<&CellCounts>, sites: &[SiteSummaryBody]) -> Result<Bytes, HttpProblem> {
    let counted_at = counts.and_then(|counts| time(counts.at));
    Ok(render(&SummaryBody { at: time(at), counted_at: counted_at.as_deref(), sites, missing: Vec::new() })?.into())
}

/// Responds with the summary of the site `only`, or of all sites that the caller may access. If `sought` is given,
/// includes only sites that have a gateway whose title contains that text, up to `SITES_FOUND_MAX` sites.
pub(crate) async fn summarize(
    rest: &Data<RestState>,
    only: Option<SiteId>,
    sought: Option<&str>,
) -> Result<HttpResponse, HttpProblem> {
    let only = rest.cluster.limit(only)?;
    let health = rest.cluster.cell.feature::<Health>();
    let mut counts = health.counts().await;

    let matching = |sites: &[SiteSummaryBody], sought: &str| -> Vec<_> {
        let folded = sought.to_lowercase();
        sites.iter().filter_map(|site| site.with_gateways_found(&folded)).take(SITES_FOUND_MAX).collect()
    };

    let body = if let Some(only) = only {
        // For a single site, only the twin counts come from a cache, so that a store's page shows its current gateways
        // and alarms.
        let site = [rest.cluster.site(&only).await?];
        if counts.as_ref().is_some_and(|counts| counts.of(&site[0]).is_none()) {
            counts = health.recount().await;
        }
        let counts = counts.as_deref();
        let problems = health.assess(&site, counts, health.open_alarms(Some(only)).await.as_ref()).await?;
        let one = vec![SiteSummaryBody::new(&site[0], counts, problems.concat())];
        render_summary(rest.clock.wall(), counts, &sought.map(|sought| matching(&one, sought)).unwrap_or(one))?
    } else {
        let summary = rest.summaries.of(rest.cell.unwrap_or(FIRST_CELL));
        let mut latest = summary.0.lock().await;
        latest.renew(rest, counts.as_deref()).await?;
        if counts.is_some() && latest.sites.iter().any(|site| site.twins.is_none()) {
            drop(latest);
            counts = health.recount().await;
            latest = summary.0.lock().await;
            latest.renew(rest, counts.as_deref()).await?;
        }
        let counts = counts.as_deref();
        let is_own = |site: &&SiteSummaryBody| SiteId::new(&site.id).is_ok_and(|id| rest.cluster.reach().contains(&id));
        let own: Option<Vec<_>> = rest.cluster.group().map(|_| latest.sites.iter().filter(is_own).cloned().collect());
        match (sought, own) {
            (None, None) => latest.body.clone(),
            (None, Some(own)) => render_summary(latest.at, counts, &own)?,
            (Some(sought), own) => {
                render_summary(latest.at, counts, &matching(own.as_ref().unwrap_or(&latest.sites), sought))?
            }
        }
    };

    Ok(HttpResponse::Ok().content_type(JSON).body(body))
}
