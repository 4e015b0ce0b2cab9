//! The authors of a twin's changes, transactions, and replaced or moved devices.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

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

/// A query request.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct QueryInput {
    /// The query, `SELECT … FROM devices …`; docs/queries.md describes the language.
    #[cfg_attr(
        feature = "openapi",
        schema(
            min_length = 1,
            max_length = 8192,
            example = "SELECT site, COUNT() AS late FROM devices WHERE convergence./price != 'applied' GROUP BY site"
        )
    )]
    pub query: String,
    /// Maximum number of rows per page; 1000 by default. Grouped and ordered results are not paginated.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
    pub limit: Option<u64>,
    /// `next` from the previous page.
    #[cfg_attr(feature = "openapi", schema(max_length = 512))]
    pub cursor: Option<String>,
}

/// A method call.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(bound = ""))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MethodCall<V = Value> {
    /// Passed verbatim to the device's handler. If absent, the payload is null, or an empty message over MQTT.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Value>))]
    pub payload: Option<V>,
    /// How long to wait for the device's response, in seconds; 30 by default.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 300))]
    pub timeout_seconds: Option<f64>,
}

/// The request body for replacing a device.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct DeviceReplacement {
    /// The new device's id. Its twin must either not exist yet, or be in the old device's site.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 128, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9\-._%#*?!(),:;=@$'+]+$")
    )]
    pub by: String,
    /// Treats both devices as the same model even if one twin has no `tags.model`, so that `tags.model` and the
    /// properties that reference content are copied.
    pub same_model: Option<bool>,
    /// Proceeds even if an unfinished bulk change has yet to reach the old device, or the new device already has
    /// desired properties, or a binding limit that the old device lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
}

/// The request body for moving a device. It needs either `desired` or `keepDesired`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(bound = ""))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct DeviceMove<V = Value> {
    /// The new site.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")
    )]
    pub site: String,
    /// The desired properties in the new site.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::SectionInput>))]
    pub desired: Option<V>,
    /// Keeps the desired properties that the device had in the old site.
    pub keep_desired: Option<bool>,
}
