//! The command lines of the cluster benchmarks.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    /// Number of faults of the active node. The faults rotate between a kill, a pause and a one-way partition
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) times: u32,
    /// Total reports per second from the store
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    pub(crate) rate: u32,
    /// Number of additional gateways. Each has --devices devices, and sends one report after each fault
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub(crate) gateways: u32,
    /// Let the additional gateways probe for packets above 1,452 bytes
    #[arg(long)]
    pub(crate) large_packets: bool,
    /// Run the nodes from this `twind` executable, for example an earlier release
    #[arg(long, value_name = "FILE")]
    pub(crate) twind: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// Number of twins in the cluster
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(100..=10_000_000))]
    pub(crate) twins: u64,
    #[command(flatten)]
    pub(crate) load: LoadArgs,
}

/// The report rate of the simulated store.
#[derive(Debug, Args)]
pub(crate) struct LoadArgs {
    /// Reports per second; by default half of the cluster's capacity, which is first measured in a short run
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    pub(crate) rate: Option<u32>,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// The simulated store that generates the load, and the locations of results and data.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// Number of devices on each of the store's ten gateways
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) devices: u32,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}
