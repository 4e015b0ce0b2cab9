//! A store's simulated link to several servers. UDP and TCP traffic share one queue in each direction.
//!
//! UDP packets are relayed, and dropped when the queue is full. TCP connections terminate at the relay, which reads
//! from them only while the queue has room. That models a sender that keeps the buffer nearly full, without slow start
//! or retransmissions.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::crossing::{LinkDirection, LinkLimits, LinkRelay};

/// Payload of a TCP segment in a packet of 1,500 bytes.
const SEGMENT_BYTES: usize = 1448;
/// Size of the IP and TCP headers, with the timestamp option.
const TCP_HEADER_BYTES: u64 = 52;
/// Fraction of the buffer that TCP fills. CUBIC oscillates between 70 and 100 %.
const TCP_QUEUE_SHARE: f64 = 0.85;

/// A rate-limited link, which carries traffic until this value is dropped.
pub(crate) struct ShapedLine {
    runtime: Handle,
    up: SharedQueue,
    down: SharedQueue,
    stop: CancellationToken,
    _guard: DropGuard,
}

/// The queue for one direction of the link, shared by UDP and TCP traffic.
#[derive(Clone)]
struct SharedQueue {
    limits: LinkLimits,
    link: LinkDirection,
    /// A fair lock, so that TCP connections take turns.
    turn: Arc<Mutex<()>>,
    tcp_payload_bytes: Arc<AtomicU64>,
}

impl ShapedLine {
    pub(crate) fn open(runtime: &Handle, limits: LinkLimits) -> Self {
        let _runtime = runtime.enter();
        let stop = CancellationToken::new();
        let [up, down] = [(); 2].map(|()| SharedQueue {
            limits,
            link: LinkDirection::open(Some(limits), Arc::default(), stop.clone()),
            turn: Arc::default(),
            tcp_payload_bytes: Arc::default(),
        });
        Self { runtime: runtime.clone(), up, down, stop: stop.clone(), _guard: stop.drop_guard() }
    }

    /// Relays UDP from `front` to a node. Returns the bound address of `front`, including its assigned port.
    pub(crate) fn relay_udp(&self, front: SocketAddr, node: SocketAddr) -> io::Result<SocketAddr> {
        let outside = Arc::new(self.runtime.block_on(UdpSocket::bind(front))?);
        let bound = outside.local_addr()?;
        let there = self.up.link.clone();
        let back = self.down.link.clone();
        let relay = LinkRelay { node, outside, there, back, stop: self.stop.clone() };
        self.runtime.spawn(self.stop.clone().run_until_cancelled_owned(relay.carry()));
        Ok(bound)
    }

    /// Relays TCP to a server. Returns the address that clients connect to.
    pub(crate) fn relay_tcp(&self, server: SocketAddr) -> io::Result<SocketAddr> {
        let listener = self.runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))?;
        let bound = listener.local_addr()?;
        let up = self.up.clone();
        let down = self.down.clone();
        let stop = self.stop.clone();
        self.runtime.spawn(self.stop.clone().run_until_cancelled_owned(async move {
            while let Ok((client, _)) = listener.accept().await {
                let connection = relay_connection(client, server, up.clone(), down.clone());
                tokio::spawn(stop.clone().run_until_cancelled_owned(connection));
            }
        }));
        Ok(bound)
    }

    /// Returns the bytes sent towards the store so far, including IP and transport headers.
    pub(crate) fn down_bytes(&self) -> u64 {
        self.down.link.counts.bytes.load(Ordering::Relaxed)
    }

    /// Returns the payload bytes that TCP servers have sent towards the store so far.
    pub(crate) fn tcp_payload_bytes(&self) -> u64 {
        self.down.tcp_payload_bytes.load(Ordering::Relaxed)
    }
}

async fn relay_connection(client: TcpStream, server: SocketAddr, up: SharedQueue, down: SharedQueue) -> io::Result<()> {
    // Simulate the round trip of the TCP handshake.
    sleep(up.limits.delay + down.limits.delay).await;
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::try_join!(up.carry(from_client, to_server), down.carry(from_server, to_client)).map(drop)
}

impl SharedQueue {
    /// Relays one direction of a connection until EOF. Dropping `to` forwards the EOF.
    async fn carry(&self, from: OwnedReadHalf, to: OwnedWriteHalf) -> io::Result<()> {
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::try_join!(self.send_segments(from, sender), deliver_segments(receiver, to)).map(drop)
    }

    async fn send_segments(
        &self,
        mut from: OwnedReadHalf,
        sender: mpsc::UnboundedSender<(Instant, Vec<u8>)>,
    ) -> io::Result<()> {
        loop {
            let mut segment = vec![0; SEGMENT_BYTES];
            let length = from.read(&mut segment).await?;
            if length == 0 {
                return Ok(());
            }
            segment.truncate(length);
            let due = self.enqueue(length as u64).await;
            sender.send((due, segment)).map_err(io::Error::other)?;
        }
    }

    /// Waits for room in the queue, and returns the segment's arrival time.
    async fn enqueue(&self, payload_bytes: u64) -> Instant {
        let _turn = self.turn.lock().await;
        let bytes = payload_bytes + TCP_HEADER_BYTES;
        let queue = self.limits.queue.mul_f64(TCP_QUEUE_SHARE);
        loop {
            let retry_at = {
                let mut free_at = self.link.free_at.lock();
                let now = Instant::now();
                let limits = LinkLimits { queue, ..self.limits };
                if let Some((sent, due)) = limits.carry(*free_at, now, bytes) {
                    *free_at = sent;
                    self.link.counts.bytes.fetch_add(bytes, Ordering::Relaxed);
                    self.tcp_payload_bytes.fetch_add(payload_bytes, Ordering::Relaxed);
                    return due;
                }
                now + free_at.duration_since(now).saturating_sub(queue)
            };
            sleep_until(retry_at).await;
        }
    }
}

async fn deliver_segments(
    mut segments: mpsc::UnboundedReceiver<(Instant, Vec<u8>)>,
    mut to: OwnedWriteHalf,
) -> io::Result<()> {
    while let Some((due, segment)) = segments.recv().await {
        sleep_until(due).await;
        to.write_all(&segment).await?;
    }
    Ok(())
}
