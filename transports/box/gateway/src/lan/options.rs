//! The LAN options, their validation, and the listen address derived from them.

use std::net::{SocketAddr, TcpListener};

use twin_transports::limits::LAN_ADDRESS_BYTES_MAX;

use super::binding::BoundListener;
use super::interfaces::{Subnet, find_lan};
use crate::error::OpenError;
use crate::limits::LAN_PORT;
use crate::nodes::is_node;

/// LAN settings, which let the gateways of a site relay each other's sessions.
///
/// If the operator enables a shared uplink (`twinctl site put S --uplink one`), the gateways and the node elect a proxy
/// to hold it. A gateway that finds no other gateway keeps its own connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lan {
    /// Where to listen:
    ///
    /// - `auto`: see [`Lan::automatic`].
    /// - `interface:NAME`: like `auto`, on this network interface.
    /// - `host:port`: always listens, and accepts any peer, so the address should be reachable only from the LAN. With
    ///   an unspecified address such as `0.0.0.0`, other gateways get the address that `auto` finds.
    ///
    /// While the address is unavailable, for example before the network is up, the gateway runs without the listener,
    /// and [`Status::lan_failure`](crate::Status::lan_failure) gives the reason.
    pub listen: String,
    /// The address at which other gateways reach this one, if it differs from the listen address.
    pub advertise: Option<String>,
    /// Gateways to try as relays when the node is unreachable, as `host:port`. Needed only by a gateway that has never
    /// reached the node, since a gateway saves the list of the site's gateways that the node sends.
    pub neighbours: Vec<String>,
}

impl Lan {
    /// Creates settings with the given listen address; see [`Lan::listen`] for the format.
    pub fn new(listen: impl Into<String>) -> Self {
        Self { listen: listen.into(), advertise: None, neighbours: Vec::new() }
    }

    /// Creates settings that suit every Linux box of a fleet. The gateway listens only while its site shares an uplink,
    /// on port [`LAN_PORT`] of its private IPv4 LAN address, and never on a modem's address. It accepts connections
    /// only from that LAN's subnet, and rebinds when the address changes.
    pub fn automatic() -> Self {
        Self::new("auto")
    }

    /// Validates the options, except for conditions that depend on the state of the network.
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
        if !self.is_automatic() && !is_node(any_port.as_deref().unwrap_or(&self.listen)) {
            return Err(refused(
                "lan.listen",
                &self.listen,
                "must be host:port, auto or interface:NAME; an empty --lan turns the agent's sharing off",
            ));
        }
        Ok(())
    }

    /// Whether the gateway finds its address itself, and listens only while its site shares an uplink.
    pub(super) fn is_automatic(&self) -> bool {
        self.listen == "auto" || self.interface().is_some()
    }

    fn interface(&self) -> Option<&str> {
        self.listen
            .strip_prefix("interface:")
            .filter(|name| name.starts_with(|first: char| first.is_ascii_alphabetic()))
    }

    /// Returns the listen address if it is a literal IP address and port, and so needs no DNS lookup.
    pub(super) fn literal(&self) -> Option<SocketAddr> {
        self.listen.parse().ok()
    }

    /// Finds the box's LAN subnet if the listen or advertised address is derived from it, and returns `None` otherwise.
    pub(super) fn subnet(&self) -> Result<Option<Subnet>, String> {
        let is_unspecified =
            self.advertise.is_none() && self.literal().is_some_and(|address| address.ip().is_unspecified());
        (self.is_automatic() || is_unspecified).then(|| find_lan(self.interface())).transpose()
    }

    /// Binds the listener. The error is a message for operators.
    pub(super) fn bind(&self) -> Result<BoundListener, String> {
        let subnet = self.subnet()?;
        let listen = match &subnet {
            Some(subnet) if self.is_automatic() => format!("{}:{LAN_PORT}", subnet.address),
            _ => self.listen.clone(),
        };
        let bind = || {
            let socket = TcpListener::bind(&listen)?;
            socket.set_nonblocking(true)?;
            Ok::<_, std::io::Error>((socket.local_addr()?, socket))
        };
        let (bound, socket) = bind().map_err(|error| format!("cannot listen on {listen}: {error}"))?;

        let advertised = match (&self.advertise, &subnet) {
            (Some(advertised), _) => advertised.clone(),
            (None, Some(subnet)) => format!("{}:{}", subnet.address, bound.port()),
            (None, None) if bound.ip().is_unspecified() => {
                return Err(format!("other gateways cannot connect to {listen}"));
            }
            (None, None) => bound.to_string(),
        };
        Ok(BoundListener { socket, advertised, subnet })
    }
}
