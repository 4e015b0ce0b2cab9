//! A way in the LAN to a gateway that others go through, for tests that have it do wrong.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The tampering applied to the next bytes sent to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wrong {
    /// A byte is changed.
    Changed,
    /// The bytes are dropped.
    Dropped,
    /// The bytes are sent twice.
    Repeated,
}

pub struct Relay {
    pub address: SocketAddr,
    wrong: Arc<Mutex<Option<Wrong>>>,
    /// Nothing comes down.
    held: watch::Sender<bool>,
}

impl Relay {
    /// To the gateway that listens there.
    pub async fn to(gateway: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, wrong) = (listener.local_addr().unwrap(), Arc::<Mutex<Option<Wrong>>>::default());
        let (held, may) = watch::channel(false);
        let its_wrong = Arc::clone(&wrong);
        tokio::spawn(async move {
            while let Ok((other, _)) = listener.accept().await {
                let Ok(gateway) = TcpStream::connect(gateway).await else { continue };
                tokio::spawn(carry(other, gateway, Arc::clone(&its_wrong), may.clone()));
            }
        });
        Self { address, wrong, held }
    }

    /// Does this once, to what comes next.
    pub fn does(&self, wrong: Wrong) {
        *self.wrong.lock() = Some(wrong);
    }

    /// Whether the tampering has been applied.
    pub fn has_done(&self) -> bool {
        self.wrong.lock().is_none()
    }

    /// Nothing comes down any more. What is held is lost with the gateway.
    pub fn hold_answers(&self) {
        self.held.send_replace(true);
    }
}

async fn carry(
    other: TcpStream,
    gateway: TcpStream,
    wrong: Arc<Mutex<Option<Wrong>>>,
    mut held: watch::Receiver<bool>,
) {
    /// A question to a neighbour is shorter; what goes on a link is not.
    const QUESTION_BYTES_MAX: usize = 32;
    let ((mut from_other, mut to_other), (mut from_gateway, mut to_gateway)) =
        (other.into_split(), gateway.into_split());
    let up = async {
        let mut bytes = [0; 16 * 1024];
        while let Ok(read @ 1..) = from_other.read(&mut bytes).await {
            let bytes = &mut bytes[..read];
            let times = match (read > QUESTION_BYTES_MAX).then(|| wrong.lock().take()).flatten() {
                None => 1,
                Some(Wrong::Changed) => {
                    bytes[read / 2] ^= 1;
                    1
                }
                Some(Wrong::Dropped) => 0,
                Some(Wrong::Repeated) => 2,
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
