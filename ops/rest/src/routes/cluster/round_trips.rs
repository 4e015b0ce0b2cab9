//! `/api/v1/nodes:roundTrips`.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_cluster::RoundTrip;
use utoipa::ToSchema;

use crate::RestState;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::route::routes;

routes! {
    GET "/nodes:roundTrips" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "nodes", operation_id = "listRoundTrips", summary = "Lists the round-trip times between nodes",
            description = "Measured by QUIC on the Raft connections. A pair is omitted if its nodes cannot reach each other, or if the first \
                           node does not respond to the active node.",
            responses((status = 200, description = "One entry for each ordered pair of nodes", body = RoundTripsBody)),
        )
    }
}

/// The round-trip times between nodes.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = RoundTrips)]
pub(crate) struct RoundTripsBody {
    round_trips: Vec<RoundTripBody>,
}

/// The round-trip time from one node to another.
#[derive(Serialize, ToSchema)]
#[schema(as = RoundTrip)]
pub(crate) struct RoundTripBody {
    /// Name of the node that took the measurement.
    from: String,
    /// Name of the other node.
    to: String,
    /// The typical round-trip time, in milliseconds.
    ms: f64,
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let body = |RoundTrip { from, to, time }| RoundTripBody { from, to, ms: time.as_micros() as f64 / 1000.0 };
    let round_trips = rest.cluster.node()?.round_trips().await?.into_iter().map(body).collect();
    json(StatusCode::OK, &RoundTripsBody { round_trips })
}
