//! Nodes, cells and certificates.

use serde::{Deserialize, Serialize};

/// All nodes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Nodes {
    pub nodes: Vec<Node>,
    /// Name of the active node, which serves gateways and requests.
    pub active: Option<String>,
    /// How many voting nodes can fail now without stopping writes; null in a response from a standby.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub losses_survived: Option<usize>,
    /// The cluster's version, which rises by itself once every node supports a newer one.
    pub version: Option<u32>,
}

/// A node.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Node {
    pub name: String,
    /// The node's role: `core` or `edge`.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub role: String,
    /// The node's zone; null if none is configured.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub zone: Option<String>,
    /// The address of the node's REST API.
    pub http: Option<String>,
    /// The address that the node's QUIC endpoint listens on.
    pub quic: Option<String>,
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub started_at: Option<String>,
    /// The address at which other nodes reach this node.
    pub peer: Option<String>,
    /// `active`, `standby`, `learner` (a replica without a vote), `joining`, `draining` (avoids leadership) or `away`
    /// (unreachable).
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub state: Option<String>,
    /// Whether a node of another cluster responds at the `peer` address, because this node lost its disk and was
    /// started without `--join`.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub address_taken: bool,
    /// `ok`, `full` (no space for writes) or `hangs` (a disk write does not complete); null if the node has not
    /// reported recently.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub disk: Option<String>,
    /// Whether the node is a voter.
    #[cfg_attr(feature = "openapi", schema(value_type = bool))]
    pub voter: Option<bool>,
    /// Whether writes would stop if this node failed now; null in a response from a standby.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub needed: Option<bool>,
    /// Whether the node is drained, and so avoids leadership. A drained node stays `active` only if no other node can
    /// lead. Null in a response from a standby.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub draining: Option<bool>,
    /// Whether the node is handing over its cells, in order to be removed.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub leaving: bool,
    /// The newest cluster version that the node's release supports.
    pub version: Option<u32>,
    /// Replication lag in log entries; null in a response from a standby.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub lag_entries: Option<u64>,
    /// Replication lag in milliseconds: the replica has all writes that were committed at least this long ago; null if
    /// unknown.
    pub lag_ms: Option<u64>,
    /// The node's Raft groups.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub groups: Vec<Group>,
    /// The gateways connected to this node; null in a response from a standby.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub gateways: Option<NodeGateways>,
}

/// Totals for a node's gateways, as of their last heartbeats.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeGateways {
    /// Number of connected gateways.
    pub connected: u64,
    /// Number of connected gateways that authenticated with a certificate.
    pub by_certificate: u64,
    /// Messages in the gateways' outboxes.
    pub backlog_messages: u64,
    /// Bytes in the gateways' outboxes.
    pub backlog_bytes: u64,
    /// Age of the oldest message in any outbox; 0 if all are empty.
    pub oldest_message_ms: u64,
    /// Number of gateways that run on battery.
    pub on_battery: u64,
    /// Lowest battery charge among the gateways, in percent; null if no gateway reports its charge.
    pub battery_percent_min: Option<u8>,
}

/// A Raft group on a node.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// The group's number.
    pub group: u32,
    pub name: String,
    /// Whether this node leads the group.
    pub leader: bool,
    /// Raft term.
    pub term: u64,
    /// Index of the last log entry.
    pub last_log: u64,
    /// Index of the last applied entry.
    pub applied: u64,
}

/// A join token.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct JoinToken {
    /// The token for `twind serve --join-token-file`. Shown only once, and valid for one node.
    pub token: String,
    /// When the token expires.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub expires_at: Option<String>,
}

/// The round-trip times between nodes.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct RoundTrips {
    pub round_trips: Vec<RoundTrip>,
}

/// The round-trip time from one node to another.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RoundTrip {
    /// Name of the node that took the measurement.
    pub from: String,
    /// Name of the other node.
    pub to: String,
    /// The typical round-trip time, in milliseconds.
    pub ms: f64,
}

/// The certificates that the node presents to new connections.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Certificates {
    /// Whether the CA has changed. If so, gateways need credentials that contain the new CA.
    pub ca_changed: bool,
    /// SHA-256 of the certificate presented to gateways, in hexadecimal.
    pub quic_sha256: String,
    /// SHA-256 of the certificate presented to REST clients over TLS.
    pub rest_sha256: String,
}

