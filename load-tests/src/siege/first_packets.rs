//! The siege of QUIC Initial packets from addresses that never respond.

use std::collections::HashMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::ensure;
use twin_transports::endpoint::quic_client_config;
use twin_transports::tls::SERVER_NAME;

use super::clients::{LegitimateClients, report_once};
use super::handshakes::tell_refused;
use super::node::BesiegedNode;
use super::usage::SiegeResourceMonitor;
use super::{HOSTILE, PATIENCE, SiegeSize};
use crate::bench::BenchmarkContext;
use crate::output::{FigureTarget, MeasuredFigure};

/// Number of distinct packets, which are sent repeatedly.
const PACKETS: usize = 1_000;
/// Minimum number of packets to send per attacker, as counted by `--attackers`.
const PACKETS_OF_AN_ATTACKER: usize = 5;
/// Pause between two rounds of packets.
const PAUSE: Duration = Duration::from_millis(50);

/// Captures the first packets of real QUIC clients.
fn first_packets(count: usize, ca_pem: &str) -> anyhow::Result<Vec<Vec<u8>>> {
    let sink = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    sink.set_read_timeout(Some(PATIENCE))?;
    let to = sink.local_addr()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let config = quic_client_config(ca_pem)?;
    let mut packets = HashMap::new();
    let mut connecting = Vec::new();
    let endpoint = runtime.block_on(async { quinn::Endpoint::client((Ipv4Addr::LOCALHOST, 0).into()) })?;
    // Enter the runtime, since `connect_with` spawns the connection's task from the calling thread.
    let _context = runtime.enter();
    while packets.len() < count {
        connecting.push(endpoint.connect_with(config.clone(), to, SERVER_NAME)?);
        let mut packet = vec![0; 2_000];
        let length = sink.recv(&mut packet)?;
        packet.truncate(length);
        // Deduplicate retransmissions by the first 8 bytes of the destination connection id. The id has 8 to 20 bytes,
        // and follows 5 header bytes and a length byte.
        packets.insert(packet[6..14].to_vec(), packet);
    }
    Ok(packets.into_values().collect())
}

/// Floods the node with first packets, in rounds [`PAUSE`] apart.
pub(super) fn besiege(bench: &mut BenchmarkContext, scale: SiegeSize) -> anyhow::Result<()> {
    const SIEGE: &str = "first-packets";
    let node = BesiegedNode::start(bench)?;
    let packets = first_packets(PACKETS, &node.ca_pem)?;
    let clients = LegitimateClients::begin(&node)?;
    let mut watched = SiegeResourceMonitor::begin(&node)?;

    let before = clients.answered();
    let begun = Instant::now();
    let mut sent = 0;
    let mut dropped = 0.0;
    let mut newcomer = None;
    let flood = scale.attackers * PACKETS_OF_AN_ATTACKER;
    while begun.elapsed() < scale.lasting || sent < flood || dropped < 1.0 {
        ensure!(begun.elapsed() < scale.lasting + PATIENCE, "{sent} packets in {PATIENCE:?}, and {dropped} dropped");
        // Each round uses a new source port, whose socket is never read.
        let socket = UdpSocket::bind((HOSTILE, 0))?;
        for packet in &packets {
            // A full buffer drops the packet, as a network would.
            let _ = socket.send_to(packet, node.quic);
        }
        sent += packets.len();
        watched.sample()?;
        if newcomer.is_none() && sent > flood / 2 {
            newcomer = Some(report_once(&node, "newcomer")?);
        }
        dropped = node.metric("twinmesh_quic_first_packets_dropped_total")?;
        std::thread::sleep(PAUSE);
    }

    let seen = watched.end()?;
    // A full socket buffer also drops the gateways' packets, so their responses may arrive only after the flood.
    let over = Instant::now();
    while !clients.went_on_since(before)? {
        ensure!(over.elapsed() < PATIENCE, "the flood is over, and those with credentials have no answers");
        std::thread::sleep(PAUSE);
    }

    bench.figures.push(MeasuredFigure::once(SIEGE, "first packets", "", sent as f64));
    bench.figures.push(
        MeasuredFigure::once(SIEGE, "first packets that were dropped unread", "", dropped)
            .target(FigureTarget::AtLeast(1.0)),
    );
    tell_refused(bench, SIEGE, &node, newcomer.unwrap_or_default())?;
    clients.end(bench, SIEGE, false)?;
    seen.tell(bench, SIEGE)
}
