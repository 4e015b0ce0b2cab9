//! `/api/v1/twins/{id}/series`.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_automation::{Point, SeriesView};
use twin_core::duration_text;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use utoipa::ToSchema;

use crate::RestState;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{twin_id, twin_item_name};
use crate::route::routes;

routes! {
    GET "/twins/{id}/series" => list {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listTwinSeries", summary = "Reads all time series of a twin",
            responses((status = 200, description = "The series", body = SeriesListBody<'_>), (status = 404, description = "Twin not found")),
        )
    }

    GET "/twins/{id}/series/{name}" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getTwinSeries", summary = "Reads one time series of a twin",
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
    /// The start, minimum and maximum of each step in which the property was reported, oldest first.
    points: Vec<(String, f64, f64)>,
    /// The starts of the steps with a reading whose time is an estimate. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    approximate: Vec<String>,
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
        let (step, points) = (duration_text::write(series.step_ms), series.points.iter().map(point).collect());
        let approximate = series.points.iter().filter(|point| point.is_approximate).map(|of| point(of).0).collect();
        Self { name: series.name.as_str(), path: &series.path, step, points, approximate }
    }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let series = rest.cluster.automation().series(&twin_id(&request)?).await?;
    json(StatusCode::OK, &SeriesListBody { items: series.iter().map(SeriesBody::from).collect() })
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let (twin, name) = (twin_id(&request)?, twin_item_name(&request)?);
    match rest.cluster.automation().series(&twin).await?.iter().find(|series| series.name == name) {
        Some(series) => json(StatusCode::OK, &SeriesBody::from(series)),
        None => Err(HttpProblem::new(
            StatusCode::NOT_FOUND,
            "series-not-found",
            format!("series {name} does not exist, or its `where` condition does not match this twin"),
        )),
    }
}
