//! Frames that open a session and keep it alive.

use serde::{Deserialize, Serialize};
use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::{Boot, OutboxId, OwnerOrder, WallTime};
use twin_core::record;

use super::health::Health;
use crate::auth::Credentials;

/// The protocol version of this release. Any other version is refused with `unsupported-protocol`.
pub const PROTOCOL_VERSION: u32 = 1;

/// The purpose of a stream, declared in its first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum StreamClass {
    /// The handshake, attaches, requests to features, and the frames that the node initiates.
    Control,
    /// Sequence-numbered state messages, such as reports.
    State,
    /// Events.
    Telemetry,
    /// Requests to read twins, and their responses.
    Readings,
    /// Sequence-numbered alarms.
    Alarms,
    /// The relayed link of another gateway of the site, which uses this gateway as its proxy. Allowed only for a
    /// gateway that has received an [`Uplink`](super::uplink::Uplink).
    Relayed,
}

record! {
    /// First frame of a stream.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Open {
        /// The stream's class.
        pub class: StreamClass,
    }
}

record! {
    /// Gateway to node, on the control stream: the gateway's identity and capabilities. The secret never crosses the
    /// wire.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Hello {
        /// [`PROTOCOL_VERSION`] of the gateway.
        pub protocol: u32,
        /// The gateway's site.
        pub site: SiteId,
        /// The gateway's name in the site.
        pub name: GatewayName,
        /// Product key of the gateway's credentials.
        pub product_key: String,
        /// 16 random bytes, new for each connection.
        pub nonce: [u8; 16],
        /// The id of the gateway's outbox.
        pub outbox: OutboxId,
        /// Boot number: how many times the outbox has been opened. The node commits this number.
        pub boot: Boot,
        /// 16 random bytes, new for each boot: distinguishes a reconnect from a rolled-back disk with the same boot
        /// number.
        pub boot_nonce: [u8; 16],
        /// Human-readable name and version of the gateway's software. At most 128 bytes.
        pub agent: String = String::new(),
        /// Always `true`: a 0.4.0 node sends [`DesiredMany`](super::device::DesiredMany) frames only if this is set.
        pub desired_many: bool = false,
        /// Whether the gateway uses flow control by credit, see [`crate::credit`]. The SDK always does; the benchmarks'
        /// raw sessions do not.
        pub credit: bool = false,
        /// Whether the gateway authenticates with its TLS certificate. If so, the node sends the welcome without a
        /// challenge.
        pub by_certificate: bool = false,
        /// The `host:port` at which other gateways of the site reach this one; `None` if it cannot be their proxy.
        pub lan: Option<String> = None,
        /// Whether the gateway has been trying to connect for a while. This indicates an outage, so other gateways of
        /// its site may have a backlog.
        pub follows_outage: bool = false,
    }
}

impl Hello {
    /// The first message of a gateway without credit, certificate or LAN.
    pub fn new(credentials: &Credentials, nonce: [u8; 16], outbox: OutboxId, boot: Boot, boot_nonce: [u8; 16]) -> Self {
        Self {
            protocol: PROTOCOL_VERSION,
            site: credentials.site.clone(),
            name: credentials.name.clone(),
            product_key: credentials.product_key.clone(),
            nonce,
            outbox,
            boot,
            boot_nonce,
            agent: String::new(),
            desired_many: true,
            credit: false,
            by_certificate: false,
            lan: None,
            follows_outage: false,
        }
    }
}

record! {
    /// Node to gateway: the nonce that the gateway's [`Proof`] must cover.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Challenge {
        /// 32 random bytes.
        pub nonce: [u8; 32],
    }
}

record! {
    /// Gateway to node: an Ed25519 signature over [`crate::auth::proof_input`], which covers both nonces, all names and
    /// the TLS exporter value (RFC 8446, section 7.5). The gateway's secret is the seed of the signing key; the node
    /// knows only the public key.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Proof {
        /// The Ed25519 signature (64 bytes).
        pub signature: Vec<u8>,
    }
}

