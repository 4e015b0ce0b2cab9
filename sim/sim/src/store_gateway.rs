//! Runs one gateway of a store as a process. The process prints its status each second, and exits when its standard
//! input closes.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use twin_core::clock::SystemClock;
use twin_gateway::Credentials;
use twin_gateway::limits::OUTBOX_BYTES_MAX_DEFAULT;
use twin_sim::store::{Store, StoreOptions};

use crate::cli::StoreGatewayArgs;

/// Interval at which the process prints its status.
pub(crate) const SAID_EVERY: Duration = Duration::from_secs(1);

/// The status that a gateway process prints.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct GatewayStatusLine {
    pub(crate) connected: bool,
    /// The gateway that relays this gateway's connection, if any.
    pub(crate) through: Option<String>,
    pub(crate) attached: u64,
    /// A device that is not attached although the gateway is connected.
    pub(crate) unattached: Option<String>,
    pub(crate) acked: u64,
    pub(crate) waiting: u64,
}

/// Runs the gateway until standard input closes.
pub(crate) fn run(args: &StoreGatewayArgs) -> anyhow::Result<()> {
    let stop = CancellationToken::new();
    let ending = stop.clone();
    std::thread::spawn(move || {
        // The parent sends nothing. Standard input closes when the parent stops this process or exits.
        drop(std::io::stdin().read_to_end(&mut Vec::new()));
        ending.cancel();
    });
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(live(args, stop))
}

async fn live(args: &StoreGatewayArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let floor = &args.floor;
    let mut store = Store::start(StoreOptions {
        node: args.cluster.clone(),
        gateways: vec![Credentials::load(&args.credentials)?],
        place: args.place..args.place + 1,
        of: args.of,
        devices: floor.devices as usize,
        fridges: 1,
        id_prefix: floor.id_prefix.clone().unwrap_or_default(),
        reports_per_s: f64::from(floor.rate.unwrap_or(floor.devices)),
        state_dir: args.credentials.parent().unwrap_or(Path::new("")).to_owned(),
        outbox_bytes_max: OUTBOX_BYTES_MAX_DEFAULT,
        on_lan: floor.lan,
        seed: args.place as u64,
        clock: Arc::new(SystemClock::new()),
    })?;

    let mut ticks = tokio::time::interval(SAID_EVERY);
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            _ = ticks.tick() => {}
        }
        say(&store)?;
    }

    store.shutdown().await;
    say(&store)
}

fn say(store: &Store) -> anyhow::Result<()> {
    let view = store.view();
    let said = GatewayStatusLine {
        connected: view.connected > 0,
        through: store.through(),
        attached: view.attached,
        unattached: if view.connected > 0 && view.attached < view.devices { store.first_unattached() } else { None },
        acked: view.acked,
        waiting: view.backlog_messages,
    };
    let mut out = std::io::stdout().lock();
    writeln!(out, "{}", serde_json::to_string(&said)?)?;
    Ok(out.flush()?)
}
