//! The command lines of the cell benchmarks.

use clap::Args;

use crate::cluster::args::StoreArgs;

#[derive(Debug, Args)]
pub(crate) struct RepeatedRunArgs {
    /// Number of repetitions
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) times: u32,
    /// Total reports per second from the store
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    pub(crate) rate: u32,
    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SiteMoveArgs {
    /// Number of fridges to add to the store, each with a series of past readings
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=1_000))]
    pub(crate) fridges: u32,
    /// Number of days of past readings per fridge
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u64).range(1..=380))]
    pub(crate) days: u64,
    #[command(flatten)]
    pub(crate) run: RepeatedRunArgs,
}
