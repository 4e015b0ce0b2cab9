//! A proxy in front of a node's gateway port, which can block UDP, and throttle or cut TCP.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use twin_wires::{PartitionKind, TestNetwork};

/// The source address of proxied TCP connections, so that the node treats them as coming from a different host than the
/// test.
const FROM: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2)), 0);

pub struct NodeProxy {
    pub addr: SocketAddr,
    node: SocketAddr,
    udp: TestNetwork,
    /// The current partition of TCP traffic, if any.
    tcp: watch::Sender<Option<PartitionKind>>,
    /// The cumulative byte count at which forwarding to the node over TCP stops.
    allowed: watch::Sender<u64>,
    carried: Arc<AtomicU64>,
}

impl NodeProxy {
    /// Starts a proxy to `node`, with UDP blocked.
    pub fn to(node: SocketAddr) -> Self {
        let udp = TestNetwork::new().unwrap();
        udp.cut(node, PartitionKind::BothWays);
        let (addr, listener) = loop {
            let addr = udp.to(node).unwrap();
            // Retries if the same port number is in use for TCP.
            if let Ok(listener) = listen(addr) {
                break (addr, listener);
            }
        };
        let ((allowed, may), (tcp, cut)) = (watch::channel(u64::MAX), watch::channel(None));
        let carried = Arc::<AtomicU64>::default();
        let counted = carried.clone();
        tokio::spawn(async move {
            while let Ok((gateway, _)) = listener.accept().await {
                tokio::spawn(carry(gateway, node, may.clone(), counted.clone(), cut.clone()));
            }
        });
        Self { addr, node, udp, tcp, allowed, carried }
    }

    pub fn let_udp_pass(&self) {
        self.udp.heal();
    }

    /// The number of UDP packets so far, in both directions.
    pub fn packets(&self) -> u64 {
        self.udp.packets()
    }

    /// Partitions the node from this proxy's clients, for both UDP and TCP.
    pub fn cut(&self, how: PartitionKind) {
        self.udp.cut(self.node, how);
        self.tcp.send_replace(Some(how));
    }

    pub fn heal(&self) {
        self.udp.heal();
        self.tcp.send_replace(None);
    }

    /// Forwards about `bytes` more bytes to the node over TCP, and then stops forwarding.
    pub fn allow(&self, bytes: u64) {
        self.allowed.send_replace(self.carried.load(Ordering::SeqCst).saturating_add(bytes));
    }
}

fn listen(addr: SocketAddr) -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    // Keeps the receive buffer small, so that the backlog queues in the gateway, whose queueing is under test, and not
    // in the proxy.
    socket.set_recv_buffer_size(8 * 1024)?;
    socket.bind(addr)?;
    socket.listen(16)
}

async fn carry(
    gateway: TcpStream,
    node: SocketAddr,
    mut may: watch::Receiver<u64>,
    carried: Arc<AtomicU64>,
    cut: watch::Receiver<Option<PartitionKind>>,
) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(FROM).unwrap();
    let Ok(node) = socket.connect(node).await else { return };
    let ((mut from_gateway, mut to_gateway), (mut from_node, mut to_node)) = (gateway.into_split(), node.into_split());
    let (mut cut_up, mut cut_down) = (cut.clone(), cut);
    let up = async {
        let mut bytes = [0; 1024];
        loop {
            let Ok(read @ 1..) = from_gateway.read(&mut bytes).await else { return };
            let so_far = carried.load(Ordering::SeqCst);
            if may.wait_for(|allowed| *allowed > so_far).await.is_err()
                || cut_up.wait_for(|cut| matches!(cut, None | Some(PartitionKind::Mute))).await.is_err()
                || to_node.write_all(&bytes[..read]).await.is_err()
            {
                return;
            }
            carried.fetch_add(read as u64, Ordering::SeqCst);
        }
    };
    let down = async {
        let mut bytes = [0; 1024];
        while let Ok(read @ 1..) = from_node.read(&mut bytes).await {
            if cut_down.wait_for(|cut| matches!(cut, None | Some(PartitionKind::Deaf))).await.is_err()
                || to_gateway.write_all(&bytes[..read]).await.is_err()
            {
                return;
            }
        }
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
}
