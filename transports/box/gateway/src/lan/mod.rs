//! The gateways of a store's LAN: one holds the uplink, and the sessions of the others go through it.
//!
//! Each [listens](listener) for the others, [answers](answering) how it is and [carries](carrying) them. It [watches](watching) those that its own
//! link depends on, and acts by the rules of [`twin_transports::uplink`]: the way that its session takes ([`paths`]), and when it claims the uplink
//! ([`keeper`]). A gateway that finds no node asks [any neighbour](carried), a few at a time ([`rounds`]). One that does not reach the holder itself
//! goes through a neighbour that does. Their heartbeats share packets ([`beats`]). Nobody is trusted for it: TLS runs from each gateway to the node.

mod answering;
mod asking;
mod beats;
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
pub(crate) use paths::{better, carried_by_holder};
pub(crate) use proxy_client::carried_by_any;
