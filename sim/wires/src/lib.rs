//! Simulated network links between local processes, for tests and the demo. A wire relays UDP packets, and can delay or
//! drop them.
//!
//! Each endpoint is identified by its socket address, so one call partitions a node from all others, in one direction
//! or both.
#![allow(clippy::disallowed_methods, reason = "packets are late by the machine's clock")]

pub mod mailbox;
pub mod receiver;

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// Longest UDP packet.
const PACKET_BYTES_MAX: usize = 65_536;
/// Idle timeout of a flow, after which the relay may close the socket that it opened for the sender, as a NAT would.
/// Flows would otherwise accumulate, because gateways use a new port for each connection.
const FLOW_IDLE_MAX: Duration = Duration::from_secs(60);

/// The directions in which a node is partitioned from the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionKind {
    /// Packets to and from the node are dropped.
    BothWays,
    /// Packets to the node are dropped.
    Deaf,
    /// Packets from the node are dropped.
    Mute,
}

/// The delay and loss applied to packets that no partition blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkImpairment {
    /// The delay added to each packet.
    pub delay: Duration,
    /// Drops every nth packet; `None` means no loss.
    pub lost_every: Option<u64>,
}

/// The network conditions that the test has set.
#[derive(Debug, Default)]
struct NetworkState {
    cut: HashMap<SocketAddr, PartitionKind>,
    /// The (sender, receiver) pairs whose packets are all dropped.
    cut_links: HashSet<(SocketAddr, SocketAddr)>,
    weather: NetworkImpairment,
    /// The sockets in a simulated second location. If this set is not empty, only packets between the two locations are
    /// delayed.
    apart: HashSet<SocketAddr>,
    packets: u64,
}

impl NetworkState {
    fn passes(&self, from: SocketAddr, to: SocketAddr) -> bool {
        let hears = !matches!(self.cut.get(&to), Some(PartitionKind::BothWays | PartitionKind::Deaf));
        let is_heard = !matches!(self.cut.get(&from), Some(PartitionKind::BothWays | PartitionKind::Mute));
        hears && is_heard && !self.cut_links.contains(&(from, to))
    }

    /// Returns the next packet's delay, or `None` if the packet is dropped.
    fn next(&mut self, from: SocketAddr, to: SocketAddr) -> Option<Duration> {
        self.packets += 1;
        let is_lost = self.weather.lost_every.is_some_and(|every| self.packets.is_multiple_of(every));
        let is_near = !self.apart.is_empty() && self.apart.contains(&from) == self.apart.contains(&to);
        (!is_lost && self.passes(from, to)).then_some(if is_near { Duration::ZERO } else { self.weather.delay })
    }
}

/// All wires of a test. Clones share the wires, which stop when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct TestNetwork {
    state: Arc<Mutex<NetworkState>>,
    runtime: Arc<BackgroundRuntime>,
}

/// A runtime that can safely be dropped inside another runtime.
#[derive(Debug)]
struct BackgroundRuntime(Option<Runtime>);

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl TestNetwork {
    /// Creates a network without wires, and starts its relay thread.
    pub fn new() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Self { state: Arc::default(), runtime: Arc::new(BackgroundRuntime(Some(runtime))) })
    }

    /// Creates a wire to the node whose socket is bound to `node`. Returns the address at which other nodes reach it.
    pub fn to(&self, node: SocketAddr) -> io::Result<SocketAddr> {
        self.between((Ipv4Addr::LOCALHOST, 0).into(), node)
    }

    /// Creates a wire that listens on `front` and relays to the socket at `node`. Returns `front` with the port that
    /// was bound.
    pub fn between(&self, front: SocketAddr, node: SocketAddr) -> io::Result<SocketAddr> {
        let Some(runtime) = &self.runtime.0 else { return Err(io::ErrorKind::NotConnected.into()) };
        let socket = std::net::UdpSocket::bind(front)?;
        socket.set_nonblocking(true)?;
        let addr = socket.local_addr()?;
        let _runtime = runtime.enter();
        let wire = NodeRelay { others: Arc::new(UdpSocket::from_std(socket)?), node, state: Arc::clone(&self.state) };
        runtime.spawn(wire.carry());
        Ok(addr)
    }

    /// Partitions a node from all other nodes. `node` is the address of the node's own socket, not of its wire.
    pub fn cut(&self, node: SocketAddr, how: PartitionKind) {
        self.state.lock().cut.insert(node, how);
    }

    /// Drops all packets between two nodes, in both directions. `a` and `b` are the addresses of the nodes' own
    /// sockets, not of their wires.
    pub fn cut_link(&self, a: SocketAddr, b: SocketAddr) {
        self.state.lock().cut_links.extend([(a, b), (b, a)]);
    }

    /// Moves a socket to a second location. From then on, only packets between the two locations are delayed.
    pub fn set_apart(&self, socket: SocketAddr) {
        self.state.lock().apart.insert(socket);
    }

    /// Removes all partitions.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.cut.clear();
        state.cut_links.clear();
    }

    /// Number of packets that the wires have received so far, in both directions, including dropped packets.
    pub fn packets(&self) -> u64 {
        self.state.lock().packets
    }

    /// Sets the delay and packet loss of all wires.
    pub fn set_weather(&self, weather: NetworkImpairment) {
        self.state.lock().weather = weather;
    }
}

