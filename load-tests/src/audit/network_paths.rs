//! A gateway's own network paths to the nodes of a cluster. The paths can be cut to partition the gateway.
//!
//! Nodes tell gateways their addresses, which would let a partitioned gateway bypass the partition. In an audit, nodes
//! therefore [advertise](ELSEWHERE) a host on which no node runs, and whose ports are [reserved](BlackholePorts).

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use socket2::{Domain, Socket, Type};
use twin_wires::{PartitionKind, TestNetwork};

/// The host that the nodes advertise.
pub(super) const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// The nodes' ports on the advertised host. Packets sent to them are never read.
pub(super) struct BlackholePorts(#[expect(dead_code, reason = "they are only held")] Vec<(UdpSocket, Socket)>);

impl BlackholePorts {
    /// Reserves the ports of the nodes that listen on these addresses.
    pub(super) fn keep(nodes: &[SocketAddr]) -> io::Result<Self> {
        let keep = |node: &SocketAddr| {
            let addr = SocketAddr::from((ELSEWHERE, node.port()));
            Ok((UdpSocket::bind(addr)?, refuse_tcp(addr)?))
        };
        nodes.iter().map(keep).collect::<io::Result<_>>().map(Self)
    }
}

/// Binds a TCP port without listening, so that every connection is refused.
fn refuse_tcp(addr: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&addr.into())?;
    Ok(socket)
}

/// One gateway's links to the nodes.
pub(super) struct GatewayNodeLinks {
    wires: TestNetwork,
    nodes: Vec<SocketAddr>,
    /// The addresses that the gateway connects to, each with the socket that reserves its TCP port.
    addrs: Vec<(SocketAddr, Socket)>,
}

impl GatewayNodeLinks {
    /// Creates links to these nodes.
    pub(super) fn to(nodes: &[SocketAddr]) -> io::Result<Self> {
        let wires = TestNetwork::new()?;
        let way = |node: &SocketAddr| loop {
            let addr = wires.to(*node)?;
            // Another program may be using that TCP port. If so, try another address.
            match refuse_tcp(addr) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                taken => return Ok((addr, taken?)),
            }
        };
        let addrs = nodes.iter().map(way).collect::<io::Result<_>>()?;
        Ok(Self { wires, nodes: nodes.to_vec(), addrs })
    }

    /// The addresses that the gateway connects to, separated by commas.
    pub(super) fn addresses(&self) -> String {
        let addrs: Vec<String> = self.addrs.iter().map(|(addr, _)| addr.to_string()).collect();
        addrs.join(",")
    }

    /// Partitions the gateway from all nodes.
    pub(super) fn cut(&self, how: PartitionKind) {
        // The test network applies partitions on the nodes' side, so reverse the direction: if the gateway cannot send
        // (`Mute`), the nodes cannot receive (`Deaf`).
        let nodes_are = match how {
            PartitionKind::BothWays => PartitionKind::BothWays,
            PartitionKind::Deaf => PartitionKind::Mute,
            PartitionKind::Mute => PartitionKind::Deaf,
        };
        self.nodes.iter().for_each(|node| self.wires.cut(*node, nodes_are));
    }

    /// Lets the gateway reach the nodes again.
    pub(super) fn heal(&self) {
        self.wires.heal();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_mute_gateway_hears_its_node_and_is_not_heard() {
        let node = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let gateway = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let ways = GatewayNodeLinks::to(&[node.local_addr().unwrap()]).unwrap();
        let way: SocketAddr = ways.addresses().parse().unwrap();
        let mut packet = [0; 8];
        gateway.send_to(b"1", way).unwrap();
        let (_, from) = node.recv_from(&mut packet).unwrap();
        ways.cut(PartitionKind::Mute);
        gateway.send_to(b"2", way).unwrap();
        node.send_to(b"down", from).unwrap();
        assert_eq!(gateway.recv_from(&mut packet).unwrap(), (4, way));
        node.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        assert!(node.recv_from(&mut packet).is_err(), "a mute gateway's packet reached the node");
        node.set_read_timeout(None).unwrap();
        ways.cut(PartitionKind::Deaf);
        node.send_to(b"lost", from).unwrap();
        gateway.send_to(b"3", way).unwrap();
        // Packet `2` may still have been queued in the test network, and may arrive first.
        while packet[0] != b'3' {
            node.recv_from(&mut packet).unwrap();
        }
        assert!(std::net::TcpStream::connect(way).is_err());
    }
}
