//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use twin_cluster::PlantedBug;

use crate::audit::GatewayProcessConfig;
use crate::audit::behaviours::BehaviourAuditArgs;
use crate::audit::store::StoreAuditArgs;
use crate::cluster::NodeFault;
use crate::cluster::args::{FailoverArgs, JoinArgs};
use crate::cluster::cells::args::SiteMoveArgs;
use crate::content::{ContentArgs, ContentGatewayArgs};
use crate::member::ClusterMemberArgs;
use crate::mqtt::args::{MqttArgs, MqttAuditArgs};

/// Benchmarks Twinmesh, and injects faults to check that it loses no data.
#[derive(Debug, Parser)]
#[command(version)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Kills nodes and gateways at random under load, and counts lost, duplicated, reverted and stale data
    Audit(AuditArgs),
    /// Checks behaviours and transactions while a site's leader and behaviour runner are killed and the site moves
    BehaviourAudit(BehaviourAuditArgs),
    /// Kills and partitions three agents while twins are edited on both sides, and checks edits and rules against a
    /// model
    StoreAudit(StoreAuditArgs),
    /// Measures a store's outage when the active node of a three-node cluster is killed, paused or partitioned
    Failover(FailoverArgs),
    /// Measures how long a third node takes to join a cluster with many twins, and the effect on write latency
    Join(JoinArgs),
    /// Measures the highest write latency while a store under load moves between cells
    SiteMove(SiteMoveArgs),
    /// Measures the outage of a store's gateways when the gateway that holds their uplink is killed or hangs
    Uplink(UplinkArgs),
    /// Measures a download over a 3 Mbit/s link, and checks that downloads and uploads survive faults
    Content(ContentArgs),
    /// Kills a node while devices report over MQTT, and counts the reports that got a PUBACK but were lost
    MqttAudit(MqttAuditArgs),
    /// Measures the resource use and report rate with thousands of MQTT devices, compared with mosquitto
    Mqtt(MqttArgs),
    /// Runs the benchmark scenarios, and compares the results with the machine's raw limits and with other systems
    All(AllArgs),
    /// Floods a node with unauthenticated connections, and measures its memory, CPU and the effect on legitimate
    /// clients
    Siege(SiegeArgs),
    /// Runs a node at half capacity for a long time, with client churn, and checks that its memory does not grow
    Soak(SoakArgs),
    /// Lists the scenarios of `all`
    List,
    /// Measures a node's startup time, and its memory use when idle
    Idle(IdleArgs),
    /// Runs a node in this process, for the other subcommands
    #[command(hide = true)]
    Node(NodeArgs),
    /// Runs a gateway in this process, for the audits
    #[command(hide = true)]
    GatewayWorker(WorkerArgs),
    /// Runs many gateways in this process, for `failover`
    #[command(hide = true)]
    CrowdWorker,
    /// Runs a gateway with a content cache in this process, for `content`
    #[command(hide = true)]
    ContentGateway(ContentGatewayArgs),
    /// Runs a QUIC echo server, as a baseline
    #[command(hide = true)]
    EchoBaseline {
        /// Directory for the server's certificates
        dir: PathBuf,
    },
}

/// The processes that the audit kills.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum KillTarget {
    Node,
    Gateway,
    Both,
}

/// A bug that is deliberately enabled in the node, to show that the audit detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum PlantedBugArg {
    AckBeforeCommit,
    ReadWithoutProof,
}

impl PlantedBugArg {
    /// The name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::AckBeforeCommit => "ack-before-commit",
            Self::ReadWithoutProof => "read-without-proof",
        }
    }
}

impl TryFrom<PlantedBugArg> for PlantedBug {
    type Error = anyhow::Error;

