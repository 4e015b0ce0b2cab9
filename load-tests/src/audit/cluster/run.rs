//! The run of a cluster's audit.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use indicatif::ProgressBar;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use twin_wires::TestNetwork;

use super::alarms::AlarmChecker;
use crate::audit::SITE;
use crate::audit::cluster::doctor::{DoctorChecker, token_file};
use crate::audit::cluster::mover::{SiteMover, lines};
use crate::audit::cluster::plan::{GatewayFaultPlan, NodeFaultPlan, PlantedFaultPicker};
use crate::audit::cluster::register::StaleReadChecker;
use crate::audit::cluster::takeover::ObservedTakeover;
use crate::audit::cluster::verdict::ClusterVerdict;
use crate::audit::gateways::GatewayProcesses;
use crate::audit::network_paths::{BlackholePorts, ELSEWHERE};
use crate::audit::progress::progress_bar;
use crate::audit::run::{LOOK_INTERVAL, PAUSE_MS_MAX};
use crate::audit::verdict::AuditVerdict;
use crate::audit::watch::TwinObservers;
use crate::cli::{AuditArgs, KillTarget, PlantedBugArg};
use crate::cluster::cells::operator::add_cells_up_to;
use crate::cluster::{AGREE_TIMEOUT, ClusterNodes, NodeFault};
use crate::measure::MachineStallDetector;
use crate::node_process::NodeSpec;
use crate::planted_disk::DiskCondition;

/// Before a paused node wakes, reads are sent to it: this long, so that they are there.
const KNOCK: Duration = Duration::from_millis(200);
/// Longest wait for a move by the rule of nearness, which begins some ten seconds after all nodes are back.
const AUTOMATIC_MOVE_WAIT: Duration = Duration::from_secs(20);
/// Share of faults that wait for such a move.
const IN_AUTOMATIC_MOVE: f64 = 0.25;
/// The timeline of events, in the run's directory.
const EVENTS_FILE: &str = "events.log";

struct ClusterAudit<'a> {
    args: &'a AuditArgs,
    random: SmallRng,
    begun: Instant,
    events: File,
    members: ClusterNodes,
    gateways: GatewayProcesses,
    register: StaleReadChecker,
    /// `None` with one cell.
    mover: Option<SiteMover>,
    /// `None` without `--rules`.
    alarms: Option<AlarmChecker>,
    watch: TwinObservers,
    ticker: MachineStallDetector,
    bar: ProgressBar,
    verdict: ClusterVerdict,
    /// Nothing is left of the last fault.
    recovered: bool,
    planted: PlantedFaultPicker,
    /// The fault of a gateway that is not back yet, and the time when it will be.
    away: Option<(GatewayFaultPlan, Instant)>,
}

/// Audits a cluster with its files in `dir`.
pub(crate) fn run(args: &AuditArgs, seed: u64, dir: &Path) -> anyhow::Result<AuditVerdict> {
    let mut founder = NodeSpec::new(None, dir.join("n1"));
    let alarms = args.rules.then(AlarmChecker::start).transpose()?;
    (founder.plant, founder.sink_host) = (args.plant, alarms.as_ref().map(AlarmChecker::addr));
    founder.member.advertise = Some(ELSEWHERE);
    let mut members = ClusterNodes::start(founder, Some(TestNetwork::new()?))?;
    members.grow_to(args.nodes as usize)?;
    add_cells_up_to(&members, args.cells as usize)?;
    let rests = members.rests();
    rests[0].open_site(SITE)?;
    alarms.iter().try_for_each(|alarms| alarms.define(&rests[0]))?;
    let nodes = members.quic_addrs();
    let lines = args.auto.then(|| lines(&nodes)).transpose()?;
    let _elsewhere = BlackholePorts::keep(if args.auto { &[] } else { &nodes })?;
    let gateways = GatewayProcesses::start_apart(&rests[0], dir, &nodes, args.gateways, args.kind())?;
    let doctor = DoctorChecker::new(members.urls(), token_file(dir))?;
    let begun = Instant::now();
    let mut audit = ClusterAudit {
        args,
        random: SmallRng::seed_from_u64(seed),
        begun,
        events: File::create(dir.join(EVENTS_FILE))?,
        gateways,
        register: StaleReadChecker::start(rests, begun)?,
        mover: (args.cells > 1).then(|| SiteMover::start(rests, seed, lines)),
        alarms,
        watch: TwinObservers::start(rests),
        ticker: MachineStallDetector::begin(),
        members,
        bar: progress_bar(args.kills),
        verdict: ClusterVerdict { doctor, ..ClusterVerdict::default() },
        planted: PlantedFaultPicker::new(seed, &args.fault),
        recovered: true,
        away: None,
    };
    audit.acks_flow()?;
    for _ in 0..args.kills {
        audit.disturb()?;
        audit.bar.inc(1);
    }
    audit.recover()?;
    audit.bar.finish_and_clear();
    audit.finish()
}

