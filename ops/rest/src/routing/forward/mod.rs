//! Makes any node's address serve all requests: a standby forwards a request to the active node, and the answer back. Both bodies flow
//! while they arrive, as fast as the slower side takes them, so batches, exports, backups and event streams work through any node.
//!
//! [`nodes`] is what this asks of the links between nodes, [`send`] the standby's side with [`connect`], [`heads`] and [`bodies`], and
//! [`forwarded`](crate::connections::forwarded) the active node's. [`ask`] asks any node for what only that one knows, and [`cell`] the node that leads a cell for its part of an answer. [`lead`] tells what is under way when the lead moves.
//!
//! **Invariant:** a change without an idempotency key is sent on once. If its answer is lost, this node cannot know whether it took effect, and
//! says so. A request takes one hop: what a standby sent on is answered or refused, never sent on again.
//!
//! **Invariant:** a query, preview or list file whose answer was lost is not resent, to the active node or to a cell. If it ended that node, it would end the next one.

mod ask;
mod bodies;
mod cell;
mod connect;
mod heads;
mod lead;
mod nodes;
mod send;

pub(crate) use ask::{ask, look};
pub(crate) use bodies::ForwardedResponseBody;
pub(crate) use cell::{
    CellAnswer, CellFailure, CellRequest, QUESTION, ask_cell, ask_cell_once, cell_query_interrupted, unavailable,
    wanted_part, wanted_site,
};
pub(crate) use heads::{CELL_HEADER, PART_HEADER, PART_SITE_HEADER};
pub(crate) use lead::{another_leads, lead_lost, until_another_leads};
pub use nodes::{ActiveNode, ClusterRouting, NodeRouting, SingleNodeRouting};
pub(crate) use nodes::{AllCellsRouting, RemoteCellRouting};
pub(crate) use send::{forward, forward_to_named};
