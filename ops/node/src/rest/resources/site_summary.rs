//! `/api/v1/sites:summary`: each site in a few numbers, computed once for all who look, and only while somebody does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use tokio::sync::Mutex;
use twin_cluster::{FIRST_CELL, GatewayView, SiteAlarm, SiteCounts, SiteView};
use twin_core::ids::SiteId;
use twin_core::numbers::{CellId, WallTime};
use utoipa::ToSchema;

use crate::limits::{SITES_FOUND_MAX, SITES_PART, SUMMARY_INTERVAL, TITLE_CHARS_MAX};
use crate::rest::RestState;
use crate::rest::all_cells::summarize_sites;
use crate::rest::request::body::JSON;
use crate::rest::request::document::{json, render, time};
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::query::QueryParameters;
use crate::rest::request::segments::parse_site;

/// Every site in a few numbers.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SitesSummary)]
pub(crate) struct SummaryBody<'a> {
    /// When the gateways were looked at.
    #[schema(format = DateTime)]
    at: Option<String>,
    /// When the twins had been counted; null: that is under way for the first time, and the sites' numbers of twins are null.
    #[schema(format = DateTime)]
    counted_at: Option<&'a str>,
    /// By id.
    sites: &'a [SiteSummaryBody],
}

/// A site in a few numbers.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SiteSummary)]
pub(crate) struct SiteSummaryBody {
    id: String,
    /// Title for people; null: they call the site by its id.
    title: Option<String>,
    /// Gateways that have credentials.
    gateways: usize,
    /// Gateways that have a session.
    connected: usize,
    /// When the first of those without a session was last heard, or of a site without any session the last one; null: none is away, or they
    /// were not heard since this node leads.
    #[schema(format = DateTime)]
    away_since: Option<String>,
    /// Messages in the gateways' outboxes, as they said last.
    backlog_messages: u64,
    /// Age of the oldest message in any of them; 0: there is none.
    oldest_message_ms: u64,
    /// The site's numbers of twins; null: they are being counted.
    #[schema(required)]
    twins: Option<TwinCountsBody>,
    /// With `gatewayTitle`: the gateways that were found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    gateways_found: Vec<GatewayTitleBody>,
    /// The gateways that have a title. Kept for searches: those of a whole chain are too many to send to each viewer.
    #[serde(skip)]
    titled: Arc<[GatewayTitleBody]>,
}

/// A gateway that has a title.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = GatewayTitle)]
pub(crate) struct GatewayTitleBody {
    name: String,
    title: String,
    /// The title in lower case.
    #[serde(skip)]
    folded: String,
}

/// The twins of a site in a few numbers.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TwinCounts)]
pub(crate) struct TwinCountsBody {
    /// Number of twins.
    total: u64,
    /// Twins that lack a desired value which their device did not refuse.
    unapplied: u64,
    /// Twins that have lacked one for more than 15 minutes.
    late: u64,
    /// When the oldest value was set that a late twin lacks; null: no twin is late.
    #[schema(format = DateTime)]
    late_since: Option<String>,
    /// The twin that lacks it.
    late_device_id: Option<String>,
    /// Twins whose device refuses a desired value.
    rejected: u64,
    /// A twin whose device refuses a value; null: there is none.
    rejected_device_id: Option<String>,
    /// Twins with an alarm of the last 24 hours that no later one of severity `info` and the same name has ended.
    alarms: u64,
    /// The newest of these alarms.
    latest_alarm: Option<SiteAlarmBody>,
}

/// An alarm of a site's device.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SiteAlarm)]
pub(crate) struct SiteAlarmBody {
    device_id: String,
    /// The alarm's name.
    name: String,
    /// `warning`, `major` or `critical`.
    severity: &'static str,
    /// When the twin took it, by the node's clock.
    #[schema(format = DateTime)]
    at: Option<String>,
}

impl From<&SiteCounts> for TwinCountsBody {
    fn from(counts: &SiteCounts) -> Self {
        let alarm = |alarm: &SiteAlarm| SiteAlarmBody {
            device_id: alarm.twin.to_string(),
            name: alarm.name.clone(),
            severity: alarm.severity.name(),
            at: time(alarm.at),
        };
        Self {
            total: counts.twins,
            unapplied: counts.unapplied,
            late: counts.late,
            late_since: counts.latest.as_ref().and_then(|(since, _)| time(*since)),
            late_device_id: counts.latest.as_ref().map(|(_, twin)| twin.to_string()),
            rejected: counts.rejected,
            rejected_device_id: counts.rejected_by.as_ref().map(ToString::to_string),
            alarms: counts.alarms,
            latest_alarm: counts.latest_alarm.as_ref().map(alarm),
        }
    }
}

