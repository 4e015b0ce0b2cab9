//! The benchmark scenarios that the subcommand `all` runs.

mod agent;
mod batch_prices;
mod behaviours;
mod calls;
mod chain_folder;
mod cold_fleet;
mod connections;
mod coverage;
mod memory;
mod price_lists;
mod read_rate;
mod replicated_writes;
mod rules;
mod startup;
mod transactions;
mod two_builds;
mod write_latency;
mod write_rate;

use crate::bench::BenchmarkContext;

/// A benchmark scenario.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// The description that `list` prints.
    pub(crate) about: &'static str,
    pub(crate) run: fn(&mut BenchmarkContext) -> anyhow::Result<()>,
}

/// Scenarios that run only when named or with `--full`, since a quick run already takes five minutes.
const FULL_ONLY: [&str; 13] = ["P2", "W3", "G1", "Q2", "S2", "S3", "U1", "U3", "U4", "U5", "V1", "V2", "X1"];

impl Scenario {
    /// Returns whether the scenario is part of a quick run.
    pub(crate) fn is_quick(&self) -> bool {
        !FULL_ONLY.contains(&self.name)
    }
}

/// All scenarios in the order in which they run. W2 uses the result of W1.
pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "W1",
        about: "durable reported updates per second, compared with Redis and others",
        run: write_rate::run,
    },
    Scenario {
        name: "W2",
        about: "ack latency at low and half load, compared with fdatasync and a QUIC round trip",
        run: write_latency::run,
    },
    Scenario {
        name: "W3",
        about: "update rate with three nodes, compared with one node and a three-member etcd",
        run: replicated_writes::run,
    },
    Scenario { name: "R1", about: "linearizable reads of loaded twins, through the SDK and REST", run: read_rate::run },
    Scenario {
        name: "M1",
        about: "memory use: idle, per active twin, and with many registered twins",
        run: memory::run,
    },
    Scenario {
        name: "C1",
        about: "memory use and update rate with thousands of connected gateways",
        run: connections::run,
    },
    Scenario { name: "D1", about: "a price change for many twins, sent through batchUpdate", run: batch_prices::run },
    Scenario {
        name: "S2",
        about: "a million twins that report in random order: rate, bytes written, memory and restart",
        run: cold_fleet::laps,
    },
    Scenario {
        name: "S3",
        about: "bytes written when each of a million twins reports once in ten minutes",
        run: cold_fleet::trickle,
    },
    Scenario {
        name: "Q2",
        about: "a query for 500 of a million twins, and a full scan, compared with PostgreSQL",
        run: cold_fleet::queries,
    },
    Scenario {
        name: "T1",
        about: "startup time with many twins, after a clean stop and after kill -9",
        run: startup::run,
    },
    Scenario {
        name: "U1",
        about: "rules and sinks: CPU overhead, latency, and lines delivered per second",
        run: rules::run,
    },
    Scenario {
        name: "U3",
        about: "behaviours: runs per second, latency, and the effect of hostile code on other twins",
        run: behaviours::run,
    },
    Scenario {
        name: "U4",
        about: "calls of behaviours: rate and latency, compared with Restate and workerd",
        run: calls::run,
    },
    Scenario { name: "U5", about: "coverage: the idle cost of audits, and the time of a preview", run: coverage::run },
    Scenario {
        name: "X1",
        about: "transactions per second, on disjoint and on contended twins",
        run: transactions::run,
    },
    Scenario {
        name: "G1",
        about: "twin-agent: memory, startup, reads and reports, compared with the SDK alone",
        run: agent::run,
    },
    Scenario {
        name: "P2",
        about: "twinctl config apply with 50,000 and 500,000 listed devices",
        run: chain_folder::run,
    },
    Scenario { name: "V1", about: "W1 and U1 of the two builds given with --twinds", run: two_builds::run },
    Scenario {
        name: "V2",
        about: "starting a daily price list, with the two builds of --twinds",
        run: price_lists::run,
    },
];
