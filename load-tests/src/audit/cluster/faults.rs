//! Injects faults into a cluster's nodes and gateways.

use std::time::{Duration, Instant};

use rand::RngExt as _;
use twin_workloads::register::Register;

use super::doctor::{DoctorChecker, token_file};
use super::mover::{NUMBER_SITE, SiteMover, lines};
use super::plan::{GatewayFaultPlan, NodeFaultPlan, PlantedFaultPicker};
use super::takeover::ObservedTakeover;
use super::verdict::ClusterVerdict;
use crate::audit::driver::Audit;
use crate::cli::{AuditArgs, KillTarget, PlantedBugArg};
use crate::cluster::NodeFault;
use crate::measure::MachineStallDetector;
use crate::planted_disk::DiskCondition;

/// Mean pause between two requests of the register workload's clients. Long enough that they barely slow the main load.
const REGISTER_PAUSE_MS: u64 = 5;
/// Number of reads that are queued at a paused node before it resumes.
const KNOCKS: usize = 8;
/// Time allowed for the `KNOCKS` reads to reach the paused node.
const KNOCK: Duration = Duration::from_millis(200);
/// Timeout for a move by automatic placement to start. Such a move begins about ten seconds after all nodes are back.
const AUTOMATIC_MOVE_WAIT: Duration = Duration::from_secs(20);
/// Fraction of faults that are delayed until an automatic move is in progress.
const IN_AUTOMATIC_MOVE: f64 = 0.25;

struct FaultInjector<'a> {
    audit: &'a mut Audit,
    args: &'a AuditArgs,
    register: &'static Register,
    /// Moves the site between cells; `None` if there is only one cell.
    mover: Option<SiteMover>,
    ticker: MachineStallDetector,
    verdict: ClusterVerdict,
    /// Whether the cluster has fully recovered from the last fault.
    recovered: bool,
    planted: PlantedFaultPicker,
}

/// Starts the register workload and the site moves, and injects all faults, each after a pause of at most
/// `pause_ms_max`.
pub(crate) fn inject(
    audit: &mut Audit,
    args: &AuditArgs,
    seed: u64,
    pause_ms_max: u64,
) -> anyhow::Result<ClusterVerdict> {
    audit.nodes.rests()[0].open_site(NUMBER_SITE)?;
    let lines = args.auto.then(|| lines(&audit.nodes.quic_addrs())).transpose()?;
    let doctor = DoctorChecker::new(audit.nodes.urls(), token_file(&audit.dir))?;

    let mut injector = FaultInjector {
        args,
        register: Register::start(audit.testbed, NUMBER_SITE, REGISTER_PAUSE_MS),
        mover: (args.cells > 1).then(|| SiteMover::start(audit.nodes.rests(), seed, lines)),
        ticker: MachineStallDetector::begin(),
        verdict: ClusterVerdict { doctor, ..ClusterVerdict::default() },
        recovered: true,
        planted: PlantedFaultPicker::new(seed, &args.fault),
        audit,
    };

    injector.audit.await_acks()?;
    for _ in 0..args.kills {
        let pause = Duration::from_millis(injector.audit.random.random_range(0..=pause_ms_max));
        injector.audit.pause(pause)?;
        injector.disturb()?;
        injector.audit.bar.inc(1);
    }

    injector.recover()?;
    Ok(ClusterVerdict { moves: injector.mover.map(SiteMover::stop), ..injector.verdict })
}

