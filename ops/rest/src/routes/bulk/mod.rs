//! Many twins at once: batches, imports and exports.

pub(crate) mod batch;
pub(crate) mod exports;
