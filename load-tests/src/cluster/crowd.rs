//! Thousands of gateways that come back at once when they have lost their node.
//!
//! They have sessions and nothing else ([`crate::raw_session`]), so that the nodes get the machine. Each asks the nodes as the SDK does: one a moment
//! after the other, and those that give no session again and again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use futures_util::future::select_all;
use parking_lot::Mutex;
use quinn::Endpoint;
use rand::RngExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use twin_gateway::Credentials;
use twin_gateway::limits::{CONNECT_TIMEOUT, NEXT_NODE_AFTER, STANDBY_PAUSE_MAX, STANDBY_PAUSE_MIN};
use twin_transports::codec::encode_datagram;
use twin_transports::endpoint::client_endpoint;
use twin_transports::frames::session::Heartbeat;
use twin_transports::limits::HEARTBEAT_INTERVAL;

use crate::bench::BenchmarkContext;
use crate::cluster::{AGREE_TIMEOUT, ClusterNodes};
use crate::raw_session::{GatewayBootIdentity, RawGatewaySession};
use crate::thin::{PER_ENDPOINT, register};

/// Gateways of a store.
const PER_SITE: u32 = 10;
/// Interval between checks of whether all gateways are back.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// A session of a gateway.
#[derive(Clone, Copy, Debug)]
struct OpenedSession {
    at: SocketAddr,
    when: Instant,
    /// Number of times that the gateway had been sent back before.
    times: u32,
}

/// The gateways; gone when dropped.
pub(super) struct ReconnectingGateways {
    times: watch::Sender<u32>,
    sessions: Arc<Mutex<Vec<Option<OpenedSession>>>>,
    _gateways: JoinSet<()>,
}

impl ReconnectingGateways {
    /// Registers so many gateways, and waits until all are connected.
    pub(super) fn open(bench: &mut BenchmarkContext, members: &ClusterNodes, gateways: u32) -> anyhow::Result<Self> {
        bench.doing(format!("connecting {gateways} gateways"));
        let dir = bench.directory("crowd")?;
        let credentials = register(&members.rests()[0], &dir, gateways, PER_SITE)?;
        let nodes: Arc<[SocketAddr]> = members.quic_addrs().into();
        let (times, sessions) = (watch::Sender::new(0), Arc::new(Mutex::new(vec![None; credentials.len()])));
        let _runtime = bench.runtime.enter();
        let mut running = JoinSet::new();
        let mut endpoint = None;
        for (at, credentials) in credentials.into_iter().enumerate() {
            if at % PER_ENDPOINT == 0 {
                endpoint = Some(client_endpoint(nodes[0])?);
            }
            let Some(endpoint) = endpoint.clone() else { continue };
            let gateway = ThinGateway {
                endpoint,
                credentials,
                run: GatewayBootIdentity::random(),
                nodes: Arc::clone(&nodes),
                at,
            };
            running.spawn(gateway.run(times.subscribe(), Arc::clone(&sessions)));
        }
        let crowd = Self { times, sessions, _gateways: running };
        crowd.all_back(None)?;
        Ok(crowd)
    }

    /// All of them lose their sessions now.
    pub(super) fn come_back(&self) {
        self.times.send_modify(|times| *times += 1);
    }

    /// Waits until each has had a session again since then, with another node than this one; when the last was opened.
    pub(super) fn all_back(&self, lost: Option<SocketAddr>) -> anyhow::Result<Instant> {
        let (times, deadline) = (*self.times.borrow(), Instant::now() + AGREE_TIMEOUT);
        loop {
            let is_back = |opened: &&OpenedSession| opened.times == times && Some(opened.at) != lost;
            let (back, all) = {
                let sessions = self.sessions.lock();
                (
                    sessions.iter().flatten().filter(is_back).map(|opened| opened.when).collect::<Vec<_>>(),
                    sessions.len(),
                )
            };
            if back.len() == all
                && let Some(last) = back.iter().max()
            {
                return Ok(*last);
            }
            if Instant::now() > deadline {
                bail!("{} of {all} gateways have a session after {AGREE_TIMEOUT:?}", back.len());
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
    }
}

struct ThinGateway {
    endpoint: Endpoint,
    credentials: Credentials,
    run: GatewayBootIdentity,
    nodes: Arc<[SocketAddr]>,
    at: usize,
}

impl ThinGateway {
    /// Has a session, or looks for one, until it is dropped.
    async fn run(self, mut sent_back: watch::Receiver<u32>, sessions: Arc<Mutex<Vec<Option<OpenedSession>>>>) {
        loop {
            let times = *sent_back.borrow_and_update();
            let (at, session) = self.search().await;
            if sent_back.has_changed().unwrap_or(false) {
                // It may be with the node that has just gone.
                continue;
            }
            sessions.lock()[self.at] = Some(OpenedSession { at, when: Instant::now(), times });
            tokio::select! {
                _ = sent_back.changed() => {}
                () = keep(&session) => {}
            }
        }
    }

    async fn search(&self) -> (SocketAddr, RawGatewaySession) {
        let asked = self.nodes.iter().zip(0_u32..).map(|(node, before)| {
            Box::pin(async move {
                sleep(NEXT_NODE_AFTER * before).await;
                loop {
                    let agent = format!("crowd/{}", self.at);
                    let opening = RawGatewaySession::open(&self.endpoint, *node, &self.credentials, self.run, agent);
                    if let Ok(Ok(session)) = timeout(CONNECT_TIMEOUT, opening).await {
                        return (*node, session);
                    }
                    let pause = rand::rng().random_range(STANDBY_PAUSE_MIN..=STANDBY_PAUSE_MAX);
                    sleep(pause).await;
                }
            })
        });
        select_all(asked).await.0
    }
}

/// Says heartbeats until the session ends.
async fn keep(session: &RawGatewaySession) {
    for number in 1.. {
        let heartbeat = Heartbeat { number, ..Heartbeat::default() };
        if timeout(HEARTBEAT_INTERVAL, session.connection.closed()).await.is_ok()
            || session.connection.send_datagram(encode_datagram(&heartbeat)).is_err()
        {
            return;
        }
    }
}
