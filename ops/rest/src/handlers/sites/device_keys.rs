//! `/api/v1/device-keys:rotate`: rotates the keys of all MQTT devices that use a derived key.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_core::time_text::rfc3339;

use super::gateways::overlap;
use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::typed::read_body;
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
            request_body(content = api::DeviceKeysRotation, content_type = "application/json"),
            responses((status = 200, description = "The keys were rotated", body = api::DeviceKeysRotated)),
        )
    }
}

async fn rotate(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let given: api::DeviceKeysRotation = read_body(&request, payload).await?;
    let overlap = overlap(given.overlap_seconds)?;
    audit_detail(&request, format!("the old keys remain valid for {} s", overlap.as_secs()));
    let ends_at = rest.cluster.registry()?.rotate_device_master_key(overlap).await?;
    json(StatusCode::OK, &api::DeviceKeysRotated { old_keys_end_at: rfc3339(ends_at) })
}
