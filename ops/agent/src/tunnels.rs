//! Tunnels: TCP connections to the targets in the box's local settings, which a node opens, reads and writes by method
//! calls.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, timeout};
use twin_transports::connector::connect_tcp;

use crate::limits::{TUNNEL_ABANDONED_AFTER, TUNNEL_CHUNK_BYTES, TUNNEL_IDLE_MAX, TUNNEL_WAIT, TUNNELS_MAX};

#[derive(Deserialize)]
pub(crate) struct OpenRequest {
    target: String,
}

#[derive(Deserialize)]
pub(crate) struct UseRequest {
    tunnel: String,
    action: Action,
    data: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Read,
    Write,
    Finish,
    Close,
}

struct Connection {
    reader: tokio::sync::Mutex<OwnedReadHalf>,
    writer: tokio::sync::Mutex<OwnedWriteHalf>,
}

struct Tunnel {
    connection: Arc<Connection>,
    called_at: Instant,
    /// When data was last transferred, in either direction.
    used_at: Instant,
}

pub(crate) struct Tunnels {
    /// The targets' addresses, by target name.
    targets: BTreeMap<String, String>,
    /// The number of the latest tunnel, and the open tunnels by id.
    open: Mutex<(u64, HashMap<String, Tunnel>)>,
}

/// Parses settings of the form `NAME=HOST:PORT`.
pub(crate) fn parse_targets(settings: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
    let mut targets = BTreeMap::new();
    for setting in settings.iter().map(|setting| setting.trim()).filter(|setting| !setting.is_empty()) {
        let has_port = |address: &str| {
            address
                .rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok())
        };
        let target = setting.split_once('=').filter(|(name, address)| !name.is_empty() && has_port(address));
        let (name, address) = target.with_context(|| format!("--tunnels takes NAME=HOST:PORT, not {setting:?}"))?;
        ensure!(targets.insert(name.to_owned(), address.to_owned()).is_none(), "--tunnels names {name:?} twice");
    }
    Ok(targets)
}

impl Tunnels {
    /// Creates an empty set of tunnels. Ids begin above `first_id`, so that a request from before a restart matches no
    /// new tunnel.
    pub(crate) fn new(targets: BTreeMap<String, String>, first_id: u64) -> Self {
        Self { targets, open: Mutex::new((first_id, HashMap::new())) }
    }

    /// Opens a tunnel.
    ///
    /// **Invariant:** the request only names a target. Its address comes from the local settings.
    pub(crate) async fn open(&self, OpenRequest { target }: OpenRequest) -> anyhow::Result<Value> {
        let Some(address) = self.targets.get(&target) else {
            bail!("there is no tunnel target {target:.64}: add it to TWIN_AGENT_TUNNELS on the box, as NAME=HOST:PORT");
        };
        let connected = timeout(TUNNEL_WAIT, connect_tcp(address.as_str())).await;
        let stream = connected
            .map_err(std::io::Error::from)
            .and_then(|stream| stream)
            .with_context(|| format!("cannot reach tunnel target {target}"))?;
        let (reader, writer) = stream.into_split();
        let now = Instant::now();
        let connection = Arc::new(Connection { reader: reader.into(), writer: writer.into() });
        let mut open = self.open.lock();
        ensure!(open.1.len() < TUNNELS_MAX, "the limit of {TUNNELS_MAX} open tunnels is reached; close one and retry");
        open.0 += 1;
        let id = open.0.to_string();
        open.1.insert(id.clone(), Tunnel { connection, called_at: now, used_at: now });
        tracing::info!(tunnel = id, to = target, "remote access tunnel opened");
        Ok(json!({"tunnel": id}))
    }

    /// Reads, writes or closes a tunnel. Any failure closes the tunnel, since bytes may be lost.
    pub(crate) async fn act(&self, request: UseRequest) -> anyhow::Result<Value> {
        let result = self.carry_out(&request).await;
        if (result.is_err() || matches!(request.action, Action::Close))
            && self.open.lock().1.remove(&request.tunnel).is_some()
        {
            tracing::info!(tunnel = request.tunnel, "remote access tunnel closed");
        }
        result
    }

