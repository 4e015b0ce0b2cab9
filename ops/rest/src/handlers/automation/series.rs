//! `/api/v1/twins/{id}/series`: reads a twin's time series.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_automation::{Point, SeriesRange, SeriesView};
use twin_core::duration_text;
use twin_core::numbers::WallTime;
use twin_core::time_text::{parse_time, rfc3339};
use utoipa::ToSchema;

use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{twin_id, twin_item_name};

routes! {
    GET "/twins/{id}/series" => list {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listTwinSeries", summary = "Reads all time series of a twin",
            params(
                ("from" = Option<String>, Query, description = "Only steps that start at this time or later, in RFC 3339. Without `from`, `to` and `step`, the latest 288 points are returned"),
                ("to" = Option<String>, Query, description = "Only steps that start before this time, in RFC 3339"),
                ("step" = Option<String>, Query, description = "Merges steps into ones of this length, in ISO 8601. It must be a multiple of the series' step"),
            ),
            responses((status = 200, description = "The series", body = SeriesListBody<'_>), (status = 404, description = "Twin not found")),
        )
    }

    GET "/twins/{id}/series/{name}" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getTwinSeries", summary = "Reads one time series of a twin",
            params(
                ("from" = Option<String>, Query, description = "Only steps that start at this time or later, in RFC 3339. Without `from`, `to` and `step`, the latest 288 points are returned"),
                ("to" = Option<String>, Query, description = "Only steps that start before this time, in RFC 3339"),
                ("step" = Option<String>, Query, description = "Merges steps into ones of this length, in ISO 8601. It must be a multiple of the series' step"),
            ),
            responses(
                (status = 200, description = "The series", body = SeriesBody<'_>),
                (status = 404, description = "Twin not found, or no time series with this name is recorded for the twin"),
            ),
        )
    }
}

/// The data points of one of a twin's time series.
#[derive(Serialize, ToSchema)]
#[schema(as = TwinSeries)]
pub(crate) struct SeriesBody<'a> {
    /// The series' name.
    name: &'a str,
    /// The property's path, in query language syntax.
    path: &'a str,
    /// The length of a step, in ISO 8601.
    step: String,
    /// How long points are kept, in ISO 8601. Absent if the series keeps its latest 288 points.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    keep: Option<String>,
    /// The start, minimum and maximum of each step in which the property was reported, oldest first.
    points: Vec<(String, f64, f64)>,
    /// The start times of the steps that contain a reading with an estimated time. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    approximate: Vec<String>,
    /// The devices that this device has replaced, latest first. The points before each replacement come from the
    /// replaced device. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    swaps: Vec<SwapBody<'a>>,
}

/// The replacement of a device.
#[derive(Serialize, ToSchema)]
#[schema(as = Swap)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SwapBody<'a> {
    /// The replaced device.
    pub(super) device_id: &'a str,
    /// The time of the replacement.
    pub(super) at: String,
}

/// The series that select a twin.
#[derive(Serialize, ToSchema)]
#[schema(as = TwinSeriesList)]
pub(crate) struct SeriesListBody<'a> {
    /// The series; at most 4.
    items: Vec<SeriesBody<'a>>,
}

impl<'a> From<&'a SeriesView> for SeriesBody<'a> {
    fn from(series: &'a SeriesView) -> Self {
        let point = |point: &Point| (rfc3339(WallTime::new(point.start_s.saturating_mul(1000))), point.min, point.max);
        let step = duration_text::write(series.step_ms);
        let points = series.points.iter().map(point).collect();
        let approximate = series.points.iter().filter(|point| point.is_approximate).map(|of| point(of).0).collect();
        let keep = series.blocks.map(|layout| duration_text::write(layout.keep_ms));
        let swaps =
            series.swaps.iter().map(|(former, at)| SwapBody { device_id: former.as_str(), at: rfc3339(*at) }).collect();
        Self { name: series.name.as_str(), path: &series.path, step, keep, points, approximate, swaps }
    }
}

fn range(request: &HttpRequest) -> Result<SeriesRange, HttpProblem> {
    let parameters = QueryParameters::of(request)?;
    let invalid = |name: &str, text: &str, expected: &str| {
        HttpProblem::bad_request("bad-parameter", format!("{name} is {text:?}; expected {expected}"))
    };
    let time = |name: &str| {
        let expected = "a date or a time in RFC 3339, such as 2026-12-24 or 2026-12-24T18:00:00Z";
        parameters.get(name).map(|text| parse_time(text).ok_or_else(|| invalid(name, text, expected))).transpose()
    };
    let step = |text| {
        duration_text::parse(text)
            .ok_or_else(|| invalid("step", text, "an ISO 8601 duration in days or smaller units, such as PT1H or P7D"))
    };
    Ok(SeriesRange { from: time("from")?, to: time("to")?, step_ms: parameters.get("step").map(step).transpose()? })
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let range = range(&request)?;
    let series = rest.cluster.automation().series(&twin_id(&request)?, None, range).await?;
    json(StatusCode::OK, &SeriesListBody { items: series.iter().map(SeriesBody::from).collect() })
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let range = range(&request)?;
    let twin = twin_id(&request)?;
    let name = twin_item_name(&request)?;
    match rest.cluster.automation().series(&twin, Some(&name), range).await?.first() {
        Some(series) => json(StatusCode::OK, &SeriesBody::from(series)),
        None => Err(HttpProblem::new(
            StatusCode::NOT_FOUND,
            "series-not-found",
            format!("series {name} does not exist, or its `where` condition does not match this twin"),
        )),
    }
}