impl ClusterAudit<'_> {
    /// After a while, lets something happen to a node, a gateway, or both.
    fn disturb(&mut self) -> anyhow::Result<()> {
        let pause_ms = match self.args.seconds {
            Some(seconds) => (seconds * 2000.0 / f64::from(self.args.kills)) as u64,
            None => PAUSE_MS_MAX,
        };
        let pause = Duration::from_millis(self.random.random_range(0..=pause_ms));
        let until = Instant::now() + pause;
        self.wait("a pause", |_, _| Instant::now() >= until, pause + AGREE_TIMEOUT)?;
        if self.args.auto && self.random.random_bool(IN_AUTOMATIC_MOVE) {
            self.until_store_moves()?;
        }
        let (node, gateway) = match self.args.who {
            KillTarget::Node => (true, false),
            KillTarget::Gateway => (false, true),
            KillTarget::Both => {
                [(true, false), (true, false), (false, true), (true, true)][self.random.random_range(0..4)]
            }
        };
        if gateway {
            self.gateway_is_back()?;
            let plan = GatewayFaultPlan::draw(&mut self.random, self.gateways.count());
            self.log(&plan.to_string())?;
            self.gateways.strike(plan.at, plan.fault)?;
            self.verdict.count(plan.fault);
            self.away = Some((plan, Instant::now() + plan.lasts));
        }
        if node {
            return self.strike(gateway);
        }
        self.gateway_is_back()?;
        self.acks_flow()
    }

    /// Waits until the store is on its way, or for a while.
    fn until_store_moves(&mut self) -> anyhow::Result<()> {
        self.recover()?;
        let sightings = |audit: &Self| audit.mover.as_ref().map(SiteMover::sightings);
        let (before, begun) = (sightings(self), Instant::now());
        while sightings(self) == before && begun.elapsed() < AUTOMATIC_MOVE_WAIT {
            std::thread::sleep(LOOK_INTERVAL);
        }
        Ok(())
    }

    /// The node that most faults strike: the active one, and with several cells as often the leader of the store's cell.
    fn victim(&mut self) -> anyhow::Result<usize> {
        let of_store = self.mover.as_ref().filter(|_| self.random.random_bool(0.5)).and_then(SiteMover::leader);
        of_store.map_or_else(|| self.members.active(), Ok)
    }

    /// Lets the gateway go on that something happened to, if its time is over.
    fn bring_back(&mut self) -> anyhow::Result<()> {
        let Some((plan, _)) = self.away.filter(|(_, until)| Instant::now() >= *until) else { return Ok(()) };
        self.away = None;
        self.log(&format!("  gateway-{} is back", plan.at))?;
        self.gateways.restore(plan.at, plan.fault)
    }

    /// Waits until no gateway is away.
    fn gateway_is_back(&mut self) -> anyhow::Result<()> {
        while let Some((_, until)) = self.away {
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
            self.bring_back()?;
        }
        Ok(())
    }

    fn strike(&mut self, gateway_too: bool) -> anyhow::Result<()> {
        let active = self.victim()?;
        let plan = NodeFaultPlan::draw(&mut self.random, (active, self.args.nodes as usize), self.args.plant);
        let plan = if self.args.plant.is_none() && self.mover.is_none() {
            self.planted.instead_of(plan, active)
        } else {
            plan
        };
        // What is left of an earlier fault would be held against this one.
        if plan.asks && !self.recovered {
            self.recover()?;
        }
        let NodeFaultPlan { fault, at, .. } = plan;
        self.log(&plan.to_string())?;
        self.members.strike(at, fault)?;
        let mut takeover = ObservedTakeover::begin();
        let ends = Instant::now() + plan.lasts;
        // Where reads lack their proof, an old answer shows only once there is a new one.
        let waits_for_number = self.args.plant == Some(PlantedBugArg::ReadWithoutProof);
        let mut old_number = None;
        let is_due = |register: &StaleReadChecker, acks: &[u64]| {
            takeover.look(acks);
            let is_taken_over = takeover.is_over()
                && (!waits_for_number || register.known() > *old_number.get_or_insert_with(|| register.known()));
            Instant::now() >= ends && (!plan.until_taken_over || is_taken_over)
        };
        self.wait("another node takes over", is_due, plan.lasts + AGREE_TIMEOUT)?;
        if plan.asks && (at != active || takeover.is_over()) {
            self.verdict.doctor.ask(Some((fault, at)))?;
        }
        if fault == NodeFault::Pause {
            self.register.knock(at);
            std::thread::sleep(KNOCK);
        }
        self.log("  it is back")?;
        self.members.restore(at, fault)?;
        if plan.measured && self.recovered && !gateway_too {
            let is_over = |_: &StaleReadChecker, acks: &[u64]| {
                takeover.look(acks);
                takeover.is_over()
            };
            self.wait("every gateway is acknowledged again", is_over, AGREE_TIMEOUT)?;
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

    /// Waits until nothing is left of the last fault.
    fn recover(&mut self) -> anyhow::Result<()> {
        self.gateway_is_back()?;
        self.acks_flow()?;
        self.members.wait_until_whole()?;
        self.recovered = true;
        Ok(())
    }

    /// Waits until each gateway was acknowledged something new.
    fn acks_flow(&mut self) -> anyhow::Result<()> {
        let before = self.gateways.acks()?;
        let flow = |_: &StaleReadChecker, acks: &[u64]| acks.iter().zip(&before).all(|(now, before)| now > before);
        self.wait("every gateway is acknowledged something new", flow, AGREE_TIMEOUT)
    }

    /// Waits until something is so; `is_so` gets the acknowledged reports of each gateway.
    fn wait(
        &mut self,
        what: &str,
        mut is_so: impl FnMut(&StaleReadChecker, &[u64]) -> bool,
        timeout: Duration,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            self.bring_back()?;
            self.members.check()?;
            let acks = self.gateways.acks()?;
            self.bar.set_message(acks.iter().sum::<u64>().to_string());
            if is_so(&self.register, &acks) {
                return Ok(());
            }
            let at = self.begun.elapsed().as_secs_f64();
            ensure!(Instant::now() < deadline, "{what}: not within {timeout:?}, at {at:.3} s; acked: {acks:?}");
            std::thread::sleep(LOOK_INTERVAL);
        }
    }

    fn log(&mut self, event: &str) -> anyhow::Result<()> {
        Ok(writeln!(self.events, "{:.3} s: {event}", self.begun.elapsed().as_secs_f64())?)
    }

    /// Lets everything drain and counts.
    fn finish(mut self) -> anyhow::Result<AuditVerdict> {
        let mut verdict = AuditVerdict { kills: self.args.kills, ..AuditVerdict::default() };
        self.verdict.moves = self.mover.map(SiteMover::stop);
        self.gateways.drain(&mut verdict)?;
        self.verdict.reads = self.register.stop();
        // What was only in memory does not count.
        self.members.kill_all()?;
        let observed = self.watch.stop();
        self.members.start_all()?;
        let twins = self.members.rests()[0].reported(SITE)?;
        let end = twins.into_iter().map(|twin| (twin.device.clone(), twin)).collect();
        self.gateways.compare(&end, &mut verdict);
        verdict.observed(&observed, &end);
        self.verdict.alarms = self.alarms.map(|alarms| alarms.finish(&self.members.rests()[0], &end)).transpose()?;
        verdict.cluster = Some(self.verdict);
        Ok(verdict)
    }
}
