//! Clients of a cluster under faults, and the laws (invariants) that they check. See `docs/simulation.md`.
//!
//! Two drivers start the programs and inject the faults: `twin-sim-cluster` on simulated hosts, and the audits of
//! `twin-load-tests` on real processes. A driver opens the [`ledger`], creates a [`Testbed`], and starts workloads on
//! it. Each workload's module states its laws.
//!
//! A workload panics if the cluster does something that no fault explains, such as refusing a valid request.
//!
//! The drivers do not share their fault injection: an audit injects few faults, and waits for recovery after each so
//! that it can time failovers. This crate does not link the simulation kernel, which would intercept the benchmarks'
//! system calls.
#![allow(
    clippy::disallowed_methods,
    reason = "clients use the clocks and the randomness of their driver, real or simulated"
)]

mod agent;
pub mod alarms;
pub mod calls;
pub mod changes;
pub mod counters;
pub mod coverage;
mod device;
pub mod escalations;
pub mod json;
pub mod ledger;
pub mod messages;
pub mod mqtt;
mod observer;
mod office;
pub mod prices;
pub mod register;
pub mod reporter;
pub mod sensor;
pub mod store;
pub mod swaps;
mod testbed;
pub mod transfers;
pub mod turns;

pub use agent::Agent;
pub use device::{Device, Step};
pub use office::{Office, is_transient};
pub use testbed::{RestoreCheck, Testbed, join_all, pick};
