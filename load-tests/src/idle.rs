//! Measures a node's startup time, and its resource use when idle.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use indicatif::ProgressBar;
use serde::Serialize;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options, Report};

use crate::cli::IdleArgs;
use crate::cluster::ClusterNodes;
use crate::document::document;
use crate::fleet::credentials;
use crate::machine::MachineDescription;
use crate::measure::procfs::resident_bytes;
use crate::measure::{CpuTimeMeter, MachineStallDetector, MedianWithRange};
use crate::node_process::NodeSpec;
use crate::output::{check_writable, say};
use crate::scratch::ScratchDirectory;

/// Target for the time until a node is ready.
const READY_MS_MAX: f64 = 100.0;
/// Target for an idle node's resident memory.
const IDLE_BYTES_MAX: f64 = 50e6;
/// Target for an idle standby's resident memory.
const STANDBY_BYTES_MAX: f64 = 40e6;
/// Target for an idle standby's share of a core.
const STANDBY_CORE_MAX: f64 = 0.02;
/// Duration over which a standby's CPU time is measured: a thousand of the kernel's accounting ticks.
const STANDBY_CPU_WINDOW: Duration = Duration::from_secs(10);
/// Idle time before memory is sampled.
const IDLE_FOR: Duration = Duration::from_secs(5);
/// Size of each twin's reported document, in bytes.
const DOCUMENT_BYTES: usize = 300;
/// Number of twins reported in one call.
const BATCH: usize = 500;

#[derive(Debug, Serialize)]
struct IdleNodeFigures {
    machine: MachineDescription,
    starts: u32,
    twins: u32,
    ready_empty_ms: MedianWithRange,
    ready_after_kill_ms: MedianWithRange,
    idle_empty_bytes: f64,
    idle_after_kill_bytes: f64,
    /// Resident memory of the two standbys of a cluster.
    standby_bytes: MedianWithRange,
    /// Share of a core that each standby uses.
    standby_core: MedianWithRange,
    /// The longest stall of the machine.
    stood_still_ms: f64,
    met: bool,
}

