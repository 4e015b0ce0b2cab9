//! A TCP relay in front of a proxy gateway's LAN port, which can tamper with the traffic.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The tampering applied to the next bytes sent to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tampering {
    /// A byte is changed.
    Changed,
    /// The bytes are dropped.
    Dropped,
    /// The bytes are sent twice.
    Repeated,
}

pub struct Relay {
    pub address: SocketAddr,
    tampering: Arc<Mutex<Option<Tampering>>>,
    /// Whether bytes from the proxy gateway are held back.
    held: watch::Sender<bool>,
}

impl Relay {
    /// Starts a relay to the proxy gateway at `gateway`.
    pub async fn to(gateway: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, tampering) = (listener.local_addr().unwrap(), Arc::<Mutex<Option<Tampering>>>::default());
        let (held, may) = watch::channel(false);
        let shared_tampering = Arc::clone(&tampering);
        tokio::spawn(async move {
            while let Ok((other, _)) = listener.accept().await {
                let Ok(gateway) = TcpStream::connect(gateway).await else { continue };
                tokio::spawn(carry(other, gateway, Arc::clone(&shared_tampering), may.clone()));
            }
        });
        Self { address, tampering, held }
    }

    /// Applies `tampering` once, to the next bytes that a link sends towards the node.
    pub fn tamper(&self, tampering: Tampering) {
        *self.tampering.lock() = Some(tampering);
    }

    /// Whether the tampering has been applied.
    pub fn has_tampered(&self) -> bool {
        self.tampering.lock().is_none()
    }

    /// Stops forwarding bytes from the proxy gateway. The held bytes are never delivered.
    pub fn hold_answers(&self) {
        self.held.send_replace(true);
    }
}

async fn carry(
    other: TcpStream,
    gateway: TcpStream,
    tampering: Arc<Mutex<Option<Tampering>>>,
    mut held: watch::Receiver<bool>,
) {
    /// The maximum size of a `NeighbourAsked` frame, which must stay intact. Only longer reads, which are link traffic,
    /// are tampered with.
    const NEIGHBOUR_ASKED_BYTES_MAX: usize = 32;
    let ((mut from_other, mut to_other), (mut from_gateway, mut to_gateway)) =
        (other.into_split(), gateway.into_split());
    let up = async {
        let mut bytes = [0; 16 * 1024];
        while let Ok(read @ 1..) = from_other.read(&mut bytes).await {
            let bytes = &mut bytes[..read];
            let times = match (read > NEIGHBOUR_ASKED_BYTES_MAX).then(|| tampering.lock().take()).flatten() {
                None => 1,
                Some(Tampering::Changed) => {
                    bytes[read / 2] ^= 1;
                    1
                }
                Some(Tampering::Dropped) => 0,
                Some(Tampering::Repeated) => 2,
            };
            for _ in 0..times {
                if to_gateway.write_all(bytes).await.is_err() {
                    return;
                }
            }
        }
    };
    let down = async {
        let mut bytes = [0; 16 * 1024];
        while let Ok(read @ 1..) = from_gateway.read(&mut bytes).await {
            if held.wait_for(|held| !held).await.is_err() || to_other.write_all(&bytes[..read]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
}
