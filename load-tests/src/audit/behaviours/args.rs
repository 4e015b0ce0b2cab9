//! The command line of `behaviour-audit`.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct BehaviourAuditArgs {
    /// Number of faults. They are injected in groups of three, in random order: kill the site's leader, kill its
    /// behaviour runner, and move the site
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) kills: u32,
    /// Random seed for the faults and the pauses between them; by default, a new seed is chosen and printed
    #[arg(long, value_name = "X")]
    pub(crate) seed: Option<u64>,
    /// Maximum pause between the recovery from one fault and the next fault
    #[arg(long, value_name = "MS", default_value_t = 4000, value_parser = clap::value_parser!(u64).range(1..=60_000))]
    pub(crate) pause_ms_max: u64,
    /// Number of fridges
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) fridges: u32,
    /// Total reports per second from all fridges. Each report causes two behaviour turns, and the single twin that
    /// counts the reports must keep up even when the CPUs are saturated
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(10..=10_000))]
    pub(crate) rate: u32,
    /// Number of clients that run transfer transactions between twins. There are twice as many twins as clients
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) clients: u32,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory, which is kept after a
    /// failure
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}
