//! How a gateway takes part in its LAN.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs as _};

use twin_transports::limits::LAN_ADDRESS_BYTES_MAX;

use crate::error::OpenError;
use crate::nodes::is_node;

const NOT_ONE_ADDRESS: &str = "name the one address in the LAN, or say in lan.advertise where others reach it";

/// Lets other gateways of the site go through this one, and this one through them.
///
/// Who holds the site's uplink is decided by the gateways and the node, where the operator wants one for all (`twinctl site set S --uplink one`).
/// Where a gateway finds no other, it keeps its own link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lan {
    /// Address to listen on, as `host:port`. It should be one of the LAN only. While the box does not have it, as before its network is there,
    /// the gateway works without the others, and [`Status::lan_failure`](crate::Status::lan_failure) says so.
    pub listen: String,
    /// The address at which other gateways reach this one, if it differs from the listen address. Required when listening on all addresses.
    pub advertise: Option<String>,
    /// Others that are asked where the node does not answer, as `host:port`. The node names the gateways of the site, and they are
    /// remembered: this is for a box that never had a way out of its own.
    pub neighbours: Vec<String>,
}

impl Lan {
    /// Listens on this address of the LAN, and is reached there.
    pub fn new(listen: impl Into<String>) -> Self {
        Self { listen: listen.into(), advertise: None, neighbours: Vec::new() }
    }

    /// Refuses what is wrong whatever becomes of the network.
    pub(super) fn check(&self) -> Result<(), OpenError> {
        let refused = |name, value: &str, rule: &str| {
            let value = value.chars().take(LAN_ADDRESS_BYTES_MAX).collect();
            OpenError::Option { name, value, rule: rule.to_owned() }
        };
        for named in self.advertise.iter().chain(&self.neighbours) {
            if !is_node(named) {
                return Err(refused("lan", named, "an address of a gateway is host:port"));
            }
        }
        // Port 0 is any that is free.
        let any_port = self.listen.strip_suffix(":0").map(|host| format!("{host}:1"));
        if !is_node(any_port.as_deref().unwrap_or(&self.listen)) {
            return Err(refused("lan.listen", &self.listen, "the address to listen on is host:port"));
        }
        if self.advertise.is_none() && self.literal().is_some_and(|address| address.ip().is_unspecified()) {
            return Err(refused("lan.listen", &self.listen, NOT_ONE_ADDRESS));
        }
        Ok(())
    }

    /// The address to listen on, unless it is a name that must be looked up, which may take long.
    pub(super) fn literal(&self) -> Option<SocketAddr> {
        self.listen.parse().ok()
    }

    /// Begins to listen. Gives the address for the others, too.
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
