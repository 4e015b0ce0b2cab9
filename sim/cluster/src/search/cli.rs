//! The command line.

use std::path::PathBuf;

use clap::{Args, Parser};

use crate::faults::Fault;
use crate::limits::FAULT_SECONDS;
use crate::plan::{Bug, Plan, name, names};
use crate::workloads::Workload;

/// Runs nodes, gateways and agents under simulated faults, one seed per CPU core in parallel. Exits with 1 if a check
/// fails.
#[derive(Debug, Parser)]
#[command(name = "twin-simulate")]
pub(super) struct Cli {
    /// The first seed to run [default: random]
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// The number of seeds to run [default: 1 with --seed, otherwise 10]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) seeds: Option<u64>,
    /// Keep starting new seeds for this many minutes of real time, instead of running a fixed number of --seeds.
    #[arg(long, conflicts_with = "seeds", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub(super) minutes: Option<u64>,
    /// Run each seed twice to check determinism, and fail if the traces, logs or files of the two runs differ.
    #[arg(long)]
    pub(super) twice: bool,
    /// Stop starting new seeds after the first failure.
    #[arg(long)]
    pub(super) fail_fast: bool,
    /// Write each seed's log to SEED.log in this folder.
    #[arg(long, value_name = "DIR")]
    pub(super) logs: Option<PathBuf>,
    #[command(flatten)]
    pub(super) choices: Choices,
}

/// Settings that override the plan that each seed generates at random.
#[derive(Clone, Debug, Args)]
pub(super) struct Choices {
    /// How long faults are injected, in simulated seconds.
    #[arg(long, default_value_t = FAULT_SECONDS, value_parser = clap::value_parser!(u64).range(0..=180))]
    seconds: u64,
    /// The workloads to run, separated by commas [default: a random subset for each seed]
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// The kinds of fault to inject, separated by commas [default: a random subset for each seed]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Let the nodes refuse no loss, to verify that the twins' marks catch it.
    #[arg(long)]
    without_loss_checks: bool,
    /// Inject a deliberate bug, to verify that the checks detect it.
    #[arg(long, value_name = "BUG")]
    pub(super) plant: Option<Bug>,
}

impl Choices {
    /// Generates a random plan with these choices applied. Must be called inside the simulation.
    pub(super) fn plan(self) -> Plan {
        let mut plan = Plan { seconds: self.seconds, bug: self.plant, ..Plan::random() };
        plan.has_loss_checks = !self.without_loss_checks;
        if !self.workloads.is_empty() {
            plan.workloads.clone_from(&self.workloads);
            plan.workloads.sort();
            plan.workloads.dedup();
            plan.faults.retain(|fault| *fault != Fault::Impatience);
        }
        if !self.faults.is_empty() {
            plan.faults = self.faults;
        }
        plan
    }

    /// Returns the flags that differ from the defaults.
    pub(super) fn flags(&self) -> Vec<String> {
        let flags = [
            ("seconds", if self.seconds == FAULT_SECONDS { String::new() } else { self.seconds.to_string() }),
            ("workloads", names(&self.workloads)),
            ("faults", names(&self.faults)),
            ("plant", self.plant.as_ref().map_or_default(name)),
        ];
        flags
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(flag, value)| format!("--{flag}={value}"))
            .chain(self.without_loss_checks.then(|| "--without-loss-checks".to_owned()))
            .collect()
    }
}
