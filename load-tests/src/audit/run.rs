//! The run of an audit.

use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use indicatif::ProgressBar;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::audit::SITE;
use crate::audit::cluster;
use crate::audit::gateways::GatewayProcesses;
use crate::audit::progress::progress_bar;
use crate::audit::verdict::AuditVerdict;
use crate::audit::watch::TwinObservers;
use crate::cli::{AuditArgs, KillTarget, PlantedBugArg};
use crate::measure::MedianWithRange;
use crate::node_process::{NodeProcess, NodeSpec};
use crate::output::say;
use crate::scratch::ScratchDirectory;

/// After a restart acks must flow again within this. Generous: a debug build on a machine that compiles.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which journals are checked.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(2);
/// Longest pause from flowing acks to a kill, unless `--seconds` says otherwise.
pub(super) const PAUSE_MS_MAX: u64 = 300;
/// Longest pause from flowing acks to a kill when a bug is planted, which shows in the moments after an ack.
const PAUSE_PLANTED_MS_MAX: u64 = 30;
/// Longest time that a victim stays dead.
const DEAD_MS_MAX: u64 = 100;
/// Share of kills that come before the last victim has recovered.
const HASTY: f64 = 0.2;

/// Runs an audit and prints what it found; `false`: something is violated.
pub(crate) fn run(args: &AuditArgs) -> anyhow::Result<bool> {
    args.plant.map(twin_cluster::PlantedBug::try_from).transpose()?;
    if args.nodes == 1 && args.plant == Some(PlantedBugArg::ReadWithoutProof) {
        bail!("a node by itself needs no proof that it leads: give --nodes 3 as well");
    }
    if args.cells > args.nodes || (args.nodes > 3 && args.cells == 1) {
        bail!("each cell needs a node of its own, and more than three nodes need several cells");
    }
    if args.cells > 1 && !args.fault.is_empty() {
        bail!("--fault is for one cell: with several, nodes are killed, paused and cut off");
    }
    if args.rules && args.nodes == 1 {
        bail!("--rules needs a cluster: give --nodes 3 as well");
    }
    if args.auto && args.cells < 3 {
        bail!("a store moves by itself between further cells only: give --cells 3 as well");
    }
    let seed = args.seed.unwrap_or_else(rand::random);
    say(format_args!("audit of {} kills, seed {seed}: --seed {seed} decides the same again", args.kills));
    let mut scratch = ScratchDirectory::new(args.dir.as_deref())?;
    let started = Instant::now();
    let outcome = match args.nodes {
        1 => SingleNodeAudit::begin(args, seed, &scratch).and_then(SingleNodeAudit::finish),
        _ => cluster::run(args, seed, scratch.path()),
    };
    let clean = match &outcome {
        Ok(verdict) => verdict.is_clean(),
        Err(_) => false,
    };
    if !clean && args.plant.is_none() {
        say(format_args!("files are kept in {}", scratch.keep().display()));
    }
    let verdict = outcome?;
    say(format_args!("after {:.1} s\n{verdict}", started.elapsed().as_secs_f64()));
    Ok(clean)
}

struct SingleNodeAudit<'a> {
    args: &'a AuditArgs,
    random: SmallRng,
    spec: NodeSpec,
    node: Option<NodeProcess>,
    gateways: GatewayProcesses,
    watch: TwinObservers,
    bar: ProgressBar,
    recoveries_s: [Vec<f64>; 2],
}

impl<'a> SingleNodeAudit<'a> {
    fn begin(args: &'a AuditArgs, seed: u64, scratch: &ScratchDirectory) -> anyhow::Result<Self> {
        let mut spec = NodeSpec::new(None, scratch.path().join("node"));
        spec.plant = args.plant;
        let node = spec.start()?;
        let rest = spec.rest()?;
        rest.open_site(SITE)?;
        let gateways =
            GatewayProcesses::start(&rest, scratch.path(), &spec.quic.to_string(), args.gateways, args.kind())?;
        let random = SmallRng::seed_from_u64(seed);
        Ok(Self {
            args,
            random,
            watch: TwinObservers::start(&[rest]),
            spec,
            node: Some(node),
            gateways,
            bar: progress_bar(args.kills),
            recoveries_s: Default::default(),
        })
    }

