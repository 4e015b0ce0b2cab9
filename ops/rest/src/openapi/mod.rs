//! The OpenAPI description of the REST.

pub(crate) mod description;
mod idempotency;
pub(crate) mod section_schema;
