//! `/api/v1/certificates:reload`: loads new certificates without a restart.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::cluster as api;

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::routing::guard::audit_detail;

routes! {
    POST "/certificates:reload" => reload {
        scope: Operate, cell: ThisNode, site_tokens: Refused,
        idempotency: Refused("reloading certificates (the request is safe to retry)"),
        openapi(
            tag = "nodes", operation_id = "reloadCertificates",
            summary = "Reloads this node's certificate files",
            description = "New connections get the new certificates; open connections are unaffected. The reload is atomic: if a file is missing \
                           or a certificate does not match its key, the current certificates stay in use. They also stay in use if no file has \
                           changed.",
            responses(
                (status = 200, description = "Reloaded", body = api::Certificates),
                (status = 409, description = "A file is missing or invalid; nothing was changed"),
            ),
        )
    }
}

async fn reload(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "reloading certificates").await?;
    let certificates = rest.certificates.clone();
    let reloaded = rest.runtime.spawn_blocking(move || certificates.reload()).await;
    let reloaded = reloaded.map_err(|error| HttpProblem::internal(error.to_string()))?;
    let reloaded = reloaded.map_err(|error| {
        audit_detail(&request, error.to_string());
        HttpProblem::new(StatusCode::CONFLICT, "bad-certificate", error.to_string())
    })?;
    audit_detail(
        &request,
        format!("certificate for gateways {}, for REST clients {}", reloaded.quic_sha256, reloaded.rest_sha256),
    );
    let quic_sha256 = reloaded.quic_sha256;
    let rest_sha256 = reloaded.rest_sha256;
    json(StatusCode::OK, &api::Certificates { ca_changed: reloaded.ca_changed, quic_sha256, rest_sha256 })
}