/// The status of the controller, which places leaders, replicas, cells and sites.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Balance {
    /// Whether the controller adds cells and moves sites to balance the load.
    pub enabled: bool,
    /// Whether replicas are repaired and moved.
    pub moves_replicas: bool,
    /// The controller's current step and its reason, or why the controller is waiting; null if there is nothing to do.
    pub activity: Option<String>,
    /// The number of cells, besides `first`, that the nodes and their load require; null while balancing is off, or
    /// while the load is not fully known.
    pub cells_needed: Option<u64>,
    /// For each node, the flags that it lacks although other nodes have them: `--mqtt`, and entries of `--sink-hosts`.
    #[serde(default)]
    pub lacking: std::collections::BTreeMap<String, Vec<String>>,
}

/// A node that cannot be removed yet.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeLeaving {
    /// What must happen before the node can be removed.
    pub waits_for: String,
}

/// All cells.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Cells {
    pub cells: Vec<Cell>,
}

/// A cell: a Raft group that stores the twins of its sites.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Cell {
    /// The cell's name. Every cluster has the cell `first`.
    pub name: String,
    /// The node that leads the cell; null if no leader is known.
    pub leader: Option<String>,
    /// The nodes that have a replica of the cell.
    pub nodes: Vec<String>,
    /// The cell's nodes that are unreachable.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub away: Vec<String>,
    /// The node whose replica the cell is being recovered from; null if no recovery is in progress.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub recovering_from: Option<String>,
    /// The preferred zone for the cell's leader; null if there is no preference.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub zone: Option<String>,
    /// The zone to which all the cell's replicas are restricted; null if there is no restriction.
    pub within: Option<String>,
    /// Number of sites in the cell.
    pub sites: usize,
    /// The replica state that each node reports: `leader`, `voter`, `learner`, `no-copy` or `unreachable`. Empty for
    /// the cell `first`.
    #[serde(default)]
    pub replicas: std::collections::BTreeMap<String, String>,
    /// How long the cell has been without a leader, in seconds; null if it has a leader.
    pub leaderless_seconds: Option<u64>,
    /// Whether the cell cannot elect a leader because too few of its voters respond. During a membership change, the
    /// former voters count too.
    #[serde(default)]
    pub majority_lost: bool,
    /// The responding node with the most recent replica, from which to recover the cell; null if the cell has a leader,
    /// or if no replica is left.
    pub survivor: Option<String>,
    /// The smallest zone whose loss would stop the cell; null if there is no such zone, or if that zone contains every
    /// node that the cell may use.
    pub critical_zone: Option<String>,
}

/// The request body for inviting a node.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeInvitation {
    /// Name of a lost, unreachable node to replace. That node is removed once the new one has caught up.
    pub replace: Option<String>,
}

/// The request body for making a node leave the cluster.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct NodeLeave {
    /// Allows the node to leave even if only two nodes would remain. Only one of the two then votes, and writes stop if
    /// the voting node fails.
    pub leave_two: Option<bool>,
}

/// A new cell.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NewCell {
    /// The cell's name, made of letters, digits, dots, dashes and underscores.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$"))]
    pub name: String,
    /// The cell's initial leader, whose zone becomes the cell's zone. Defaults to the node that leads the fewest cells.
    pub near: Option<String>,
    /// Restricts the cell's replicas to nodes in this zone, such as `eu/de`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(max_length = 128, pattern = "^[A-Za-z0-9._-]+(/[A-Za-z0-9._-]+)*$"))]
    pub within: Option<String>,
}

/// The request body for recovering a cell.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CellRecovery {
    /// The node whose replica the cell is recovered from.
    pub from: String,
}

/// The request body for turning balancing on or off.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BalanceSwitch {
    /// Whether the cluster automatically adds cells and moves sites to balance the load.
    pub enabled: bool,
}

/// The latest completed backup, or the backup from which the cluster was restored.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct LastBackup {
    /// When the backup began; null if no backup is known.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub last_backup_at: Option<String>,
}
