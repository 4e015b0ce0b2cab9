//! Options of `twind demo`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;

use super::catalog::STORES_MAX;
use crate::cli::TracesArgs;

/// Maximum number of devices that the gateways of one store serve.
const DEVICES_MAX: i64 = 20_000;
/// Maximum number of gateways.
const GATEWAYS_MAX: i64 = 100;

/// Options of `twind demo`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DemoArgs {
    /// Stop after this many seconds and print a summary, instead of running until Ctrl-C
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(crate) seconds: Option<u64>,
    /// Keep the data in this directory, and resume from it next time [default: a temporary directory, removed at the
    /// end]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Number of nodes, 1 or 3. With 3, the leader of the main store's cell is killed to show a failover
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = nodes)]
    pub(crate) nodes: u8,
    /// Run the placement demo instead: nodes in two cities 40 ms apart, and a store that moves to the nearest cell
    /// automatically. It ends after the move
    #[arg(long, conflicts_with_all = ["seconds", "data_dir", "nodes", "stores", "gateways", "devices", "rate", "http", "quic", "seed"])]
    pub(crate) places: bool,
    /// Number of stores, including the main store, up to 50
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=STORES_MAX as u64))]
    pub(crate) stores: u64,
    /// Number of gateways in the main store, up to 100
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=GATEWAYS_MAX))]
    pub(crate) gateways: u16,
    /// Number of devices in the main store, up to 20,000
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=DEVICES_MAX))]
    pub(crate) devices: u32,
    /// Reports per second that the main store sends [default: as many as this machine can acknowledge with low latency,
    /// up to one per device]
    #[arg(long, value_name = "REPORTS_PER_S", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) rate: Option<u32>,
    /// Listen address of the REST API [default: 127.0.0.1:8080, or any free port if that is taken]
    #[arg(long, value_name = "ADDR")]
    pub(crate) http: Option<SocketAddr>,
    /// Listen address for gateways; needs --nodes 1 [default: any free port]
    #[arg(long, value_name = "ADDR")]
    pub(crate) quic: Option<SocketAddr>,
    /// Random seed for devices and prices
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    pub(crate) seed: u64,
    #[command(flatten)]
    pub(crate) traces: TracesArgs,
}

fn nodes(text: &str) -> Result<u8, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("must be 1 or 3, since two nodes cannot tolerate a failure".to_owned()),
    }
}
