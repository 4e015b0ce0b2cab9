//! The OpenAPI description of the REST.

pub(crate) mod description;
pub(crate) mod section_schema;
