//! The declaration of a route. Routing, rights, the audit log and the OpenAPI description all follow from it.

mod declaration;
mod handler;
mod policy;

pub(crate) use declaration::{API, Describe, Route, Schemas, routes};
pub(crate) use handler::Handler;
pub(crate) use policy::{CellOf, Idempotency, RouteTrait, Scope, SiteTokens};
