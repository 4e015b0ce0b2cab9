//! `/api/v1/sites:summary`: each site in a few numbers.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_cluster::{GatewayView, SiteAlarm, SiteCounts, SiteView};
use twin_core::ids::SiteId;
use utoipa::ToSchema;

use crate::limits::TITLE_CHARS_MAX;
use crate::rest::RestState;
use crate::rest::all_cells::summarize_sites;
use crate::rest::request::document::time;
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::query::QueryParameters;
use crate::rest::request::segments::parse_site;
use crate::rest::routing::access::summarize;

/// Every site in a few numbers.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SitesSummary)]
pub(crate) struct SummaryBody<'a> {
    /// When the gateways were looked at.
    #[schema(format = DateTime)]
    pub(crate) at: Option<String>,
    /// When the twins had been counted; null: that is under way for the first time, and the sites' numbers of twins are null.
    #[schema(format = DateTime)]
    pub(crate) counted_at: Option<&'a str>,
    /// By id.
    pub(crate) sites: &'a [SiteSummaryBody],
}

/// A site in a few numbers.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SiteSummary)]
pub(crate) struct SiteSummaryBody {
    pub(crate) id: String,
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
    /// Twins whose device last connected over MQTT.
    mqtt: u64,
    /// Those of them whose device is connected now.
    mqtt_connected: u64,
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
            mqtt: counts.mqtt,
            mqtt_connected: counts.mqtt_connected,
        }
    }
}

impl SiteSummaryBody {
    pub(crate) fn new(site: &SiteView, counts: Option<&BTreeMap<SiteId, SiteCounts>>) -> Self {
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
            twins: counts.map(|counts| counts.get(&site.id).map(Into::into).unwrap_or_default()),
            gateways_found: Vec::new(),
            titled: site.gateways.iter().filter(|gateway| !gateway.title.is_empty()).map(titled).collect(),
        }
    }

    /// The site with those of its gateways whose title holds `folded`, a text in lower case; `None`: it has none.
    pub(crate) fn with_gateways_found(&self, folded: &str) -> Option<Self> {
        let found: Vec<_> = self.titled.iter().filter(|gateway| gateway.folded.contains(folded)).cloned().collect();
        (!found.is_empty()).then(|| Self { gateways_found: found, ..self.clone() })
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
    summarize(&rest, only, sought).await
}
