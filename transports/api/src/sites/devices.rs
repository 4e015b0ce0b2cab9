//! A site's device list, and the credentials of MQTT devices.

use serde::{Deserialize, Serialize};

/// The result of changing a site's device list.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DevicesChanged {
    /// Number of ids added.
    pub added: usize,
    /// Number of ids removed.
    pub removed: usize,
    /// Number of ids now on the list.
    pub total: usize,
}

/// A page of a site's device list.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DevicesPage {
    /// The device ids, sorted.
    pub devices: Vec<String>,
    /// The `after` value for the next page; null on the last page.
    pub next: Option<String>,
}

/// The result of rotating device keys.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct DeviceKeysRotated {
    /// When the old keys expire, by the nodes' clocks, as an RFC 3339 timestamp.
    pub old_keys_end_at: String,
}

/// A group key or CA that admits many MQTT devices. The key is never shown.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct GroupCredential {
    /// The credential's name.
    pub name: String,
    /// The kind of credential: `key` or `ca`.
    pub kind: String,
    /// The pattern of the device ids that the credential admits.
    pub ids: String,
    /// The sites whose devices the credential admits; empty for all sites.
    pub sites: Vec<String>,
    /// The CA's common name.
    pub ca_name: Option<String>,
    /// When the CA expires, as an RFC 3339 timestamp.
    pub ca_expires_at: Option<String>,
}

/// All group credentials.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GroupCredentials {
    /// The credentials, sorted by name.
    pub credentials: Vec<GroupCredential>,
}

/// The credentials that a device authenticates with.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MqttDevice {
    /// The device's id, which is also its user name.
    pub id: String,
    /// The device's site.
    pub site: String,
    /// The device's key, in base64: the `SharedAccessKey` of an Azure device, or the password of any other device.
    /// Absent if the device authenticates with a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// True if a deleted device had this id, so that this request created a random key in place of that device's key.
    #[serde(rename = "keyReplaced", default, skip_serializing_if = "std::ops::Not::not")]
    pub key_replaced: bool,
    /// SHA-256 of the public key in the device's certificate, in hexadecimal. Absent if no certificate is registered.
    #[serde(rename = "certificateSha256", skip_serializing_if = "Option::is_none")]
    pub certificate_sha256: Option<String>,
    /// The device's status: `enabled` or `disabled`.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub status: Option<String>,
}

/// An AWS thing (device), and a certificate that may access its device shadow.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct AwsThing {
    /// The thing's name.
    pub id: String,
    /// The thing's site.
    pub site: String,
    /// SHA-256 of the certificate's public key, in hexadecimal.
    pub certificate_sha256: String,
}
