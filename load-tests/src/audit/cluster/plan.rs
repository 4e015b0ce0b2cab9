//! Plans faults of nodes and gateways, and their durations.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use twin_wires::PartitionKind;

use crate::cli::PlantedBugArg;
use crate::cluster::{NodeFault, name};
use crate::planted_disk::DiskCondition;

/// Fraction of node faults that hit the active node.
const ACTIVE: f64 = 0.6;
/// Fraction of faults that are hasty: a killed node restarts before another node can take over, and the next fault does
/// not wait for the recovery.
const HASTY: f64 = 0.2;
/// Maximum downtime of the active node in a hasty restart, in milliseconds.
const DEAD_MS_MAX: u64 = 100;
/// Factor by which a standby's maximum downtime exceeds `DEAD_MS_MAX`.
const STANDBY_DEAD_TIMES: u64 = 10;
/// Duration of a pause or partition.
const AWAY_MS: std::ops::RangeInclusive<u64> = 1000..=4000;
/// Minimum duration of a pause or partition of the active node for the takeover to be measured. After a shorter fault,
/// the node may return before another node has taken over.
const AWAY_MEASURED: Duration = Duration::from_millis(2500);
/// Fraction of node faults that are replaced by one of `NodeFault::PLANTED`, such as a full disk.
const PLANTED: f64 = 0.25;
/// Share of pauses and partitions during which the doctor runs. The doctor is slow when nodes do not respond.
const ASKED: f64 = 0.25;
/// Minimum duration of a fault from `NodeFault::PLANTED`, such as a full disk.
const PLANTED_FOR: Duration = Duration::from_secs(2);
/// Minimum duration of a disk hang. Longer than a node's disk timeout of ten seconds.
const HANGS_FOR: Duration = Duration::from_secs(12);

/// A planned fault of a node.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is a choice of its own")]
pub(super) struct NodeFaultPlan {
    pub(super) fault: NodeFault,
    /// The node's index.
    pub(super) at: usize,
    /// The fault's minimum duration.
    pub(super) lasts: Duration,
    /// The fault lasts until another node has taken over.
    pub(super) until_taken_over: bool,
    /// Whether to record the takeover's duration.
    pub(super) measured: bool,
    /// The next fault does not wait for the recovery from this one.
    pub(super) hasty: bool,
    /// Whether to run the doctor during the fault.
    pub(super) asks: bool,
}

/// Draws the faults in `NodeFault::PLANTED`, such as a full disk. Has its own random generator, so that it does not
/// change the sequence that [`NodeFaultPlan::draw`] produces for a seed.
pub(super) struct PlantedFaultPicker {
    random: SmallRng,
    /// If not empty, every fault is drawn from this list. If empty, a fault from `NodeFault::PLANTED` is drawn
    /// occasionally.
    only: Vec<NodeFault>,
}

impl PlantedFaultPicker {
    pub(super) fn new(seed: u64, only: &[NodeFault]) -> Self {
        Self { random: SmallRng::seed_from_u64(!seed), only: only.to_vec() }
    }

    /// Returns the plan, possibly with its fault replaced by one of `NodeFault::PLANTED` or of `only`.
    pub(super) fn instead_of(&mut self, plan: NodeFaultPlan, active: usize) -> NodeFaultPlan {
        let is_planted = self.random.random_bool(PLANTED) || !self.only.is_empty();
        let faults = if self.only.is_empty() { &NodeFault::PLANTED[..] } else { &self.only };
        let fault = faults[self.random.random_range(0..faults.len())];
        let asks = self.random.random_bool(ASKED);
        if !is_planted {
            return NodeFaultPlan { asks: asks && matches!(plan.fault, NodeFault::Pause | NodeFault::Cut(_)), ..plan };
        }
        let lasts = match fault {
            NodeFault::Disk(DiskCondition::Hanging) => HANGS_FOR,
            NodeFault::SetBack | NodeFault::Moved => Duration::ZERO,
            _ => PLANTED_FOR,
        };
        let stops_writes = matches!(fault, NodeFault::Disk(_) | NodeFault::Unread);
        NodeFaultPlan {
            fault,
            lasts,
            until_taken_over: stops_writes,
            measured: stops_writes && plan.at == active,
            hasty: false,
            asks: stops_writes,
            ..plan
        }
    }
}

