//! `/api/v1/device-keys:rotate`: rotates the keys of all MQTT devices that use a derived key.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_core::time_text::rfc3339;
use utoipa::ToSchema;

use super::gateways::overlap;
use crate::RestState;
use crate::request::body::{AcceptedContentType, members, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::route::routes;
use crate::routing::guard::audit_detail;

routes! {
    POST "/device-keys:rotate" => rotate {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("rotating device keys (a retry rotates them again)"),
        openapi(
            tag = "sites", operation_id = "rotateDeviceKeys",
            summary = "Rotates the keys of all MQTT devices that use a key derived from the cluster's master key; the old keys \
                remain valid for an overlap period",
            description = "Devices with their own keys or a certificate are unaffected. To get a device's new key, register the device again or \
                           read it from the Azure registry API. At most two generations of keys are valid: old keys left from an earlier \
                           rotation expire immediately.",
            request_body(content = RotateBody, content_type = "application/json"),
            responses((status = 200, description = "The keys were rotated", body = api::DeviceKeysRotated)),
        )
    }
}

/// The request body for rotating device keys.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = DeviceKeysRotation)]
pub(crate) struct RotateBody {
    /// How long the devices' old keys remain valid, in seconds; one day by default, 0 to revoke them immediately.
    #[schema(minimum = 0, maximum = 31_622_400)]
    overlap_seconds: Option<u64>,
}

async fn rotate(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["overlapSeconds"], "a device key rotation")?;
    let overlap = overlap(given.get("overlapSeconds"))?;
    audit_detail(&request, format!("the old keys remain valid for {} s", overlap.as_secs()));
    let ends_at = rest.cluster.registry()?.rotate_device_master_key(overlap).await?;
    json(StatusCode::OK, &api::DeviceKeysRotated { old_keys_end_at: rfc3339(ends_at) })
}
