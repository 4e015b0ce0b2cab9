//! Measures each process's CPU time over an interval, and how much of the machine other processes used meanwhile.

use std::time::Instant;

use crate::measure::procfs::{children_cpu_s, cpu_s, machine_s};

/// A snapshot of processes' CPU times; [`CpuTimeMeter::end`] returns the use since then.
#[derive(Debug)]
pub(crate) struct CpuTimeMeter {
    at: Instant,
    pids: Vec<u32>,
    used_s: Vec<f64>,
    /// CPU time of the watched processes' children, such as a node's runners.
    children_s: f64,
    own_s: f64,
    busy_s: f64,
    stolen_s: f64,
}

/// CPU use during an interval.
#[derive(Clone, Debug, Default)]
pub(crate) struct CpuUse {
    /// The interval's length, in seconds.
    pub(crate) lasted_s: f64,
    /// CPU seconds of each measured process, in the order of the process ids passed to `begin`.
    pub(crate) pids_s: Vec<f64>,
    /// CPU seconds of this process, including the load generators and everything else that runs in it.
    pub(crate) own_s: f64,
    /// Share of the machine that other processes used, excluding steal time.
    pub(crate) others_share: f64,
    /// Share of the machine that was lost to steal time.
    pub(crate) stolen_share: f64,
}

impl CpuTimeMeter {
    /// Starts measuring the CPU time of the processes `pids` and of this process.
    pub(crate) fn begin(pids: &[u32]) -> anyhow::Result<Self> {
        let (busy_s, stolen_s) = machine_s()?;
        let used_s = pids.iter().map(|pid| cpu_s(*pid)).collect::<anyhow::Result<_>>()?;
        Ok(Self {
            at: Instant::now(),
            pids: pids.to_vec(),
            used_s,
            children_s: pids.iter().filter_map(|pid| children_cpu_s(*pid).ok()).sum(),
            own_s: cpu_s(std::process::id())?,
            busy_s,
            stolen_s,
        })
    }

    /// Returns the CPU use since `begin`.
    pub(crate) fn end(&self) -> anyhow::Result<CpuUse> {
        let now = Self::begin(&self.pids)?;
        let lasted_s = (now.at - self.at).as_secs_f64();
        let pids_s: Vec<f64> = now.used_s.iter().zip(&self.used_s).map(|(now, then)| now - then).collect();
        let own_s = now.own_s - self.own_s;
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        let share = |seconds: f64| if lasted_s > 0.0 { (seconds / (lasted_s * cores)).max(0.0) } else { 0.0 };
        let stolen_s = now.stolen_s - self.stolen_s;
        let others_s =
            now.busy_s - self.busy_s - own_s - (now.children_s - self.children_s) - pids_s.iter().sum::<f64>();
        Ok(CpuUse { lasted_s, pids_s, own_s, others_share: share(others_s), stolen_share: share(stolen_s) })
    }
}
