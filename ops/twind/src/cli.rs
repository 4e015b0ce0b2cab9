//! The command line.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use twin_node::Zone;
use twin_node::telemetry::{FILTER_DEFAULT, TelemetryOptions};

use crate::bootstrap::BootstrapArgs;
use crate::demo::{DemoArgs, proxy};
use crate::state_key::StateKeyArgs;

/// The Twinmesh node: durable device twins for the gateways of a store.
#[derive(Debug, Parser)]
#[command(name = "twind", version, propagate_version = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node, standalone or as a member of a cluster
    #[command(visible_alias = "dev")]
    Serve(Box<ServeArgs>),
    /// Run a live demo with a simulated chain of stores
    ///
    /// The chain has a busy main store, and small stores with one gateway and 12 devices each. Node n1 is in Frankfurt;
    /// n2, n3 and the stores are in Madrid, a simulated 40 ms away. The demo plays five scenes, and prints a line as it
    /// observes each outcome: a warm fridge triggers an e-mail, a price changes, the main store moves to its nearest
    /// cell, the store's proxy is killed, and the leader of the store's cell is killed. To count lost reports, the demo
    /// sends numbered reports during that failover, and then reads the twins back. The fridge stays warm until its
    /// alarm is acknowledged.
    ///
    /// With --seconds, the leader is killed after a third of the time, and unfinished scenes are skipped. Press `k` to
    /// kill the leader again. The store's move needs three nodes, a new data directory and the loopback address
    /// 127.0.0.2. Without --rate, the main store begins with 40 reports a second. The rate rises while the median
    /// acknowledgement latency is under 25 ms, and falls while it is above 60 ms.
    Demo(DemoArgs),
    /// Check whether the local node is ready, for container health checks
    ///
    /// Exits with 0 if the node is ready. If the node uses --tls-cert, the certificate's validity period is checked,
    /// but not its issuer or host names.
    Health(HealthArgs),
    /// Create a data directory from a backup taken with `twinctl backup`
    Restore(RestoreArgs),
    /// Create a one-node cluster from a node's data directory, after a majority of nodes is permanently lost
    Recover(RecoverArgs),
    /// Reclaim the unused disk space in a stopped node's data directory
    Compact(CompactArgs),
    /// Print a shell completion script: `source <(twind completions bash)`
    Completions {
        /// The shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command
    #[command(hide = true)]
    Manual {
        /// Output directory
        folder: PathBuf,
    },
    /// Run user scripts (behaviours) for the node that started this process
    #[command(name = twin_runner::SUBCOMMAND, hide = true)]
    BehaviourRunner,
    /// Run a store's proxy for the demo that started this process
    #[command(name = proxy::SUBCOMMAND, hide = true)]
    DemoProxy(proxy::ProxyArgs),
    /// Parse an xlsx file for the node that started this process
    #[command(name = twin_price_list::SUBCOMMAND, hide = true)]
    WorkbookReader,
}

/// Options of `twind compact`.
#[derive(Debug, Args)]
pub(crate) struct CompactArgs {
    /// The node's data directory. The node must be stopped
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
}

/// Options of `twind recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The surviving node's data directory, which is left unchanged. The node must be stopped
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// The data directory of another stopped node, used to recover cells (Raft groups) of which the surviving node has
    /// no replica. Repeatable
    #[arg(long, value_name = "DIR")]
    pub(crate) also: Vec<PathBuf>,
    /// The new data directory, which must be empty or not exist [default: --data-dir with the suffix -recovered]
    #[arg(long, value_name = "DIR")]
    pub(crate) to: Option<PathBuf>,
    /// The new cluster's lineage, a number that each restore or recovery increases; must be higher than any lineage
    /// that gateways have seen [default: the old cluster's lineage + 1]
    #[arg(long, value_name = "N")]
    pub(crate) lineage: Option<u64>,
    #[command(flatten)]
    pub(crate) state_key: StateKeyArgs,
}

/// Options of `twind restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup file
    #[arg(long, value_name = "FILE")]
    pub(crate) from: PathBuf,
    /// The new data directory, which must be empty or not exist
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// The restored cluster's lineage, a number that each restore or recovery increases; must be higher than any
    /// lineage that gateways have seen. If a backup of the same lineage was restored before, use the lineage printed by
    /// that restore, plus 1 [default: the backup's lineage + 1]
    #[arg(long, value_name = "N")]
    pub(crate) lineage: Option<u64>,
    /// Has no effect: a restore always holds devices.
    #[arg(long = "hold", hide = true)]
    _hold: bool,
    #[command(flatten)]
    pub(crate) state_key: StateKeyArgs,
}

/// Options of `twind health`. Use the same values as for `twind serve`.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// The node's data directory, from which its CA certificate is read
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// The node's admin REST API address
    #[arg(long, value_name = "ADDR", env = "TWIND_HTTP", default_value = HTTP_DEFAULT, value_parser = address)]
    pub(crate) http: SocketAddr,
}