record! {
    /// Node to gateway: the session is open.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Welcome {
        /// Number of this session on the node, for logs.
        pub session: u64,
        /// The site epoch, lineage and term in which this node leads the site's cell. A later leader of the site has a
        /// higher value.
        pub owner: OwnerOrder,
        /// The heartbeat interval that the node asks for, in milliseconds.
        pub heartbeat_ms: u32,
        /// Maximum frame size, in bytes.
        pub frame_bytes_max: u32,
        /// Always `true`: a 0.4.0 gateway opens [`StreamClass::Alarms`] only if this is set.
        pub alarms: bool = false,
        /// The initial credit of each stream; `None` if the [`Hello`] did not ask for credit.
        pub credit: Option<FirstCredit> = None,
        /// The `host:port` addresses at which gateways reach the cluster's nodes. Empty if the node advertises no
        /// addresses.
        pub nodes: Vec<String> = Vec::new(),
        /// Always `true`: a 0.4.0 gateway sends a [`FeatureRequest`](super::feature::FeatureRequest) only if this is
        /// set.
        pub feature_requests: bool = false,
        /// The node's wall-clock time, which the gateway uses to timestamp messages from its earlier boots.
        pub time: Option<WallTime> = None,
        /// Always `true`: a 0.4.0 gateway sends late readings only if this is set.
        pub history: bool = false,
        /// The period in milliseconds over which this node's gateways should spread their connection attempts, if they
        /// all have to reconnect.
        pub spread_ms: u32 = 0,
        /// Always `true`: a 0.4.0 gateway asks for an [`AttachQuota`](super::device::AttachQuota) only if this is set.
        pub attach_quotas: bool = false,
    }
}

record! {
    /// The total credit with which each stream of a session starts.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct FirstCredit {
        /// Credit of a [`StreamClass::State`] stream.
        pub state: u64,
        /// Credit of a [`StreamClass::Telemetry`] stream.
        pub telemetry: u64,
        /// Credit of a [`StreamClass::Alarms`] stream, from the share that is reserved for alarms.
        pub alarms: u64,
    }
}

record! {
    /// Node to gateway: raises the credit of the stream on which it is sent. Used only when no
    /// [`BatchAck`](super::batch::BatchAck) is due that could carry the credit.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Credit {
        /// The stream's new total credit.
        pub total: u64,
    }
}

record! {
    /// Node to gateway: the session is refused or ended. The node closes the connection after this frame.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Refused {
        /// Stable code, see [`crate::refuse::SessionRefusal`].
        pub code: String,
        /// A human-readable explanation.
        pub message: String,
        /// The time to wait before retrying, in milliseconds. `None` if retrying is useless until something changes on
        /// the gateway's side.
        pub retry_after_ms: Option<u64>,
        /// The `host:port` of the node that serves gateways instead, if known.
        pub next: Option<String> = None,
    }
}

record! {
    /// Node to gateway: a warning for the gateway's operators. The session continues.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Notice {
        /// Stable code, such as `credential-conflict`.
        pub code: String,
        /// A human-readable explanation.
        pub message: String,
    }
}

record! {
    /// Datagram from gateway to node that shows that the gateway is alive, and carries its status. It is not
    /// acknowledged.
    #[derive(Clone, Debug, PartialEq, Default)]
    pub struct Heartbeat {
        /// Sequence number, increasing within one boot. The node ignores older heartbeats that arrive late.
        pub number: u64,
        /// Milliseconds since the gateway's boot, monotonic.
        pub uptime_ms: u64,
        /// Messages in the outbox.
        pub backlog_messages: u64,
        /// Bytes in the outbox.
        pub backlog_bytes: u64,
        /// Maximum size of the outbox, in bytes.
        pub backlog_bytes_max: u64,
        /// Dead letters: permanently refused messages, which the gateway keeps for its owner.
        pub dead_letters: u64,
        /// Devices attached.
        pub devices: u64,
        /// Health of the gateway's box and link.
        pub health: Health = Health::default(),
    }
}
