//! `/devices/{id}`: device identities as in Azure's registry. In Twinmesh, such a device is a twin with credentials.

use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, HeaderValue};
use actix_web::web::{Data, Payload};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use ring::hmac;
use serde_json::json;
use twin_core::command::{DeviceNote, Precondition, TwinCommand};
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::document::TwinDocument;
use twin_core::ids::{GatewayName, SiteId, TwinId};
use twin_core::limits::NOTE_BYTES_MAX;
use twin_core::numbers::AttachmentNo;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};
use twin_mqtt::{DeviceKey, GATEWAY_NAME, MasterKey, PRODUCT_KEY};

use super::document::{NEVER, thumbprints};
use super::policy::AzureAccessPolicy;
use crate::RestState;
use crate::audit::{Kind, Record};
use crate::handlers::twins::documents::document_of;
use crate::handlers::twins::history::writer;
use crate::limits::{BUSY_RETRY_AFTER, DELETE_ATTEMPTS_MAX, REQUEST_BYTES};
use crate::request::body::{AcceptedContentType, read_json};
use crate::request::conditional::precondition;
use crate::request::document::{is_declared_offline, json as answer_json, time};
use crate::request::problem::HttpProblem;
use crate::request::segments::twin_id;
use crate::routing::authentication::{self, DeviceAuthentication, as_key_pair};
use crate::routing::guard::{audit_detail, unaudited};

pub(super) fn gateway_name() -> Result<GatewayName, HttpProblem> {
    GatewayName::new(GATEWAY_NAME).map_err(|error| HttpProblem::internal(error.to_string()))
}

/// Computes the etag of the device, not of its twin: it stays the same as long as the device is registered and has the
/// same credentials.
fn etag(rest: &RestState, document: &TwinDocument) -> Result<String, HttpProblem> {
    let incarnation = document.incarnation.get();
    let DeviceCredentials { proof, is_disabled } = rest.cluster.mqtt_devices()?.device_credentials(&document.id)?;
    let (kind, own) = match proof {
        AuthenticationMethod::DerivedKey => (&b""[..], Vec::new()),
        AuthenticationMethod::Keys(keys) => (&b"keys"[..], keys),
        AuthenticationMethod::Certificate(sha256) => (&b"certificate"[..], vec![sha256.to_vec()]),
        AuthenticationMethod::Thumbprints(thumbprints) => (&b"thumbprints"[..], thumbprints),
    };
    let has_own = !own.is_empty() || is_disabled;
    let Some(master_key) = rest.cluster.registry()?.device_master_key()?.filter(|_| has_own) else {
        return Ok(incarnation.to_string());
    };
    // Use an HMAC, so that the etag reveals nothing about the keys.
    let mut mark = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &master_key));
    mark.update(&[u8::from(is_disabled)]);
    for part in std::iter::once(kind).chain(own.iter().map(Vec::as_slice)) {
        mark.update(&(part.len() as u64).to_be_bytes());
        mark.update(part);
    }
    let mark = mark.sign().as_ref().first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
    Ok(format!("{incarnation}-{mark:016x}"))
}

/// Returns a device. Includes its keys if the caller's access policy may register devices.
pub(super) async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (document, _) = document_of(&rest, &twin_id(&request)?, TwinCommand::Read, 0).await?;
    let shows_keys = audit_keys(&request, &rest, "GET /devices/{id}").await?;
    answer_identity(&rest, &document, shows_keys)
}

/// Returns whether the request's policy may see device keys. If so, first writes an audit entry stating that `route`
/// returned keys.
pub(super) async fn audit_keys(request: &HttpRequest, rest: &RestState, route: &str) -> Result<bool, HttpProblem> {
    let AzureAccessPolicy { name, sees_keys, .. } = policy(request)?;
    if sees_keys {
        let mut record = Record::new(Kind::Changes, route.to_owned());
        record.who = Some(name.to_string());
        record.from = request.peer_addr().map(|peer| peer.to_string());
        record.target = Some(request.path().to_owned());
        record.detail = Some("device keys returned".to_owned());
        rest.audit.write(record).await.map_err(|error| unaudited(&error))?;
    }
    Ok(sees_keys)
}

pub(super) fn policy(request: &HttpRequest) -> Result<AzureAccessPolicy, HttpProblem> {
    request
        .extensions()
        .get::<AzureAccessPolicy>()
        .cloned()
        .ok_or_else(|| HttpProblem::internal("the request is not signed with a shared access policy"))
}

