//! Deterministic simulation of the whole system from one seed: real nodes, gateways, agents and REST clients on the
//! hosts of `twin-sim-kernel`. See `docs/simulation.md`.
//!
//! - A [`Plan`] describes the [`World`] to build, and the [`Workload`]s and [`Fault`]s to run in it. [`run`] executes
//!   the plan.
//! - [`scenario`] builds a world for a test that injects its own faults.
//! - [`search`] is the program `twin-simulate`, which runs many seeds.
//!
//! The clients and their checks come from `twin-workloads`. A failed check panics, and any panic ends the run.
#![allow(clippy::disallowed_methods, reason = "the kernel simulates the clocks and the randomness")]

mod faults;
mod knobs;
mod limits;
mod logging;
mod plan;
mod run;
pub mod search;
mod workloads;
mod world;

pub use faults::{Fault, Sickness};
pub use knobs::Knobs;
pub use plan::{Bug, Plan};
pub use run::{run, scenario};
pub use workloads::{Workload, back_up, start_agent, start_chillers, start_gateway, start_shelf};
pub use world::{Machine, World, doctor};
