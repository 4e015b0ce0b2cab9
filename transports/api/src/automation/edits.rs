//! A site's edit policy and edits.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A site's edit policy: what may be edited on its boxes, even offline.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct EditPolicy {
    /// JSON pointers to the desired properties that may be edited on the site's boxes.
    pub editable: Vec<String>,
    /// JSON pointers to the guard properties in `desired`. A person's edit is overruled if a guard property has changed
    /// in the meantime.
    pub guards: Vec<String>,
    /// How long a box accepts handhelds' tokens while offline, as an ISO 8601 duration.
    pub offline_for: String,
}

/// A property that an edit changed. Null stands for an absent property.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PropertyEdit {
    /// The desired property, as a JSON pointer.
    pub path: String,
    /// The value on the box before the edit.
    pub from: Value,
    /// The value that the edit set.
    pub to: Value,
    /// The value that the cluster had when the edit arrived; `…` if it exceeds 256 bytes.
    pub cluster: Value,
}

/// A change of `desired` that was made locally, on one of the site's boxes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct SiteEdit {
    /// When the edit reached the cluster.
    pub at: String,
    /// The twin.
    pub device_id: String,
    /// The gateway (box) on which the edit was made.
    pub gateway: String,
    /// The author, as reported by the box: a token's name, `rule NAME`, `behaviour NAME` or `local program`.
    pub by: String,
    /// `accepted` or `overruled`.
    pub state: String,
    /// Why the edit was overruled, such as `conflict`.
    pub reason: Option<String>,
    /// A human-readable explanation of the reason.
    pub detail: Option<String>,
    /// The properties that the edit changed.
    pub changes: Vec<PropertyEdit>,
}

/// A site's latest edits.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SiteEdits {
    /// The latest 256 accepted and 256 overruled edits, the newest first.
    pub items: Vec<SiteEdit>,
}
