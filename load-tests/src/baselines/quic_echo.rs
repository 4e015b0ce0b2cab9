//! Baseline: frames echoed over QUIC by another process, with the node's TLS and limits but no processing.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quinn::{Connection, Endpoint, RecvStream, SendStream};
use twin_transports::endpoint::{client_endpoint, quic_client_config, server_endpoint};
use twin_transports::tls::{CA_FILE, NodeCertificates, SERVER_NAME};

use super::process::BaselineProcess;
use crate::measure::{
    ArrivalSchedule, ClosedLoopClient, ClosedLoopMeasurement, CompletionRecorder, LatencyHistogram, ScheduledArrival,
    closed_loop, open_loop,
};

/// Number of frames in flight per connection. Matches the number of batches that a gateway keeps in flight.
const WINDOW: usize = 8;

/// The hidden subcommand: echoes until its standard input ends. Its certificates go into `dir`.
pub(crate) fn serve(dir: &Path) -> anyhow::Result<()> {
    crate::node::die_with_stdin();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let certificates = NodeCertificates::load_or_create(dir, SERVER_NAME, &[])?;
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let server =
            server_endpoint(any, certificates.quic_server_config()?, quinn::EndpointConfig::default(), Arc::default())?;
        println!("{}", server.local_addr()?);
        std::io::stdout().flush()?;
        echo_all(server).await;
        Ok(())
    })
}

async fn echo_all(server: Endpoint) {
    while let Some(incoming) = server.accept().await {
        tokio::spawn(async move {
            // If a connection breaks, its echo task ends silently. The client reports the error.
            if let Ok(connection) = incoming.await
                && let Ok((mut send, mut recv)) = connection.accept_bi().await
            {
                while let Ok(Some(chunk)) = recv.read_chunk(usize::MAX, true).await {
                    if send.write_chunk(chunk.bytes).await.is_err() {
                        break;
                    }
                }
            }
        });
    }
}

/// A QUIC echo server, and a client endpoint for it.
pub(crate) struct QuicEchoServer {
    clients: Endpoint,
    addr: SocketAddr,
    ca_pem: String,
    /// The server's process, which lives as long as this value.
    _server: Option<BaselineProcess>,
}

impl QuicEchoServer {
    /// Starts the server. Must be called within a runtime.
    pub(crate) fn start(dir: &Path) -> anyhow::Result<Self> {
        let server = BaselineProcess::start("echo-baseline", dir)?;
        let ca_pem = std::fs::read_to_string(dir.join(CA_FILE))?;
        Ok(Self { clients: client_endpoint(server.addr)?, addr: server.addr, ca_pem, _server: Some(server) })
    }

    /// Echoes frames of `frame_bytes` over `connections` connections. Each has one frame in flight, or [`WINDOW`] if
    /// `pipelined` is set.
    pub(crate) async fn run(
        &self,
        connections: usize,
        frame_bytes: usize,
        pipelined: bool,
        warm_up: Duration,
        lasting: Duration,
    ) -> anyhow::Result<ClosedLoopMeasurement> {
        let mut echoes = Vec::new();
        for _ in 0..connections {
            echoes.push(self.connect(frame_bytes, if pipelined { WINDOW } else { 1 }).await?);
        }
        Ok(closed_loop(echoes, warm_up, lasting, || {}).await?.0)
    }

    /// Echoes frames of this size on a schedule. This measures the round-trip time when both sides must wake up first,
    /// as at low load. In a closed loop neither side sleeps, and round trips are much shorter.
    pub(crate) async fn paced(
        &self,
        frame_bytes: usize,
        arrivals: ArrivalSchedule,
    ) -> anyhow::Result<LatencyHistogram> {
        let echo = Arc::new(tokio::sync::Mutex::new(self.connect(frame_bytes, 1).await?));
        let fire = |_, group: Vec<ScheduledArrival>, done: CompletionRecorder| {
            let echo = Arc::clone(&echo);
            async move {
                for due in group {
                    echo.lock().await.step().await?;
                    done.tell(&[due]);
                }
                Ok(())
            }
        };
        Ok(open_loop(arrivals, || {}, fire).await?.latencies)
    }

    async fn connect(&self, frame_bytes: usize, window: usize) -> anyhow::Result<QuicEchoClient> {
        let config = quic_client_config(&self.ca_pem)?;
        let connection = self.clients.connect_with(config, self.addr, SERVER_NAME)?.await?;
        let (send, recv) = connection.open_bi().await?;
        let frame = vec![0x5a; frame_bytes.max(1)];
        Ok(QuicEchoClient { _connection: connection, send, recv, frame, window, under_way_bytes: 0, echoed_bytes: 0 })
    }
}

impl Drop for QuicEchoServer {
    fn drop(&mut self) {
        self.clients.close(0_u32.into(), b"");
    }
}

struct QuicEchoClient {
    _connection: Connection,
    send: SendStream,
    recv: RecvStream,
    frame: Vec<u8>,
    window: usize,
    under_way_bytes: usize,
    /// Number of bytes received so far of a partly echoed frame.
    echoed_bytes: usize,
}

impl QuicEchoClient {
    /// Returns the number of frames in flight, including partial ones.
    fn under_way(&self) -> usize {
        self.under_way_bytes.div_ceil(self.frame.len())
    }
}

impl ClosedLoopClient for QuicEchoClient {
    async fn step(&mut self) -> anyhow::Result<u64> {
        let mut sent = 0;
        let mut echoed = 0;
        loop {
            // Read and write concurrently: frames exceed the flow-control windows, so writing without reading would
            // deadlock.
            let may_send = sent > 0 || self.under_way() < self.window;
            tokio::select! {
                written = self.send.write(&self.frame[sent..]), if may_send => {
                    let written = written?;
                    self.under_way_bytes += written;
                    sent = (sent + written) % self.frame.len();
                }
                chunk = self.recv.read_chunk(usize::MAX, true) => {
                    let chunk = chunk?.ok_or_else(|| anyhow::anyhow!("the echo ended"))?;
                    self.under_way_bytes -= chunk.bytes.len();
                    self.echoed_bytes += chunk.bytes.len();
                    echoed += self.echoed_bytes / self.frame.len();
                    self.echoed_bytes %= self.frame.len();
                }
            }
            // Return only at a frame boundary, since the next step starts a new frame.
            if echoed > 0 && sent == 0 {
                return Ok(echoed as u64);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn frames_larger_than_the_windows_are_echoed() {
        let dir = tempfile::tempdir().unwrap();
        let certificates = NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap();
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let config = certificates.quic_server_config().unwrap();
        let server = server_endpoint(any, config, quinn::EndpointConfig::default(), Arc::default()).unwrap();
        let addr = server.local_addr().unwrap();
        tokio::spawn(echo_all(server));
        let clients = client_endpoint(addr).unwrap();
        let echo = QuicEchoServer { clients, addr, ca_pem: certificates.ca_pem(), _server: None };
        let lasting = Duration::from_millis(300);
        let loaded = echo.run(2, 300_000, true, Duration::ZERO, lasting).await.unwrap();
        assert!(loaded.operations > 0);
        let arrivals = ArrivalSchedule { per_s: 100.0, warm_up: Duration::ZERO, lasting, lanes: 1 };
        assert_eq!(echo.paced(100, arrivals).await.unwrap().count(), 30);
    }
}
