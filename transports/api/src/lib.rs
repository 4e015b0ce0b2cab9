//! The JSON bodies of Twinmesh's admin REST API, shared by the node, `twinctl` and `twin-client`. The modules mirror
//! the node's routes. Twin documents, definitions and batch lines have parsers of their own, and are not here. Nor are
//! bodies that the node writes without copying, such as twins and events.
//!
//! A request's type parameter `V` is the type of the user's own JSON in it, so that a client can send that verbatim.
//! The node refuses a request's unknown members.
//!
//! The node enables the feature `openapi`, which derives each type's schema: doc comments and type names become part of
//! the OpenAPI description. The feature also lifts `#[non_exhaustive]` from the types that `twin-client` re-exports, so
//! that the node can build them.
//!
//! **Invariant:** a response's type reads the responses of the previous release and of later ones.
//!
//! - Unknown members are ignored.
//! - A new member has `#[serde(default)]`, or is an `Option` if readers must notice its absence.
//!   `schema(required)` or `schema(value_type)` keeps it required in the description.
//! - A member with a fixed set of values is a `String`, so that an unknown value can be shown. Its `schema(value_type)`
//!   lists the known ones.
#![expect(missing_docs, reason = "a comment on a member would change the OpenAPI description")]

pub mod access;
pub mod automation;
pub mod changes;
pub mod cluster;
pub mod console;
pub mod content;
pub mod fleet;
pub mod monitoring;
mod partial;
mod patch;
#[cfg(feature = "openapi")]
mod section_schema;
pub mod sites;
pub mod twins;

pub use partial::MissingCell;
pub use patch::Patch;
#[cfg(feature = "openapi")]
pub use section_schema::{SectionInput, ValueInput};
