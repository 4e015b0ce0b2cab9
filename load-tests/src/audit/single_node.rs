//! Kills a single node and its gateways at random moments, and starts them again on the same files and ports.

use std::time::{Duration, Instant};

use rand::RngExt as _;

use super::driver::Audit;
use crate::cli::KillTarget;
use crate::cluster::NodeFault;
use crate::measure::MedianWithRange;

/// Maximum downtime of a killed process, in milliseconds.
const DEAD_MS_MAX: u64 = 100;
/// Fraction of kills that happen before the previously killed process has recovered.
const HASTY: f64 = 0.2;

#[derive(Clone, Copy)]
pub(super) struct KillPlan {
    pub(super) kills: u32,
    pub(super) who: KillTarget,
    /// Longest pause before a kill.
    pub(super) pause_ms_max: u64,
}

/// Recovery times, in seconds from a kill until every sender had a new acknowledgement. A field is `None` if no
/// recovery from that kind of kill was measured.
#[derive(Debug)]
pub(super) struct Recoveries {
    pub(super) of_gateway: Option<MedianWithRange>,
    pub(super) of_node: Option<MedianWithRange>,
}

pub(super) fn kill(audit: &mut Audit, plan: KillPlan) -> anyhow::Result<Recoveries> {
    let mut gateway_s = Vec::new();
    let mut node_s = Vec::new();
    audit.await_acks()?;
    for _ in 0..plan.kills {
        let pause = Duration::from_millis(audit.random.random_range(0..=plan.pause_ms_max));
        audit.pause(pause)?;
        let killed_at = Instant::now();
        let recoveries_s = if kill_once(audit, plan.who)? { &mut node_s } else { &mut gateway_s };
        if !audit.random.random_bool(HASTY) {
            audit.await_acks()?;
            recoveries_s.push(killed_at.elapsed().as_secs_f64());
        }
        audit.bar.inc(1);
    }
    audit.await_acks()?;
    let median = |seconds: Vec<f64>| (!seconds.is_empty()).then(|| MedianWithRange::of(seconds));
    Ok(Recoveries { of_gateway: median(gateway_s), of_node: median(node_s) })
}

/// Kills the node, a gateway or both, and restarts them. Returns whether the node was among them.
fn kill_once(audit: &mut Audit, who: KillTarget) -> anyhow::Result<bool> {
    let (node, gateway) = match who {
        KillTarget::Node => (true, false),
        KillTarget::Gateway => (false, true),
        KillTarget::Both => [(true, false), (false, true), (true, true)][audit.random.random_range(0..3)],
    };
    let victim = audit.random.random_range(0..audit.gateways.count().max(1));
    if node {
        audit.log("the node is killed")?;
        audit.nodes.strike(0, NodeFault::Kill)?;
    }
    if gateway {
        audit.log(format_args!("gateway-{victim} is killed"))?;
        audit.gateways.strike(victim, NodeFault::Kill)?;
    }
    std::thread::sleep(Duration::from_millis(audit.random.random_range(0..=DEAD_MS_MAX)));
    if gateway {
        audit.gateways.restore(victim, NodeFault::Kill)?;
    }
    if node {
        audit.nodes.restore(0, NodeFault::Kill)?;
    }
    Ok(node)
}
