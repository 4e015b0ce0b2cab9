//! A blocking client for Twinmesh's admin REST API, for back offices and tools.
//!
//! Build [`Options`], pass them to [`Client::new`], and use typed calls such as [`Client::patch_twin`],
//! [`Client::query`] and [`Client::events`]. For any other route, pass a [`Request`] to [`Client::send`].
//!
//! **Invariant:** a request that may have taken effect is retried only if that is safe: it is read-only, has an
//! idempotency key that the node still remembers, or is marked [`Request::repeatable`]. Otherwise the call fails, and
//! [`Error::may_have_taken_effect`] returns true.

mod api_path;
mod batch_lines;
mod client;
mod error;
mod events;
mod key;
pub mod limits;
mod nodes;
mod options;
mod problem;
mod progress;
mod request;
mod resources;
mod response;
mod retry;
mod transport;
mod urls;

pub use api_path::ApiPath;
pub use batch_lines::{BatchLine, BatchResult, BatchResults};
pub use client::Client;
pub use error::{Cause, Error};
pub use events::{Disconnected, Event, EventConnection, EventFilter, Events, Gap, Notice};
pub use key::Key;
pub use options::{Ca, CaError, Options};
pub use problem::{NO_ACTIVE_NODE, Problem};
pub use request::Request;
pub use resources::*;
pub use response::{Response, Stream};
pub use ureq::http::{self, Method};
pub use urls::{UrlError, Urls};

/// Compiles the examples in `docs/client.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/client.md")]
struct ManualDoctests;
