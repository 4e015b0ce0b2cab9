//! Options of `twind demo`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;

use crate::cli::TracesArgs;

/// Most devices: what the gateways of one store serve.
const DEVICES_MAX: i64 = 20_000;
/// Most gateways.
const GATEWAYS_MAX: i64 = 100;

/// Options of `twind demo`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DemoArgs {
    /// Stop after this many seconds, with a summary; otherwise at Ctrl-C
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(crate) seconds: Option<u64>,
    /// Keep everything in this directory, and go on from it the next time [default: a temporary one, removed at the end]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Nodes: three processes, of which the active one is killed to show that the store goes on, or one
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = nodes)]
    pub(crate) nodes: u8,
    /// Show something else: nodes in two places 40 ms apart, and a store that moves to the near one by itself
    #[arg(long, conflicts_with_all = ["seconds", "data_dir", "nodes", "gateways", "devices", "rate", "http", "quic", "seed"])]
    pub(crate) places: bool,
    /// Gateways in the store
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=GATEWAYS_MAX))]
    pub(crate) gateways: u16,
    /// Devices in the store
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=DEVICES_MAX))]
    pub(crate) devices: u32,
    /// Reports per second of the whole store [default: one per device]
    #[arg(long, value_name = "REPORTS_PER_S", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) rate: Option<u32>,
    /// Where the admin REST listens [default: 127.0.0.1:8080, or any free port if that is taken]
    #[arg(long, value_name = "ADDR")]
    pub(crate) http: Option<SocketAddr>,
    /// Where gateways connect, with one node [default: any free port]
    #[arg(long, value_name = "ADDR")]
    pub(crate) quic: Option<SocketAddr>,
    /// Where the chance of devices and prices comes from
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    pub(crate) seed: u64,
    #[command(flatten)]
    pub(crate) traces: TracesArgs,
}

fn nodes(text: &str) -> Result<u8, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("1 or 3: two nodes survive no loss".to_owned()),
    }
}
