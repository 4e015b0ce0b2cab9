//! `POST /api/v1/twins/{id}/release`.

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_core::command::TwinCommand;

use crate::RestState;
use crate::declaration::routes;
use crate::limits::REQUEST_BYTES;
use crate::request::body::bodiless;
use crate::request::problem::HttpProblem;
use crate::request::segments::twin_id;

routes! {
    POST "/twins/{id}/release" => post {
        scope: Steer, cell: Twin, site_tokens: Refused,
        idempotency: Refused("releasing a device (the request is safe to retry)"),
        openapi(
            tag = "twins", operation_id = "releaseDevice",
            summary = "Ends the hold after a restore or recovery, so that the device gets all of the twin's desired properties",
            responses((status = 204, description = "The device is not held"), (status = 404, description = "Twin not found")),
        )
    }
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "a release").await?;
    rest.cluster.call(&twin_id(&request)?, TwinCommand::Release, REQUEST_BYTES).await?;
    Ok(HttpResponse::NoContent().finish())
}
