//! Samples a node under load, to find its peak memory use and the peak use of its log and checkpoint budgets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::measure::procfs::resident_bytes;
use crate::rest::{MetricsSnapshot, NodeRestClient};

/// Interval between two samples.
const INTERVAL: Duration = Duration::from_millis(100);

/// The highest sampled values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeakResourceUse {
    /// Resident bytes of the node.
    pub(crate) resident_bytes: u64,
    /// Bytes of dirty rows that await a checkpoint, as a share of their budget.
    pub(crate) dirty_share: f64,
    /// Bytes of unpurged log, as a share of their budget.
    pub(crate) log_share: f64,
    /// Number of samples taken.
    pub(crate) samples: u32,
}

impl PeakResourceUse {
    fn see(&mut self, resident_bytes: u64, metrics: &MetricsSnapshot) {
        let share = |name: &str| metrics.sum(name) / metrics.sum(&format!("{name}_max")).max(1.0);
        self.resident_bytes = self.resident_bytes.max(resident_bytes);
        self.dirty_share = self.dirty_share.max(share("twinmesh_dirty_bytes"));
        self.log_share = self.log_share.max(share("twinmesh_log_bytes"));
        self.samples += 1;
    }
}

/// Samples a node until [`Self::end`].
pub(crate) struct NodeResourceSampler {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<anyhow::Result<PeakResourceUse>>,
}

impl NodeResourceSampler {
    /// Starts sampling the node with this process id.
    pub(crate) fn begin(pid: u32, rest: &NodeRestClient) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let rest = rest.clone();
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut peaks = PeakResourceUse::default();
            let mut missed = None;
            while !stopped.load(Ordering::Relaxed) {
                // An overloaded node may respond late or not at all. Such a sample is skipped.
                match rest.metrics() {
                    Ok(metrics) => peaks.see(resident_bytes(pid)?, &metrics),
                    Err(error) => missed = Some(error),
                }
                std::thread::sleep(INTERVAL);
            }
            match missed {
                Some(error) if peaks.samples == 0 => Err(error),
                _ => Ok(peaks),
            }
        });
        Self { stop, thread }
    }

    /// Stops sampling and returns the peaks, or an error if the node could not be sampled.
    pub(crate) fn end(self) -> anyhow::Result<PeakResourceUse> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow::anyhow!("the sampler panicked"))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_resource_keeps_its_own_peak() {
        let metrics = |dirty: u32, log: u32| {
            let text = format!(
                "twinmesh_dirty_bytes {dirty}\ntwinmesh_dirty_bytes_max 100\ntwinmesh_log_bytes {log}\n\
                 twinmesh_log_bytes_max 1000\n"
            );
            MetricsSnapshot::new(text)
        };
        let mut peaks = PeakResourceUse::default();
        peaks.see(5, &metrics(10, 900));
        peaks.see(3, &metrics(110, 100));
        assert_eq!((peaks.resident_bytes, peaks.samples), (5, 2));
        assert!((peaks.dirty_share - 1.1).abs() < 1e-9 && (peaks.log_share - 0.9).abs() < 1e-9, "{peaks:?}");
    }
}
