//! The twin as people and gateways read it.

use crate::availability::StoredAvailability;
use crate::ids::{GatewayId, SiteId, TwinId};
use crate::numbers::{AttachmentNo, Incarnation, Version, WallTime};
use crate::value::Value;

/// A committed reading of a twin. What lives in sessions (the connection state) is added where it is rendered for REST.
#[derive(Clone, Debug, PartialEq)]
pub struct TwinDocument {
    /// The twin's id.
    pub id: TwinId,
    /// The twin's site.
    pub site: SiteId,
    /// The incarnation, which rises each time the id is created anew.
    pub incarnation: Incarnation,
    /// Rises with every effective change of any section.
    pub version: u64,
    /// Covers tags and desired: what `etag` in the body shows and `If-Match` compares. Without quotes.
    pub steering_etag: String,
    /// Tags, plain.
    pub tags: Value,
    /// Version of tags.
    pub tags_version: Version,
    /// Desired with `$version` and `$metadata`.
    pub desired: Value,
    /// Version of desired.
    pub desired_version: Version,
    /// The gateway has desired up to this version.
    pub delivered: Version,
    /// The device acknowledged desired up to this version.
    pub acked: Version,
    /// Reported with `$version` and `$metadata`.
    pub reported: Value,
    /// Version of reported.
    pub reported_version: Version,
    /// `{"/price": {"state", "version", "reason"?}}`.
    pub convergence: Value,
    /// The gateway of the current attachment, if one is attached.
    pub gateway: Option<GatewayId>,
    /// The current attachment.
    pub attachment: AttachmentNo,
    /// When `reported` last changed.
    pub reported_at: WallTime,
    /// When the device was last heard; zero: never.
    pub last_activity: WallTime,
    /// The availability that the gateway has declared.
    pub availability: Option<Box<StoredAvailability>>,
    /// The model that the device says it is; empty: none.
    pub model_id: String,
    /// Why the back office enabled or disabled the device, in its words.
    pub status_reason: String,
}
