//! The node's REST API, with its metrics and audit log. A request passes through the modules in this order:
//!
//! - `connections` accepts the connection on dedicated threads, and passes its requests to the `application`;
//! - `routing` finds the route, checks the token, and forwards the request if another node must serve it;
//! - `handlers` serves the routes, each beside its `declaration`; they parse requests and write responses with
//!   `request`;
//! - `all_cells` merges the responses of several cells.
//!
//! `openapi` describes the routes. `azure` serves the API for Azure's service SDKs, on a separate port.

mod all_cells;
mod application;
pub mod audit;
mod azure;
mod bidi;
mod connections;
mod declaration;
mod handlers;
pub mod limits;
mod metrics;
mod openapi;
mod request;
mod response_memory;
mod routing;
mod state;

pub use bidi::escape_bidi_controls;
pub use connections::forwarded::ForwardedStreams;
pub use connections::server::{RestServer, RestTls};
pub use connections::starting::answering;
pub use connections::workers::HttpWorkers;
pub use handlers::writing_routes;
pub use openapi::pages::openapi_json;
pub use routing::forward::{ActiveNode, ClusterRouting, NodeRouting, SingleNodeRouting};
pub use state::RestOptions;

use routing::access::ClusterAccess;
use state::RestState;
