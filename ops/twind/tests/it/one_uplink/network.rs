//! A simulated LAN between a store's gateways. Each gateway is behind a TCP relay that can block or delay traffic.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::limits::LAN_FRAME_BYTES_MAX;

/// Pairs `(from, to)` of gateways where `from` cannot reach `to`.
type Cuts = HashSet<(usize, usize)>;

#[derive(Default)]
pub struct Network {
    cuts: watch::Sender<Cuts>,
    /// The one-way delay of all traffic.
    delay: watch::Sender<Duration>,
}

impl Network {
    /// Starts a relay to the gateway that listens on `address`. Returns the address that the other gateways should use.
    pub async fn wire_to(&self, gateway: usize, address: SocketAddr) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (wire, cuts, delay) = (listener.local_addr().unwrap(), self.cuts.subscribe(), self.delay.subscribe());
        tokio::spawn(async move {
            while let Ok((other, _)) = listener.accept().await {
                tokio::spawn(carry(other, gateway, address, cuts.clone(), delay.clone()));
            }
        });
        wire
    }

    /// Blocks connections from the gateways `from` to the gateways `to`.
    pub fn cut(&self, from: &[usize], to: &[usize]) {
        self.cuts.send_modify(|cuts| cuts.extend(from.iter().flat_map(|from| to.iter().map(|to| (*from, *to)))));
    }

    /// Partitions the two groups from each other, in both directions.
    pub fn partition(&self, these: &[usize], those: &[usize]) {
        self.cut(these, those);
        self.cut(those, these);
    }

    pub fn heal(&self) {
        self.cuts.send_modify(HashSet::clear);
    }

    /// Delays all traffic by `delay` from now on.
    pub fn delay(&self, delay: Duration) {
        self.delay.send_replace(delay);
    }
}

/// Relays one connection. The first frame names the sending gateway, so the relay can check whether the route from that
/// gateway is cut.
async fn carry(
    other: TcpStream,
    to: usize,
    address: SocketAddr,
    mut cuts: watch::Receiver<Cuts>,
    delay: watch::Receiver<Duration>,
) {
    let (from_other, to_other) = other.into_split();
    let mut reader = FrameReader::new(from_other, LAN_FRAME_BYTES_MAX);
    let Ok(Some(Frame::NeighbourAsked(asked))) = reader.next().await else { return };
    let from: usize = asked.from.as_ref().unwrap().as_str()[1..].parse().unwrap();
    let is_cut = |cuts: &Cuts| cuts.contains(&(from, to));
    // A connection across a partition hangs until the partition heals, so neither side sees it close.
    if cuts.wait_for(|cuts| !is_cut(cuts)).await.is_err() {
        return;
    }
    let Ok(gateway) = TcpStream::connect(address).await else { return };
    let (from_gateway, to_gateway) = gateway.into_split();
    let mut writer = FrameWriter::new(to_gateway, LAN_FRAME_BYTES_MAX);
    if writer.send(asked).await.is_err() {
        return;
    }
    let (from_other, to_gateway) = (reader.into_inner(), writer.into_inner());
    let (mut up, mut down) =
        (pin!(copy_delayed(from_other, to_gateway, &delay)), pin!(copy_delayed(from_gateway, to_other, &delay)));
    tokio::select! {
        () = &mut up => return,
        () = &mut down => return,
        _ = cuts.wait_for(is_cut) => {}
    }
    drop(cuts.wait_for(|cuts| !is_cut(cuts)).await);
}

/// Copies bytes with the current delay, until the source closes or the destination fails.
async fn copy_delayed(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: &watch::Receiver<Duration>) {
    let (late, mut arriving) = mpsc::channel(1024);
    let read = async move {
        let mut bytes = vec![0; 16 * 1024];
        while let Ok(read @ 1..) = from.read(&mut bytes).await {
            let at = Instant::now() + *delay.borrow();
            if late.send((at, bytes[..read].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async {
        while let Some((at, bytes)) = arriving.recv().await {
            sleep_until(at).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    // The writer ends once it has written everything that the reader queued.
    tokio::join!(read, write);
}
