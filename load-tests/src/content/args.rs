//! The command lines of `content` and of its gateway processes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use twin_core::content::CONTENT_BYTES_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum ContentCase {
    /// Download rate, and the number of copies sent over the link, when all gateways request the same file
    OneFile,
    /// Extra bytes sent over the link when a kill or a site move interrupts a transfer
    Faults,
    /// Whether acknowledged uploads survive node kills and a wiped disk
    Uploads,
}

/// The faults that interrupt a transfer, in the order in which they are injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TransferFault {
    /// The site moves to another cell
    SiteMoved,
    /// The leader of the site's cell is killed
    LeaderKilled,
    /// The fetching gateway is killed, and stays down
    FetcherKilled,
    /// The fetching gateway is killed, and started again at once
    FetcherRestarted,
}

#[derive(Debug, Args)]
pub(crate) struct ContentArgs {
    /// Cases to run; by default all
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) case: Vec<ContentCase>,
    /// Number of gateways per store
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(3..=64))]
    pub(super) gateways: u32,
    /// one-file: size of a file
    #[arg(long, value_name = "BYTES", default_value_t = 20_000_000, value_parser = file_size)]
    pub(super) file_bytes: u64,
    /// faults: the faults to inject, each in the middle of a transfer; by default all
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) fault: Vec<TransferFault>,
    /// faults: size of a file. With more than 2 MiB, a transfer that restarts from zero instead of resuming misses the
    /// target
    #[arg(long, value_name = "BYTES", default_value_t = 3_000_000, value_parser = file_size)]
    pub(super) fault_bytes: u64,
    /// uploads: number of kills
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) kills: u32,
    /// uploads: size of a file
    #[arg(long, value_name = "BYTES", default_value_t = 300_000, value_parser = value_parser!(u64).range(1000..=4_000_000))]
    pub(super) upload_bytes: u64,
    /// Timeout of each wait for a transfer; increase it for larger files
    #[arg(long, value_name = "S", default_value_t = 150, value_parser = value_parser!(u64).range(1..=86_400))]
    timeout_seconds: u64,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
}

impl ContentArgs {
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds)
    }
}

fn file_size(text: &str) -> Result<u64, String> {
    let size = text.parse::<u64>().ok().filter(|size| (1000..=CONTENT_BYTES_MAX).contains(size));
    size.ok_or_else(|| format!("a size must be 1000 to {CONTENT_BYTES_MAX} bytes"))
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ContentGatewayArgs {
    /// The nodes' addresses, separated by commas
    #[arg(long)]
    pub(super) node: String,
    #[arg(long)]
    pub(super) credentials: PathBuf,
    #[arg(long)]
    pub(super) state_dir: PathBuf,
    /// The address on which the gateway serves content to its devices
    #[arg(long)]
    pub(super) listen: SocketAddr,
    /// The twin to attach
    #[arg(long)]
    pub(super) twin: String,
}
