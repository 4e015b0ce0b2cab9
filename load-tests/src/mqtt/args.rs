//! The command lines of the MQTT benchmarks.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct MqttAuditArgs {
    /// Number of times that the node is killed
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) kills: u32,
    /// Number of devices that send reports
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=5_000))]
    pub(crate) devices: u32,
    /// Random seed for the timing of the kills [default: a new seed, which is printed]
    #[arg(long, value_name = "X")]
    pub(crate) seed: Option<u64>,
    /// Directory in which the data directory is created; by default a temporary directory, which is kept after a
    /// failure
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct MqttArgs {
    /// Number of MQTT devices
    #[arg(long, value_name = "N", default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(1..=12_000))]
    pub(crate) devices: u32,
    /// Duration of the report rate measurement, in seconds
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3600))]
    pub(crate) seconds: u32,
    /// Also write the results to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Directory in which the data directories are created; by default a temporary directory
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}