/// Registers a device or, with `If-Match`, updates a registered one. Credentials in the request replace the device's
/// previous ones.
pub(super) async fn put(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let device = twin_id(&request)?;
    let precondition = precondition(&request)?;

    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let wanted = DevicePutFields::read(&device, object(&Path::root(), body.value, "a device")?)?;
    audit_detail(&request, format!("MQTT device {device}{}", wanted.audit_suffix()));

    if !matches!(precondition, Precondition::None | Precondition::Absent) {
        let document = update_credentials(&rest, &device, &precondition, &wanted).await?;
        return wanted.registered(&rest, document).await;
    }

    let AzureAccessPolicy { site, .. } = policy(&request)?;
    let credentials = wanted.first_credentials(&rest, &device)?;
    let gateway = gateway_name()?;
    let new = with_generated_key(&rest, &site, &device, credentials.clone()).await?;
    let added = rest.cluster.mqtt_devices()?.add_mqtt_device(&site, &device, (&gateway, PRODUCT_KEY), new).await?;

    let (document, _) = document_of(&rest, &device, TwinCommand::Read, 0).await?;
    let present = rest.cluster.mqtt_devices()?.device_credentials(&device)?;
    if !added.is_new {
        // Registering an existing device succeeds only if the request has credentials, and one of two conditions holds:
        // the device has the same credentials (a retry after a lost response), or it has no credentials and was never
        // attached.
        let is_unused = present == DeviceCredentials::default() && document.attachment == AttachmentNo::default();
        if credentials == DeviceCredentials::default() || present != credentials && !is_unused {
            let detail = format!("device {device} is already registered; send If-Match to update it");
            return Err(HttpProblem::new(StatusCode::CONFLICT, "device-exists", detail));
        }
        if present != credentials {
            rest.cluster.mqtt_devices()?.set_device_credentials(&device, credentials).await?;
        }
    }

    wanted.registered(&rest, document).await
}

/// Completes the credentials of a new device that brings neither keys nor a certificate.
pub(super) async fn with_generated_key(
    rest: &RestState,
    site: &SiteId,
    device: &TwinId,
    mut credentials: DeviceCredentials,
) -> Result<DeviceCredentials, HttpProblem> {
    if credentials.proof == AuthenticationMethod::DerivedKey {
        credentials.proof = rest.cluster.mqtt_devices()?.first_proof(site, device).await?;
    }
    Ok(credentials)
}

/// Changes the credentials and status of a registered device, and returns its twin.
pub(super) async fn update_credentials(
    rest: &RestState,
    device: &TwinId,
    precondition: &Precondition,
    wanted: &DevicePutFields,
) -> Result<Box<TwinDocument>, HttpProblem> {
    let (document, _) = document_of(rest, device, TwinCommand::Read, 0).await?;
    must_match(rest, &document, precondition)?;
    let master_key =
        rest.cluster.mqtt_devices()?.serve_mqtt_devices(&document.site, &gateway_name()?, PRODUCT_KEY).await?;
    let present = rest.cluster.mqtt_devices()?.device_credentials(device)?;
    let keys = MasterKey::new(&master_key).keys_of(device, &present.proof);
    let changed = wanted.credentials_replacing(&present, keys)?;
    if changed != present {
        rest.cluster.mqtt_devices()?.set_device_credentials(device, changed).await?;
    }
    Ok(document)
}

/// Deletes a device with its twin.
pub(super) async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let device = twin_id(&request)?;
    let asked = precondition(&request)?;
    deregister(&rest, &request, &device, &asked).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Deletes a device with its twin, if the device's etag matches `asked`.
pub(super) async fn deregister(
    rest: &RestState,
    request: &HttpRequest,
    device: &TwinId,
    asked: &Precondition,
) -> Result<(), HttpProblem> {
    for _ in 0..DELETE_ATTEMPTS_MAX {
        let (document, _) = document_of(rest, device, TwinCommand::Read, 0).await?;
        must_match(rest, &document, asked)?;
        // A recreated twin has different etags, so this cannot delete a later incarnation.
        let precondition = Precondition::AnyOf(vec![document.steering_etag.clone()]);
        match rest
            .cluster
            .call(device, TwinCommand::Deregister { precondition }.by(writer(request)), REQUEST_BYTES)
            .await
        {
            // The twin changed after it was read. A twin update does not change the device's etag, so retry.
            Err(Refusal::PreconditionFailed { .. }) => {}
            deleted => return deleted.map(drop).map_err(Into::into),
        }
    }
    let detail = format!("twin {device} was repeatedly modified during the request; nothing was deleted, try again");
    Err(HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail).retry_after(BUSY_RETRY_AFTER))
}

