//! `/api/v1/sites:summary`: summary statistics for each site.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::MissingCell;
use twin_api::sites as api;
use twin_cluster::{GatewayView, SiteAlarm, SiteView};
use twin_health::{CellCounts, CountedSite, Problem};
use utoipa::ToSchema;

use crate::RestState;
use crate::all_cells::{PARTIAL, summarize_sites};
use crate::declaration::routes;
use crate::limits::TITLE_CHARS_MAX;
use crate::request::document::time;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::parse_site;
use crate::routing::access::summarize;

routes! {
    GET "/sites:summary" => get {
        scope: Read, cell: List, site_tokens: SiteParameter, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "summarizeSites", summary = "Returns summary statistics for each site",
            description = "Intended for dashboards that show all sites. The summary is computed on demand, at most every 10 seconds, and shared \
                           by all clients.",
            params(
                ("site" = Option<String>, Query, description = "Only this site", max_length = 64, pattern = "^[A-Za-z0-9._-]*$"),
                ("partial" = Option<bool>, Query, description = "`true`: return partial results if cells (Raft groups) are unavailable, and list those in `missingCells`"),
                ("gatewayTitle" = Option<String>, Query, description = "Only sites with a gateway whose title contains this text (case-insensitive); at most 20 per cell", max_length = 100),
            ),
            responses(
                (status = 200, description = "The summary, which may be a few seconds old", body = SummaryBody<'_>),
                (status = 404, description = "Site not found"),
            ),
        )
    }
}

/// Summary statistics for all sites.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SitesSummary)]
pub(crate) struct SummaryBody<'a> {
    /// When the gateway statistics were collected.
    #[schema(format = DateTime)]
    pub(crate) at: Option<String>,
    /// When the twins were last counted; null while there is no recent count, in which case each site's `twins` is null
    /// too.
    #[schema(format = DateTime)]
    pub(crate) counted_at: Option<&'a str>,
    /// The sites, ordered by id.
    pub(crate) sites: &'a [SiteSummaryBody],
    /// The unavailable cells whose data is missing from the result of a request with `partial`. Absent if no cell is
    /// missing.
    #[serde(rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) missing: Vec<MissingCell>,
}

/// Summary statistics for one site.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SiteSummary)]
pub(crate) struct SiteSummaryBody {
    pub(crate) id: String,
    /// Display name; if null, the site's id is shown.
    title: Option<String>,
    /// Number of registered gateways.
    gateways: usize,
    /// Number of connected gateways.
    connected: usize,
    /// The earliest last-seen time among the offline gateways, or the latest if all of the site's gateways are offline.
    /// Null if no gateway is offline, or if no offline gateway has been seen since this node became the leader.
    #[schema(format = DateTime)]
    away_since: Option<String>,
    /// Messages in the gateways' outboxes, as last reported.
    backlog_messages: u64,
    /// Age of the oldest message in any outbox; 0 if all are empty.
    oldest_message_ms: u64,
    /// The site's twin counts; null while they are being computed.
    #[schema(required)]
    pub(crate) twins: Option<TwinCountsBody>,
    /// The site's problems, the worst first. A site is healthy if it has none and `twins` is not null.
    problems: Vec<api::SiteProblem>,
    /// The gateways whose title matches the parameter `gatewayTitle`, if it is given.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    gateways_found: Vec<GatewayTitleBody>,
    /// The gateways that have a title. Used only for searches, because the titled gateways of all sites are too many to
    /// send to every client.
    #[serde(skip)]
    titled: Arc<[GatewayTitleBody]>,
}

