//! Measures the round-trip time to a node without a session, a handshake or any state on the node.
//!
//! Every QUIC server, even a standby that refuses gateways, answers a packet of a reserved version with a Version
//! Negotiation packet (RFC 9000, sections 6 and 15). If a site's firewall blocks UDP, the probe instead times a TCP
//! connect, or the opening of a tunnel through an HTTP proxy.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};
use twin_transports::entropy::{Entropy, random_array};
use twin_transports::http_proxy::HttpProxy;

use crate::limits::{PROBE_TIMEOUT, PROBES};
use crate::session::address::NodeAddress;

/// The size of a probe packet. Servers drop shorter packets of an unknown version.
const PACKET_BYTES: usize = 1200;
/// Versions of the form `0x?a?a?a?a` are reserved for forcing version negotiation.
const RESERVED_VERSION: [u8; 4] = [0x1a, 0x2a, 0x3a, 0x4a];
/// The probe's first byte: a long header of a type other than Initial, because Initial packets count against the node's
/// limit for the source address.
const FIRST_BYTE: u8 = 0xe0;

/// Returns the shortest of several round-trip times to `host:port`, or `None` if the name was not resolved or the node
/// did not respond.
pub(super) async fn round_trip(
    node: &str,
    proxy: Option<Arc<HttpProxy>>,
    by_udp: bool,
    entropy: &dyn Entropy,
) -> Option<Duration> {
    let addresses = timeout(PROBE_TIMEOUT, NodeAddress::resolve(node.to_owned(), proxy)).await.ok()?.ok()?;
    // Try up to two addresses, because the first may be of an IP family for which this box has no route.
    for address in addresses.iter().take(2) {
        let mut shortest = None;
        for _ in 0..PROBES {
            let probe = async {
                match address {
                    NodeAddress::Socket(address) if by_udp => by_quic(*address, entropy).await,
                    _ => by_tcp(address).await,
                }
            };
            if let Ok(Ok(took)) = timeout(PROBE_TIMEOUT, probe).await {
                shortest = Some(took.min(shortest.unwrap_or(took)));
            }
        }

        if shortest.is_some() {
            return shortest;
        }
    }

    None
}

async fn by_tcp(address: &NodeAddress) -> io::Result<Duration> {
    let begun = Instant::now();
    address.connect_tcp().await.map(|_| begun.elapsed())
}

async fn by_quic(address: SocketAddr, entropy: &dyn Entropy) -> io::Result<Duration> {
    let any: SocketAddr =
        if address.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(address).await?;
    let id: [u8; 8] = random_array(entropy).map_err(io::Error::other)?;
    let begun = Instant::now();
    socket.send(&question(id)).await?;
    let mut packet = [0; 256];
    loop {
        let length = socket.recv(&mut packet).await?;
        if is_answer(&packet[..length], id) {
            return Ok(begun.elapsed());
        }
    }
}

/// Builds the probe packet: a long header with `id` as both connection ids, and padding.
fn question(id: [u8; 8]) -> Vec<u8> {
    let mut packet = [&[FIRST_BYTE][..], &RESERVED_VERSION, &[8], &id, &[8], &id].concat();
    packet.resize(PACKET_BYTES, 0);
    packet
}

/// Returns whether the packet is a Version Negotiation that echoes `id`. An off-path host cannot know the id.
fn is_answer(packet: &[u8], id: [u8; 8]) -> bool {
    packet
        .split_first()
        .is_some_and(|(first, rest)| first & 0x80 != 0 && rest.starts_with(&[&[0, 0, 0, 0, 8][..], &id].concat()))
}

#[cfg(test)]
mod tests {
    use twin_transports::entropy::SystemEntropy;

    use super::*;

    #[test]
    fn only_a_version_negotiation_with_the_probes_id_is_an_answer() {
        let answer = [&[0xc5, 0, 0, 0, 0, 8][..], &[7; 8], &[8], &[7; 8], &[0, 0, 0, 1]].concat();
        assert!(is_answer(&answer, [7; 8]));
        assert!(!is_answer(&answer, [8; 8]) && !is_answer(&answer[..9], [7; 8]) && !is_answer(&[], [7; 8]));
        assert!(!is_answer(&question([7; 8]), [7; 8]), "an echo");
    }

    #[tokio::test]
    async fn listening_tcp_port_is_measured_and_an_invalid_address_is_not() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(by_tcp(&NodeAddress::Socket(listener.local_addr().unwrap())).await.is_ok());
        assert_eq!(round_trip("no port", None, true, &SystemEntropy::new()).await, None);
    }
}
