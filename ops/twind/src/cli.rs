//! The command line.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand, ValueEnum};
use twin_node::Zone;
use twin_node::telemetry::{FILTER_DEFAULT, TelemetryOptions};

use crate::demo::DemoArgs;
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
    /// Runs a node until it is told to stop: by itself, or as one of a cluster
    #[command(visible_alias = "dev")]
    Serve(Box<ServeArgs>),
    /// Runs a cluster with a simulated chain of stores, and shows live statistics
    Demo(DemoArgs),
    /// Asks the node on this machine whether it is ready; for containers
    Health(HealthArgs),
    /// Makes a data directory of a backup that `twinctl backup` took: the same twins, in a new lineage
    Restore(RestoreArgs),
    /// Makes a cluster of one of a node's data directory, where the majority of its cluster is lost for good
    Recover(RecoverArgs),
    /// Prints a script with which a shell completes commands and flags: `source <(twind completions bash)`
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Writes manual pages, one for each command
    #[command(hide = true)]
    Manual {
        /// Folder that takes them
        folder: PathBuf,
    },
}

/// Options of `twind recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The survivor's data directory, which stays as it is. The node must not run
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// The data directory of another node that does not run, for cells of which the survivor has no copy. May be given several times
    #[arg(long, value_name = "DIR")]
    pub(crate) also: Vec<PathBuf>,
    /// Where the new node is to be: an empty directory, or none [default: beside the survivor's, with -recovered behind its name]
    #[arg(long, value_name = "DIR")]
    pub(crate) to: Option<PathBuf>,
    /// The lineage of the new cluster, above every one that gateways have met [default: the one after the old cluster's]
    #[arg(long, value_name = "N")]
    pub(crate) lineage: Option<u64>,
    #[command(flatten)]
    pub(crate) state_key: StateKeyArgs,
}

/// Options of `twind restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup
    #[arg(long, value_name = "FILE")]
    pub(crate) from: PathBuf,
    /// Where the node is to be: an empty directory, or none
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// The lineage of what is restored. Above every one that gateways have met: where a backup as old as this one was restored before,
    /// one more than that restore said. [default: the one after the backup's]
    #[arg(long, value_name = "N")]
    pub(crate) lineage: Option<u64>,
    #[command(flatten)]
    pub(crate) state_key: StateKeyArgs,
}

/// Options of `twind health`: as they were given to `twind serve`.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// The node's data directory, for its CA
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// Where the node's admin REST listens
    #[arg(long, value_name = "ADDR", env = "TWIND_HTTP", default_value = HTTP_DEFAULT, value_parser = address)]
    pub(crate) http: SocketAddr,
}

const DATA_DIR_DEFAULT: &str = "twinmesh-data";
const HTTP_DEFAULT: &str = "127.0.0.1:8080";

