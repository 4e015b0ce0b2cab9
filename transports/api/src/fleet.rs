//! Enrolment of boxes, and tunnels through them.

use serde::{Deserialize, Serialize};

/// The invitation file to include in the boxes' system image. Its secret is shown only once and is not stored.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct BoxInvitation {
    /// Version of the format: 1.
    pub version: u32,
    /// The invitation's secret.
    pub invitation: String,
    /// When the invitation expires, as an RFC 3339 timestamp.
    pub expires_at: String,
    /// PEM text of the node's CA.
    pub ca: String,
    /// The name in the node's certificate.
    pub server_name: String,
}

/// A box that has asked to enrol within the last minute. Only its key is verified; the rest is self-reported.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct WaitingBox {
    pub serial: String,
    /// The box's Ed25519 public key, in hexadecimal.
    pub key: String,
    /// Why the box waits: `not-accepted`, `other-key` (a clone, or a reflashed box), `needs-key`, `other-gateway`,
    /// `revoked` or `replaced`.
    pub reason: String,
    /// Whether the box's invitation is valid. If not, the box can be accepted only by specifying its key.
    pub invited: bool,
    /// The site in which the box was previously a gateway, if any.
    pub site: Option<String>,
    /// The box's previous gateway name in that site.
    pub name: Option<String>,
    /// The source address of the box's enrolment request.
    pub peer: String,
    /// The result of the box's self-test: `ok`, or the error.
    pub self_test: String,
}

/// The waiting boxes, ordered by serial number.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WaitingBoxes {
    /// The waiting boxes: at most 4,096 with a valid invitation, and at most 4,096 without.
    pub boxes: Vec<WaitingBox>,
}

/// The result of accepting a box.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BoxAccepted {
    /// False if the box was already accepted with the same settings.
    pub changed: bool,
}

/// An open tunnel.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Tunnel {
    /// The tunnel's id.
    pub tunnel: String,
}

/// The data read from a tunnel.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TunnelData {
    /// The bytes that were read, in base64; may be empty.
    pub data: String,
    /// True if the target has sent EOF.
    pub ended: bool,
}

/// A page of the accepted boxes, ordered by serial number.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct AcceptedBoxes {
    /// The accepted boxes, at most 1,000 per page.
    pub items: Vec<AcceptedBox>,
    /// The cursor for the next page; null on the last page.
    pub next: Option<String>,
}

/// An accepted box. Its gateway may have been removed since.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(not(feature = "openapi"), non_exhaustive)]
pub struct AcceptedBox {
    /// The box's serial number.
    pub serial: String,
    /// The gateway's site.
    pub site: String,
    /// The gateway's name.
    pub name: String,
}

/// The request body for inviting boxes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BoxInvitationPost {
    /// How many boxes may enrol with the invitation; 1 by default.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100_000))]
    pub count: Option<u32>,
    /// How long the invitation is valid, in seconds; 90 days by default.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 316_224_000))]
    pub expires_in_seconds: Option<f64>,
    /// Revoke all earlier invitations. Boxes that have enrolled are unaffected.
    pub revoke_others: Option<bool>,
}

/// The request body for accepting a box.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BoxAcceptance {
    /// The box's serial number.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 64, pattern = r"^[A-Za-z0-9._:-]+$"))]
    pub serial: String,
    /// The gateway's site, which must exist.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")
    )]
    pub site: String,
    /// The gateway's name in its site.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")
    )]
    pub name: String,
    /// The box's public key. If absent, the serial number is bound to the first key that is presented with a valid
    /// invitation.
    #[cfg_attr(feature = "openapi", schema(min_length = 64, max_length = 64, pattern = r"^[0-9A-Fa-f]+$"))]
    pub key: Option<String>,
    /// Lets the box take over an existing gateway, with its twin and devices. The gateway's previous key is revoked
    /// immediately.
    pub replace: Option<bool>,
}

/// The request body for opening a tunnel.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TunnelPost {
    /// The name of a target in the box's `--tunnels`.
    pub target: String,
}

/// The request body for using a tunnel.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TunnelUse {
    /// The tunnel's id.
    pub tunnel: String,
    /// `read` waits up to 10 s for bytes from the target, `write` sends `data`, `finish` sends EOF to the target, and
    /// `close` closes the tunnel.
    pub action: String,
    /// The bytes that `write` sends: up to 20 KiB, in base64.
    pub data: Option<String>,
}
