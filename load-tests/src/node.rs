//! The hidden subcommand `node`: runs a node like `twind dev`, with optional planted bugs.

use std::io::{BufRead as _, Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tokio::sync::watch;
use twin_node::telemetry::{self, Telemetry, TelemetryOptions};
use twin_node::{Node, NodeOptions, Phase};

use crate::cli::NodeArgs;
use crate::planted_disk::{DiskCondition, PlantedDisk};

/// The command on standard input that stops a node gracefully, as an operator's signal would.
pub(crate) const STOP: &str = "stop";

/// The command on standard input that starts a planted leak. The rate in bytes per second follows it.
pub(crate) const LEAK: &str = "leak ";
/// Interval between the allocations of a planted leak.
const LEAK_INTERVAL: Duration = Duration::from_millis(20);

/// The commands on standard input that start and stop heavy logging.
pub(crate) const CHATTER: [&str; 2] = ["chatter", "quiet"];
/// Interval between log lines during heavy logging.
const CHATTER_INTERVAL: Duration = Duration::from_micros(500);

/// Runs a node until it is killed, reads [`STOP`] or reaches the end of its standard input. Exiting at end of input
/// keeps the node from outliving its parent process.
pub(crate) fn run(args: NodeArgs) -> anyhow::Result<()> {
    let (stop_sender, mut stop) = watch::channel(false);
    let disk = PlantedDisk::new(&args.data_dir);
    let commanded = disk.clone();
    std::thread::spawn(move || {
        let chatters = Arc::<AtomicBool>::default();
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if line == STOP {
                let _ = stop_sender.send(true);
            } else if line == CHATTER[0] {
                chatters.store(true, Ordering::Relaxed);
                let chatters = Arc::clone(&chatters);
                std::thread::spawn(move || {
                    while chatters.load(Ordering::Relaxed) {
                        tracing::warn!(
                            "a line of a log that is long, as a node in trouble writes them by the thousand"
                        );
                        std::thread::sleep(CHATTER_INTERVAL);
                    }
                });
            } else if line == CHATTER[1] {
                chatters.store(false, Ordering::Relaxed);
            } else if let Some(bytes_per_s) = line.strip_prefix(LEAK).and_then(|rate| rate.parse().ok()) {
                std::thread::spawn(move || leak(bytes_per_s));
            } else if let Some(is) = DiskCondition::from_word(&line) {
                commanded.becomes(is);
            }
        }
        std::process::exit(0);
    });

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("twinmesh").build()?;
    runtime.block_on(async {
        let _telemetry = log_to_stderr()?;

        let mut options = NodeOptions::local(args.data_dir);
        if let Ok(bytes) = std::env::var("TWIND_MEMORY") {
            options.set_memory(bytes.parse().context("TWIND_MEMORY")?);
        }
        options.disk = Some(Arc::new(disk));
        options.peer = args.member.options()?;
        options.advertise = args.member.advertise.map(|host| host.to_string());
        options.cluster.node_name = args.member.node_name;
        options.http = args.http;
        options.quic = args.quic;
        options.mqtt = args.mqtt;
        options.sink_hosts = args.sink_hosts;
        options.cluster.planted = args.plant.map(TryInto::try_into).transpose()?;

        let mut is_announced = false;
        let served = twin_node::serve(options, async |phase| {
            let Phase::Serving(node) = phase else { return std::future::pending().await };
            // Stop if the ready line cannot be written, since the parent is no longer reading.
            if std::mem::replace(&mut is_announced, true) || say_ready(node).is_ok() {
                // The sender lives as long as the process.
                drop(stop.wait_for(|stop| *stop).await);
            }
        });
        Ok(served.await?)
    })
}

fn say_ready(node: &Node) -> anyhow::Result<()> {
    let line = serde_json::json!({
        "event": "ready",
        "http": node.http_url(),
        "quic": node.quic_addr().to_string(),
        "mqtt": node.mqtt_addr().map(|addr| addr.to_string()),
    });
    let mut stdout = std::io::stdout().lock();
    writeln!(stdout, "{line}").and_then(|()| stdout.flush()).context("the ready line")
}

/// Leaks `bytes_per_s` bytes of memory per second: a planted bug that a soak test must detect.
fn leak(bytes_per_s: u64) {
    let begun = Instant::now();
    let mut leaked = 0;
    loop {
        let due = (bytes_per_s as f64 * begun.elapsed().as_secs_f64()) as usize;
        // Fill with ones, because untouched zero pages take no memory.
        std::mem::forget(vec![1_u8; due - leaked]);
        leaked = due;
        std::thread::sleep(LEAK_INTERVAL);
    }
}

/// Starts logging to standard error, filtered by `RUST_LOG`. The default level is `warn`.
pub(crate) fn log_to_stderr() -> anyhow::Result<Telemetry> {
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "warn".to_owned());
    Ok(telemetry::start(&TelemetryOptions { filter, ..TelemetryOptions::default() })?)
}

/// Exits the process when standard input closes, which happens when the parent process ends for any reason.
pub(crate) fn die_with_stdin() {
    std::thread::spawn(|| {
        let mut rest = Vec::new();
        // A read error counts as end of input.
        let _ = std::io::stdin().lock().read_to_end(&mut rest);
        std::process::exit(0);
    });
}
