//! Twins in Azure IoT Hub's format, which extends the admin API's format with the device's authentication. Version
//! numbers are converted to a shorter form, since some of Azure's SDKs parse them as 32-bit integers.

use actix_web::HttpResponse;
use actix_web::body::{BoxBody, MessageBody as _};
use actix_web::http::header::{ETAG, HeaderValue};
use serde_json::{Value, json};
use twin_core::command::TwinCommand;
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::document::TwinDocument;
use twin_core::ids::{SiteId, TwinId};
use twin_core::recovery::short_version;
use twin_mqtt::PRODUCT_KEY;
use twin_transports::auth::hex;

use super::devices::gateway_name;
use crate::RestState;
use crate::handlers::twins::documents::document_of;
use crate::request::conditional::etag;
use crate::request::document::{TwinBody, render};
use crate::request::problem::HttpProblem;
use crate::routing::authentication;

/// Azure IoT Hub's timestamp for "never". Some SDKs do not accept null in its place.
pub(super) const NEVER: &str = "0001-01-01T00:00:00Z";

/// Members of a twin in Azure's format that the admin API's format lacks.
pub(super) struct AzureDeviceFields<'a> {
    /// The model id that the device has announced.
    pub(super) model_id: &'a str,
    /// Why the back office enabled or disabled the device.
    pub(super) status_reason: &'a str,
}

impl<'a> AzureDeviceFields<'a> {
    fn of(document: &'a TwinDocument) -> Self {
        Self { model_id: &document.model_id, status_reason: &document.status_reason }
    }
}

/// Converts a twin's document to Azure's format.
pub(super) fn shown(rest: &RestState, document: &TwinDocument) -> Result<Value, HttpProblem> {
    let twin = TwinBody::new(document, rest.cluster.is_connected(document));
    in_azures_form(rest, AzureDeviceFields::of(document), serde_json::to_value(twin).map_err(unreadable)?)
}

/// Converts a twin from the admin API's JSON to Azure's format.
pub(super) fn shown_view(rest: &RestState, notes: AzureDeviceFields<'_>, twin: &[u8]) -> Result<Value, HttpProblem> {
    in_azures_form(rest, notes, serde_json::from_slice(twin).map_err(unreadable)?)
}

/// Converts the admin API's response to a twin write into Azure's format, and updates the ETag header.
pub(super) async fn answered(rest: &RestState, answer: HttpResponse) -> Result<HttpResponse, HttpProblem> {
    let (mut answer, body) = answer.into_parts();
    let bytes = body.try_into_bytes().map_err(|_| unreadable("the response body is incomplete"))?;
    let twin: Value = serde_json::from_slice(&bytes).map_err(unreadable)?;
    let id = TwinId::new(twin["deviceId"].as_str().unwrap_or_default()).map_err(unreadable)?;
    let (document, _) = document_of(rest, &id, TwinCommand::Read, 0).await?;
    let twin = in_azures_form(rest, AzureDeviceFields::of(&document), twin)?;
    let bytes = render(&twin)?;
    let etag = etag(twin["etag"].as_str().unwrap_or_default(), &bytes);
    answer.headers_mut().insert(ETAG, HeaderValue::from_str(&etag).map_err(unreadable)?);
    Ok(answer.set_body(BoxBody::new(bytes)))
}

/// A device's certificate thumbprints in Azure's format. They are null unless the device was registered by thumbprint.
pub(super) fn thumbprints(proof: &AuthenticationMethod) -> Value {
    let thumbprint = |at: usize| match proof {
        AuthenticationMethod::Thumbprints(thumbprints) => {
            thumbprints.get(at).map(|thumbprint| hex(thumbprint).to_uppercase())
        }
        _ => None,
    };
    json!({ "primaryThumbprint": thumbprint(0), "secondaryThumbprint": thumbprint(1) })
}

/// Converts a twin from the admin API's format to Azure's. `notes` belongs to the same twin, but may have been read
/// later than `twin`.
fn in_azures_form(rest: &RestState, notes: AzureDeviceFields<'_>, mut twin: Value) -> Result<Value, HttpProblem> {
    let text = |name: &str| twin[name].as_str().unwrap_or_default();
    let id = TwinId::new(text("deviceId")).map_err(unreadable)?;
    let site = SiteId::new(text("site")).map_err(unreadable)?;
    let DeviceCredentials { proof, is_disabled } = rest.cluster.mqtt_devices()?.device_credentials(&id)?;
    let has_keys = rest.cluster.mqtt_devices()?.master_key_of_site(&site, &gateway_name()?, PRODUCT_KEY)?.is_some();
    shorten(&mut twin["version"]);
    for property in twin["convergence"].as_object_mut().into_iter().flat_map(|properties| properties.values_mut()) {
        shorten(&mut property["version"]);
    }
    shorten_all(&mut twin["properties"]);
    if twin["lastActivityTime"].is_null() {
        twin["lastActivityTime"] = NEVER.into();
    }
    twin["modelId"] = notes.model_id.into();
    twin["status"] = authentication::status(is_disabled).into();
    twin["statusReason"] = notes.status_reason.into();
    twin["authenticationType"] = proof.kind(has_keys).into();
    twin["x509Thumbprint"] = thumbprints(&proof);
    Ok(twin)
}

fn shorten(version: &mut Value) {
    if let Some(long) = version.as_u64() {
        *version = short_version(long).into();
    }
}

/// Converts all version numbers in a document to their 32-bit form. User properties are unaffected, since their names
/// cannot contain `$`.
fn shorten_all(value: &mut Value) {
    for (name, member) in value.as_object_mut().into_iter().flatten() {
        match name.as_str() {
            "$version" | "$lastUpdatedVersion" => shorten(member),
            _ => shorten_all(member),
        }
    }
}

fn unreadable(why: impl std::fmt::Display) -> HttpProblem {
    HttpProblem::internal(format!("failed to convert the twin to Azure's format: {why}"))
}

#[cfg(test)]
mod tests {
    use twin_core::recovery::CounterRaise;

    use super::*;

    #[test]
    fn nested_versions_are_shortened_and_properties_are_unchanged() {
        let long = CounterRaise::past(1).unwrap().number(7);
        let mut desired = json!({ "version": long, "a": { "b": [long] }, "$version": long,
            "$metadata": { "a": { "$lastUpdatedVersion": long } } });
        shorten_all(&mut desired);
        let short = short_version(long);
        let expected = json!({ "version": long, "a": { "b": [long] }, "$version": short,
            "$metadata": { "a": { "$lastUpdatedVersion": short } } });
        assert_eq!(desired, expected);
    }
}