    /// Returns the method's result: the bytes that were read, and whether the target has closed its sending side.
    async fn carry_out(&self, request: &UseRequest) -> anyhow::Result<Value> {
        let connection = self.touch(&request.tunnel, false)?;

        let mut read = Vec::new();
        let mut has_ended = false;
        let moved = match request.action {
            Action::Read => {
                let mut reader = connection.reader.try_lock().context("another read of this tunnel is in progress")?;
                read.resize(TUNNEL_CHUNK_BYTES, 0);
                let length = timeout(TUNNEL_WAIT, reader.read(&mut read)).await.ok().transpose()?;
                has_ended = length == Some(0);
                read.truncate(length.unwrap_or(0));
                read.len()
            }
            Action::Write => {
                let data =
                    BASE64.decode(request.data.as_deref().unwrap_or_default()).ok().context("`data` is not base64")?;
                let mut writer = connection.writer.try_lock().context("another write to this tunnel is in progress")?;
                timeout(2 * TUNNEL_WAIT, writer.write_all(&data))
                    .await
                    .context("timed out writing to the tunnel's target")??;
                data.len()
            }
            Action::Finish | Action::Close => {
                // The target may have closed first, which is not an error.
                drop(connection.writer.lock().await.shutdown().await);
                0
            }
        };

        if moved > 0 {
            self.touch(&request.tunnel, true)?;
        }
        Ok(json!({"data": BASE64.encode(read), "ended": has_ended}))
    }

    fn touch(&self, id: &str, has_moved_bytes: bool) -> anyhow::Result<Arc<Connection>> {
        let mut open = self.open.lock();
        let tunnel = open.1.get_mut(id).context("the tunnel is closed")?;
        tunnel.called_at = Instant::now();
        if has_moved_bytes {
            tunnel.used_at = tunnel.called_at;
        }
        Ok(Arc::clone(&tunnel.connection))
    }

    /// Closes the tunnels that are idle, or whose operator has gone.
    pub(crate) fn expire(&self, now: Instant) {
        self.open.lock().1.retain(|id, tunnel| {
            let is_kept = now < tunnel.called_at + TUNNEL_ABANDONED_AFTER && now < tunnel.used_at + TUNNEL_IDLE_MAX;
            if !is_kept {
                tracing::info!(tunnel = id.as_str(), "idle remote access tunnel closed");
            }
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_needs_one_name_and_a_port() {
        let parse = |settings: &str| parse_targets(&settings.split(',').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(parse("ssh=127.0.0.1:22, web=[::1]:80").unwrap().len(), 2);
        assert!(parse("").unwrap().is_empty());
        for bad in ["127.0.0.1:22", "=a:1", "ssh=a", "ssh=:22", "ssh=tcp://a:22", "a=a:1,a=b:1"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn tunnels_reach_only_named_targets_and_are_bounded_in_number_and_time() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let tunnels = Tunnels::new([("own".to_owned(), address.clone())].into(), 0);
        let open = |target: &str| tunnels.open(OpenRequest { target: target.to_owned() });
        assert!(open(&address).await.unwrap_err().to_string().contains("TWIN_AGENT_TUNNELS"));
        for _ in 0..TUNNELS_MAX {
            open("own").await.unwrap();
        }
        assert!(open("own").await.unwrap_err().to_string().contains("open tunnels is reached"));
        let later = Instant::now() + TUNNEL_ABANDONED_AFTER;
        tunnels.open.lock().1.get_mut("1").unwrap().called_at = later + TUNNEL_IDLE_MAX;
        tunnels.expire(later);
        assert_eq!(tunnels.open.lock().1.keys().collect::<Vec<_>>(), ["1"]);
        tunnels.expire(later + TUNNEL_IDLE_MAX);
        assert!(tunnels.open.lock().1.is_empty());
    }
}