/// Measures and prints the figures. Returns `false` if a release build misses a target.
pub(crate) fn run(args: &IdleArgs) -> anyhow::Result<bool> {
    check_writable(args.json.as_deref())?;
    let scratch = ScratchDirectory::new(args.dir.as_deref())?;
    let ticker = MachineStallDetector::begin();
    let begun = Instant::now();
    let bar = ProgressBar::new(u64::from(args.starts) * 2);
    let mut empty = Vec::new();
    let mut idle_empty_bytes = 0.0;
    for number in 0..args.starts {
        let mut spec = NodeSpec::new(args.twind.clone(), scratch.path().join(format!("empty-{number}")));
        let node = spec.start()?;
        empty.push(node.ready_after().as_secs_f64() * 1e3);
        if number == 0 {
            std::thread::sleep(IDLE_FOR);
            idle_empty_bytes = resident_bytes(node.pid())? as f64;
        }
        bar.inc(1);
    }

    let mut spec = NodeSpec::new(args.twind.clone(), scratch.path().join("full"));
    let mut node = spec.start()?;
    fill(&spec, &scratch, args.twins)?;
    let mut full = Vec::new();
    let mut idle_after_kill_bytes = 0.0;
    for number in 0..args.starts {
        node.kill()?;
        node = spec.start()?;
        full.push(node.ready_after().as_secs_f64() * 1e3);
        if number == 0 {
            std::thread::sleep(IDLE_FOR);
            idle_after_kill_bytes = resident_bytes(node.pid())? as f64;
        }
        bar.inc(1);
    }
    drop(node);
    let (standby_bytes, standby_core) = standbys(args, &scratch)?;
    bar.finish_and_clear();
    let ready_empty_ms = MedianWithRange::of(empty);
    let ready_after_kill_ms = MedianWithRange::of(full);
    let met = ready_empty_ms.median < READY_MS_MAX
        && ready_after_kill_ms.median < READY_MS_MAX
        && idle_empty_bytes < IDLE_BYTES_MAX
        && idle_after_kill_bytes < IDLE_BYTES_MAX
        && standby_bytes.max <= STANDBY_BYTES_MAX
        && standby_core.max <= STANDBY_CORE_MAX;
    let figures = IdleNodeFigures {
        machine: MachineDescription::inspect(scratch.path()),
        starts: args.starts,
        twins: args.twins,
        ready_empty_ms,
        ready_after_kill_ms,
        idle_empty_bytes,
        idle_after_kill_bytes,
        standby_bytes,
        standby_core,
        stood_still_ms: ticker.stood_still(begun, Instant::now()).as_secs_f64() * 1e3,
        met,
    };
    say(&figures);
    if let Some(file) = &args.json {
        std::fs::write(file, serde_json::to_string_pretty(&figures)? + "\n")
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    // Targets are not enforced in a debug build, which only shows that the benchmark runs.
    Ok(met || cfg!(debug_assertions))
}

/// Returns the resident bytes and the core share of the standbys in an idle three-node cluster.
fn standbys(args: &IdleArgs, scratch: &ScratchDirectory) -> anyhow::Result<(MedianWithRange, MedianWithRange)> {
    let dir = scratch.path().join("cluster");
    std::fs::create_dir(&dir)?;
    let members = ClusterNodes::start(NodeSpec::new(args.twind.clone(), dir.join("n1")), None)?;
    std::thread::sleep(IDLE_FOR);
    let pids = members.pids(members.active()?).split_off(1);
    let watch = CpuTimeMeter::begin(&pids)?;
    std::thread::sleep(STANDBY_CPU_WINDOW);
    let used = watch.end()?;
    let bytes = pids.iter().map(|pid| Ok(resident_bytes(*pid)? as f64)).collect::<anyhow::Result<Vec<f64>>>()?;
    Ok((MedianWithRange::of(bytes), MedianWithRange::of(used.pids_s.iter().map(|seconds| seconds / used.lasted_s))))
}

/// Creates twins on the node, through a gateway.
fn fill(spec: &NodeSpec, scratch: &ScratchDirectory, twins: u32) -> anyhow::Result<()> {
    let credentials = credentials(&spec.rest()?, "idle", "gateway", scratch.path(), 1)?;
    let credentials = credentials.into_iter().next().context("no gateway")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let gateway = Gateway::open(Options::new(spec.quic.to_string(), credentials, scratch.path().join("outbox")))?;
        let ids: Vec<TwinId> =
            (0..twins).map(|twin| TwinId::new(&format!("label-{twin}"))).collect::<Result<_, _>>()?;
        for ids in ids.chunks(BATCH) {
            let reports = ids.iter().map(|id| Report::new(id.clone(), document(DOCUMENT_BYTES, 1)));
            gateway.report_all(reports.collect()).await?;
        }
        gateway.drained().await?;
        gateway.shutdown().await;
        Ok(())
    })
}

impl fmt::Display for IdleNodeFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { machine, starts, twins, .. } = self;
        writeln!(f, "{machine}\nmedian (lowest .. highest) of {starts} starts; from spawn to ready line\n")?;

        writeln!(f, "{:<44} {:<28} target", "", "measured")?;
        writeln!(f, "{:<44} {:<28} < {READY_MS_MAX}", "ready on an empty directory, ms", self.ready_empty_ms)?;
        let name = format!("ready after kill -9 with {twins} twins, ms");
        writeln!(f, "{name:<44} {:<28} < {READY_MS_MAX}", self.ready_after_kill_ms)?;

        let megabytes = |bytes: f64| format!("{:.1}", bytes / 1e6);
        let target = megabytes(IDLE_BYTES_MAX);
        writeln!(
            f,
            "{:<44} {:<28} < {target}",
            "resident after 5 s idle, empty, MB",
            megabytes(self.idle_empty_bytes)
        )?;
        let name = format!("resident after 5 s idle, {twins} twins, MB");
        writeln!(f, "{name:<44} {:<28} < {target}", megabytes(self.idle_after_kill_bytes))?;

        let MedianWithRange { median, min, max } = self.standby_bytes;
        let resident = MedianWithRange { median: median / 1e6, min: min / 1e6, max: max / 1e6 };
        writeln!(f, "{:<44} {resident:<28} <= {}", "an idle standby, resident, MB", megabytes(STANDBY_BYTES_MAX))?;
        let MedianWithRange { median, min, max } = self.standby_core;
        let percent = MedianWithRange { median: median * 100.0, min: min * 100.0, max: max * 100.0 };
        writeln!(f, "{:<44} {percent:<28} <= {}", "an idle standby, % of a core", STANDBY_CORE_MAX * 100.0)?;

        writeln!(f, "{:<44} {:.0}", "longest standstill of the machine itself, ms", self.stood_still_ms)?;
        write!(f, "{}", if self.met { "met" } else { "NOT MET" })
    }
}
