//! The audits: run the workloads of `twin-workloads` on real processes, which are killed, paused and partitioned.
//!
//! The [`driver`] runs every audit. A command only chooses its workloads, injects its faults, and prints the report in
//! its own format:
//!
//! | command | workloads | faults |
//! |---|---|---|
//! | `audit` ([`run()`]) | counters; in a cluster also the register and alarms | [`single_node`] or [`cluster`] |
//! | `mqtt-audit` ([`mqtt`]) | counters over MQTT | [`single_node`] |
//! | `behaviour-audit` ([`behaviours`]) | counters with behaviours, and transfers | kills of leaders and runners, and site moves |
//! | `store-audit` ([`store`]) | a store's edits and rules | kills and partitions of agents, and site moves |
//! | [`uplink`] | counters | kills and pauses of the gateway that holds the uplink |
//!
//! A [`worker`] is a gateway process, which reports its progress to the driver through a [`journal`].

pub(crate) mod behaviours;
mod cluster;
mod driver;
mod gateway_process;
mod gateways;
mod journal;
pub(crate) mod mqtt;
mod network_paths;
mod run;
mod single_node;
pub(crate) mod store;
pub(crate) mod uplink;
mod verdict;
pub(crate) mod worker;

pub(crate) use gateway_process::GatewayProcessConfig;
pub(crate) use run::run;

/// The site of the audit.
const SITE: &str = "audit";
