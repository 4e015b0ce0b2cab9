//! The OpenAPI description of the REST API.

pub(crate) mod description;
mod generators;
pub(crate) mod idempotency;
pub(crate) mod pages;
