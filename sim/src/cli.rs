//! The options.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Parser, Subcommand, ValueEnum};
use twin_core::clock::SystemClock;
use twin_core::ids::SiteId;
use twin_gateway::limits::{OUTBOX_BYTES_MAX_DEFAULT, OUTBOX_BYTES_MIN};
use twin_gateway::{Credentials, DeadLetterId, Lan, NodeList, NodeListError};
use twin_sim::dead_letters::{Chosen, Task};
use twin_sim::replay::{Rate, ReplayOptions, state_dir_beside};
use twin_sim::store::IdPrefix;
use twin_table_file::DecimalSeparator;

/// Simulated devices for Twinmesh, over the gateway SDK.
#[derive(Debug, Parser)]
#[command(version, about)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Replay recordings: each CSV file is a device, each row one report.
    ///
    /// A file is the device named by its stem (`speed_6005.csv` is device `speed_6005`). One of its first rows names the columns; one of
    /// them is `timestamp`. Rows are reported from the oldest on, the timestamp as the text that stands there. A column that begins with a
    /// number is one of numbers, any other is reported as texts, and so are ids: a column with integers beyond +-2^52, or with a 0 before
    /// them, as of SIM cards and articles. An empty cell, `n/a` or `NaN` leaves its property as it was. Rows without any measurement are
    /// skipped, and columns without a name. A word among numbers, a row of another length, or one whose timestamp does not read like
    /// those before it, such as a total, is refused with file and line before anything is reported; a last line without a line end is then
    /// left to the next run.
    ///
    /// Prints `rows=N acked=N` and exits 0 when the node has committed every row. If it is killed, start it again with the same
    /// options: it goes on where it was, and each row takes effect once. If the node is away, it waits.
    Replay(ReplayArgs),
    /// Run a simulated store against a running node: gateways, each a process, and behind them shelf labels, sensors and screens.
    ///
    /// The site is made if it is missing, open to any device, and so are its gateways. Each gateway's process id is told: one that is killed
    /// is started again after some seconds. Ctrl-C ends the store, and the next run goes on with what is in its outboxes.
    Store(StoreArgs),
    /// One gateway of a store
    #[command(hide = true)]
    StoreGateway(StoreGatewayArgs),
    /// List, replay or discard the dead letters of a gateway that does not run: what the node refused for good.
    ///
    /// Works on the outbox in the gateway's state directory, without a node. What is replayed goes when the gateway runs again, as
    /// what its devices say then.
    #[command(subcommand)]
    DeadLetters(DeadLettersCommand),
    /// Print a script with which a shell completes commands and flags: `source <(twin-sim completions bash)`
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write manual pages, one for each command
    #[command(hide = true)]
    Manual {
        /// Folder that takes them
        folder: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum DeadLettersCommand {
    /// One a line: id, device, class, what a replay can do (open, outdated, useless), code and message of the refusal
    List {
        #[command(flatten)]
        state: StateDirectoryArgs,
        /// One JSON object a line, with what each says
        #[arg(long)]
        json: bool,
    },
    /// Say again what they said. State that a device has replaced since is `outdated`: it is replayed by its id only
    Replay {
        #[command(flatten)]
        state: StateDirectoryArgs,
        #[command(flatten)]
        chosen: DeadLetterSelectionArgs,
    },
    /// Remove them for good
    Discard {
        #[command(flatten)]
        state: StateDirectoryArgs,
        #[command(flatten)]
        chosen: DeadLetterSelectionArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct StateDirectoryArgs {
    /// The gateway's state directory
    #[arg(long = "state", value_name = "DIR")]
    directory: PathBuf,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct DeadLetterSelectionArgs {
    /// All of them
    #[arg(long)]
    all: bool,
    /// These
    #[arg(value_name = "ID")]
    ids: Vec<DeadLetterId>,
}

impl DeadLetterSelectionArgs {
    fn chosen(self) -> Chosen {
        if self.all { Chosen::All } else { Chosen::These(self.ids) }
    }
}

impl DeadLettersCommand {
    /// The state directory and the task that the command names.
    pub(crate) fn task(self) -> (PathBuf, Task) {
        match self {
            Self::List { state, json } => (state.directory, Task::List { json }),
            Self::Replay { state, chosen } => (state.directory, Task::Replay(chosen.chosen())),
            Self::Discard { state, chosen } => (state.directory, Task::Discard(chosen.chosen())),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// Where gateways reach the node, or the cluster's nodes with commas between them
    #[arg(long, value_name = "HOST:PORT,...", value_parser = nodes)]
    pub(crate) cluster: String,
    /// The REST, which makes the gateways; by https with --ca [default: port 8080 of the first node]
    #[arg(long, value_name = "URL", env = "TWINMESH_URL")]
    url: Option<String>,
    /// The admin token
    #[arg(long, value_name = "FILE", env = "TWINMESH_TOKEN_FILE")]
    pub(crate) token_file: PathBuf,
    /// For https: the CA to trust
    #[arg(long, value_name = "FILE", env = "TWINMESH_CA")]
    pub(crate) ca: Option<PathBuf>,
    /// The store's site
    #[arg(long, value_name = "SITE")]
    pub(crate) site: SiteId,
    /// Folder for the gateways' credentials and outboxes [default: SITE.store]
    #[arg(long, value_name = "DIR")]
    pub(crate) state: Option<PathBuf>,
    /// Gateways
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) gateways: u16,
    #[command(flatten)]
    pub(crate) floor: SimulatedDeviceArgs,
}

impl StoreArgs {
    /// The REST base URLs: one for each node, if they are named.
    pub(crate) fn urls(&self) -> Vec<String> {
        let at_first_node = || {
            let first = self.cluster.split(',').next().unwrap_or_default();
            let host = first.rsplit_once(':').map_or(first, |(host, _)| host);
            format!("{}://{host}:8080", if self.ca.is_some() { "https" } else { "http" })
        };
        let urls = self.url.clone().unwrap_or_else(at_first_node);
        urls.split(',').map(|url| url.trim_end_matches('/').to_owned()).collect()
    }
}

/// What is behind the gateways.
#[derive(Debug, Args)]
pub(crate) struct SimulatedDeviceArgs {
    /// Devices of the store
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) devices: u32,
    /// Prefix of the devices' twin ids; each further store in a cluster needs its own
    #[arg(long, value_name = "TEXT")]
    pub(crate) id_prefix: Option<IdPrefix>,
    /// Reports a second of the store [default: one of each device]
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<u32>,
    /// The gateways take part in a LAN on loopback: see `twinctl site set --uplink`
    #[arg(long)]
    pub(crate) lan: bool,
}

#[derive(Debug, Args)]
pub(crate) struct StoreGatewayArgs {
    #[arg(long)]
    pub(crate) cluster: String,
    #[arg(long)]
    pub(crate) credentials: PathBuf,
    #[arg(long)]
    pub(crate) place: usize,
    #[arg(long)]
    pub(crate) of: usize,
    #[command(flatten)]
    pub(crate) floor: SimulatedDeviceArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// The node's QUIC address, or those of the cluster's nodes with commas between them
    #[arg(long, value_name = "HOST:PORT,...", value_parser = nodes)]
    cluster: String,
    /// The gateway's credentials, from `twinctl gateway add`
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// The gateway's site; it must be that of the credentials
    #[arg(long, value_name = "SITE")]
    site: SiteId,
    /// Folder for the outbox and the positions in the files [default: CREDENTIALS.replay beside the credentials]
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,
    /// Rows per second over all files, or `max`: as fast as they are committed
    #[arg(long, value_name = "ROWS_PER_S | max", default_value_t = Rate::Max)]
    rate: Rate,
    /// Cap of the outbox; at it the replay waits
    #[arg(long, value_name = "BYTES", default_value_t = OUTBOX_BYTES_MAX_DEFAULT, value_parser = clap::value_parser!(u64).range(OUTBOX_BYTES_MIN..))]
    outbox_bytes: u64,
    /// The mark before the fractions of numbers, where a file leaves open whether 1.250 is 1250
    #[arg(long, value_name = "MARK")]
    decimal: Option<DecimalMark>,
    /// Address of the LAN at which other gateways of the site go through this one
    #[arg(long, value_name = "HOST:PORT")]
    lan: Option<String>,
    /// Share of the batches whose traces are exported, 0 to 1, if OTEL_EXPORTER_OTLP_ENDPOINT names a collector
    /// [env: OTEL_TRACES_SAMPLER_ARG=] [default: 0.01]
    #[arg(long, value_name = "RATIO")]
    pub(crate) trace_ratio: Option<f64>,
    /// The recordings
    #[arg(value_name = "CSV", required = true)]
    files: Vec<PathBuf>,
}

/// The mark before the fraction of a number.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum DecimalMark {
    /// As in 1,234.5
    Point,
    /// As in 1.234,5
    Comma,
}

impl DecimalMark {
    fn decimal(self) -> DecimalSeparator {
        match self {
            Self::Point => DecimalSeparator::Point,
            Self::Comma => DecimalSeparator::Comma,
        }
    }
}

impl ReplayArgs {
    /// Reads the credentials.
    pub(crate) fn options(self) -> anyhow::Result<ReplayOptions> {
        Ok(ReplayOptions {
            cluster: self.cluster,
            site: self.site,
            state_dir: self.state.unwrap_or_else(|| state_dir_beside(&self.credentials)),
            credentials: Credentials::load(&self.credentials)?,
            rate: self.rate,
            outbox_bytes_max: self.outbox_bytes,
            lan: self.lan.map(Lan::new),
            decimal: self.decimal.map(DecimalMark::decimal),
            files: self.files,
            trace_batch: None,
            clock: Arc::new(SystemClock::new()),
        })
    }
}

fn nodes(text: &str) -> Result<String, NodeListError> {
    text.parse::<NodeList>().map(|nodes| nodes.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_are_consistent() {
        <Cli as clap::CommandFactory>::command().debug_assert();
    }

    #[test]
    fn a_store_finds_the_rest_beside_its_node() {
        let urls = |more: &[&str]| {
            let store = ["twin-sim", "store", "--token-file", "t", "--site", "s", "--cluster", "n1:8443,n2:8443"];
            let parsed = <Cli as clap::Parser>::try_parse_from(store.iter().chain(more)).unwrap();
            let Command::Store(args) = parsed.command else { panic!("another command") };
            args.urls()
        };
        assert_eq!(urls(&["--url", "http://a:1/,http://b:2"]), ["http://a:1", "http://b:2"]);
        if std::env::var_os("TWINMESH_URL").is_none() {
            assert_eq!(urls(&[]), ["http://n1:8080"]);
            assert_eq!(urls(&["--ca", "ca.pem"]), ["https://n1:8080"]);
        }
    }

    #[test]
    fn nodes_have_host_and_port() {
        for text in ["127.0.0.1:7443", "[::1]:7443", "::1:7443", "node.example:1", "n1:1,n2:1"] {
            assert_eq!(nodes(text).as_deref(), Ok(text));
        }
        for text in ["127.0.0.1", ":7443", "node:", "node:0", "node:70000", "", "n1:1,n2"] {
            assert!(nodes(text).is_err(), "{text}");
        }
    }
}