    fn finish(mut self) -> anyhow::Result<AuditVerdict> {
        self.acks_flow()?;
        for _ in 0..self.args.kills {
            self.pause()?;
            let killed_at = Instant::now();
            let node_too = self.kill()?;
            if !self.random.random_bool(HASTY) {
                self.acks_flow()?;
                self.recoveries_s[usize::from(node_too)].push(killed_at.elapsed().as_secs_f64());
            }
            self.bar.inc(1);
        }
        self.acks_flow()?;
        self.bar.finish_and_clear();
        self.verdict()
    }

    /// Waits until each gateway was acked something new: whatever was killed has recovered.
    fn acks_flow(&mut self) -> anyhow::Result<()> {
        let before = self.catch_up()?;
        let deadline = Instant::now() + PROGRESS_TIMEOUT;
        while self.catch_up()?.iter().zip(&before).any(|(now, before)| now <= before) {
            if Instant::now() > deadline {
                bail!("no acks came on some gateway for {PROGRESS_TIMEOUT:?}; they had {before:?}");
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
        Ok(())
    }

    /// Acknowledged reports of each gateway.
    fn catch_up(&mut self) -> anyhow::Result<Vec<u64>> {
        if let Some(node) = &mut self.node
            && !node.runs()
        {
            return Err(anyhow!("the node ended by itself; see {}", self.spec.log.display()));
        }
        let acks = self.gateways.acks()?;
        self.bar.set_message(acks.iter().sum::<u64>().to_string());
        Ok(acks)
    }

    fn pause(&mut self) -> anyhow::Result<()> {
        let longest_ms = match (self.args.seconds, self.args.plant) {
            (Some(seconds), _) => (seconds * 2000.0 / f64::from(self.args.kills)) as u64,
            (None, Some(_)) => PAUSE_PLANTED_MS_MAX,
            (None, None) => PAUSE_MS_MAX,
        };
        let until = Instant::now() + Duration::from_millis(self.random.random_range(0..=longest_ms));
        while Instant::now() < until {
            std::thread::sleep(LOOK_INTERVAL.min(until - Instant::now()));
            self.catch_up()?;
        }
        Ok(())
    }

    /// Kills the node, a gateway or both and starts them again on the same files and ports; `true`: the node was among them.
    fn kill(&mut self) -> anyhow::Result<bool> {
        let (node, gateway) = match self.args.who {
            KillTarget::Node => (true, false),
            KillTarget::Gateway => (false, true),
            KillTarget::Both => [(true, false), (false, true), (true, true)][self.random.random_range(0..3)],
        };
        let victim = self.random.random_range(0..self.gateways.count());
        if node && let Some(node) = self.node.take() {
            node.kill()?;
        }
        if gateway {
            self.gateways.kill(victim)?;
        }
        std::thread::sleep(Duration::from_millis(self.random.random_range(0..=DEAD_MS_MAX)));
        if gateway {
            self.gateways.start_again(victim)?;
        }
        if node {
            self.node = Some(self.spec.start()?);
        }
        Ok(node)
    }

    /// Lets everything drain and counts.
    fn verdict(mut self) -> anyhow::Result<AuditVerdict> {
        let [gateway_s, node_s] = std::mem::take(&mut self.recoveries_s);
        let recovery_s = [MedianWithRange::of(gateway_s), MedianWithRange::of(node_s)];
        let mut verdict = AuditVerdict { kills: self.args.kills, recovery_s, ..AuditVerdict::default() };
        self.gateways.drain(&mut verdict)?;
        // Read on the state that a last restart brings back: what was only in memory does not count.
        if let Some(node) = self.node.take() {
            node.kill()?;
        }
        let observed = self.watch.stop();
        self.node = Some(self.spec.start()?);
        let twins = self.spec.rest()?.reported(SITE)?;
        let end = twins.into_iter().map(|twin| (twin.device.clone(), twin)).collect();
        self.gateways.compare(&end, &mut verdict);
        verdict.observed(&observed, &end);
        Ok(verdict)
    }
}
