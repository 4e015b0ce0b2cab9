//! Options and errors for starting a node's cluster layer.

use std::collections::BTreeSet;
use std::sync::Arc;

use ring::rand::SecureRandom;
use twin_consensus::{GroupError, PlantedBug};
use twin_core::grain::GrainMemory;
use twin_core::ids::GatewayName;
use twin_core::limits::ADMITTED_BYTES_MAX;
use twin_core::refusal::Refusal;

use crate::cell::events::OnSecurityEvent;
use crate::feature::Features;
use crate::limits::KEPT_EVENTS_BYTES_MAX;
use crate::node::membership::PeersOptions;
use crate::node::membership::lineages::LineageMismatch;
use crate::node::zones::Zone;

/// Why a node's cluster layer failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A Raft group failed to start.
    #[error("failed to start Raft group {group}: {cause}")]
    Group {
        /// The group's name.
        group: String,
        /// Description of the error.
        cause: String,
    },
    /// The storage failed during startup.
    #[error(transparent)]
    Storage(twin_storage::StorageFailure),
    /// This node's lineage conflicts with that of other running nodes.
    #[error(transparent)]
    OtherLineage(#[from] LineageMismatch),
    /// The node has a replica of a cell that must stay within a zone, and was started outside that zone.
    #[error(
        "this node has a copy of cell (Raft group) {cell}, which must stay within {within}: start the node with a --zone in that region, or remove the \
         node from the cluster"
    )]
    OutsideZone {
        /// The cell's name.
        cell: String,
        /// The zone that the cell's replicas must stay within.
        within: String,
    },
    /// The initial metadata of a new cluster could not be committed.
    #[error("failed to initialize cluster metadata: {0}")]
    Founding(Refusal),
}

impl From<GroupError> for StartError {
    fn from(GroupError { group, cause }: GroupError) -> Self {
        Self::Group { group, cause }
    }
}

impl StartError {
    pub(crate) fn group(group: &str, cause: impl std::fmt::Display) -> Self {
        Self::Group { group: group.to_owned(), cause: cause.to_string() }
    }
}

/// Configuration of a node's cluster layer.
#[derive(Clone)]
pub struct ClusterOptions {
    /// The node's display name. `None` keeps the stored name; a new node gets
    /// [`NODE_NAME_DEFAULT`](crate::node::membership::NODE_NAME_DEFAULT).
    pub node_name: Option<String>,
    /// The node's [zone](crate::node::zones).
    pub zone: Option<Zone>,
    /// The address of the node's REST API, for display.
    pub http: Option<String>,
    /// The address that the QUIC endpoint listens on, for display.
    pub quic: Option<String>,
    /// The memory budget that the grains of all cells share.
    pub grain_memory: Arc<GrainMemory>,
    /// Maximum total size of the commands in flight, in bytes.
    pub admitted_bytes_max: usize,
    /// Maximum size, in bytes, of the device events that are retained for reconnecting observers. Alarm events have an
    /// additional budget, a fraction of this size.
    pub kept_events_bytes_max: u64,
    /// The random number generator for credentials.
    pub random: Arc<dyn SecureRandom + Send + Sync>,
    /// Name and product key of the virtual gateway through which the node serves a site's MQTT devices. `None` if the
    /// node serves no MQTT devices.
    pub mqtt_gateway: Option<(GatewayName, &'static str)>,
    /// The node's optional capabilities, each named by the flag that enables it, such as
    /// [`MQTT_ABILITY`](crate::MQTT_ABILITY).
    pub abilities: BTreeSet<String>,
    /// Callback for security events.
    pub on_security_event: Option<OnSecurityEvent>,
    /// Options for links to other nodes; `None` for a standalone node.
    pub peers: Option<PeersOptions>,
    /// The features that run in each cell.
    pub features: Features,
    /// The factor by which the controller's delays are shortened, for tests.
    #[doc(hidden)]
    pub controller_speedup: u32,
    /// A deliberate bug, which shows that the load tests' audit can find bugs. Never set by the node's binary.
    #[doc(hidden)]
    pub planted: Option<PlantedBug>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            node_name: None,
            zone: None,
            http: None,
            quic: None,
            grain_memory: Arc::default(),
            admitted_bytes_max: ADMITTED_BYTES_MAX,
            kept_events_bytes_max: KEPT_EVENTS_BYTES_MAX,
            random: Arc::new(ring::rand::SystemRandom::new()),
            mqtt_gateway: None,
            abilities: BTreeSet::new(),
            on_security_event: None,
            peers: None,
            features: Features::default(),
            controller_speedup: 1,
            planted: None,
        }
    }
}
