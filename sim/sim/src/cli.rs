//! The command-line options.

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

/// Simulates Twinmesh devices and gateways, using the gateway SDK.
#[derive(Debug, Parser)]
#[command(version, about)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Replay CSV recordings: each file is a device, and each row a report.
    ///
    /// The device id is the file name without its extension (`speed_6005.csv` is device `speed_6005`). One of the first
    /// rows must be a header with a `timestamp` column. Rows are reported oldest first, with the timestamp as unparsed
    /// text.
    ///
    /// A column is reported as numbers if its first value or most of its values are numbers, and otherwise as strings.
    /// Columns with leading zeros or with integers beyond +-2^52, such as SIM or article numbers, are treated as ids
    /// and also reported as strings. An empty cell, `n/a` or `NaN` leaves the property unchanged. Unnamed columns are
    /// skipped, and so are rows without a measurement.
    ///
    /// Files are validated before anything is reported. Text in a numeric column, a row with the wrong number of cells,
    /// or a timestamp in a different format (as in a totals row) is an error, shown with file and line. If the invalid
    /// row is a last line without a newline, it is left for the next run instead.
    ///
    /// Prints `rows=N acked=N` and exits with 0 once the node has committed every row. If the replay is killed, rerun
    /// it with the same options: it resumes, and each row takes effect exactly once. The replay waits while the node is
    /// offline.
    Replay(ReplayArgs),
    /// Run a simulated store against a running node: one process per gateway, with shelf labels, sensors and screens.
    ///
    /// Creates the site (with open enrolment) and its gateways if they do not exist. Prints each gateway's process id;
    /// a killed gateway is restarted after a few seconds. Ctrl-C stops the store, and the next run sends any messages
    /// left in the outboxes.
    Store(StoreArgs),
    /// Run one gateway of a simulated store
    #[command(hide = true)]
    StoreGateway(StoreGatewayArgs),
    /// List, replay or discard a stopped gateway's dead letters: messages that the node permanently refused.
    ///
    /// Works on the outbox in the gateway's state directory and needs no node. Replayed letters are sent as new
    /// messages when the gateway next runs.
    #[command(subcommand)]
    DeadLetters(DeadLettersCommand),
    /// Print a shell completion script: `source <(twin-sim completions bash)`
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
}

#[derive(Debug, Subcommand)]
pub(crate) enum DeadLettersCommand {
    /// List dead letters, one per line: id, device, class, replay status (open, outdated or useless), error code and
    /// message
    List {
        #[command(flatten)]
        state: StateDirectoryArgs,
        /// Print one JSON object per line, including the content of each refused message
        #[arg(long)]
        json: bool,
    },
    /// Queue dead letters to be sent again. A letter is `outdated` if it could overwrite newer state from the device;
    /// --all skips such letters, so select them by id
    Replay {
        #[command(flatten)]
        state: StateDirectoryArgs,
        #[command(flatten)]
        chosen: DeadLetterSelectionArgs,
    },
    /// Permanently delete dead letters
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
    /// Select all dead letters
    #[arg(long)]
    all: bool,
    /// Ids of the dead letters to select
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
    /// The address on which the node accepts gateways, or a comma-separated list for a cluster
    #[arg(long, value_name = "HOST:PORT,...", value_parser = nodes)]
    pub(crate) cluster: String,
    /// REST API URL, used to create the gateways; https if --ca is set [default: port 8080 of the first node]
    #[arg(long, value_name = "URL", env = "TWINMESH_URL")]
    url: Option<String>,
    /// File containing the admin token
    #[arg(long, value_name = "FILE", env = "TWINMESH_TOKEN_FILE")]
    pub(crate) token_file: PathBuf,
    /// CA certificate (PEM) to trust for https
    #[arg(long, value_name = "FILE", env = "TWINMESH_CA")]
    pub(crate) ca: Option<PathBuf>,
    /// Site id of the simulated store
    #[arg(long, value_name = "SITE")]
    pub(crate) site: SiteId,
    /// Directory for the gateways' credentials and outboxes [default: SITE.store]
    #[arg(long, value_name = "DIR")]
    pub(crate) state: Option<PathBuf>,
    /// Number of gateways
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) gateways: u16,
    #[command(flatten)]
    pub(crate) floor: SimulatedDeviceArgs,
}

