//! The authors of a twin's changes, transactions, and replaced or moved devices.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Author of a change, such as a person, a token, a policy, a rule, a behaviour, or a client of AWS's device shadows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = HistoryAuthor))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct Author {
    /// Name of the person who was signed in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// Name of the admin token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// For a console token, the name of the admin token that it was derived from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Name of the policy that signed a request to the Azure service API.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Id of the bulk change that this write was part of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<String>,
    /// Name of the rule that made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The box on which the change was made, if it was a local edit at the site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// Name of the behaviour that made the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behaviour: Option<String>,
    /// Names of the templates that gave a new twin its initial values, separated by commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// MQTT client id of the AWS shadow client, as chosen by the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// SHA-256 of the public key in the AWS shadow client's certificate, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = TransactionBody))]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct Transacted {
    /// The twins' versions after the transaction. Empty if the response is a replay; in that case, read the twins to
    /// get their versions.
    pub twins: BTreeMap<String, TransactedTwin>,
    /// Whether an earlier attempt, or an earlier call with the same idempotency key, had already committed the
    /// transaction. Sent as a header.
    #[serde(skip)]
    pub replayed: bool,
}

/// A twin's versions after a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct TransactedTwin {
    /// The version of the whole twin.
    pub version: u64,
    /// The version of `desired`.
    pub desired_version: u64,
    /// The etag, for `ifMatch`.
    pub etag: String,
}

/// The result of replacing a device.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeviceReplaced {
    /// JSON pointers of the desired properties that reference content and were not copied, since the new device's model
    /// is unknown.
    pub omitted: Vec<String>,
}

/// The result of moving a device to another site.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeviceMoved {
    /// False if the device was already in the target site. In that case nothing was written, not even `desired`.
    pub moved: bool,
}