/// The wire to one node.
#[derive(Clone)]
struct NodeRelay {
    /// The socket on which the relay receives packets for this node.
    others: Arc<UdpSocket>,
    node: SocketAddr,
    state: Arc<Mutex<NetworkState>>,
}

/// The packets between one sender and the node.
struct Flow {
    socket: Arc<UdpSocket>,
    used_at: Instant,
    /// Dropping this stops the task that relays the node's replies.
    _replies: JoinSet<()>,
}

impl NodeRelay {
    async fn carry(self) {
        // One socket per sender, so that the node can tell the senders apart.
        let mut flows: HashMap<SocketAddr, Flow> = HashMap::new();
        let mut packet = vec![0; PACKET_BYTES_MAX];
        loop {
            // Ignore receive errors: the OS may report here that an earlier packet's destination was unreachable.
            let Ok((length, other)) = self.others.recv_from(&mut packet).await else { continue };
            if !flows.contains_key(&other) {
                flows.retain(|_, flow| flow.used_at.elapsed() < FLOW_IDLE_MAX);
                let Ok(flow) = self.open_flow(other).await else { continue };
                flows.insert(other, flow);
            }
            let Some(Flow { socket, used_at, .. }) = flows.get_mut(&other) else { continue };
            *used_at = Instant::now();

            let Some(delay) = self.state.lock().next(other, self.node) else { continue };
            // Send errors are ignored, because the sender retransmits lost packets.
            if delay.is_zero() {
                let _ = socket.send(&packet[..length]).await;
            } else {
                let socket = Arc::clone(socket);
                let packet = packet[..length].to_vec();
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    let _ = socket.send(&packet).await;
                });
            }
        }
    }

    async fn open_flow(&self, other: SocketAddr) -> io::Result<Flow> {
        let socket = Arc::new(UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?);
        socket.connect(self.node).await?;
        let mut replies = JoinSet::new();
        replies.spawn(self.clone().carry_back(Arc::clone(&socket), other));
        Ok(Flow { socket, used_at: Instant::now(), _replies: replies })
    }

    async fn carry_back(self, socket: Arc<UdpSocket>, other: SocketAddr) {
        loop {
            // Allocate the buffer only once a packet has arrived, since most flows are idle.
            let _ = socket.readable().await;
            let mut packet = Vec::with_capacity(PACKET_BYTES_MAX);
            let Ok(length) = socket.try_recv_buf(&mut packet) else { continue };
            let Some(delay) = self.state.lock().next(self.node, other) else { continue };
            if delay.is_zero() {
                let _ = self.others.send_to(&packet[..length], other).await;
            } else {
                let others = Arc::clone(&self.others);
                let packet = packet[..length].to_vec();
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    let _ = others.send_to(&packet, other).await;
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    }

    #[test]
    fn a_cut_loses_packets_in_its_direction_only() {
        let [node, other] = [addr(1), addr(2)];
        let passing = |how| {
            let state = NetworkState { cut: HashMap::from([(node, how)]), ..NetworkState::default() };
            (state.passes(other, node), state.passes(node, other))
        };
        assert_eq!(
            [PartitionKind::BothWays, PartitionKind::Deaf, PartitionKind::Mute].map(passing),
            [(false, false), (false, true), (true, false)]
        );
        assert!(NetworkState::default().passes(node, other));
    }

    #[test]
    fn bad_weather_loses_every_so_many_packets_and_delays_the_others() {
        let delay = Duration::from_millis(20);
        let mut state =
            NetworkState { weather: NetworkImpairment { delay, lost_every: Some(3) }, ..NetworkState::default() };
        let arrived: Vec<_> = (0..6).map(|_| state.next(addr(1), addr(2))).collect();
        assert_eq!(arrived, [Some(delay), Some(delay), None, Some(delay), Some(delay), None]);
    }

    #[test]
    fn packets_go_to_the_node_and_back_until_it_is_cut_off() {
        let wires = TestNetwork::new().unwrap();
        let [node, other] = [(); 2].map(|()| std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap());
        let wire = wires.to(node.local_addr().unwrap()).unwrap();
        let mut packet = [0; 8];
        other.send_to(b"ask", wire).unwrap();
        let (length, from) = node.recv_from(&mut packet).unwrap();
        assert_eq!(&packet[..length], b"ask");
        node.send_to(b"answer", from).unwrap();
        assert_eq!(other.recv_from(&mut packet).unwrap(), (6, wire));

        wires.cut(node.local_addr().unwrap(), PartitionKind::Deaf);
        other.send_to(b"lost", wire).unwrap();
        node.send_to(b"heard", from).unwrap();
        other.recv_from(&mut packet).unwrap();
        // Before healing the partition, wait until the wire has counted all four packets, and so has dropped `lost`.
        while wires.state.lock().packets < 4 {
            std::thread::yield_now();
        }
        wires.heal();
        other.send_to(b"again", wire).unwrap();
        let (length, _) = node.recv_from(&mut packet).unwrap();
        assert_eq!(&packet[..length], b"again");
    }
}
