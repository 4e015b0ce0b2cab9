//! `/api/v1/sites/{id}/mqtt-devices`: registers devices that connect directly to a node by MQTT.

use actix_web::http::{StatusCode, header};
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_cluster::CredentialKind;
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::ids::{GatewayName, TwinId};
use twin_core::value::{Members, Value};
use twin_mqtt::{DeviceKey, GATEWAY_NAME, MasterKey, PRODUCT_KEY};
use twin_transports::auth::GatewayKey;
use utoipa::ToSchema;

use super::gateways::{audit_suffix, new_key};
use crate::RestState;
use crate::request::body::{AcceptedContentType, members, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;
use crate::route::routes;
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
            request_body(content = PostBody, content_type = "application/json"),
            responses(
                (status = 200, description = "The device's key, or the SHA-256 of its registered certificate", body = api::MqttDevice),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The device belongs to another site, or the site is being deleted"),
            ),
        )
    }
}

/// The request body for registering an MQTT device.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields)]
#[schema(as = MqttDevicePost)]
pub(crate) struct PostBody {
    /// The device's id.
    #[schema(min_length = 1, max_length = 128, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._%#*?!(),:;=@$'+-]+$")]
    id: String,
    /// A certificate as PEM. The device then authenticates with this certificate instead of a password or an earlier
    /// certificate. Only the SHA-256 of its public key is stored, so the certificate can be renewed with the same key.
    #[schema(max_length = 65536)]
    certificate: Option<String>,
    /// If true, the device authenticates with the key that the cluster derives for it, instead of its previous
    /// certificate or keys. The derived key of an id is always the same, so a deleted device with this id can sign in
    /// again.
    #[serde(rename = "derivedKey")]
    derived_key: Option<bool>,
    /// `disabled` disconnects the device and refuses all of its connections until it is `enabled` again. If absent, the
    /// status is unchanged.
    #[schema(pattern = "^(enabled|disabled)$")]
    status: Option<String>,
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let site = site_id(&request)?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(body.value, &["id", "certificate", "derivedKey", "status"], "a new device")?;
    let device = device_id(&given)?;
    let key = new_key(given.get("certificate"), rest.clock.wall())?;
    let is_disabled = authentication::is_disabled(&given)?;

    let asked =
        is_disabled.map_or_else(String::new, |is_disabled| format!(", {}", authentication::status(is_disabled)));
    audit_detail(&request, format!("MQTT device {device}{}{asked}", audit_suffix(key)));

    let proof = match (key, given.get("derivedKey")) {
        (CredentialKind::Certificate(sha256), None | Some(Value::Null | Value::Bool(false))) => {
            Some(AuthenticationMethod::Certificate(sha256))
        }
        (CredentialKind::Secret, None | Some(Value::Null | Value::Bool(false))) => None,
        (CredentialKind::Secret, Some(Value::Bool(true))) => Some(AuthenticationMethod::DerivedKey),
        (_, Some(_)) => {
            let detail = "derivedKey must be true or false, and cannot be true together with a certificate";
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

/// Reads the required member `id` as a twin id.
pub(crate) fn device_id(given: &Members) -> Result<TwinId, HttpProblem> {
    match given.get("id") {
        Some(Value::String(id)) => {
            TwinId::new(id).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()).at("/id"))
        }
        Some(_) => Err(HttpProblem::rule("not-a-string", "/id", "id must be a string")),
        None => Err(HttpProblem::rule("missing-member", "/id", "id is required: the device's id")),
    }
}
