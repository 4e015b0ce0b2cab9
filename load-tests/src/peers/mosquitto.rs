//! Starts Mosquitto: without TLS, as a store's broker, or with TLS, like a node's MQTT listener.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use rcgen::generate_simple_self_signed;

use crate::peers::process::PeerProcess;

pub(crate) async fn start(program: &Path, dir: &Path) -> anyhow::Result<(PeerProcess, SocketAddr)> {
    start_as(program, dir, "").await
}

/// Starts mosquitto with TLS, and also returns its certificate.
pub(super) async fn start_with_tls(program: &Path, dir: &Path) -> anyhow::Result<(PeerProcess, SocketAddr, String)> {
    let made = generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let certificate = dir.join("node.crt");
    let key = dir.join("node.key");
    std::fs::write(&certificate, made.cert.pem())?;
    std::fs::write(&key, made.signing_key.serialize_pem())?;
    let tls = format!("certfile {}\nkeyfile {}\n", certificate.display(), key.display());
    let (process, addr) = start_as(program, dir, &tls).await?;
    Ok((process, addr, made.cert.pem()))
}

/// Starts mosquitto. `listener` holds additional configuration lines for its listener.
async fn start_as(program: &Path, dir: &Path, listener: &str) -> anyhow::Result<(PeerProcess, SocketAddr)> {
    let addr = twin_ports::reserve()?;
    let configuration = dir.join("mosquitto.conf");
    // Without `user root`, a broker started as root would switch to a user who cannot write here.
    let text = format!(
        "listener {} 127.0.0.1\n{listener}allow_anonymous true\nuser root\npersistence true\npersistence_location {}/\n\
         autosave_interval 1\nmax_inflight_messages 1000\nmax_queued_messages 0\nset_tcp_nodelay true\nlog_type error\n",
        addr.port(),
        dir.display()
    );
    std::fs::write(&configuration, text)?;
    let mut command = Command::new(program);
    command.arg("-c").arg(&configuration);
    Ok((PeerProcess::start(&command, dir, addr).await?, addr))
}
