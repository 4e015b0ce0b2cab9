//! Addresses: binding, and routing to a host.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

use super::{Checked, Kind, Network, SocketId};
use crate::host::Host;
use crate::limits::EPHEMERAL_PORTS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    Inet(SocketAddrV4),
    /// Empty for an unnamed socket. Every host can connect to every path.
    Unix(PathBuf),
}

/// What a bound socket occupies. A port is taken on all addresses of its host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Binding {
    Udp(Host, u16),
    Tcp(Host, u16),
    Unix(PathBuf),
}

impl Network {
    pub(crate) fn bind(&mut self, id: SocketId, mut address: Address) -> Checked<()> {
        let socket = &self.sockets[id];
        if socket.binding.is_some() {
            return Err(libc::EINVAL);
        }
        let host = socket.host;
        let with_port = if matches!(socket.kind, Kind::Datagram(_)) { Binding::Udp } else { Binding::Tcp };
        let binding = match &mut address {
            Address::Unix(path) => {
                // The real call creates the socket's file, and fails as Linux does.
                UnixDatagram::bind(&path).map_err(|error| error.raw_os_error().unwrap_or(libc::EINVAL))?;
                Binding::Unix(path.clone())
            }
            Address::Inet(address) if self.route(host, *address.ip()) != Some(host) => return Err(libc::EADDRNOTAVAIL),
            Address::Inet(address) => {
                if address.port() == 0 {
                    address.set_port(self.free_port(host, with_port)?);
                }
                Some(with_port(host, address.port()))
                    .filter(|binding| !self.bindings.contains_key(binding))
                    .ok_or(libc::EADDRINUSE)?
            }
        };
        self.bindings.insert(binding.clone(), id);
        self.sockets[id].binding = Some(binding);
        self.sockets[id].local = address;
        Ok(())
    }

    fn free_port(&mut self, host: Host, with_port: fn(Host, u16) -> Binding) -> Checked<u16> {
        let next = &mut self.interfaces[host.index()].next_port;
        let mut ports = (*next..EPHEMERAL_PORTS.end).chain(EPHEMERAL_PORTS.start..*next);
        let port = ports.find(|port| !self.bindings.contains_key(&with_port(host, *port))).ok_or(libc::EADDRINUSE)?;
        *next = port + 1;
        Ok(port)
    }

    /// Returns the source address of an Internet socket's packets. Binds the socket if it has no port yet.
    pub(super) fn source(&mut self, id: SocketId) -> Checked<SocketAddrV4> {
        if self.sockets[id].binding.is_none() {
            self.bind(id, self.sockets[id].local.clone())?;
        }
        let host = self.sockets[id].host;
        let Address::Inet(mut address) = self.sockets[id].local else { return Err(libc::EAFNOSUPPORT) };
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::new(127, 0, self.interfaces[host.index()].generation, host.0));
        }
        Ok(address)
    }

    /// Returns the host that has an address. Loopback addresses of no host belong to the sender; all others lead nowhere.
    pub(super) fn route(&self, sender: Host, ip: Ipv4Addr) -> Option<Host> {
        match ip.octets() {
            [127, 0, _, number] if (1..=self.interfaces.len()).contains(&number.into()) => Some(Host(number)),
            [127, ..] | [0, 0, 0, 0] => Some(sender),
            _ => None,
        }
    }

    /// Returns the socket that is bound to `binding`, if it accepts packets for `ip`.
    pub(super) fn receiver(&self, binding: &Binding, ip: Ipv4Addr) -> Option<SocketId> {
        let id = *self.bindings.get(binding)?;
        let (Binding::Udp(host, _) | Binding::Tcp(host, _)) = binding else { return Some(id) };
        let Address::Inet(local) = self.sockets[id].local else { return None };
        // After a change of address, only replies to an ephemeral port depend on the source address that the peer has seen.
        let is_stale =
            EPHEMERAL_PORTS.contains(&local.port()) && ip.octets()[2] < self.interfaces[host.index()].generation;
        (*local.ip() == ip || ip.is_unspecified() || local.ip().is_unspecified() && !is_stale).then_some(id)
    }

    pub(crate) fn change_address(&mut self, host: Host) {
        let generation = &mut self.interfaces[host.index()].generation;
        *generation = generation.saturating_add(1);
        self.reset_streams(host);
    }
}
