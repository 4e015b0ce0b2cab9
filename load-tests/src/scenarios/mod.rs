//! The scenarios, one per file.

mod activation;
mod agent;
mod agent_restart;
mod backup;
mod batch_prices;
mod behaviours;
mod calls;
mod chain_folder;
mod change_prices;
mod cold_fleet;
mod connections;
mod consoles;
mod coverage;
mod encryption;
mod fleet_size;
mod frame_bytes;
mod memory;
mod observer;
mod offline_rule;
mod people;
mod price_list;
mod query;
mod read_rate;
mod reminders;
mod replicated_writes;
mod rules;
mod startup;
mod transactions;
mod two_builds;
mod write_latency;
mod write_rate;

use crate::bench::BenchmarkContext;

/// Something that is measured.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// For people.
    pub(crate) about: &'static str,
    pub(crate) run: fn(&mut BenchmarkContext) -> anyhow::Result<()>,
}

/// These run only when asked for, by name or with `--full`: a quick run has its five minutes full without them.
const FULL_ONLY: [&str; 23] = [
    "P1", "P2", "W3", "G1", "G2", "F1", "D2", "L1", "E1", "K1", "O1", "O2", "Q1", "Q2", "S2", "S3", "U1", "U2", "U3",
    "U4", "U5", "V1", "X1",
];

impl Scenario {
    /// Is it part of a quick run?
    pub(crate) fn is_quick(&self) -> bool {
        !FULL_ONLY.contains(&self.name)
    }
}

/// In the order in which they are run: W2 wants to know what W1 found.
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
    Scenario {
        name: "R1",
        about: "linearizable reads of loaded twins, compared with actix-web serving from memory",
        run: read_rate::run,
    },
    Scenario { name: "A1", about: "loading inactive twins from disk", run: activation::run },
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
        name: "D2",
        about: "a price change as one bulk change, compared with batchUpdate (D1)",
        run: change_prices::run,
    },
    Scenario {
        name: "L1",
        about: "CPU time of a price list, compared with a list of a tenth of the lines",
        run: price_list::run,
    },
    Scenario {
        name: "S1",
        about: "update and read rates as the number of registered twins grows",
        run: fleet_size::run,
    },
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
    Scenario { name: "E1", about: "update rate with and without encryption at rest", run: encryption::run },
    Scenario { name: "K1", about: "ack latency at a fixed rate, with and without running backups", run: backup::run },
    Scenario { name: "O1", about: "update rate with and without one open event stream", run: observer::run },
    Scenario {
        name: "O2",
        about: "ack latency at a fixed rate, with and without ten open consoles",
        run: consoles::run,
    },
    Scenario { name: "Q1", about: "a query over all twins at half load, compared with PostgreSQL", run: query::run },
    Scenario {
        name: "U1",
        about: "rules and sinks: CPU overhead, latency, and lines delivered per second",
        run: rules::run,
    },
    Scenario {
        name: "U2",
        about: "a million reminders, with the leader killed while some are due",
        run: reminders::run,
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
        name: "G2",
        about: "twin-agent: start time after a kill, offline and with a full outbox",
        run: agent_restart::run,
    },
    Scenario { name: "F1", about: "twin-agent: a store rule after a restart offline, in 1970", run: offline_rule::run },
    Scenario {
        name: "P1",
        about: "people: reads with a session, a report of 90 days, and e-mails when a chain goes offline",
        run: people::run,
    },
    Scenario { name: "P2", about: "twinctl config apply of the example chain with 500 stores", run: chain_folder::run },
    Scenario { name: "V1", about: "W1 and U1 of the two builds given with --twinds", run: two_builds::run },
    Scenario { name: "B1", about: "protocol bytes sent per reported number", run: frame_bytes::run },
];
