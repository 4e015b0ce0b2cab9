//! The manifest, which describes a backup and the node that made it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The first frame of a backup, as JSON. Unknown fields from newer releases are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupManifest {
    /// The id of the node that took the backup.
    pub node: String,
    /// When the backup was taken, by the node's clock, in RFC 3339. Informational only.
    pub created_at: String,
    /// The node's release.
    pub release: String,
    /// The storage format version of the rows.
    pub storage_format: u32,
    /// The lineage of the cluster's data. A restore creates a higher lineage.
    pub lineage: u64,
    /// Whether the backup contains the CA's key.
    pub keys: bool,
    /// SHA-256 of the public key of the CA that the node's gateways trust, in hexadecimal. A backup may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The cluster's id. A backup may lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The estimated number of rows.
    pub rows_estimate: u64,
    /// The estimated size in bytes.
    pub bytes_estimate: u64,
    /// The salt of the key that seals the following frames, in hexadecimal; `None` if the backup is not sealed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<String>,
    /// The sites that are pinned to each cell. A restore cannot keep these pins. A sealed backup lists the cells
    /// without their sites, since its manifest is not encrypted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pins: BTreeMap<String, Vec<String>>,
}