const DATA_DIR_DEFAULT: &str = "twinmesh-data";
const HTTP_DEFAULT: &str = "127.0.0.1:8080";

/// Options of `twind serve`.
#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// Directory for all persistent data; created if missing
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// Stop when stdin is closed, for nodes started by another program
    #[arg(long, hide = true)]
    pub(crate) until_stdin_ends: bool,
    /// Start with empty state in a directory whose data files are lost, when there is no backup. Use for one start only
    #[arg(long)]
    pub(crate) begin_empty: bool,
    /// Create a new CA if ca.pem and ca.key are lost, or accept a CA that replaced them. Gateways that trust the old CA
    /// then need new credentials. Use for one start only
    #[arg(long)]
    pub(crate) new_ca: bool,
    /// Maximum size of the audit log on disk, in MiB, from 12 to 102400. The oldest entries are deleted first
    #[arg(long, value_name = "MIB", env = "TWIND_AUDIT_LOG_MIB", default_value_t = twin_node::limits::AUDIT_BYTES_DEFAULT >> 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(twin_node::limits::AUDIT_MIB))]
    pub(crate) audit_log_mib: u64,
    /// Disk quota for all uploaded content files, such as 500GiB or 20MB. By default half of the disk
    #[arg(long, value_name = "SIZE", env = "TWIND_CONTENT_MAX", value_parser = byte_size)]
    pub(crate) content_max: Option<u64>,
    /// Memory budget for active twins, changes not yet written to the state file, and the page cache, such as 256MiB or
    /// 4GiB; the minimum is 64MiB. By default a quarter of the machine's memory or of the cgroup's limit, but at least
    /// 320MiB
    #[arg(long, value_name = "SIZE", env = "TWIND_MEMORY", value_parser = crate::memory::parse)]
    pub(crate) memory: Option<u64>,
    /// Hosts that sinks (webhooks, mail and other outputs) and sign-in may connect to, separated by commas: HOST for
    /// the default port of a URL's scheme, or HOST:PORT. None by default
    #[arg(long, value_name = "HOSTS", env = "TWIND_SINK_HOSTS", value_delimiter = ',')]
    pub(crate) sink_hosts: Vec<twin_node::AllowedHost>,
    /// Maximum total rate at which this node sends content files to gateways, such as 16MB/s or 100Mbit/s; 0 pauses
    /// sending
    #[arg(long, value_name = "RATE", env = "TWIND_CONTENT_RATE", default_value = "32MB/s", value_parser = twin_core::rate_text::parse)]
    pub(crate) content_rate: u64,
    /// Listen address of the admin REST API. Non-loopback addresses use TLS
    #[arg(long, value_name = "ADDR", env = "TWIND_HTTP", default_value = HTTP_DEFAULT, value_parser = address)]
    pub(crate) http: SocketAddr,
    /// Listen address for gateways. They use QUIC (UDP) and fall back to TCP, so open the port for both protocols. May
    /// be the same address as --http if the REST API uses TLS
    #[arg(long, value_name = "ADDR", env = "TWIND_QUIC", default_value = "127.0.0.1:8443", value_parser = address)]
    pub(crate) quic: SocketAddr,
    /// Listen address for MQTT devices (over TLS), such as 0.0.0.0:8883. MQTT is off by default
    #[arg(long, value_name = "ADDR", env = "TWIND_MQTT", value_parser = address)]
    pub(crate) mqtt: Option<SocketAddr>,
    /// Second MQTT listen address, such as 0.0.0.0:443. Also serves MQTT over WebSockets and Azure's service API
    #[arg(long, value_name = "ADDR", env = "TWIND_MQTT_HTTPS", value_parser = address, requires = "mqtt")]
    pub(crate) mqtt_https: Option<SocketAddr>,
    /// The node's name, unique within the cluster. A restart with another name renames the node [default: the stored
    /// name, or node-1]
    #[arg(long, value_name = "NAME", env = "TWIND_NODE_NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) node_name: Option<String>,
    /// The node's zone (its location), as a path from broad to specific, such as eu/berlin. Used to choose the nodes of
    /// a new cell (Raft group)
    #[arg(long, value_name = "ZONE", env = "TWIND_ZONE")]
    pub(crate) zone: Option<Zone>,
    /// Listen address (UDP) for other nodes. Without it the node runs standalone
    #[arg(long, value_name = "ADDR", env = "TWIND_PEER", value_parser = address)]
    pub(crate) peer: Option<SocketAddr>,
    /// Host advertised to REST clients and gateways. Required when listening on all interfaces
    #[arg(long, value_name = "HOST", env = "TWIND_ADVERTISE", requires = "peer")]
    pub(crate) advertise: Option<String>,
    /// Address advertised to other nodes, if different from --peer. Required when --peer listens on all interfaces
    #[arg(long, value_name = "HOST:PORT", env = "TWIND_ADVERTISE_PEER", requires = "peer")]
    pub(crate) advertise_peer: Option<String>,
    /// Join an existing cluster through the node with this --peer address. Needed on the first start only; ignored if
    /// this node is already a member
    #[arg(long, value_name = "HOST:PORT", env = "TWIND_JOIN", requires = "peer", requires = "join_token_file")]
    pub(crate) join: Option<String>,
    /// Join token file written by `twinctl node invite`
    #[arg(long, value_name = "FILE", env = "TWIND_JOIN_TOKEN_FILE")]
    pub(crate) join_token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) bootstrap: BootstrapArgs,
    /// Additional DNS names or IP addresses for the node's certificate, separated by commas. Repeatable
    #[arg(long, value_name = "NAME", env = "TWIND_TLS_NAME", value_delimiter = ',')]
    pub(crate) tls_name: Vec<String>,
    /// Certificate chain (PEM) to present to REST clients and MQTT devices, instead of a certificate from the node's
    /// own CA. Reloaded on SIGHUP
    #[arg(long, value_name = "FILE", env = "TWIND_TLS_CERT", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key (PEM) for --tls-cert
    #[arg(long, value_name = "FILE", env = "TWIND_TLS_KEY", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) state_key: StateKeyArgs,
    #[command(flatten)]
    pub(crate) telemetry: TelemetryArgs,
}

