//! `/api/v1/nodes:roundTrips`: lists the round-trip times between nodes.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use twin_api::cluster as api;
use twin_cluster::RoundTrip;

use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;

routes! {
    GET "/nodes:roundTrips" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "nodes", operation_id = "listRoundTrips", summary = "Lists the round-trip times between nodes",
            description = "Measured by QUIC on the Raft connections. A pair is omitted if its nodes cannot reach each other, or if the first \
                           node does not respond to the active node.",
            responses((status = 200, description = "One entry for each ordered pair of nodes", body = api::RoundTrips)),
        )
    }
}

async fn list(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let body = |RoundTrip { from, to, time }| api::RoundTrip { from, to, ms: time.as_micros() as f64 / 1000.0 };
    let round_trips = rest.cluster.node()?.round_trips().await?.into_iter().map(body).collect();
    json(StatusCode::OK, &api::RoundTrips { round_trips })
}
