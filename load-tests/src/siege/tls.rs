//! Unauthenticated connections to the REST API's TLS layer, which remote clients reach first.

use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use twin_node::limits::UNAUTHENTICATED_HTTP_MAX;
use twin_node_harness::http::Endpoint;

use super::SiegeSize;
use super::clients::LegitimateClients;
use super::crowd::{AttackerConnectCounter, besieged_by};
use super::node::BesiegedNode;
use super::one_host::besieged_by_one_host;
use super::rest::{kept, tell};
use super::usage::SiegeResourceMonitor;
use crate::bench::BenchmarkContext;

/// Connects as an unauthenticated client, whose misbehaviour depends on `number`, until either side closes the
/// connection.
async fn behave(number: usize, door: Endpoint, arrival: AttackerConnectCounter) -> io::Result<()> {
    let mut stream = TcpStream::connect(door.addr).await?;
    arrival.connected();

    let mut tls = door.tls()?;
    let mut hello = Vec::new();
    tls.write_tls(&mut hello)?;

    match number % 8 {
        // Sends half a ClientHello, and stalls.
        0..3 => stream.write_all(&hello[..hello.len() / 2]).await?,
        // Sends a full ClientHello, which costs the node work, and stalls.
        3..5 => stream.write_all(&hello).await?,
        // Sends a full ClientHello, and disconnects.
        5 => return stream.write_all(&hello).await,
        // Completes the handshake, and then disconnects or stays idle.
        number @ 6..8 => {
            stream.write_all(&hello).await?;
            let mut bytes = [0; 4096];
            while tls.is_handshaking() {
                let read = stream.read(&mut bytes).await?;
                if read == 0 {
                    return Ok(());
                }
                tls.read_tls(&mut &bytes[..read])?;
                tls.process_new_packets().map_err(io::Error::other)?;
            }
            let mut end = Vec::new();
            tls.write_tls(&mut end)?;
            stream.write_all(&end).await?;
            if number == 6 {
                return Ok(());
            }
        }
        _ => {}
    }

    // Discard all input without responding.
    while stream.read(&mut [0; 4096]).await? > 0 {}
    Ok(())
}

/// Runs the siege in which many clients start TLS handshakes and never send a request.
pub(super) fn besiege(bench: &mut BenchmarkContext, scale: SiegeSize) -> anyhow::Result<()> {
    const SIEGE: &str = "tls";
    let node = BesiegedNode::start_beyond_loopback(bench)?;
    let clients = LegitimateClients::begin(&node)?;
    let mut watched = SiegeResourceMonitor::begin(&node)?;
    let door = node.door.clone();
    let behave = move |number, arrival| behave(number, door.clone(), arrival);
    let kept = besieged_by(scale, &clients, &mut watched, behave, || kept(&node))?;
    let seen = watched.end()?;
    tell(bench, SIEGE, kept, UNAUTHENTICATED_HTTP_MAX);
    clients.end(bench, SIEGE, true)?;
    seen.tell(bench, SIEGE)
}

/// Runs the siege in which one host connects endlessly.
pub(super) fn besiege_by_one_host(bench: &mut BenchmarkContext, scale: SiegeSize) -> anyhow::Result<()> {
    const SIEGE: &str = "connects";
    let node = BesiegedNode::start_beyond_loopback(bench)?;
    let clients = LegitimateClients::begin(&node)?;
    let watched = SiegeResourceMonitor::begin(&node)?;
    let (kept, seen) = besieged_by_one_host(scale, node.door.addr, &clients, watched, || kept(&node))?;
    tell(bench, SIEGE, kept, UNAUTHENTICATED_HTTP_MAX);
    clients.end(bench, SIEGE, false)?;
    seen.tell(bench, SIEGE)
}
