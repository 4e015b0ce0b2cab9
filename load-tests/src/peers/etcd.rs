//! etcd: puts over gRPC, multiplexed on one HTTP/2 connection with one stream per put.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use h2::client::{ResponseFuture, SendRequest};
use tokio::net::TcpStream;

use crate::measure::ClosedLoopClient;
use crate::peers::ClientWriteSequence;
use crate::peers::process::PeerProcess;

/// How long the members may take to agree on a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which the members are polled for a leader. Each poll times out after `ASK_TIMEOUT`.
const ASK_INTERVAL: Duration = Duration::from_millis(50);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts a cluster of `members` members. Also returns the leader's address, so that puts need not be forwarded.
pub(super) async fn start(
    program: &Path,
    dir: &Path,
    members: usize,
) -> anyhow::Result<(Vec<PeerProcess>, SocketAddr)> {
    let addrs = (0..2 * members).map(|_| twin_ports::reserve()).collect::<Result<Vec<_>, _>>()?;
    let (clients, peers) = addrs.split_at(members);
    let all: Vec<String> = (0..).zip(peers).map(|(at, peer)| format!("m{at}=http://{peer}")).collect();
    let mut processes = Vec::new();
    for (at, (addr, peer)) in clients.iter().zip(peers).enumerate() {
        let url = format!("http://{addr}");
        let peer_url = format!("http://{peer}");
        let mut command = Command::new(program);
        command.args(["--name", &format!("m{at}"), "--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
        command.args(["--initial-cluster", &all.join(","), "--data-dir"]).arg(dir.join(format!("data-{at}")));
        let dir = dir.join(format!("m{at}"));
        std::fs::create_dir_all(&dir)?;
        processes.push(PeerProcess::start(&command, &dir, *addr).await?);
    }
    let clients = clients.to_vec();
    let leader = tokio::task::spawn_blocking(move || leader(&clients)).await??;
    Ok((processes, leader))
}

/// Polls the members until one reports that it is the leader.
fn leader(clients: &[SocketAddr]) -> anyhow::Result<SocketAddr> {
    let agent: ureq::Agent = ureq::Agent::config_builder().timeout_global(Some(ASK_TIMEOUT)).build().into();
    let leads = |addr: &&SocketAddr| {
        let answer = agent.post(format!("http://{addr}/v3/maintenance/status")).send("{}");
        let status = answer.ok().and_then(|mut answer| answer.body_mut().read_to_string().ok()).unwrap_or_default();
        let status: serde_json::Value = serde_json::from_str(&status).unwrap_or_default();
        status["leader"].is_string() && status["leader"] == status["header"]["member_id"]
    };
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        if let Some(leader) = clients.iter().find(leads) {
            return Ok(*leader);
        }
        ensure!(Instant::now() < deadline, "{} members of etcd have no leader", clients.len());
        std::thread::sleep(ASK_INTERVAL);
    }
}

pub(super) async fn connect(
    addr: SocketAddr,
    writes: ClientWriteSequence,
    window: usize,
) -> anyhow::Result<EtcdPutClient> {
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = h2::client::handshake(stream).await?;
    // The task ends with the connection. Errors also surface in the requests.
    tokio::spawn(async move { drop(connection.await) });
    let uri = format!("http://{addr}/etcdserverpb.KV/Put");
    Ok(EtcdPutClient { sender, uri: uri.parse()?, writes, window, under_way: FuturesUnordered::new() })
}

type EtcdPutFuture = std::pin::Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>>;

/// A client that sends puts.
pub(super) struct EtcdPutClient {
    sender: SendRequest<Bytes>,
    uri: http::Uri,
    writes: ClientWriteSequence,
    window: usize,
    under_way: FuturesUnordered<EtcdPutFuture>,
}

impl ClosedLoopClient for EtcdPutClient {
    async fn step(&mut self) -> anyhow::Result<u64> {
        while self.under_way.len() < self.window {
            poll_fn(|context| self.sender.poll_ready(context)).await?;
            let request = http::Request::post(self.uri.clone())
                .version(http::Version::HTTP_2)
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .body(())?;
            let (answer, mut body) = self.sender.send_request(request, false)?;
            let message = self.writes.next(|key, value| put_request(key.to_string().as_bytes(), value));
            body.send_data(message, true)?;
            self.under_way.push(Box::pin(finish(answer)));
        }
        self.under_way.next().await.context("nothing is under way")??;
        Ok(1)
    }
}

async fn finish(answer: ResponseFuture) -> anyhow::Result<()> {
    let answer = answer.await?;
    let early = answer.headers().get("grpc-status").cloned();
    let mut body = answer.into_body();
    while let Some(data) = body.data().await {
        body.flow_control().release_capacity(data?.len())?;
    }
    let trailers = body.trailers().await?;
    let status = early.or_else(|| trailers.as_ref()?.get("grpc-status").cloned());
    match status.as_ref().map(http::HeaderValue::as_bytes) {
        Some(b"0") => Ok(()),
        other => bail!("etcd answered grpc-status {:?} ({trailers:?})", other.map(String::from_utf8_lossy)),
    }
}

/// Encodes a `PutRequest` as a gRPC message. The key is protobuf field 1, and the value is field 2.
fn put_request(key: &[u8], value: &[u8]) -> Bytes {
    let mut message = BytesMut::with_capacity(key.len() + value.len() + 16);
    // The header: uncompressed, with the length filled in below.
    message.extend_from_slice(&[0; 5]);
    for (tag, bytes) in [(0x0a, key), (0x12, value)] {
        message.put_u8(tag);
        put_varint(&mut message, bytes.len());
        message.extend_from_slice(bytes);
    }
    let length = (message.len() - 5) as u32;
    message[1..5].copy_from_slice(&length.to_be_bytes());
    message.freeze()
}

fn put_varint(message: &mut BytesMut, mut number: usize) {
    while number >= 128 {
        message.put_u8((number % 128) as u8 | 0x80);
        number /= 128;
    }
    message.put_u8(number as u8);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::ReportDocuments;
    use crate::peers::PeerWriteLoad;
    use crate::peers::process::find;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_leader_of_three_members_takes_puts() {
        let Some(program) = find("etcd") else {
            return twin_visible_skip::skipped("etcd with three members: etcd (etcd-server) is missing");
        };
        let dir = tempfile::tempdir().unwrap();
        let (members, leader) = start(&program, dir.path(), 3).await.unwrap();
        assert_eq!(members.len(), 3);
        let load = PeerWriteLoad { documents: ReportDocuments::prepare(300).unwrap(), clients: 1, keys_per_client: 2 };
        let mut puts = connect(leader, ClientWriteSequence { load, client: 0, number: 0 }, 4).await.unwrap();
        for _ in 0..8 {
            assert_eq!(puts.step().await.unwrap(), 1);
        }
    }

    #[test]
    fn put_has_grpc_framing_and_protobuf_encoding() {
        assert_eq!(put_request(b"k", b"vv")[..], [0, 0, 0, 0, 7, 0x0a, 1, b'k', 0x12, 2, b'v', b'v']);
        let long = put_request(b"k", &[7; 300]);
        assert_eq!(long[..11], [0, 0, 0, 1, 0x32, 0x0a, 1, b'k', 0x12, 0xac, 2]);
    }
}