/// Options of `twind serve`.
#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// Where everything durable is; made if absent
    #[arg(long, value_name = "DIR", env = "TWIND_DATA_DIR", default_value = DATA_DIR_DEFAULT)]
    pub(crate) data_dir: PathBuf,
    /// Stop when stdin ends: for a node that another program has started
    #[arg(long, hide = true)]
    pub(crate) until_stdin_ends: bool,
    /// Begin with no state although the directory was a node's: its data files are lost and there is no backup. For one start
    #[arg(long)]
    pub(crate) begin_empty: bool,
    /// Make a new CA although the directory was a node's and its ca.pem and ca.key are lost, or take another one that was put in their
    /// place. Gateways that trust the old one then need new credentials. For one start
    #[arg(long)]
    pub(crate) new_ca: bool,
    /// Most that the audit log takes on the disk, in MiB, from 12 to 102400; its oldest lines go first
    #[arg(long, value_name = "MIB", env = "TWIND_AUDIT_LOG_MIB", default_value_t = twin_node::limits::AUDIT_BYTES_DEFAULT >> 20)]
    #[arg(value_parser = clap::value_parser!(u64).range(twin_node::limits::AUDIT_MIB))]
    pub(crate) audit_log_mib: u64,
    /// Hosts that sinks may connect to, separated by commas: HOST for the default port of a URL's scheme, or HOST:PORT. None by default
    #[arg(long, value_name = "HOSTS", env = "TWIND_SINK_HOSTS", value_delimiter = ',')]
    pub(crate) sink_hosts: Vec<twin_node::AllowedHost>,
    /// Where the admin REST listens; beyond loopback it is served over TLS
    #[arg(long, value_name = "ADDR", env = "TWIND_HTTP", default_value = HTTP_DEFAULT, value_parser = address)]
    pub(crate) http: SocketAddr,
    /// Where gateways connect: by QUIC, or by TCP where UDP is blocked
    #[arg(long, value_name = "ADDR", env = "TWIND_QUIC", default_value = "127.0.0.1:8443", value_parser = address)]
    pub(crate) quic: SocketAddr,
    /// Where devices connect that speak MQTT themselves, over TLS, such as 0.0.0.0:8883; without it there are none
    #[arg(long, value_name = "ADDR", env = "TWIND_MQTT", value_parser = address)]
    pub(crate) mqtt: Option<SocketAddr>,
    /// A second port for them, also by WebSockets, which serves Azure's back offices as well, such as 0.0.0.0:443
    #[arg(long, value_name = "ADDR", env = "TWIND_MQTT_HTTPS", value_parser = address, requires = "mqtt")]
    pub(crate) mqtt_https: Option<SocketAddr>,
    /// Name of the node: unique in its cluster [default: the one that it has, of a new node node-1]
    #[arg(long, value_name = "NAME", env = "TWIND_NODE_NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) node_name: Option<String>,
    /// Where the node stands, from the wide to the narrow, such as eu/berlin. The nodes of a new cell are chosen by it
    #[arg(long, value_name = "ZONE", env = "TWIND_ZONE")]
    pub(crate) zone: Option<Zone>,
    /// Where other nodes reach this one; without it the node stays by itself
    #[arg(long, value_name = "ADDR", env = "TWIND_PEER", value_parser = address)]
    pub(crate) peer: Option<SocketAddr>,
    /// Host at which REST clients and gateways reach this node, as the others are told; needed where it listens on all addresses
    #[arg(long, value_name = "HOST", env = "TWIND_ADVERTISE", requires = "peer")]
    pub(crate) advertise: Option<String>,
    /// Where other nodes reach this one, if not at --peer; needed where that is all addresses
    #[arg(long, value_name = "HOST:PORT", env = "TWIND_ADVERTISE_PEER", requires = "peer")]
    pub(crate) advertise_peer: Option<String>,
    /// Join the cluster of the node that has this --peer address. For the first start; a member ignores it
    #[arg(long, value_name = "HOST:PORT", env = "TWIND_JOIN", requires = "peer", requires = "join_token_file")]
    pub(crate) join: Option<String>,
    /// File that `twinctl node invite` wrote
    #[arg(long, value_name = "FILE", env = "TWIND_JOIN_TOKEN_FILE")]
    pub(crate) join_token_file: Option<PathBuf>,
    /// One more name or address for the node's certificate; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) tls_name: Vec<String>,
    /// PEM file of the certificate (and its chain) that REST clients are shown, instead of one of the node's own CA. SIGHUP reads it again
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// PEM file of its key
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) state_key: StateKeyArgs,
    #[command(flatten)]
    pub(crate) telemetry: TelemetryArgs,
}

/// Logs and traces.
#[derive(Debug, Args)]
pub(crate) struct TelemetryArgs {
    /// What to log to stderr, e.g. `info` or `warn,twin_cluster=debug`
    #[arg(long, value_name = "FILTER", env = "RUST_LOG", default_value = FILTER_DEFAULT)]
    log: String,
    /// How to log
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    #[command(flatten)]
    traces: TracesArgs,
}

/// Where traces go. The library that exports them reads the environment, as it knows which variable comes before which.
#[derive(Clone, Debug, Args)]
pub(crate) struct TracesArgs {
    /// OpenTelemetry collector (OTLP over HTTP or HTTPS) to export traces to, e.g. `http://127.0.0.1:4318`; none: off. The other
    /// variables of OpenTelemetry's specification hold as well [env: OTEL_EXPORTER_OTLP_ENDPOINT=]
    #[arg(long, value_name = "URL")]
    pub(crate) otlp_endpoint: Option<String>,
    /// Share of the traces begun here that are exported, 0 to 1 [env: OTEL_TRACES_SAMPLER_ARG=] [default: 0.01]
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

/// An address with a port; names are looked up once.
fn address(text: &str) -> Result<SocketAddr, String> {
    let mut found = text.to_socket_addrs().map_err(|error| format!("{error}; it looks like 127.0.0.1:8080"))?;
    found.next().ok_or_else(|| format!("{text} has no address"))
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
    fn a_node_without_a_name_is_refused_as_nobody_could_name_it() {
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
