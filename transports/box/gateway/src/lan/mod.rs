//! Uplink sharing on a site's LAN: one gateway, the proxy or "holder", holds the uplink and relays ("carries") the
//! other gateways' sessions.
//!
//! - Each gateway finds its LAN address ([`interfaces`]), and rebinds its listener when the address changes
//!   ([`binding`]).
//! - It accepts its neighbours' connections ([`listener`]), answers their status requests ([`answering`]) and relays
//!   their sessions ([`proxy_server`]).
//! - It polls the gateways that its own link depends on ([`watching`]).
//! - The rules in [`twin_transports::uplink`] decide the route of a gateway's session ([`paths`]) and when the gateway
//!   claims the uplink ([`keeper`]).
//! - A gateway that cannot reach a node tries its neighbours as relays ([`proxy_client`]), a few at a time
//!   ([`rounds`]). A gateway that cannot reach the proxy goes through a neighbour that can.
//! - Relayed heartbeats share packets ([`beats`]).
//!
//! Relays are not trusted: TLS runs end to end between each gateway and the node.

mod answering;
mod asking;
mod beats;
mod binding;
mod interfaces;
mod keeper;
mod known_peers;
mod listener;
mod neighbourhood;
mod options;
mod own_link;
mod paths;
mod proxy_client;
mod proxy_server;
mod rounds;
mod shutdown;
mod state;
mod watching;

pub(crate) use self::keeper::{answer_node, keep};
pub(crate) use self::neighbourhood::Neighbourhood;
pub use self::options::Lan;
pub(crate) use self::state::ProxyGateway;
pub(crate) use paths::{better, connect_via_proxy};
pub(crate) use proxy_client::connect_via_any;
