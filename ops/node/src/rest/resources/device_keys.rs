//! `/api/v1/device-keys:rotate`: new keys for all MQTT devices that have none of their own.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_core::time_text::rfc3339;
use utoipa::ToSchema;

use super::gateways::overlap;
use crate::rest::RestState;
use crate::rest::request::body::{AcceptedContentType, members, read_json};
use crate::rest::request::document::json;
use crate::rest::request::once::keyless;
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::query::QueryParameters;
use crate::rest::routing::guard::audit_detail;

/// Body of the POST.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = DeviceKeysRotation)]
pub(crate) struct RotateBody {
    /// How long the devices' old keys still work; a day unless given, 0 for not at all.
    #[schema(minimum = 0, maximum = 31_622_400)]
    overlap_seconds: Option<u64>,
}

/// Until when old keys work.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = DeviceKeysRotated)]
pub(crate) struct RotatedBody {
    /// End of the old keys by the nodes' clocks, as RFC 3339 text.
    old_keys_end_at: String,
}

#[utoipa::path(
    post, path = "/api/v1/device-keys:rotate", tag = "sites", operation_id = "rotateDeviceKeys",
    summary = "Gives all MQTT devices new keys that sign in with a derived one; the old keys work a while longer",
    description = "Devices with keys of their own or a certificate are not concerned. A device's new key is shown where it is registered again, \
                   and in Azure's registry. Two generations of keys work at most: those of an earlier call end now.",
    request_body(content = RotateBody, content_type = "application/json"),
    responses((status = 200, description = "Devices have new keys", body = RotatedBody)),
)]
pub(crate) async fn rotate(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    keyless(&request, "rotating devices' keys (a repeat rotates them again)")?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["overlapSeconds"], "new keys for devices")?;
    let overlap = overlap(given.get("overlapSeconds"))?;
    audit_detail(&request, format!("the old keys work for {} s", overlap.as_secs()));
    let ends_at = rest.cluster.registry()?.rotate_device_master_key(overlap).await?;
    json(StatusCode::OK, &RotatedBody { old_keys_end_at: rfc3339(ends_at) })
}