fn must_match(rest: &RestState, document: &TwinDocument, asked: &Precondition) -> Result<(), HttpProblem> {
    let etag = etag(rest, document)?;
    match asked {
        Precondition::AnyOf(etags) if !etags.contains(&etag) => {
            let detail = format!("If-Match does not match the device's current etag {etag:?}");
            Err(HttpProblem::new(StatusCode::PRECONDITION_FAILED, "precondition-failed", detail))
        }
        _ => Ok(()),
    }
}

fn answer_identity(rest: &RestState, document: &TwinDocument, shows_keys: bool) -> Result<HttpResponse, HttpProblem> {
    answer_json(StatusCode::OK, &identity(rest, document, shows_keys)?).map(uncached)
}

/// Keeps caches from storing a response that may contain keys.
pub(super) fn uncached(mut answer: HttpResponse) -> HttpResponse {
    answer.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

/// The device's identity in Azure's format.
pub(super) fn identity(
    rest: &RestState,
    document: &TwinDocument,
    shows_keys: bool,
) -> Result<serde_json::Value, HttpProblem> {
    let DeviceCredentials { proof, is_disabled } = rest.cluster.mqtt_devices()?.device_credentials(&document.id)?;
    let master_key = rest.cluster.mqtt_devices()?.master_key_of_site(&document.site, &gateway_name()?, PRODUCT_KEY)?;
    // `None` if the device has no keys, like a device behind a gateway.
    let keys = master_key.map(|key| as_key_pair(MasterKey::new(&key).keys_of(&document.id, &proof)));
    let key = |at: usize| keys.as_ref()?.get(at).filter(|_| shows_keys).map(DeviceKey::to_base64);
    let connected = rest.cluster.is_connected(document);

    Ok(json!({
        "deviceId": document.id.as_str(),
        "generationId": document.incarnation.get().to_string(),
        "etag": etag(rest, document)?,
        "status": authentication::status(is_disabled),
        "statusReason": document.status_reason,
        // Twinmesh stores neither timestamp, but without them the Java SDK cannot update a device that it has read.
        "statusUpdatedTime": NEVER,
        "connectionStateUpdatedTime": NEVER,
        "connectionState": if connected && !is_declared_offline(document) { "Connected" } else { "Disconnected" },
        "lastActivityTime": time(document.last_activity).as_deref().unwrap_or(NEVER),
        "cloudToDeviceMessageCount": 0,
        "capabilities": { "iotEdge": false },
        "authentication": {
            "type": proof.kind(keys.is_some()),
            "symmetricKey": { "primaryKey": key(0), "secondaryKey": key(1) },
            "x509Thumbprint": thumbprints(&proof),
        },
    }))
}

/// The fields that a PUT of a device can set.
pub(super) struct DevicePutFields {
    /// `None` leaves the authentication unchanged.
    authentication: Option<DeviceAuthentication>,
    is_disabled: Option<bool>,
    /// The reason for the status, as free text.
    status_reason: Option<String>,
}

/// Returns the members of a value that must be an object. Unknown members are allowed, since Azure IoT Hub ignores
/// them.
pub(super) fn object(path: &Path, value: Value, what: &str) -> Result<Members, HttpProblem> {
    match value {
        Value::Object(members) => Ok(members),
        _ => Err(HttpProblem::rule("not-an-object", path.to_string(), format!("{what} must be a JSON object"))),
    }
}

impl DevicePutFields {
    /// Parses a device's fields, and refuses values that could not be stored.
    pub(super) fn read(device: &TwinId, mut given: Members) -> Result<Self, HttpProblem> {
        if given.get("deviceId").and_then(Value::as_str).is_some_and(|id| id != device.as_str()) {
            let detail = format!("deviceId in the body does not match device {device} in the URL");
            return Err(HttpProblem::rule("other-twin", "/deviceId", detail));
        }

        let is_disabled = authentication::is_disabled(&given)?;
        let capabilities = given.get("capabilities").and_then(Value::as_object);
        if capabilities.and_then(|given| given.get("iotEdge")) == Some(&Value::Bool(true)) {
            let detail = "IoT Edge devices are not supported";
            return Err(HttpProblem::rule("not-served", "/capabilities/iotEdge", detail));
        }

        let authentication = match given.remove("authentication") {
            None | Some(Value::Null) => None,
            Some(value) => {
                let path = Path::from_keys(["authentication"]);
                let given = object(&path, value, "a device's authentication")?;
                DeviceAuthentication::read(&given)?
            }
        };

        let status_reason = given.get("statusReason").and_then(Value::as_str).map(str::to_owned);
        // Validate the length now, because the reason is stored only after the device has been written.
        if status_reason.as_ref().is_some_and(|reason| reason.len() > NOTE_BYTES_MAX) {
            let detail = format!("statusReason is longer than {NOTE_BYTES_MAX} bytes");
            return Err(HttpProblem::rule("too-long", "/statusReason", detail));
        }

        Ok(Self { authentication, is_disabled, status_reason })
    }

    /// Stores the status reason, and responds with the device's identity.
    async fn registered(self, rest: &RestState, mut document: Box<TwinDocument>) -> Result<HttpResponse, HttpProblem> {
        self.store_status_reason(rest, &document.id, &document.status_reason).await?;
        if let Some(reason) = self.status_reason {
            document.status_reason = reason;
        }
        answer_identity(rest, &document, true)
    }

    /// Stores the request's status reason, if there is one and it differs from `present`.
    pub(super) async fn store_status_reason(
        &self,
        rest: &RestState,
        device: &TwinId,
        present: &str,
    ) -> Result<(), HttpProblem> {
        if let Some(reason) = self.status_reason.as_deref().filter(|reason| *reason != present) {
            let note = TwinCommand::Note(DeviceNote::StatusReason(reason.to_owned()));
            rest.cluster.call(device, note, REQUEST_BYTES).await?;
        }
        Ok(())
    }

    /// The credentials of a device that is being registered.
    pub(super) fn first_credentials(
        &self,
        rest: &RestState,
        device: &TwinId,
    ) -> Result<DeviceCredentials, HttpProblem> {
        // A twin with this id may have existed before. The old keys are replaced, but a disabled device stays disabled
        // unless the request enables it.
        let was_disabled = rest.cluster.mqtt_devices()?.device_credentials(device)?.is_disabled;
        Ok(DeviceCredentials {
            is_disabled: self.is_disabled.unwrap_or(was_disabled),
            ..self.credentials_replacing(&DeviceCredentials::default(), Vec::new())?
        })
    }

    /// Returns the end of the audit detail: whether the device gets its own keys or certificate, and is disabled.
    fn audit_suffix(&self) -> String {
        let by = match &self.authentication {
            Some(DeviceAuthentication::Sas(keys)) if !keys.is_empty() => ", with its own keys",
            Some(DeviceAuthentication::SelfSigned(thumbprints)) if !thumbprints.is_empty() => {
                ", with its own certificate"
            }
            _ => "",
        };
        format!("{by}{}", if self.is_disabled == Some(true) { ", disabled" } else { "" })
    }

    /// Returns the device's credentials after this request, given its current credentials `present` and its current
    /// `keys`.
    fn credentials_replacing(
        &self,
        present: &DeviceCredentials,
        keys: Vec<DeviceKey>,
    ) -> Result<DeviceCredentials, HttpProblem> {
        let proof = match &self.authentication {
            None => present.proof.clone(),
            // Empty keys are a request to generate keys, so a device that already has keys keeps them.
            Some(DeviceAuthentication::Sas(given)) if given.is_empty() && !present.proof.is_certificate() => {
                present.proof.clone()
            }
            // The client sent back the keys that it had read, so nothing changes.
            Some(DeviceAuthentication::Sas(given))
                if !given.is_empty() && as_key_pair(given.clone()) == as_key_pair(keys) =>
            {
                present.proof.clone()
            }
            Some(DeviceAuthentication::SelfSigned(given)) if given.is_empty() => {
                if !present.proof.is_certificate() {
                    let detail = "the device has no certificate: send a thumbprint, or register a certificate with `twinctl azure device \
                        ID --x509 FILE`";
                    return Err(HttpProblem::rule("missing-member", "/authentication/x509Thumbprint", detail));
                }
                present.proof.clone()
            }
            Some(given) => given.clone().proof().unwrap_or_default(),
        };

        Ok(DeviceCredentials { proof, is_disabled: self.is_disabled.unwrap_or(present.is_disabled) })
    }
}
