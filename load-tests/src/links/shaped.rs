//! A store's simulated link to several nodes. UDP packets share one queue in each direction, and are dropped when it is
//! full.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::net::UdpSocket;
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::crossing::{LinkDirection, LinkLimits, LinkRelay};

/// A rate-limited link, which carries traffic until this value is dropped.
pub(crate) struct ShapedLine {
    runtime: Handle,
    up: LinkDirection,
    down: LinkDirection,
    stop: CancellationToken,
    _guard: DropGuard,
}

impl ShapedLine {
    pub(crate) fn open(runtime: &Handle, limits: LinkLimits) -> Self {
        let _runtime = runtime.enter();
        let stop = CancellationToken::new();
        let [up, down] = [(); 2].map(|()| LinkDirection::open(limits, stop.clone()));
        Self { runtime: runtime.clone(), up, down, stop: stop.clone(), _guard: stop.drop_guard() }
    }

    /// Relays UDP from `front` to a node. Returns the bound address of `front`, including its assigned port.
    pub(crate) fn relay_udp(&self, front: SocketAddr, node: SocketAddr) -> io::Result<SocketAddr> {
        let outside = Arc::new(self.runtime.block_on(UdpSocket::bind(front))?);
        let bound = outside.local_addr()?;
        let there = self.up.clone();
        let back = self.down.clone();
        let relay = LinkRelay { node, outside, there, back, stop: self.stop.clone() };
        self.runtime.spawn(self.stop.clone().run_until_cancelled_owned(relay.carry()));
        Ok(bound)
    }

    /// Returns the bytes sent towards the store so far, including IP and transport headers.
    pub(crate) fn down_bytes(&self) -> u64 {
        self.down.bytes.load(Ordering::Relaxed)
    }
}
