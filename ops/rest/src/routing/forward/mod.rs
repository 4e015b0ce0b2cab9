//! Lets any node serve all requests: a standby forwards a request to the active node, and relays the response. Both
//! bodies are streamed with backpressure, so batches, exports, backups and event streams work through any node.
//!
//! - [`nodes`] is the interface to the links between nodes;
//! - [`send`] is the standby's side, with [`connect`], [`heads`], [`bodies`] and [`span`];
//! - [`forwarded`](crate::connections::forwarded) is the active node's side;
//! - [`ask`] requests data that only one particular node has, and [`cell`] requests a cell's part of a response from
//!   its leader;
//! - [`lead`] notifies requests in flight when leadership moves.
//!
//! **Invariant:** a write without an idempotency key is forwarded once. If its response is lost, this node cannot know
//! whether it took effect, and tells the client so. A request takes one hop: a forwarded request is served or refused,
//! never forwarded again.
//!
//! **Invariant:** a query, preview or list file upload whose response was lost is not retried, whether it was sent to
//! the active node or to a cell. If the request crashed that node, a retry would crash the next node too.

mod ask;
mod bodies;
mod cell;
mod connect;
mod heads;
mod lead;
mod nodes;
mod send;
mod span;

pub(crate) use ask::{ask, fetch};
pub(crate) use bodies::ForwardedResponseBody;
pub(crate) use cell::{
    CellAnswer, CellFailure, CellRequest, QUERY_PART, ask_cell, ask_cell_once, cell_query_interrupted, unavailable,
    wanted_part, wanted_site,
};
pub(crate) use heads::{CELL_HEADER, PART_HEADER, PART_SITE_HEADER};
pub(crate) use lead::{another_leads, lead_lost, until_another_leads};
pub(crate) use nodes::RoutedCell;
pub use nodes::{ActiveNode, ClusterRouting, NodeRouting, SingleNodeRouting};
pub(crate) use send::{forward, forward_to_named};
