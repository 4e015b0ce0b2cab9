//! The gateways of a store's LAN: one holds the uplink, and the sessions of the others go through it.
//!
//! Each [listens](listener) for the others, [answers](answering) how it is and [carries](carrying) them. It [watches](watching) those that its own
//! link depends on, and acts by the rules of [`twin_transports::uplink`]: the way that its session takes ([`ways`]), and when it claims the uplink
//! ([`keeper`]). A gateway that finds no node asks [any neighbour](carried), a few at a time ([`rounds`]). One that does not reach the holder itself
//! goes through a neighbour that does. Their heartbeats share packets ([`beats`]). Nobody is trusted for it: TLS runs from each gateway to the node.

mod answering;
mod asking;
mod beats;
mod carried;
mod carrying;
mod keeper;
mod kept;
mod leaving;
mod listener;
mod neighbourhood;
mod options;
mod own_link;
mod rounds;
mod state;
mod watching;
mod ways;

pub(crate) use self::carried::carried_by_any;
pub(crate) use self::keeper::{answer_node, keep};
pub(crate) use self::neighbourhood::Neighbourhood;
pub use self::options::Lan;
pub(crate) use self::state::ProxyGateway;
pub(crate) use self::ways::{better, carried_by_holder};
