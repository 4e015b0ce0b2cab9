//! Unauthenticated connections to the REST API.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use twin_node::limits::UNAUTHENTICATED_HTTP_MAX;

use super::SiegeSize;
use super::clients::LegitimateClients;
use super::crowd::{AttackerConnectCounter, besieged_by};
use super::node::BesiegedNode;
use super::usage::SiegeResourceMonitor;
use crate::bench::BenchmarkContext;
use crate::output::{FigureTarget, MeasuredFigure};

/// Connects as an unauthenticated client, whose misbehaviour depends on `number`, until the node closes the connection.
async fn behave(number: usize, addr: SocketAddr, arrival: AttackerConnectCounter) -> std::io::Result<()> {
    let mut stream = tokio::net::TcpStream::connect(addr).await?;
    arrival.connected();
    match number % 32 {
        // Requests large responses, and reads none.
        0 => {
            let asked = "GET /openapi.json HTTP/1.1\r\nHost: node\r\n\r\n".repeat(32);
            stream.write_all(asked.as_bytes()).await?;
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        // Trickles the request head, a byte at a time.
        1..8 => {
            let head = b"GET /api/v1/twins HTTP/1.1\r\nHost: node\r\nX-Long: ";
            for byte in head.iter().chain(std::iter::repeat_n(&b'x', 1_000)) {
                stream.write_all(&[*byte]).await?;
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
        // Sends nothing.
        _ => {}
    }
    stream.read(&mut [0]).await.map(|_| ())
}

/// Runs the siege in which many REST clients connect without a token.
pub(super) fn besiege(bench: &mut BenchmarkContext, scale: SiegeSize) -> anyhow::Result<()> {
    const SIEGE: &str = "rest";
    let node = BesiegedNode::start(bench)?;
    let clients = LegitimateClients::begin(&node)?;
    let mut watched = SiegeResourceMonitor::begin(&node)?;
    let addr = node.door.addr;
    let behave = move |number, arrival| behave(number, addr, arrival);
    let kept = besieged_by(scale, &clients, &mut watched, behave, || kept(&node))?;
    let seen = watched.end()?;
    tell(bench, SIEGE, kept, UNAUTHENTICATED_HTTP_MAX);
    clients.end(bench, SIEGE, false)?;
    seen.tell(bench, SIEGE)
}

/// Returns the number of unauthenticated connections that the node holds, and the number that it has closed to make
/// room.
pub(super) fn kept(node: &BesiegedNode) -> anyhow::Result<(f64, f64)> {
    Ok((node.metric("twinmesh_http_strangers")?, node.metric("twinmesh_http_strangers_cut_total")?))
}

pub(super) fn tell(bench: &mut BenchmarkContext, siege: &'static str, (kept, cut): (f64, f64), kept_max: usize) {
    let most = FigureTarget::AtMost(kept_max as f64);
    bench.figures.push(MeasuredFigure::once(siege, "strangers that are kept", "", kept).target(most));
    bench
        .figures
        .push(MeasuredFigure::once(siege, "strangers that were cut", "", cut).target(FigureTarget::AtLeast(1.0)));
}