    fn try_from(plant: PlantedBugArg) -> anyhow::Result<Self> {
        #[cfg(any(debug_assertions, feature = "planted-bugs"))]
        return Ok(match plant {
            PlantedBugArg::AckBeforeCommit => Self::AckBeforeCommit,
            PlantedBugArg::ReadWithoutProof => Self::ReadWithoutProof,
        });
        #[cfg(not(any(debug_assertions, feature = "planted-bugs")))]
        anyhow::bail!("this build cannot plant {}; build it with `--features planted-bugs`", plant.name())
    }
}

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    /// Number of nodes: 1, 3, or more with --cells. In a cluster, nodes and gateways are also paused and partitioned,
    /// and reads are checked for staleness
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = one_or_cluster)]
    pub(crate) nodes: u32,
    /// Number of cells. With several cells, the store keeps moving between them
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=16))]
    pub(crate) cells: u32,
    /// Let automatic placement move the store, by varying the store's latency to the nodes. In this mode, a partitioned
    /// gateway can still reach the nodes at their advertised addresses
    #[arg(long)]
    pub(crate) auto: bool,
    /// In a cluster, also check that each alarm of 48 rules opens and clears exactly once, and that the events reach a
    /// webhook in order
    #[arg(long)]
    pub(crate) rules: bool,
    /// Number of kills
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) kills: u32,
    /// Approximate total duration of the pauses between kills, in seconds [default: only a short pause after each
    /// recovery]
    #[arg(long, value_name = "S", value_parser = positive)]
    pub(crate) seconds: Option<f64>,
    /// Random seed for the faults and their timing [default: a new seed, which is printed]
    #[arg(long, value_name = "X")]
    pub(crate) seed: Option<u64>,
    /// Which processes to kill
    #[arg(long, value_enum, default_value_t = KillTarget::Both)]
    pub(crate) who: KillTarget,
    /// Enable a deliberate bug in the node, which the audit must detect
    #[arg(long, value_enum, value_name = "BUG")]
    pub(crate) plant: Option<PlantedBugArg>,
    /// Inject only this fault into a cluster's nodes: killed, paused, cut-off, unread, full, hanging, set-back or
    /// moved. May be repeated
    #[arg(long, value_name = "FAULT")]
    pub(crate) fault: Vec<NodeFault>,
    /// Number of gateways, each in its own process
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) gateways: u32,
    /// Number of devices per gateway
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) devices: u32,
    /// Time between the reports of a device; 0 for as fast as possible
    #[arg(long, value_name = "MS", default_value_t = 0)]
    pub(crate) every_ms: u16,
    /// Size of each twin's tags. Use this to test a fleet that does not fit into the nodes' memory
    #[arg(long, value_name = "KB", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=8))]
    pub(crate) tags_kb: u8,
    /// Directory in which the data directories are created; by default a temporary directory, which is kept after a
    /// failure
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

impl AuditArgs {
    /// The configuration of each gateway.
    pub(crate) fn kind(&self) -> GatewayProcessConfig {
        GatewayProcessConfig {
            devices: self.devices,
            every: Duration::from_millis(self.every_ms.into()),
            on_lan: false,
            can_be_cut: self.nodes > 1,
            tags_kb: self.tags_kb,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct UplinkArgs {
    /// Number of faults. The gateway that holds the uplink is alternately killed and paused
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) times: u32,
    /// Number of gateways in the store, each in its own process
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=33))]
    pub(crate) gateways: u32,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// How much `all` measures.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct RunSizeArgs {
    /// Run the quick set of scenarios, which takes at most 5 minutes
    #[arg(long)]
    pub(crate) quick: bool,
    /// Run all scenarios, which takes at most 30 minutes
    #[arg(long)]
    pub(crate) full: bool,
    /// Run a brief smoke test, whose results are not meaningful
    #[arg(long, hide = true)]
    pub(crate) tiny: bool,
}

#[derive(Debug, Args)]
pub(crate) struct AllArgs {
    #[command(flatten)]
    pub(crate) size: RunSizeArgs,
    /// Run only these scenarios; `list` shows their names
    #[arg(long, value_name = "W1,W2", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Skip the comparisons with other systems, such as Redis, etcd and mosquitto
    #[arg(long)]
    pub(crate) no_peers: bool,
    /// Capacity, in updates per second, to assume if scenario W1 is not run. W2 runs at fractions of this rate, so
    /// builds can be compared under the same load
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1_000..))]
    pub(crate) w1_per_s: Option<u32>,
    /// The two builds of twind that scenarios V1, V2, S2 and U4 compare. Other scenarios run the second build
    #[arg(long, value_names = ["BEFORE", "AFTER"], num_args = 2)]
    pub(crate) twinds: Vec<PathBuf>,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct IdleArgs {
    /// Number of node starts to time; the median is reported
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) starts: u32,
    /// Number of twins in the node when its restart after a kill is timed
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) twins: u32,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Measure this `twind` rather than the node in this binary
    #[arg(long, value_name = "FILE")]
    pub(crate) twind: Option<PathBuf>,
}

