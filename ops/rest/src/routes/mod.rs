//! The routes of the API, in one module for each feature.

pub(crate) mod access;
pub(crate) mod automation;
pub(crate) mod bulk;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod console;
pub(crate) mod content;
pub(crate) mod fleet;
pub(crate) mod monitoring;
pub(crate) mod sites;
pub(crate) mod twins;
