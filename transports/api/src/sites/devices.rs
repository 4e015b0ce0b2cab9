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

/// An update of a site's device list.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DevicesPost {
    /// Ids to add; ids already on the list are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub add: Option<Vec<String>>,
    /// Ids to remove; twins that are already registered are unaffected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remove: Option<Vec<String>>,
}

/// The request body for registering an MQTT device.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MqttDevicePost {
    /// The device's id.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 128, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._%#*?!(),:;=@$'+-]+$")
    )]
    pub id: String,
    /// A certificate as PEM. The device then authenticates with this certificate instead of a password or an earlier
    /// certificate. Only the SHA-256 of its public key is stored, so the certificate can be renewed with the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(max_length = 65536))]
    pub certificate: Option<String>,
    /// If true, the device authenticates with the key that the cluster derives for it, instead of its previous
    /// certificate or keys. The derived key of an id is always the same, so a deleted device with this id can sign in
    /// again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub derived_key: Option<bool>,
    /// `disabled` disconnects the device and refuses all of its connections until it is `enabled` again. If absent, the
    /// status is unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(pattern = "^(enabled|disabled)$"))]
    pub status: Option<String>,
}

/// The request body for registering an AWS thing.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AwsThingPost {
    /// The thing's name, which is its twin's id.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 128, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._%#*?!(),:;=@$'+-]+$")
    )]
    pub id: String,
    /// The client's certificate as PEM. Only the SHA-256 of its public key is stored, so the certificate can be renewed
    /// with the same key.
    #[cfg_attr(feature = "openapi", schema(max_length = 65536))]
    pub certificate: String,
    /// Whether the certificate may access all things of the site, including those created later; false by default.
    pub all_things: Option<bool>,
}

/// The request body for rotating device keys.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeviceKeysRotation {
    /// How long the devices' old keys remain valid, in seconds; one day by default, 0 to revoke them immediately.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 31_622_400))]
    pub overlap_seconds: Option<u64>,
}

/// The request body for a group credential. It needs either `key` or `ca`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GroupCredentialPut {
    /// A pattern for the device ids that the credential admits. It may contain one `*`, which matches any text, and one
    /// `{site}`, which stands for the device's site.
    #[cfg_attr(feature = "openapi", schema(min_length = 1))]
    pub ids: String,
    /// The sites whose devices the credential admits; all sites by default.
    #[cfg_attr(feature = "openapi", schema(max_items = 1000))]
    pub sites: Option<Vec<String>>,
    /// A group key of 16 to 64 bytes, in base64. A device's key is the HMAC-SHA256 of its id under this key.
    pub key: Option<String>,
    /// A CA's certificate as PEM. A device's certificate must have the device's id as its common name.
    pub ca: Option<String>,
}
