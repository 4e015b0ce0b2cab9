//! The subcommand `audit`.

use std::path::Path;
use std::time::Instant;

use anyhow::bail;
use twin_wires::TestNetwork;
use twin_wires::receiver::Receiver;
use twin_workloads::alarms::{self, Rules};

use super::cluster;
use super::driver::{Audit, PREFIX};
use super::network_paths::{BlackholePorts, ELSEWHERE};
use super::single_node::{self, KillPlan};
use super::verdict::{AuditVerdict, FaultResults};
use crate::cli::{AuditArgs, PlantedBugArg};
use crate::cluster::cells::operator::add_cells_up_to;
use crate::cluster::{ClusterNodes, NodeFault};
use crate::node_process::NodeSpec;
use crate::output::say;
use crate::scratch::ScratchDirectory;

const RULES: Rules = Rules { count: 48, scale: 20, may_overflow: false };
/// Maximum pause between the resumption of acks and the next fault, unless `--seconds` is given.
const PAUSE_MS_MAX: u64 = 300;
/// Maximum pause before a fault when a single node runs with a planted bug. The bug is detectable only if the fault
/// comes just after an ack.
const PAUSE_PLANTED_MS_MAX: u64 = 30;

/// Runs an audit and prints its results. Returns `false` unless the verdict is clean.
pub(crate) fn run(args: &AuditArgs) -> anyhow::Result<bool> {
    args.plant.map(twin_cluster::PlantedBug::try_from).transpose()?;
    if args.nodes == 1 && args.plant == Some(PlantedBugArg::ReadWithoutProof) {
        bail!("a node by itself needs no proof that it leads: give --nodes 3 as well");
    }
    if args.cells > args.nodes {
        bail!("each cell needs a node of its own: give --nodes {} or more", args.cells.max(3));
    }
    if args.nodes > 3 && args.cells == 1 {
        bail!("more than three nodes need several cells: give --cells 2 or more");
    }
    if args.cells > 1 && !args.fault.is_empty() {
        bail!("--fault is for one cell: with several, nodes are killed, paused and cut off");
    }
    if (args.rules || args.fault.iter().any(|fault| *fault != NodeFault::Kill)) && args.nodes == 1 {
        bail!("--rules and --fault need a cluster: give --nodes 3 as well");
    }
    if args.auto && args.cells < 3 {
        bail!("a store moves by itself between further cells only: give --cells 3 as well");
    }

    let seed = args.seed.unwrap_or_else(rand::random);
    say(format_args!("audit of {} kills, seed {seed}: --seed {seed} repeats the faults", args.kills));

    let mut scratch = ScratchDirectory::new(args.dir.as_deref())?;
    let started = Instant::now();
    let outcome = audit(args, seed, scratch.path());
    let clean = outcome.as_ref().is_ok_and(AuditVerdict::is_clean);
    if !clean && args.plant.is_none() {
        say(format_args!("files are kept in {}", scratch.keep().display()));
    }

    let verdict = outcome?;
    say(format_args!("after {:.1} s\n{verdict}", started.elapsed().as_secs_f64()));
    Ok(clean)
}

fn audit(args: &AuditArgs, seed: u64, dir: &Path) -> anyhow::Result<AuditVerdict> {
    let webhook = args.rules.then(Receiver::start).transpose()?.map(|webhook| &*Box::leak(Box::new(webhook)));
    let mut founder = NodeSpec::new(None, dir.join("n1"));
    founder.plant = args.plant;
    founder.sink_host = webhook.map(|webhook| webhook.addr);
    let nodes = if args.nodes == 1 {
        ClusterNodes::alone(founder)?
    } else {
        founder.member.advertise = Some(ELSEWHERE);
        let mut nodes = ClusterNodes::start(founder, Some(TestNetwork::new()?))?;
        nodes.grow_to(args.nodes as usize)?;
        add_cells_up_to(&nodes, args.cells as usize)?;
        nodes
    };
    let _elsewhere = (args.nodes > 1 && !args.auto).then(|| BlackholePorts::keep(&nodes.quic_addrs())).transpose()?;

    let pause_ms_max = match args.seconds {
        Some(seconds) => (seconds * 2000.0 / f64::from(args.kills)) as u64,
        None if args.nodes == 1 && args.plant.is_some() => PAUSE_PLANTED_MS_MAX,
        None => PAUSE_MS_MAX,
    };

    let (faults, report) = Audit::new(nodes, dir, seed)?.run(|audit| {
        let devices = audit.add_gateways(args.gateways, args.kind())?;
        if let Some(webhook) = webhook {
            alarms::start(audit.testbed, PREFIX, devices, RULES, webhook);
        }
        audit.gateways.start()?;
        audit.show_progress(args.kills)?;
        Ok(if args.nodes == 1 {
            FaultResults::SingleNode(single_node::kill(
                audit,
                KillPlan { kills: args.kills, who: args.who, pause_ms_max },
            )?)
        } else {
            FaultResults::Cluster(Box::new(cluster::inject(audit, args, seed, pause_ms_max)?))
        })
    })?;

    Ok(AuditVerdict { kills: args.kills, has_rules: args.rules, faults, report })
}
