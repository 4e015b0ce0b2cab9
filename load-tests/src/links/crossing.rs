//! The simulated link between a store and its node. It counts its traffic, limits the bandwidth, and has an Ethernet
//! MTU.

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// Longest UDP payload of a packet of 1,500 bytes.
const PAYLOAD_BYTES_MAX: usize = 1472;
/// Size of the IP and UDP headers.
const HEAD_BYTES: u64 = 28;

/// The limits of a slow link, the same in both directions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkLimits {
    pub(crate) bytes_per_s: f64,
    /// One-way delay of a packet, without queueing.
    pub(crate) delay: Duration,
    /// Maximum queueing delay. A packet that would wait longer is dropped.
    pub(crate) queue: Duration,
}

impl LinkLimits {
    /// Returns the times at which a packet enqueued at `now` is fully sent and at which it arrives, or `None` if the
    /// packet is dropped because the queue is full.
    fn carry(self, free_at: Instant, now: Instant, bytes: u64) -> Option<(Instant, Instant)> {
        let begins = free_at.max(now);
        let sent = begins + Duration::from_secs_f64(bytes as f64 / self.bytes_per_s);
        (begins - now <= self.queue).then_some((sent, sent + self.delay))
    }
}

/// A packet in flight.
struct DelayedPacket {
    due: Instant,
    packet: Vec<u8>,
    by: Arc<UdpSocket>,
    to: SocketAddr,
}

/// One direction of the simulated link.
#[derive(Clone)]
pub(super) struct LinkDirection {
    limits: LinkLimits,
    /// The time at which the link will have sent all queued packets.
    free_at: Arc<Mutex<Instant>>,
    parcels: mpsc::UnboundedSender<DelayedPacket>,
    /// The bytes sent so far, including headers.
    pub(super) bytes: Arc<AtomicU64>,
}

impl LinkDirection {
    pub(super) fn open(limits: LinkLimits, stop: CancellationToken) -> Self {
        let (parcels, mut under_way) = mpsc::unbounded_channel::<DelayedPacket>();
        // A single task sends the packets, so that they keep their order.
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            while let Some(DelayedPacket { due, packet, by, to }) = under_way.recv().await {
                sleep_until(due).await;
                // A failed send acts as packet loss, which the endpoints handle by retransmitting.
                let _ = by.send_to(&packet, to).await;
            }
        }));
        Self { limits, free_at: Arc::new(Mutex::new(Instant::now())), parcels, bytes: Arc::default() }
    }

    fn send(&self, packet: &[u8], by: &Arc<UdpSocket>, to: SocketAddr) {
        if packet.len() > PAYLOAD_BYTES_MAX {
            return;
        }
        let bytes = packet.len() as u64 + HEAD_BYTES;
        let due = {
            let mut free_at = self.free_at.lock();
            let Some((sent, due)) = self.limits.carry(*free_at, Instant::now(), bytes) else { return };
            *free_at = sent;
            due
        };
        // This send cannot fail while the link is open, since the channel's receiver lives as long as the link.
        let _ = self.parcels.send(DelayedPacket { due, packet: packet.to_vec(), by: by.clone(), to });
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

pub(super) struct LinkRelay {
    pub(super) node: SocketAddr,
    pub(super) outside: Arc<UdpSocket>,
    pub(super) there: LinkDirection,
    pub(super) back: LinkDirection,
    pub(super) stop: CancellationToken,
}

impl LinkRelay {
    pub(super) async fn carry(self) {
        // One socket for each gateway, so that the node can tell them apart.
        let mut sockets: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
        let mut packet = vec![0; usize::from(u16::MAX)];
        loop {
            let Ok((length, gateway)) = self.outside.recv_from(&mut packet).await else { continue };
            let socket = if let Some(socket) = sockets.get(&gateway) {
                socket.clone()
            } else {
                let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.map(Arc::new) else { continue };
                let carrying = carry_back(socket.clone(), self.outside.clone(), gateway, self.back.clone());
                tokio::spawn(self.stop.clone().run_until_cancelled_owned(carrying));
                sockets.insert(gateway, socket.clone());
                socket
            };
            self.there.send(&packet[..length], &socket, self.node);
        }
    }
}

async fn carry_back(socket: Arc<UdpSocket>, outside: Arc<UdpSocket>, gateway: SocketAddr, back: LinkDirection) {
    let mut packet = vec![0; usize::from(u16::MAX)];
    loop {
        let Ok((length, _)) = socket.recv_from(&mut packet).await else { continue };
        back.send(&packet[..length], &outside, gateway);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thin_line_delays_packets_and_loses_those_that_would_wait_too_long() {
        let [second, ms] = [Duration::from_secs(1), Duration::from_millis(1)];
        let thin = LinkLimits { bytes_per_s: 1000.0, delay: 20 * ms, queue: 100 * ms };
        let now = Instant::now();
        assert_eq!(thin.carry(now, now + second, 500), Some((now + 1500 * ms, now + 1520 * ms)));
        assert_eq!(thin.carry(now + 100 * ms, now, 500), Some((now + 600 * ms, now + 620 * ms)));
        assert_eq!(thin.carry(now + 101 * ms, now, 500), None);
    }
}