fn problem_body(Problem { kind, count, since, twin, severity, message, remedy }: Problem) -> api::SiteProblem {
    let device_id = twin.map(|twin| twin.to_string());
    api::SiteProblem {
        kind: kind.name().to_owned(),
        count,
        since: since.and_then(time),
        device_id,
        severity: severity.map(|severity| severity.name().to_owned()),
        message,
        remedy,
    }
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

/// Summary statistics for a site's twins.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TwinCounts)]
pub(crate) struct TwinCountsBody {
    /// Number of twins.
    total: u64,
    /// Twins with a desired value that the device has neither applied nor rejected.
    unapplied: u64,
    /// Twins with a desired value that has been unapplied for more than 15 minutes.
    late: u64,
    /// When the oldest unapplied value of a late twin was set; null if no twin is late.
    #[schema(format = DateTime)]
    late_since: Option<String>,
    /// The late twin with the oldest unapplied value; null if no twin is late.
    late_device_id: Option<String>,
    /// Twins whose device rejected a desired value.
    rejected: u64,
    /// An example of a twin whose device rejected a value; null if there is none.
    rejected_device_id: Option<String>,
    /// Twins with an alarm from the last 24 hours that has not been cleared by a later `info` alarm with the same name.
    alarms: u64,
    /// The newest of the alarms counted in `alarms`.
    latest_alarm: Option<SiteAlarmBody>,
    /// Twins whose device is declared offline, or has sent messages before and is now disconnected.
    offline: u64,
    /// Twins that are not declared offline, and have a reported property without a valid value.
    sensor_faults: u64,
    /// Twins whose device last connected over MQTT.
    mqtt: u64,
    /// Twins whose device is connected over MQTT now.
    mqtt_connected: u64,
    /// Number of unwatched twins, by the cause of their coverage lapse. Absent if no twin has a lapse.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false)]
    unwatched: BTreeMap<String, u64>,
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
    /// When the node received the alarm, by the node's clock.
    #[schema(format = DateTime)]
    at: Option<String>,
}

impl From<&CountedSite> for TwinCountsBody {
    fn from(CountedSite { twins: counts, lapses, .. }: &CountedSite) -> Self {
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
            offline: counts.offline.values().map(|offline| offline.devices).sum::<u64>() + counts.disconnected,
            sensor_faults: counts.sensor_faults.as_ref().map_or(0, |faults| faults.devices),
            mqtt: counts.mqtt,
            mqtt_connected: counts.mqtt_connected,
            unwatched: lapses.iter().map(|(cause, count)| (cause.name().to_owned(), count.twins)).collect(),
        }
    }
}

impl SiteSummaryBody {
    pub(crate) fn new(site: &SiteView, counts: Option<&CellCounts>, problems: Vec<Problem>) -> Self {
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
            // Saturate, because gateways report these numbers themselves and could send any value.
            backlog_messages: statuses().fold(0, |sum, status| sum.saturating_add(status.backlog_messages)),
            oldest_message_ms: statuses().filter_map(|status| status.health.oldest_message_ms).max().unwrap_or(0),
            twins: counts.and_then(|counts| counts.of(site)).map(Into::into),
            problems: problems.into_iter().map(problem_body).collect(),
            gateways_found: Vec::new(),
            titled: site.gateways.iter().filter(|gateway| !gateway.title.is_empty()).map(titled).collect(),
        }
    }

    /// Returns a copy of the summary in which `gateways_found` lists the gateways whose title contains `folded`, the
    /// lower-cased search text. Returns `None` if no gateway matches.
    pub(crate) fn with_gateways_found(&self, folded: &str) -> Option<Self> {
        let found: Vec<_> = self.titled.iter().filter(|gateway| gateway.folded.contains(folded)).cloned().collect();
        (!found.is_empty()).then(|| Self { gateways_found: found, ..self.clone() })
    }
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    query.flag(PARTIAL)?;
    let only = query.get("site").map(parse_site).transpose()?;
    let sought = query.get("gatewayTitle");
    if sought.is_some_and(|text| text.chars().count() > TITLE_CHARS_MAX) {
        let detail = format!(
            "query parameter \"gatewayTitle\" exceeds the maximum title length of {TITLE_CHARS_MAX} characters"
        );
        return Err(HttpProblem::bad_request("bad-parameter", detail).with_limit(TITLE_CHARS_MAX as u64));
    }
    if rest.is_for_all_cells {
        return summarize_sites(&request, &rest, sought).await;
    }
    summarize(&rest, only, sought).await
}