impl StoreArgs {
    /// The REST base URLs from `--url`, or else a URL derived from the first node's host.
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

/// The devices that the gateways serve.
#[derive(Debug, Args)]
pub(crate) struct SimulatedDeviceArgs {
    /// Number of devices
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) devices: u32,
    /// Prefix of the devices' twin ids; each additional store in a cluster needs a different prefix
    #[arg(long, value_name = "TEXT")]
    pub(crate) id_prefix: Option<IdPrefix>,
    /// Reports per second for the whole store [default: one per device per second]
    #[arg(long, value_name = "N")]
    pub(crate) rate: Option<u32>,
    /// Give the gateways LAN addresses on loopback, so that they can share an uplink (see `twinctl site put --uplink`)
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
    /// The address on which the node accepts gateways, or a comma-separated list for a cluster
    #[arg(long, value_name = "HOST:PORT,...", value_parser = nodes)]
    cluster: String,
    /// The gateway's credentials, from `twinctl gateway add`
    #[arg(long, value_name = "FILE")]
    credentials: PathBuf,
    /// The gateway's site; must match the credentials
    #[arg(long, value_name = "SITE")]
    site: SiteId,
    /// Directory for the outbox and the replay's progress in each file [default: CREDENTIALS.replay beside the
    /// credentials]
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,
    /// Rows per second across all files, or `max` to send as fast as the node commits
    #[arg(long, value_name = "ROWS_PER_S | max", default_value_t = Rate::Max)]
    rate: Rate,
    /// Maximum size of the outbox; the replay waits while it is full
    #[arg(long, value_name = "BYTES", default_value_t = OUTBOX_BYTES_MAX_DEFAULT, value_parser = clap::value_parser!(u64).range(OUTBOX_BYTES_MIN..))]
    outbox_bytes: u64,
    /// The decimal separator to assume if a file is ambiguous, such as when 1.250 could also mean 1250
    #[arg(long, value_name = "MARK")]
    decimal: Option<DecimalMark>,
    /// Use each row's timestamp (RFC 3339, UTC if it has no offset, or Unix seconds) as its time in rules, series and
    /// sinks. A date in another format is refused. Rows without a date, before 2020 or more than five minutes ahead get
    /// the current time, and their number is reported. With `=false`, all rows get the current time
    #[arg(long, value_name = "BOOL", default_value_t = true, default_missing_value = "true")]
    #[arg(action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true)]
    use_timestamps: bool,
    /// LAN address on which this gateway relays the connections of the site's other gateways
    #[arg(long, value_name = "HOST:PORT")]
    lan: Option<String>,
    /// Fraction of batches to trace, 0 to 1, if OTEL_EXPORTER_OTLP_ENDPOINT is set [env: OTEL_TRACES_SAMPLER_ARG=]
    /// [default: 0.01]
    #[arg(long, value_name = "RATIO")]
    pub(crate) trace_ratio: Option<f64>,
    /// The CSV files to replay
    #[arg(value_name = "CSV", required = true)]
    files: Vec<PathBuf>,
}

/// The decimal separator.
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
    /// Converts the arguments into replay options, and loads the credentials file.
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
            use_timestamps: self.use_timestamps,
            files: self.files,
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
    fn the_rest_url_defaults_to_the_first_node() {
        let urls = |more: &[&str]| {
            let store = ["twin-sim", "store", "--token-file", "t", "--site", "s", "--cluster", "n1:8443,n2:8443"];
            let parsed = <Cli as clap::Parser>::try_parse_from(store.iter().chain(more)).unwrap();
            let Command::Store(args) = parsed.command else { panic!("expected the store command") };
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
