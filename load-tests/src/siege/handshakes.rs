//! The siege of QUIC connections that never open a session.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use twin_transports::endpoint::quic_client_config;
use twin_transports::limits::SOURCE_UNAUTHENTICATED;
use twin_transports::tls::SERVER_NAME;

use super::clients::{LegitimateClients, report_once};
use super::node::BesiegedNode;
use super::usage::SiegeResourceMonitor;
use super::{HOSTILE, PATIENCE, SiegeSize};
use crate::bench::BenchmarkContext;
use crate::output::{FigureTarget, MeasuredFigure};

/// Maximum number of unauthenticated connections that a host without sessions may hold.
const PLACES_OF_A_HOST: usize = SOURCE_UNAUTHENTICATED;
/// Allowance for other connections: the legitimate gateway's, that of the gateway that connects mid-siege, and
/// connections that are being refused.
const CONNECTIONS_OF_OTHERS: usize = 8;
/// Maximum number of concurrent handshakes, not counting established connections. Additional handshakes would mostly
/// retransmit packets that the node's full socket buffer dropped.
const AT_A_TIME: usize = 128;
/// Interval at which the node is polled. Polling adds to its load.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Makes `count` connection attempts, [`AT_A_TIME`] at once, and counts the completed attempts in `tried`.
async fn connect_all(
    node: std::net::SocketAddr,
    ca_pem: String,
    count: usize,
    tried: Arc<AtomicUsize>,
) -> anyhow::Result<()> {
    let config = quic_client_config(&ca_pem)?;
    let endpoint = quinn::Endpoint::client((HOSTILE, 0).into())?;
    let turns = Arc::new(tokio::sync::Semaphore::new(AT_A_TIME));

    for number in 0..count {
        let turn = Arc::clone(&turns).acquire_owned().await?;
        let connecting = endpoint.connect_with(config.clone(), node, SERVER_NAME)?;
        let tried = Arc::clone(&tried);
        tokio::spawn(async move {
            let outcome = connecting.await;
            drop(turn);
            tried.fetch_add(1, Ordering::Relaxed);
            // An established connection stays idle, except that every fourth closes immediately.
            if let Ok(connection) = outcome
                && number % 4 > 0
            {
                connection.closed().await;
            }
        });
    }
    // The idle connections end when the runtime is dropped.
    std::future::pending().await
}

/// Runs the siege with one handshake attempt per attacker.
pub(super) fn besiege(bench: &mut BenchmarkContext, scale: SiegeSize) -> anyhow::Result<()> {
    const SIEGE: &str = "handshakes";
    let node = BesiegedNode::start(bench)?;
    let clients = LegitimateClients::begin(&node)?;
    let mut watched = SiegeResourceMonitor::begin(&node)?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let tried = Arc::new(AtomicUsize::default());
    let attack = runtime.spawn(connect_all(node.quic, node.ca_pem.clone(), scale.attackers, Arc::clone(&tried)));
    // Do not wait for the last percent of the attempts, which may be stalled by packet loss.
    let enough = scale.attackers - scale.attackers / 100;

    let before = clients.answered();
    let begun = Instant::now();
    let mut most_open = 0.0_f64;
    let mut newcomer = None;
    while begun.elapsed() < scale.lasting || tried.load(Ordering::Relaxed) < enough || !clients.went_on_since(before)? {
        ensure!(!attack.is_finished(), "the attackers gave up");
        let there = tried.load(Ordering::Relaxed);
        // In a debug build, a handshake takes several milliseconds on each side.
        let patience = PATIENCE + Duration::from_millis(50) * scale.attackers as u32;
        ensure!(begun.elapsed() < scale.lasting + patience, "only {there} of {} had their try", scale.attackers);
        watched.sample()?;
        most_open = most_open.max(node.metric("twinmesh_quic_connections_open")?);
        if newcomer.is_none() && there > enough / 2 {
            newcomer = Some(report_once(&node, "newcomer")?);
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    let seen = watched.end()?;
    let newcomer = match newcomer {
        Some(took) => took,
        None => report_once(&node, "newcomer")?,
    };

    tell_refused(bench, SIEGE, &node, newcomer)?;
    let most = (PLACES_OF_A_HOST + CONNECTIONS_OF_OTHERS) as f64;
    let open = MeasuredFigure::once(SIEGE, "connections at a time", "", most_open).target(FigureTarget::AtMost(most));
    bench.figures.push(open);
    clients.end(bench, SIEGE, false)?;
    drop(runtime);
    seen.tell(bench, SIEGE)
}

/// Adds figures on how the node treated unauthenticated connections, and on how long a gateway that connected during
/// the siege waited for its first ack.
pub(super) fn tell_refused(
    bench: &mut BenchmarkContext,
    siege: &'static str,
    node: &BesiegedNode,
    newcomer: Duration,
) -> anyhow::Result<()> {
    let retried = node.metric("twinmesh_quic_retries_total")?;
    bench.figures.push(
        MeasuredFigure::once(siege, "strangers that had to show their address", "", retried)
            .target(FigureTarget::AtLeast(1.0)),
    );
    let refused = node.metric("twinmesh_sessions_refused_total")?;
    bench.figures.push(MeasuredFigure::once(siege, "strangers that were refused", "", refused));
    let newcomer = MeasuredFigure::once(siege, "first ack of a new gateway", "s", newcomer.as_secs_f64());
    bench.figures.push(newcomer.target(FigureTarget::AtMost(20.0)));
    Ok(())
}
