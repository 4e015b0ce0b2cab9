//! Redis with `appendfsync always`: SET of opaque bytes, or HSET of the same properties over TLS, which is closer to a
//! node's work.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::bail;
use rcgen::generate_simple_self_signed;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use twin_core::json::to_compact;
use twin_core::value::Value;

use crate::document::PREPARED;
use crate::mqtt::device::BrokerEndpoint;
use crate::peers::ClientWriteSequence;
use crate::peers::pipelined::{PipelinedClient, PipelinedProtocol, line};
use crate::peers::process::PeerProcess;

pub(super) async fn start(program: &Path, dir: &Path) -> anyhow::Result<(PeerProcess, SocketAddr)> {
    let addr = twin_ports::reserve()?;
    let mut command = command(program, dir);
    command.args(["--port", &addr.port().to_string()]);
    Ok((PeerProcess::start(&command, dir, addr).await?, addr))
}

/// Starts Redis with TLS, and also returns its certificate.
pub(super) async fn start_with_tls(program: &Path, dir: &Path) -> anyhow::Result<(PeerProcess, SocketAddr, String)> {
    let made = generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    std::fs::write(dir.join("redis.crt"), made.cert.pem())?;
    std::fs::write(dir.join("redis.key"), made.signing_key.serialize_pem())?;

    let addr = twin_ports::reserve()?;
    let mut command = command(program, dir);
    command.args(["--port", "0", "--tls-port", &addr.port().to_string(), "--tls-auth-clients", "no"]);
    command.arg("--tls-cert-file").arg(dir.join("redis.crt")).arg("--tls-key-file").arg(dir.join("redis.key"));
    Ok((PeerProcess::start(&command, dir, addr).await?, addr, made.cert.pem()))
}

fn command(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(["--bind", "127.0.0.1", "--daemonize", "no", "--save", ""]);
    command.args(["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]);
    command.arg("--dir").arg(dir);
    command
}

pub(super) async fn connect(
    addr: SocketAddr,
    writes: ClientWriteSequence,
    window: usize,
) -> anyhow::Result<PipelinedClient<RedisProtocol>> {
    let stream = tokio::net::TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    // Send whole windows, as redis-benchmark does: each takes one iteration of Redis's event loop, and one fsync.
    Ok(PipelinedClient::new(stream, RedisProtocol(writes), window))
}

/// The subset of the Redis serialization protocol that SET needs.
pub(super) struct RedisProtocol(ClientWriteSequence);

impl PipelinedProtocol for RedisProtocol {
    fn put(&mut self, out: &mut Vec<u8>) {
        self.0.next(|key, value| {
            let key = key.to_string();
            // Writing to memory cannot fail.
            let _ = write!(out, "*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n", key.len(), value.len());
            out.extend_from_slice(value);
            out.extend_from_slice(b"\r\n");
        });
    }

    fn take(&mut self, input: &[u8]) -> anyhow::Result<(usize, usize)> {
        replies(input)
    }
}

fn replies(input: &[u8]) -> anyhow::Result<(usize, usize)> {
    const OK: &[u8] = b"+OK\r\n";
    let whole = input.as_chunks::<{ OK.len() }>().0.iter().take_while(|reply| *reply == OK).count();
    let taken = whole * OK.len();
    let rest = &input[taken..];
    if !OK.starts_with(rest) && !rest.is_empty() {
        bail!("Redis answered {:?}", String::from_utf8_lossy(&rest[..rest.len().min(200)]));
    }
    Ok((taken, whole))
}

pub(super) async fn connect_for_hashes(
    server: &BrokerEndpoint,
    writes: ClientWriteSequence,
    window: usize,
) -> anyhow::Result<PipelinedClient<HashProtocol, TlsStream<TcpStream>>> {
    let fields = (0..PREPARED as u64).map(|number| HashFields::of(&writes.load.documents.value(number))).collect();
    let stream = server.agree(server.reach(std::net::Ipv4Addr::LOCALHOST).await?).await?;
    Ok(PipelinedClient::new(stream, HashProtocol { writes, fields }, window))
}

/// The subset of the Redis serialization protocol that HSET needs.
pub(super) struct HashProtocol {
    writes: ClientWriteSequence,
    /// The HSET arguments for each prepared document.
    fields: Vec<HashFields>,
}

/// A document's properties as arguments of HSET.
struct HashFields {
    arguments: usize,
    encoded: String,
}

impl HashFields {
    fn of(document: &Value) -> Self {
        let members = document.as_object().into_iter().flatten();
        let arguments: Vec<String> = members.flat_map(|(name, value)| [name.to_string(), to_compact(value)]).collect();
        let encoded: Vec<String> = arguments.iter().map(|text| format!("${}\r\n{text}\r\n", text.len())).collect();
        Self { arguments: arguments.len(), encoded: encoded.concat() }
    }
}

impl PipelinedProtocol for HashProtocol {
    fn put(&mut self, out: &mut Vec<u8>) {
        let HashFields { arguments, encoded } = &self.fields[self.writes.document_number() as usize % PREPARED];
        let key = self.writes.next(|key, _| key.to_string());
        // Writing to memory cannot fail.
        let _ = write!(out, "*{}\r\n$4\r\nHSET\r\n${}\r\n{key}\r\n{encoded}", arguments + 2, key.len());
    }

    fn take(&mut self, input: &[u8]) -> anyhow::Result<(usize, usize)> {
        let mut taken = 0;
        let mut count = 0;
        while let Some((reply, length)) = line(&input[taken..]) {
            if !reply.starts_with(b":") {
                bail!("Redis answered {:?}", String::from_utf8_lossy(reply));
            }
            taken += length;
            count += 1;
        }
        Ok((taken, count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_replies_are_taken_and_a_part_is_left() {
        assert_eq!(replies(b"+OK\r\n+OK\r\n+O").unwrap(), (10, 2));
        assert_eq!(replies(b"").unwrap(), (0, 0));
    }

    #[test]
    fn error_reply_fails_the_client() {
        let error = replies(b"+OK\r\n-MISCONF Errors writing to the AOF file\r\n").unwrap_err();
        assert!(error.to_string().contains("MISCONF"), "{error}");
    }
}
