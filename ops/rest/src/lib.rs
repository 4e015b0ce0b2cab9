//! The node's REST API, with its metrics and audit log. A request passes the modules in this order:
//!
//! - `connections` accepts it, on threads of its own, and gives it to the `application`;
//! - `routing` finds its route, checks its token, and forwards it if another node answers;
//! - `routes` declares each `route` beside its handler, which reads it and writes the response with `request`;
//! - `all_cells` merges the responses of several cells.
//!
//! `openapi` describes the routes. `azure` is the API that Azure's SDKs speak, on a port of its own.

mod all_cells;
mod application;
pub mod audit;
mod azure;
mod bidi;
mod connections;
pub mod limits;
mod metrics;
mod openapi;
mod request;
mod response_memory;
mod route;
mod routes;
mod routing;
mod state;
pub mod traces;

pub use bidi::escape_bidi_controls;
pub use connections::forwarded::ForwardedStreams;
pub use connections::server::{RestServer, RestTls};
pub use connections::starting::answering;
pub use connections::workers::HttpWorkers;
pub use openapi::pages::openapi_json;
pub use routing::forward::{ActiveNode, ClusterRouting, NodeRouting, SingleNodeRouting};
pub use state::RestOptions;

use routing::access::ClusterAccess;
use state::RestState;
