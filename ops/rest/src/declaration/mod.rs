//! Route declarations, from which routing, authorization, audit logging and the OpenAPI description are all derived.

mod handler;
mod policy;
mod route;

pub(crate) use handler::Handler;
pub(crate) use policy::{CellOf, Idempotency, RouteTrait, Scope, SiteTokens};
pub(crate) use route::{API, Describe, Route, Schemas, routes};
