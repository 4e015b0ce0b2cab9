//! Measures a node's memory and CPU use during and after a siege.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::PATIENCE;
use super::node::BesiegedNode;
use crate::bench::BenchmarkContext;
use crate::measure::procfs::resident_bytes;
use crate::measure::{CpuTimeMeter, CpuUse};
use crate::output::{FigureTarget, MeasuredFigure};

const MB: f64 = 1e6;
/// Maximum growth of the node's memory under any siege, in megabytes.
const GROWTH_MB_MAX: f64 = 200.0;
/// Maximum number of cores that the node may use with all attackers connected, including its work for legitimate
/// clients. Attackers beyond the node's connection limit must not add to its CPU use.
const BESIEGED_CORES_MAX: f64 = 1.2;
/// The node counts as idle after the siege once it uses fewer cores than this.
const IDLE_CORES_MAX: f64 = 0.1;
/// Target for the time until the node is idle again, in seconds.
const IDLE_AGAIN_S_MAX: f64 = 30.0;
/// Duration of each check of whether the node is idle: 100 of the kernel's CPU accounting ticks.
const IDLE_CHECK_WINDOW: Duration = Duration::from_secs(1);

/// Monitors a node during a siege.
pub(super) struct SiegeResourceMonitor {
    pid: u32,
    before_bytes: u64,
    most_bytes: u64,
    cpu: CpuTimeMeter,
}

/// The node's resource use during a finished siege.
pub(super) struct SiegeResourceUse {
    pid: u32,
    growth_bytes: u64,
    used: CpuUse,
}

impl SiegeResourceMonitor {
    /// Starts monitoring. Call this when the siege begins.
    pub(super) fn begin(node: &BesiegedNode) -> anyhow::Result<Self> {
        let pid = node.process.pid();
        let bytes = resident_bytes(pid)?;
        Ok(Self { pid, before_bytes: bytes, most_bytes: bytes, cpu: CpuTimeMeter::begin(&[pid])? })
    }

    /// Samples the node's memory, and updates the peak.
    pub(super) fn sample(&mut self) -> anyhow::Result<()> {
        self.most_bytes = self.most_bytes.max(resident_bytes(self.pid)?);
        Ok(())
    }

    /// Restarts the CPU measurement. Call this once all attackers have connected.
    pub(super) fn all_are_there(&mut self) -> anyhow::Result<()> {
        self.cpu = CpuTimeMeter::begin(&[self.pid])?;
        Ok(())
    }

    /// Ends monitoring, without waiting for the node to become idle.
    pub(super) fn end(mut self) -> anyhow::Result<SiegeResourceUse> {
        self.sample()?;
        let growth_bytes = self.most_bytes.saturating_sub(self.before_bytes);
        Ok(SiegeResourceUse { pid: self.pid, growth_bytes, used: self.cpu.end()? })
    }
}

fn cores(used: &CpuUse) -> f64 {
    used.pids_s.iter().sum::<f64>() / used.lasted_s.max(f64::EPSILON)
}

impl SiegeResourceUse {
    /// Waits until the node is idle, and adds its resource use to the figures. Call this after all clients have left.
    pub(super) fn tell(self, bench: &mut BenchmarkContext, siege: &'static str) -> anyhow::Result<()> {
        let over = Instant::now();
        loop {
            let watch = CpuTimeMeter::begin(&[self.pid])?;
            std::thread::sleep(IDLE_CHECK_WINDOW);
            let idle = cores(&watch.end()?);
            if idle < IDLE_CORES_MAX {
                break;
            }
            ensure!(over.elapsed() < PATIENCE, "the siege is over, and the node still takes {idle:.2} cores");
        }
        bench.saw(&self.used);
        for (name, unit, value, most) in [
            ("node: growth of its memory", "MB", self.growth_bytes as f64 / MB, GROWTH_MB_MAX),
            ("node: cores under siege", "", cores(&self.used), BESIEGED_CORES_MAX),
            ("node: at rest after", "s", over.elapsed().as_secs_f64(), IDLE_AGAIN_S_MAX),
        ] {
            bench.figures.push(MeasuredFigure::once(siege, name, unit, value).target(FigureTarget::AtMost(most)));
        }
        Ok(())
    }
}
