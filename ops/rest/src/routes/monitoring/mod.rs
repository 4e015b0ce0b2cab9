//! Health checks and metrics.

pub(crate) mod health;
pub(crate) mod metrics;
