//! The workloads. Each file starts its clients, and states the laws that it checks.

mod agent;
mod alarms;
mod backups;
mod changes;
mod contents;
mod counters;
mod messages;
mod mqtt;
mod observers;
mod offline;
mod register;
mod swaps;
mod transfers;
mod workload;

pub use workload::Workload;