impl SiteSummaryBody {
    fn new(site: &SiteView, counts: Option<&TwinCounts>) -> Self {
        let away = || site.gateways.iter().filter(|gateway| !gateway.connected);
        let heard = away().filter_map(|gateway: &GatewayView| gateway.last_seen);
        let is_cut_off = away().count() == site.gateways.len();
        let titled = |gateway: &GatewayView| GatewayTitleBody {
            name: gateway.name.to_string(),
            title: gateway.title.clone(),
            folded: gateway.title.to_lowercase(),
        };
        let statuses = || site.gateways.iter().filter_map(|gateway| gateway.status);
        Self {
            id: site.id.to_string(),
            title: Some(site.title.clone()).filter(|title| !title.is_empty()),
            gateways: site.gateways.len(),
            connected: site.gateways.len() - away().count(),
            away_since: if is_cut_off { heard.max() } else { heard.min() }.and_then(time),
            // What a gateway claims is up to it.
            backlog_messages: statuses().fold(0, |sum, status| sum.saturating_add(status.backlog_messages)),
            oldest_message_ms: statuses().filter_map(|status| status.health.oldest_message_ms).max().unwrap_or(0),
            twins: counts.map(|counts| counts.of_sites.get(&site.id).map(Into::into).unwrap_or_default()),
            gateways_found: Vec::new(),
            titled: site.gateways.iter().filter(|gateway| !gateway.title.is_empty()).map(titled).collect(),
        }
    }

    /// The site with those of its gateways whose title holds `folded`, a text in lower case; `None`: it has none.
    fn with_gateways_found(&self, folded: &str) -> Option<Self> {
        let found: Vec<_> = self.titled.iter().filter(|gateway| gateway.folded.contains(folded)).cloned().collect();
        (!found.is_empty()).then(|| Self { gateways_found: found, ..self.clone() })
    }
}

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
                counted = rest.cluster.count_twins() => counted,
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
                Err(refusal) => tracing::warn!(%refusal, "the twins of the sites were not counted"),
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
        let mut page = rest.cluster.sites(None, SITES_PART).await?;
        loop {
            sites.extend(page.sites.iter().map(|site| SiteSummaryBody::new(site, self.counts.as_deref())));
            let Some(last) = page.next else { break };
            page = rest.cluster.sites_of_copy(Some(last), SITES_PART).await?;
        }
        self.sites = sites;
        (self.made, self.at, self.is_outdated) = (Some(now), at, false);
        self.body = render(&self.body_of(&self.sites))?.into();
        Ok(())
    }

    fn body_of<'a>(&'a self, sites: &'a [SiteSummaryBody]) -> SummaryBody<'a> {
        let counted_at = self.counts.as_ref().and_then(|counts| counts.counted_at.as_deref());
        SummaryBody { at: time(self.at), counted_at, sites }
    }
}

#[utoipa::path(
    get, path = "/api/v1/sites:summary", tag = "sites", operation_id = "summarizeSites", summary = "Each site in a few numbers",
    description = "For screens that show all sites. It is computed at most every 10 seconds, once for all who ask, and only while somebody does.",
    params(
        ("site" = Option<String>, Query, description = "Only this one", max_length = 64, pattern = "^[A-Za-z0-9._-]*$"),
        ("gatewayTitle" = Option<String>, Query, description = "Only sites with a gateway whose title holds this text, in any case: the first 20 of each cell", max_length = 100),
    ),
    responses(
        (status = 200, description = "The summary, some seconds old", body = SummaryBody<'_>),
        (status = 404, description = "There is no such site"),
    ),
)]
pub(crate) async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::read(&request, &["site", "gatewayTitle"])?;
    let only = query.get("site").map(parse_site).transpose()?;
    let sought = query.get("gatewayTitle");
    if sought.is_some_and(|text| text.chars().count() > TITLE_CHARS_MAX) {
        let detail =
            format!("query parameter \"gatewayTitle\" has at most {TITLE_CHARS_MAX} characters, as a title has");
        return Err(HttpProblem::bad_request("bad-parameter", detail).with_limit(TITLE_CHARS_MAX as u64));
    }
    if rest.is_for_all_cells {
        return summarize_sites(&request, &rest, sought).await;
    }
    let summary = rest.summaries.of(rest.cell.unwrap_or(FIRST_CELL));
    let mut latest = summary.0.lock().await;
    summary.count(&mut latest, &rest);
    latest.look(&rest).await?;
    let one;
    let sites = match only {
        None if sought.is_none() => return Ok(HttpResponse::Ok().content_type(JSON).body(latest.body.clone())),
        None => &latest.sites[..],
        Some(only) => {
            one = match latest.sites.binary_search_by(|site| site.id.as_str().cmp(only.as_str())) {
                Ok(at) => [latest.sites[at].clone()],
                // One that was made since, or there is none.
                Err(_) => [SiteSummaryBody::new(&rest.cluster.site(&only).await?, latest.counts.as_deref())],
            };
            &one[..]
        }
    };
    let Some(folded) = sought.map(str::to_lowercase) else { return json(StatusCode::OK, &latest.body_of(sites)) };
    let found: Vec<_> =
        sites.iter().filter_map(|site| site.with_gateways_found(&folded)).take(SITES_FOUND_MAX).collect();
    json(StatusCode::OK, &latest.body_of(&found))
}
