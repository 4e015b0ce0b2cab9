//! A gateway and its status.

use serde::{Deserialize, Serialize};

/// A gateway of a site.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Gateway {
    pub name: String,
    /// Display name; if null, the gateway's name is shown.
    pub title: Option<String>,
    /// When the gateway's credentials were created.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub created_at: Option<String>,
    /// Whether the gateway is connected; null in a response from a standby (`consistency=stale`).
    #[cfg_attr(feature = "openapi", schema(required))]
    pub connected: Option<bool>,
    /// The gateway's source address, or that of its proxy if it connects through another gateway.
    pub peer: Option<String>,
    /// How the gateway is connected. `direct`: over QUIC. `tcp`: over TCP, because QUIC is blocked. `via NAME`: through
    /// that gateway of the site. Null if it is offline.
    #[cfg_attr(feature = "openapi", schema(example = "direct"))]
    pub link: Option<String>,
    /// The software that the gateway runs.
    pub agent: Option<String>,
    /// When the current session was opened.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub connected_at: Option<String>,
    /// When the gateway's old credentials expire; null if no old credentials are valid.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub old_key_until: Option<String>,
    /// When the gateway was last seen. Only contacts since this node started are known.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub last_seen: Option<String>,
    /// The gateway's last heartbeat.
    pub status: Option<GatewayStatus>,
    /// Whether the gateway refuses to connect because it has reported to a later lineage of this cluster, such as a
    /// cluster that was restored from a backup as a test.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub left_for_later_lineage: bool,
    /// The address of the cell's leader, if the gateway repeatedly fails to reach it although it reaches other nodes;
    /// otherwise absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable_address: Option<String>,
    /// SHA-256 of the certificate's public key (`SubjectPublicKeyInfo`) in hexadecimal; null if the gateway
    /// authenticates with a secret.
    pub certificate_sha256: Option<String>,
    /// When the certificate of the current session expires; null if there is no such certificate, or it never expires.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub certificate_ends_at: Option<String>,
}

/// The status that a gateway reports about itself.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct GatewayStatus {
    /// Time since the gateway started.
    pub uptime_ms: u64,
    /// Messages in the outbox.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub backlog_messages: u64,
    /// Bytes in the outbox.
    pub backlog_bytes: u64,
    /// Capacity of the outbox in bytes.
    pub backlog_bytes_max: u64,
    /// Number of messages that the node refused permanently.
    pub dead_letters: u64,
    /// Number of attached devices.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub devices: u64,
    /// How long the oldest message has waited in the outbox, including time before a restart of the gateway; null if
    /// the outbox is empty.
    pub oldest_message_ms: Option<u64>,
    /// Load average over one minute; null if the operating system does not report it.
    pub load_average: Option<f64>,
    /// Number of CPUs available to the gateway.
    pub cpus: Option<u16>,
    /// Round-trip time to the node.
    pub round_trip_ms: Option<f64>,
    /// Packets sent on this session's connection; null over TCP.
    pub packets_sent: Option<u64>,
    /// Packets lost on this session's connection; null over TCP.
    pub packets_lost: Option<u64>,
    /// Signal strength of the gateway's uplink in dBm, as reported by its software.
    #[cfg_attr(feature = "openapi", schema(minimum = -200, maximum = 50))]
    pub rssi_dbm: Option<i16>,
    /// Charge of the gateway's battery or UPS, as reported by its software.
    #[cfg_attr(feature = "openapi", schema(maximum = 100))]
    pub battery_percent: Option<u8>,
    /// Whether the gateway is running on battery.
    pub on_battery: Option<bool>,
    /// Number of devices that have messages queued on this gateway while another gateway serves them; null if the
    /// gateway's release does not report this.
    pub devices_elsewhere: Option<u16>,
    /// Number of unregistered devices whose messages are queued until the devices are registered; null if the gateway's
    /// release does not report this.
    pub devices_unregistered: Option<u16>,
}

/// The request body for adding a gateway.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GatewayPost {
    /// The gateway's name in its site.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")
    )]
    pub name: String,
    /// Display name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(max_length = 100, example = "above aisle 6"))]
    pub title: Option<String>,
    /// The gateway's own certificate as PEM; if given, no secret is generated. Only the SHA-256 of its public key is
    /// stored: the issuer and names are not checked, and a certificate renewed with the same key need not be registered
    /// again. The key must be ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to 8192 bits. If there are several
    /// certificates, the first is used. Never send a private key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(max_length = 65536))]
    pub certificate: Option<String>,
}

/// The request body for updating a gateway.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GatewayPatch {
    /// Display name; if null or empty, the gateway's name is shown.
    #[serde(deserialize_with = "Option::deserialize")]
    #[cfg_attr(feature = "openapi", schema(required, max_length = 100, example = "above aisle 6"))]
    pub title: Option<String>,
}

/// The request body for rotating a gateway's key.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GatewayRotation {
    /// How long the old credentials remain valid, in seconds; one day by default, 0 to revoke them immediately.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 31_622_400))]
    pub overlap_seconds: Option<u64>,
    /// The gateway's new certificate as PEM, as when adding a gateway. If omitted, a secret is generated, even if the
    /// gateway had a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(max_length = 65536))]
    pub certificate: Option<String>,
}
