//! The subcommand `store-audit`: three boxes run `twin-agent` against a cluster of two cells, and are killed and
//! partitioned at random.
//!
//! In each round of the store's workload, the faults of a [`plan`] are injected into the boxes, and the site moves to
//! the other cell.

mod boxes;
mod plan;
mod run;

pub(crate) use run::{StoreAuditArgs, run};
