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
use twin_core::value::{Members, Value};
use twin_transports::frames::fleet::{OPEN_TUNNEL, USE_TUNNEL};
use utoipa::ToSchema;

use super::enrolment::{fleet, required_text, text};
use crate::RestState;
use crate::request::body::{AcceptedContentType, members, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{gateway_name, site_id};
use crate::route::routes;
use crate::routing::guard::audit_detail;

routes! {
    POST "/sites/{id}/gateways/{name}/tunnels" => open {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("tunnels (after an error, open a new tunnel)"),
        openapi(
            tag = "sites", operation_id = "openTunnel",
            summary = "Opens a tunnel: a TCP connection from a box (store computer) to one of the targets in its `--tunnels` setting",
            params(("name" = String, Path, description = "The gateway's name", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            request_body(content = OpenBody, content_type = "application/json"),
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
            request_body(content = UseBody, content_type = "application/json"),
            responses(
                (status = 200, description = "Done", body = api::TunnelData),
                (status = 404, description = "Site, gateway or the box's twin not found"),
                (status = 409, description = "The box is offline, or the tunnel is closed"),
            ),
        )
    }
}

/// The request body for opening a tunnel.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields)]
#[schema(as = TunnelPost)]
pub(crate) struct OpenBody {
    /// The name of a target in the box's `--tunnels`.
    target: String,
}

async fn open(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (gateway, given) = read(&request, payload, &["target"]).await?;
    audit_detail(&request, format!("target {:.64}", required_text(&given, "target")?));
    let opened: api::Tunnel = call(&rest, &gateway, OPEN_TUNNEL, given).await?;
    json(StatusCode::CREATED, &opened)
}

/// The request body for using a tunnel.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields)]
#[schema(as = TunnelUse)]
pub(crate) struct UseBody {
    /// The tunnel's id.
    tunnel: String,
    /// `read` waits up to 10 s for bytes from the target, `write` sends `data`, `finish` sends EOF to the target, and
    /// `close` closes the tunnel.
    action: String,
    /// The bytes that `write` sends: up to 20 KiB, in base64.
    data: Option<String>,
}

async fn use_tunnel(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let (gateway, given) = read(&request, payload, &["tunnel", "action", "data"]).await?;
    required_text(&given, "tunnel")?;
    required_text(&given, "action")?;
    text(&given, "data")?;
    let result: api::TunnelData = call(&rest, &gateway, USE_TUNNEL, given).await?;
    json(StatusCode::OK, &result)
}

async fn read(request: &HttpRequest, payload: Payload, known: &[&str]) -> Result<(GatewayId, Members), HttpProblem> {
    QueryParameters::read(request, &[])?;
    let gateway = GatewayId { site: site_id(request)?, name: gateway_name(request)? };
    let body = read_json(request, payload, AcceptedContentType::Json).await?;
    Ok((gateway, members(body.value, known, "a tunnel request")?))
}

async fn call<T: serde::de::DeserializeOwned>(
    rest: &RestState,
    gateway: &GatewayId,
    method: &str,
    given: Members,
) -> Result<T, HttpProblem> {
    let refused =
        |why: &str| HttpProblem::new(StatusCode::CONFLICT, "tunnel-refused", format!("gateway {gateway}: {why}"));
    let answer = match fleet(rest)?.call_box(gateway, method, Value::Object(given)).await {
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
