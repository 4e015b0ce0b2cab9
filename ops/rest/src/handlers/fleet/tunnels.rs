//! `/api/v1/sites/{id}/gateways/{name}/tunnels`: TCP connections from a box (store computer) to the targets listed in
//! its `--tunnels` setting.
//!
//! Each request becomes one method call on the box's twin, so any node can serve it. The box owns the connections and
//! enforces their limits.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::fleet as api;
use twin_core::ids::GatewayId;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_transports::frames::fleet::{OPEN_TUNNEL, USE_TUNNEL};

use super::enrolment::fleet;
use crate::RestState;
use crate::declaration::routes;
use crate::request::body::{AcceptedContentType, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::{gateway_name, site_id};
use crate::request::typed::decode;
use crate::routing::guard::audit_detail;

routes! {
    POST "/sites/{id}/gateways/{name}/tunnels" => open {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("tunnels (after an error, open a new tunnel)"),
        openapi(
            tag = "sites", operation_id = "openTunnel",
            summary = "Opens a tunnel: a TCP connection from a box (store computer) to one of the targets in its `--tunnels` setting",
            params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            request_body(content = api::TunnelPost, content_type = "application/json"),
            responses(
                (status = 201, description = "The tunnel is open", body = api::Tunnel),
                (status = 404, description = "Site, gateway or the box's twin not found"),
                (status = 409, description = "The box is offline, does not have the target in its `--tunnels` setting, cannot reach the target, \
                    or already has four tunnels open"),
            ),
        )
    }

    POST "/sites/{id}/gateways/{name}/tunnels/io" => use_tunnel {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("tunnels (after an error, open a new tunnel)"),
        traits: [Unaudited],
        openapi(
            tag = "sites", operation_id = "useTunnel",
            summary = "Reads from, writes to or closes a TCP tunnel through a store's gateway",
            description = "Send at most one read and one write at a time. After any error but 429, bytes may be lost: close the tunnel. The box \
                           closes it after a minute without requests, or ten minutes without bytes. These requests are not audited.",
            params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            request_body(content = api::TunnelUse, content_type = "application/json"),
            responses(
                (status = 200, description = "Done", body = api::TunnelData),
                (status = 404, description = "Site, gateway or the box's twin not found"),
                (status = 409, description = "The box is offline, or the tunnel is closed"),
            ),
        )
    }
}

async fn open(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (gateway, given) = read(&request, payload).await?;
    audit_detail(&request, format!("target {:.64}", decode::<api::TunnelPost>(&given)?.target));
    let opened: api::Tunnel = call(&rest, &gateway, OPEN_TUNNEL, given).await?;
    json(StatusCode::CREATED, &opened)
}

async fn use_tunnel(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let (gateway, given) = read(&request, payload).await?;
    decode::<api::TunnelUse>(&given)?;
    let result: api::TunnelData = call(&rest, &gateway, USE_TUNNEL, given).await?;
    json(StatusCode::OK, &result)
}

/// Returns the gateway and the body, which the box receives unchanged.
async fn read(request: &HttpRequest, payload: Payload) -> Result<(GatewayId, Value), HttpProblem> {
    let gateway = GatewayId { site: site_id(request)?, name: gateway_name(request)? };
    Ok((gateway, read_json(request, payload, AcceptedContentType::Json).await?.value))
}

async fn call<T: serde::de::DeserializeOwned>(
    rest: &RestState,
    gateway: &GatewayId,
    method: &str,
    given: Value,
) -> Result<T, HttpProblem> {
    let refused =
        |why: &str| HttpProblem::new(StatusCode::CONFLICT, "tunnel-refused", format!("gateway {gateway}: {why}"));
    let answer = match fleet(rest)?.call_box(gateway, method, given).await {
        Err(Refusal::MethodNotFound { .. }) => return Err(refused("the gateway's software does not support tunnels")),
        answer => answer?,
    };
    let payload = answer.payload.to_text();
    if answer.status != 200 {
        let why: String = serde_json::from_str(&payload).unwrap_or_default();
        return Err(refused(&why));
    }
    serde_json::from_str(&payload)
        .map_err(|_| refused("invalid response to a tunnel request; check that the gateway runs a current twin-agent"))
}