impl FaultInjector<'_> {
    /// Injects a fault into a node, a gateway, or both.
    fn disturb(&mut self) -> anyhow::Result<()> {
        if self.args.auto && self.audit.random.random_bool(IN_AUTOMATIC_MOVE) {
            self.await_move()?;
        }
        let (node, gateway) = match self.args.who {
            KillTarget::Node => (true, false),
            KillTarget::Gateway => (false, true),
            KillTarget::Both => {
                [(true, false), (true, false), (false, true), (true, true)][self.audit.random.random_range(0..4)]
            }
        };
        if gateway {
            self.await_gateways()?;
            let plan = GatewayFaultPlan::draw(&mut self.audit.random, self.audit.gateways.count());
            self.audit.log(plan)?;
            self.audit.gateways.strike_for(plan.at, plan.fault, plan.lasts)?;
            self.verdict.count(plan.fault);
        }
        if node {
            return self.strike(gateway);
        }
        self.await_gateways()?;
        self.audit.await_acks()
    }

    /// Waits until the store is moving, for at most [`AUTOMATIC_MOVE_WAIT`].
    fn await_move(&mut self) -> anyhow::Result<()> {
        self.recover()?;
        let sightings = || self.mover.as_ref().map(SiteMover::sightings);
        let before = sightings();
        let begun = Instant::now();
        self.audit.wait("a move", |_, _| Ok(sightings() != before || begun.elapsed() >= AUTOMATIC_MOVE_WAIT))
    }

    /// Chooses the node that most faults target: the active node or, half of the time in a cluster with several cells,
    /// the leader of the store's cell.
    fn victim(&mut self) -> anyhow::Result<usize> {
        let of_store = self.mover.as_ref().filter(|_| self.audit.random.random_bool(0.5)).and_then(SiteMover::leader);
        of_store.map_or_else(|| self.audit.nodes.active(), Ok)
    }

    fn await_gateways(&mut self) -> anyhow::Result<()> {
        self.audit.wait("a gateway's fault ends", |audit, _| Ok(!audit.gateways.has_timed_fault()))
    }

    fn strike(&mut self, gateway_too: bool) -> anyhow::Result<()> {
        let active = self.victim()?;
        let plan = NodeFaultPlan::draw(&mut self.audit.random, (active, self.args.nodes as usize), self.args.plant);
        let plan = if self.args.plant.is_none() && self.mover.is_none() {
            self.planted.instead_of(plan, active)
        } else {
            plan
        };
        // Lingering effects of an earlier fault would make a correct diagnosis look wrong.
        if plan.asks && !self.recovered {
            self.recover()?;
        }

        let NodeFaultPlan { fault, at, .. } = plan;
        self.audit.log(plan)?;
        self.audit.nodes.strike(at, fault)?;
        let mut takeover = ObservedTakeover::begin();
        let ends = Instant::now() + plan.lasts;

        // The planted bug `ReadWithoutProof` causes stale reads, which are detectable only after a newer write.
        let waits_for_write = self.args.plant == Some(PlantedBugArg::ReadWithoutProof);
        let register = self.register;
        let mut old_version = None;
        self.audit.wait("another node takes over", |_, acks| {
            takeover.record(acks);
            let is_taken_over = takeover.is_over()
                && (!waits_for_write
                    || register.completed() > *old_version.get_or_insert_with(|| register.completed()));
            Ok(Instant::now() >= ends && (!plan.until_taken_over || is_taken_over))
        })?;
        if plan.asks && (at != active || takeover.is_over()) {
            self.verdict.doctor.ask(Some((fault, at)))?;
        }

        if fault == NodeFault::Pause {
            (0..KNOCKS).for_each(|_| register.spawn_client(at));
            std::thread::sleep(KNOCK);
        }
        self.audit.log("the node's fault ends")?;
        self.audit.nodes.restore(at, fault)?;

        if plan.measured && self.recovered && !gateway_too {
            self.audit.wait("every gateway is acknowledged again", |_, acks| {
                takeover.record(acks);
                Ok(takeover.is_over())
            })?;
            let of_its_kind = match fault {
                NodeFault::Kill => &mut self.verdict.killed,
                NodeFault::Pause => &mut self.verdict.paused,
                NodeFault::Disk(DiskCondition::Full) => &mut self.verdict.full,
                NodeFault::Disk(_) => &mut self.verdict.hanging,
                NodeFault::Unread => &mut self.verdict.unread,
                NodeFault::Cut(_) | NodeFault::SetBack | NodeFault::Moved => &mut self.verdict.cut_off,
            };
            of_its_kind.add(&takeover, |from, to| self.ticker.stood_still(from, to));
        }

        self.recovered = false;
        if plan.hasty {
            return Ok(());
        }
        self.recover()?;
        if NodeFault::PLANTED.contains(&fault) { self.verdict.doctor.ask(None) } else { Ok(()) }
    }

    /// Waits until the cluster has fully recovered from the last fault.
    fn recover(&mut self) -> anyhow::Result<()> {
        self.await_gateways()?;
        self.audit.await_acks()?;
        self.audit.nodes.wait_until_whole()?;
        self.recovered = true;
        Ok(())
    }
}