/// The kinds of unauthenticated load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SiegeKind {
    /// Connections to the REST API without a token
    Rest,
    /// Incomplete TLS handshakes with the REST API
    Tls,
    /// A single host that keeps connecting to the REST API
    Connects,
    /// QUIC connections that never open a session
    Handshakes,
    /// QUIC Initial packets from addresses that never respond
    FirstPackets,
    /// Connections to the MQTT listener that never authenticate
    Mqtt,
    /// A single host that keeps connecting to the MQTT listener
    MqttConnects,
}

impl SiegeKind {
    pub(crate) const ALL: [Self; 7] =
        [Self::Rest, Self::Tls, Self::Connects, Self::Handshakes, Self::FirstPackets, Self::Mqtt, Self::MqttConnects];

    /// The name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rest => "rest",
            Self::Tls => "tls",
            Self::Connects => "connects",
            Self::Handshakes => "handshakes",
            Self::FirstPackets => "first-packets",
            Self::Mqtt => "mqtt",
            Self::MqttConnects => "mqtt-connects",
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct SiegeArgs {
    /// Run only these kinds of unauthenticated load
    #[arg(long, value_enum, value_name = "KIND,KIND", value_delimiter = ',')]
    pub(crate) only: Vec<SiegeKind>,
    /// Number of attackers: concurrent connections over TCP, or total handshakes over QUIC
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..=50_000))]
    pub(crate) attackers: u32,
    /// Minimum duration of each kind of load, in seconds, after all attackers have connected
    #[arg(long, value_name = "S", default_value_t = 8.0, value_parser = positive)]
    pub(crate) seconds: f64,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct SoakArgs {
    /// Duration of the test, in minutes; the first sixth is warm-up
    #[arg(long, value_name = "N", default_value_t = 30.0, value_parser = positive)]
    pub(crate) minutes: f64,
    /// Reports per second; by default half of the node's capacity, which is first measured in a short run with the same
    /// clients
    #[arg(long, value_name = "N", value_parser = positive)]
    pub(crate) rate: Option<f64>,
    /// Number of gateways that send reports
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) gateways: u32,
    /// Number of devices per gateway
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) devices: u32,
    /// Number of additional twins, which are used only occasionally
    #[arg(long, value_name = "N", default_value_t = 50_000, value_parser = clap::value_parser!(u64).range(100..=10_000_000))]
    pub(crate) registered: u64,
    /// Make the node leak this many bytes per second, to check that the leak is detected
    #[arg(long, hide = true, value_name = "BYTES")]
    pub(crate) leak_bytes_per_s: Option<u64>,
    /// Also write the results and their time series to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directory is created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

fn one_or_cluster(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(nodes @ (1 | 3..=16)) => Ok(nodes),
        _ => Err("either 1 node, or a cluster of 3 to 16".to_owned()),
    }
}

fn positive(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number.is_finite() => Ok(number),
        _ => Err(format!("{text} is no number above 0")),
    }
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[arg(long)]
    pub(crate) data_dir: PathBuf,
    #[arg(long)]
    pub(crate) http: SocketAddr,
    #[arg(long)]
    pub(crate) quic: SocketAddr,
    #[arg(long)]
    pub(crate) mqtt: Option<SocketAddr>,
    #[arg(long)]
    pub(crate) sink_hosts: Vec<twin_node::AllowedHost>,
    #[command(flatten)]
    pub(crate) member: ClusterMemberArgs,
    #[arg(long, value_enum)]
    pub(crate) plant: Option<PlantedBugArg>,
}

#[derive(Debug, Args)]
pub(crate) struct WorkerArgs {
    #[arg(long)]
    pub(crate) node: String,
    #[arg(long)]
    pub(crate) credentials: PathBuf,
    #[arg(long)]
    pub(crate) state_dir: PathBuf,
    #[arg(long)]
    pub(crate) journal: PathBuf,
    #[arg(long)]
    pub(crate) prefix: String,
    #[arg(long)]
    pub(crate) devices: u32,
    #[arg(long)]
    pub(crate) every_ms: f64,
    #[arg(long)]
    pub(crate) lan: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn siege_names_match_the_command_line_values() {
        for kind in SiegeKind::ALL {
            assert_eq!(kind.to_possible_value().unwrap().get_name(), kind.name());
        }
    }

    #[test]
    fn planted_bug_names_match_the_command_line_values() {
        for plant in PlantedBugArg::value_variants() {
            assert_eq!(plant.to_possible_value().unwrap().get_name(), plant.name());
        }
    }
}