/// Logs and traces.
#[derive(Clone, Debug, Args)]
pub(crate) struct TelemetryArgs {
    /// Log filter, such as `info` or `warn,twin_cluster=debug`. Logs go to stderr
    #[arg(long, value_name = "FILTER", env = "RUST_LOG", default_value = FILTER_DEFAULT)]
    log: String,
    /// Log output format
    #[arg(long, value_enum, env = "TWIND_LOG_FORMAT", default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    #[command(flatten)]
    traces: TracesArgs,
}

/// Trace export options. The exporter library reads the environment itself, since it knows the variables' precedence.
#[derive(Clone, Debug, Args)]
pub(crate) struct TracesArgs {
    /// OpenTelemetry collector (OTLP over HTTP or HTTPS) to export traces to, such as `http://127.0.0.1:4318`. Tracing
    /// is off if unset. The other standard OpenTelemetry variables also apply [env: OTEL_EXPORTER_OTLP_ENDPOINT=]
    #[arg(long, value_name = "URL")]
    pub(crate) otlp_endpoint: Option<String>,
    /// Fraction of the traces started by this node to export, from 0 to 1 [env: OTEL_TRACES_SAMPLER_ARG=] [default:
    /// 0.01]
    #[arg(long, value_name = "RATIO")]
    pub(crate) trace_ratio: Option<f64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

impl From<TelemetryArgs> for TelemetryOptions {
    fn from(args: TelemetryArgs) -> Self {
        Self {
            filter: args.log,
            json: args.log_format == LogFormat::Json,
            otlp_endpoint: args.traces.otlp_endpoint,
            sample_ratio: args.traces.trace_ratio,
        }
    }
}

/// Parses an address with a port. A host name is resolved once.
fn address(text: &str) -> Result<SocketAddr, String> {
    let mut found =
        text.to_socket_addrs().map_err(|error| format!("{error}; expected an address such as 127.0.0.1:8080"))?;
    found.next().ok_or_else(|| format!("{text} does not resolve to an address"))
}

/// Parses a whole number of bytes with an optional unit.
pub(crate) fn byte_size(text: &str) -> Result<u64, &'static str> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let factor = |base: u64, units: [&str; 5]| {
        (0..).zip(units).find(|(_, known)| *known == unit).map(|(power, _)| base.pow(power))
    };
    let factor = factor(1000, ["", "kB", "MB", "GB", "TB"]).or(factor(1024, ["B", "KiB", "MiB", "GiB", "TiB"]));
    let bytes = number.parse::<u64>().ok().zip(factor).and_then(|(number, factor)| number.checked_mul(factor));
    bytes.ok_or("expected a whole number with an optional unit: kB, MB, GB, TB, KiB, MiB, GiB or TiB")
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
    fn an_empty_node_name_is_refused() {
        let named = |name| Cli::try_parse_from(["twind", "serve", "--node-name", name]).is_ok();
        assert_eq!([named("n 1"), named("")], [true, false]);
    }

    #[test]
    fn addresses_need_a_port() {
        assert_eq!(address("127.0.0.1:80").unwrap(), SocketAddr::from(([127, 0, 0, 1], 80)));
        assert!(address("127.0.0.1").is_err());
        assert!(address("").is_err());
    }
}
