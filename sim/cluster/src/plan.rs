//! The configuration of a simulation run.

use std::fmt;

use clap::ValueEnum;
use rand::{random_bool, random_range, random_ratio};
use twin_workloads::escalations::delivery::SPEEDUP;
use twin_workloads::pick;

use crate::faults::Fault;
use crate::knobs::Knobs;
use crate::limits::{CONTROLLER_SPEEDUP, FAULT_SECONDS, IMPATIENT_ONE_IN};
use crate::workloads::Workload;

/// Describes a world, and the workloads and faults to run in it.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of nodes, named `n1`, `n2` and so on.
    pub nodes: usize,
    /// The number of cells, named `first`, `cell-2` and so on. More than one cell requires three nodes.
    pub cells: usize,
    /// The number of sites, named `store-1` and so on. They are assigned to the cells round-robin.
    pub stores: usize,
    /// The number of CPUs per node.
    pub cpus: usize,
    /// The limits that are lower than usual.
    pub knobs: Knobs,
    /// The number of additional counter devices in the first store. They have no rules.
    pub labels: usize,
    /// Whether each store has a second gateway, with both gateways sharing one uplink.
    pub shared_uplink: bool,
    /// Speedup factor that divides the cell controller's delays.
    pub controller_speedup: u32,
    /// Speedup factor that divides the delays of notifications and lapses. The workloads rely on the default.
    pub delivery_speedup: u32,
    /// Maps a node's name to its zone.
    pub zone_of: fn(&str) -> Option<&'static str>,
    /// Returns true if the node with the given name runs without `--mqtt` and `--sink-hosts`.
    pub lacks_flags: fn(&str) -> bool,
    /// The workloads, which run together.
    pub workloads: Vec<Workload>,
    /// The kinds of fault to choose from.
    pub faults: Vec<Fault>,
    /// How long faults are injected, in simulated seconds.
    pub seconds: u64,
    /// Whether the nodes refuse writes that lose something.
    pub has_loss_checks: bool,
    /// A deliberate bug, which the checks must find.
    pub bug: Option<Bug>,
}

/// A bug that is injected deliberately, to verify that the checks detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Bug {
    /// Nodes acknowledge a change before it is committed.
    AckBeforeCommit,
    /// A leader answers reads without confirming that it is still the leader.
    ReadWithoutProof,
    /// The nodes' disks report syncs as successful, but make nothing durable.
    LyingDisk,
}

impl Default for Plan {
    /// Three nodes and one store, without workloads or faults.
    fn default() -> Self {
        Self {
            nodes: 3,
            cells: 1,
            stores: 1,
            cpus: 1,
            knobs: Knobs::default(),
            labels: 0,
            shared_uplink: false,
            controller_speedup: 1,
            delivery_speedup: SPEEDUP,
            zone_of: |_| None,
            lacks_flags: |_| false,
            workloads: Vec::new(),
            faults: Vec::new(),
            seconds: FAULT_SECONDS,
            has_loss_checks: true,
            bug: None,
        }
    }
}

impl Plan {
    /// Generates a random plan, with random subsets of the workloads and faults. Omitting some workloads and faults
    /// lets the others drive the cluster into rarer states.
    pub fn random() -> Self {
        let nodes = pick(&[1, 3, 3, 3, 3, 5]);
        // Often omits `Coverage`, because it doubles a run's length, and needs the mail server to itself, which
        // disables the delivery checks of `Counters`.
        let mut workloads = subset(0.7);
        if workloads.len() > 1 && random_bool(0.5) {
            workloads.retain(|workload| *workload != Workload::Coverage);
        }

        let mut faults = subset(0.5);
        if faults.len() > 1 {
            faults.retain(|fault| *fault != Fault::Impatience);
        }
        faults.extend(random_ratio(1, IMPATIENT_ONE_IN).then_some(Fault::Impatience));

        let zonings: [fn(&str) -> Option<&'static str>; 4] = [
            |_| None,
            |_| None,
            |name| Some(["a", "b", "c"][last_digit(name) % 3]),
            |name| Some(["eu/a", "eu/a", "eu/b", "us", "eu/c"][last_digit(name) % 5]),
        ];
        // Only temporary nodes run without `--mqtt` and `--sink-hosts`, because a permanent leader without these flags
        // would lock devices out indefinitely.
        let lacks: [fn(&str) -> bool; 2] = [|_| false, |name| name.starts_with("extra")];
        Self {
            nodes,
            zone_of: pick(&zonings),
            lacks_flags: pick(&lacks),
            cells: random_range(1..=nodes.min(3)),
            stores: random_range(1..=4),
            cpus: pick(&[1, 1, 2]),
            knobs: Knobs::random(),
            shared_uplink: random_bool(0.3),
            workloads,
            faults,
            controller_speedup: CONTROLLER_SPEEDUP,
            ..Self::default()
        }
    }

    pub(crate) fn is_impatient(&self) -> bool {
        self.faults.contains(&Fault::Impatience)
    }
}

fn last_digit(name: &str) -> usize {
    name.chars().last().and_then(|last| last.to_digit(10)).unwrap_or_default() as usize
}

/// Returns a random subset of the variants: one is always included, and each of the others with `probability`.
fn subset<T: ValueEnum + PartialEq>(probability: f64) -> Vec<T> {
    let certain = pick(T::value_variants());
    T::value_variants().iter().filter(|item| **item == certain || random_bool(probability)).cloned().collect()
}

/// Returns a variant's name on the command line.
pub(crate) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no variant is hidden").get_name().to_owned()
}

pub(crate) fn names(values: &[impl ValueEnum]) -> String {
    values.iter().map(name).collect::<Vec<_>>().join(",")
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, cells, stores, cpus, knobs, shared_uplink, .. } = self;
        write!(f, "nodes={nodes} cells={cells} stores={stores} cpus={cpus} {knobs:?} ")?;
        write!(f, "shared_uplink={shared_uplink} workloads={}", names(&self.workloads))
    }
}