impl NodeFaultPlan {
    /// Draws the next fault, given the active node's index and the node count. The random sequence does not depend on
    /// which node is active.
    pub(super) fn draw(random: &mut SmallRng, (active, nodes): (usize, usize), plant: Option<PlantedBugArg>) -> Self {
        let strikes_active = random.random_bool(ACTIVE) || plant.is_some();
        let standby = (active + random.random_range(1..nodes)) % nodes;
        let hasty = random.random_bool(HASTY);
        let fault = draw_fault(random);
        let away = Duration::from_millis(random.random_range(AWAY_MS));
        let dead_ms = random.random_range(0..=DEAD_MS_MAX) * if strikes_active { 1 } else { STANDBY_DEAD_TIMES };
        let fault = match plant {
            Some(PlantedBugArg::ReadWithoutProof) => NodeFault::Pause,
            Some(PlantedBugArg::AckBeforeCommit) => NodeFault::Kill,
            None => fault,
        };
        let killed = fault == NodeFault::Kill;
        let until_taken_over = strikes_active && if killed { !hasty } else { plant.is_some() };
        Self {
            fault,
            at: if strikes_active { active } else { standby },
            lasts: if killed { Duration::from_millis(dead_ms) } else { away },
            until_taken_over,
            measured: strikes_active && (until_taken_over || away >= AWAY_MEASURED && !killed),
            hasty,
            asks: false,
        }
    }
}

/// Draws a kill, a pause or a partition with equal probability.
fn draw_fault(random: &mut SmallRng) -> NodeFault {
    let faults = [
        NodeFault::Kill,
        NodeFault::Pause,
        NodeFault::Cut(PartitionKind::BothWays),
        NodeFault::Cut(PartitionKind::Deaf),
        NodeFault::Cut(PartitionKind::Mute),
    ];
    faults[[0, 0, 0, 1, 1, 1, 2, 3, 4][random.random_range(0..9)]]
}

/// A planned fault of a gateway.
#[derive(Clone, Copy, Debug)]
pub(super) struct GatewayFaultPlan {
    pub(super) fault: NodeFault,
    /// The gateway's index.
    pub(super) at: usize,
    /// The fault's duration.
    pub(super) lasts: Duration,
}

impl GatewayFaultPlan {
    /// Draws the next fault for one of `gateways` gateways.
    pub(super) fn draw(random: &mut SmallRng, gateways: usize) -> Self {
        let at = random.random_range(0..gateways);
        let fault = draw_fault(random);
        let away = Duration::from_millis(random.random_range(AWAY_MS));
        // A killed gateway restarts immediately.
        Self { fault, at, lasts: if fault == NodeFault::Kill { Duration::ZERO } else { away } }
    }
}

impl std::fmt::Display for GatewayFaultPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "gateway-{} {} for {} ms", self.at, self.fault, self.lasts.as_millis())
    }
}

impl std::fmt::Display for NodeFaultPlan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} for {} ms", name(self.at), self.fault, self.lasts.as_millis())?;
        if self.until_taken_over { f.write_str(", and until another node has taken over") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_is_drawn_and_the_seed_determines_the_sequence() {
        let draw = |seed| {
            let mut random = SmallRng::seed_from_u64(seed);
            (0..200).map(|_| NodeFaultPlan::draw(&mut random, (1, 3), None)).collect::<Vec<_>>()
        };
        let plans = draw(7);
        assert_eq!(format!("{plans:?}"), format!("{:?}", draw(7)));
        for fault in [
            NodeFault::Kill,
            NodeFault::Pause,
            NodeFault::Cut(PartitionKind::BothWays),
            NodeFault::Cut(PartitionKind::Deaf),
            NodeFault::Cut(PartitionKind::Mute),
        ] {
            for active in [true, false] {
                assert!(plans.iter().any(|plan| plan.fault == fault && (plan.at == 1) == active), "{fault:?}");
            }
            let mut random = SmallRng::seed_from_u64(7);
            assert!((0..200).any(|_| GatewayFaultPlan::draw(&mut random, 3).fault == fault), "{fault:?}");
        }
    }
}
