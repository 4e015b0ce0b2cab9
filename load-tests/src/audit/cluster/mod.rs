//! The audit of nodes that act as one.
//!
//! [`run()`] is the run; [`plan`] draws what happens to the nodes; [`doctor`] compares what an operator is told with that; [`register`] looks for stale reads, and [`takeover`] at how long the store
//! waits. With several cells the [`mover`] keeps sites on their way, and with `--rules` [`alarms`] checks what a webhook receives.

mod alarms;
mod doctor;
mod mover;
mod plan;
mod register;
mod run;
mod takeover;
mod verdict;

pub(crate) use run::run;
pub(crate) use verdict::ClusterVerdict;
