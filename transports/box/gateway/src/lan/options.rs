//! The LAN options, and their validation.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs as _};

use twin_transports::limits::LAN_ADDRESS_BYTES_MAX;

use crate::error::OpenError;
use crate::nodes::is_node;

const NOT_ONE_ADDRESS: &str =
    "listen on a specific LAN address, or set lan.advertise to the address that other gateways should use";

/// LAN settings, which let the gateways of a site relay each other's sessions.
///
/// If the operator enables a shared uplink (`twinctl site put S --uplink one`), the gateways and the node elect a proxy
/// to hold it. A gateway that finds no other gateway keeps its own connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lan {
    /// The address to listen on, as `host:port`. It should be reachable only from the LAN. While the address is
    /// unavailable, for example before the network is up, the gateway runs without the listener, and
    /// [`Status::lan_failure`](crate::Status::lan_failure) gives the reason.
    pub listen: String,
    /// The address at which other gateways reach this one, if it differs from the listen address. Required when listening on all addresses.
    pub advertise: Option<String>,
    /// Gateways to try as relays when the node is unreachable, as `host:port`. Needed only by a gateway that has never
    /// reached the node: otherwise the node lists the site's gateways, and the list is saved.
    pub neighbours: Vec<String>,
}

impl Lan {
    /// Creates settings that listen on, and advertise, the given LAN address.
    pub fn new(listen: impl Into<String>) -> Self {
        Self { listen: listen.into(), advertise: None, neighbours: Vec::new() }
    }

    /// Checks for errors that do not depend on the state of the network.
    pub(super) fn check(&self) -> Result<(), OpenError> {
        let refused = |name, value: &str, rule: &str| {
            let value = value.chars().take(LAN_ADDRESS_BYTES_MAX).collect();
            OpenError::Option { name, value, rule: rule.to_owned() }
        };
        for named in self.advertise.iter().chain(&self.neighbours) {
            if !is_node(named) {
                return Err(refused("lan", named, "a gateway address must be host:port"));
            }
        }
        // Port 0, meaning any free port, is valid here but not for `is_node`.
        let any_port = self.listen.strip_suffix(":0").map(|host| format!("{host}:1"));
        if !is_node(any_port.as_deref().unwrap_or(&self.listen)) {
            return Err(refused("lan.listen", &self.listen, "the listen address must be host:port"));
        }
        if self.advertise.is_none() && self.literal().is_some_and(|address| address.ip().is_unspecified()) {
            return Err(refused("lan.listen", &self.listen, NOT_ONE_ADDRESS));
        }
        Ok(())
    }

    /// Returns the listen address, or `None` if it is a host name, whose lookup could be slow.
    pub(super) fn literal(&self) -> Option<SocketAddr> {
        self.listen.parse().ok()
    }

    /// Binds the listener, and returns it with the address to advertise.
    pub(super) fn bind(&self) -> std::io::Result<(TcpListener, String)> {
        let addresses: Vec<SocketAddr> = self.listen.to_socket_addrs()?.collect();
        let listener = TcpListener::bind(&addresses[..])?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        match &self.advertise {
            Some(advertised) => Ok((listener, advertised.clone())),
            None if address.ip().is_unspecified() => Err(std::io::Error::other(NOT_ONE_ADDRESS)),
            None => Ok((listener, address.to_string())),
        }
    }
}
