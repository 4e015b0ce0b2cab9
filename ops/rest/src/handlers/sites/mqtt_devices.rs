//! `/api/v1/sites/{id}/mqtt-devices`: registers devices that connect directly to a node by MQTT.

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_cluster::CredentialKind;
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::ids::{GatewayName, TwinId};
use twin_mqtt::{DeviceKey, GATEWAY_NAME, MasterKey, PRODUCT_KEY};
use twin_transports::auth::GatewayKey;

use super::gateways::{audit_suffix, new_key};
use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::site_id;
use crate::request::typed::{id_at, read_body};
use crate::routing::authentication;
use crate::routing::guard::audit_detail;

routes! {
    POST "/sites/{id}/mqtt-devices" => post {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("registering an MQTT device (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "addMqttDevice",
            summary = "Registers an MQTT device and returns its key; safe to retry",
            description = "For an already registered device, only the settings in the request change: a certificate replaces all keys and any \
                           earlier certificate. A deleted device's id gets a new random key, unless the request has `derivedKey` or a \
                           certificate. An expired certificate is refused with 422 (rule `certificate-expired`).",
            request_body(content = api::MqttDevicePost, content_type = "application/json"),
            responses(
                (status = 200, description = "The device's key, or the SHA-256 of its registered certificate", body = api::MqttDevice),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The device belongs to another site, or the site is being deleted"),
            ),
        )
    }
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let given: api::MqttDevicePost = read_body(&request, payload).await?;
    let device: TwinId = id_at("/id", &given.id)?;
    let key = new_key(given.certificate.as_deref(), rest.clock.wall())?;
    let is_disabled = given.status.as_deref().map(authentication::is_disabled_status).transpose()?;

    let asked =
        is_disabled.map_or_else(String::new, |is_disabled| format!(", {}", authentication::status(is_disabled)));
    audit_detail(&request, format!("MQTT device {device}{}{asked}", audit_suffix(key)));

    let proof = match (key, given.derived_key == Some(true)) {
        (CredentialKind::Certificate(sha256), false) => Some(AuthenticationMethod::Certificate(sha256)),
        (CredentialKind::Secret, is_derived) => is_derived.then_some(AuthenticationMethod::DerivedKey),
        (CredentialKind::Certificate(_), true) => {
            let detail = "derivedKey cannot be true together with a certificate";
            return Err(HttpProblem::rule("bad-derived-key", "/derivedKey", detail));
        }
    };

    let in_place_of = |present: DeviceCredentials| DeviceCredentials {
        proof: proof.clone().unwrap_or(present.proof),
        is_disabled: is_disabled.unwrap_or(present.is_disabled),
    };
    // A new device inherits the status of an earlier twin with this id, but not that twin's key or certificate.
    let mut new = in_place_of(rest.cluster.mqtt_devices()?.device_credentials(&device)?);
    if proof.is_none() {
        new.proof = rest.cluster.mqtt_devices()?.first_proof(&site, &device).await?;
    }
    let has_random_key = matches!(new.proof, AuthenticationMethod::Keys(_));
    let gateway = GatewayName::new(GATEWAY_NAME).map_err(|error| HttpProblem::internal(error.to_string()))?;
    let added = rest.cluster.mqtt_devices()?.add_mqtt_device(&site, &device, (&gateway, PRODUCT_KEY), new).await?;

    let present = rest.cluster.mqtt_devices()?.device_credentials(&device)?;
    let asked = in_place_of(present.clone());
    if asked != present {
        rest.cluster.mqtt_devices()?.set_device_credentials(&device, asked.clone()).await?;
    }

    let certificate_sha256 = match &asked.proof {
        AuthenticationMethod::Certificate(sha256) => GatewayKey::Certificate(*sha256).certificate_sha256(),
        _ => None,
    };
    let body = api::MqttDevice {
        key: MasterKey::new(&added.master_key).keys_of(&device, &asked.proof).first().map(DeviceKey::to_base64),
        id: device.to_string(),
        site: site.to_string(),
        key_replaced: added.is_new && has_random_key,
        certificate_sha256,
        status: Some(authentication::status(asked.is_disabled).to_owned()),
    };
    let mut answer = json(StatusCode::OK, &body)?;
    answer.headers_mut().insert(header::CACHE_CONTROL, header::HeaderValue::from_static("no-store"));
    Ok(answer)
}
