//! The client of Twinmesh's admin REST, for back offices and tools. Calls block.
//!
//! [`Options`] -> [`Client::new`] -> typed calls such as [`Client::patch_twin`], [`Client::query`] and [`Client::events`]. Any other route is a
//! [`Request`] for [`Client::send`].
//!
//! **Invariant:** a request that may have taken effect is sent again only where that is safe: it only reads, has an idempotency key that the
//! node still remembers, or is marked [`Request::repeatable`]. Otherwise its error says so, by [`Error::may_have_taken_effect`].

mod api_path;
mod client;
mod error;
mod events;
mod key;
pub mod limits;
mod nodes;
mod options;
mod problem;
mod request;
mod resources;
mod response;
mod retry;
mod transport;
mod urls;

pub use api_path::ApiPath;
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

/// The examples of the manual's page are compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/client.md")]
struct ManualDoctests;
