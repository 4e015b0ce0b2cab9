//! Samples the node periodically.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::trend::{CurveTrend, extra_warm_up};
use super::used_space::table_bytes;
use crate::measure::procfs::{anonymous_bytes, open_files, resident_bytes};
use crate::rest::{MetricsSnapshot, NodeRestClient};

/// Interval at which the state file's tables are measured. The samples in between repeat the last value.
const TABLES_INTERVAL: Duration = Duration::from_secs(180);

/// The sampled quantities, in the order in which a sample stores their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SampledQuantity {
    Resident,
    Anonymous,
    StateFile,
    StateTables,
    LogFile,
    Directory,
    OpenFiles,
    Grains,
    Sessions,
    Connections,
    Observers,
    Dirty,
    Log,
    Admitted,
}

impl SampledQuantity {
    pub(super) const ALL: [Self; 14] = [
        Self::Resident,
        Self::Anonymous,
        Self::StateFile,
        Self::StateTables,
        Self::LogFile,
        Self::Directory,
        Self::OpenFiles,
        Self::Grains,
        Self::Sessions,
        Self::Connections,
        Self::Observers,
        Self::Dirty,
        Self::Log,
        Self::Admitted,
    ];

    /// The name in the table and in the JSON report.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Resident => "resident bytes",
            Self::Anonymous => "anonymous resident bytes",
            Self::StateFile => "state file bytes",
            Self::StateTables => "state table bytes",
            Self::LogFile => "log file bytes",
            Self::Directory => "data directory bytes",
            Self::OpenFiles => "open files",
            Self::Grains => "active grains",
            Self::Sessions => "gateway sessions",
            Self::Connections => "QUIC connections",
            Self::Observers => "observers",
            Self::Dirty => "dirty bytes",
            Self::Log => "unpurged log bytes",
            Self::Admitted => "admitted bytes",
        }
    }
}

/// The values sampled at one time.
#[derive(Clone, Copy, Debug)]
struct ResourceSample {
    at_s: f64,
    values: [f64; SampledQuantity::ALL.len()],
}

/// All samples so far.
#[derive(Clone, Debug, Default)]
pub(super) struct ResourceSamples(Vec<ResourceSample>);

impl ResourceSamples {
    /// Returns a quantity's curve as pairs of seconds and value.
    pub(super) fn points(&self, what: SampledQuantity) -> Vec<(f64, f64)> {
        self.0.iter().map(|sample| (sample.at_s, sample.values[what as usize])).collect()
    }

    /// Returns a quantity's trend, if there are enough samples. Memory warms up until the grains fill their budget.
    pub(super) fn trend(&self, what: SampledQuantity) -> Option<CurveTrend> {
        let is_memory = matches!(what, SampledQuantity::Resident | SampledQuantity::Anonymous);
        let skipped = if is_memory { extra_warm_up(&self.points(SampledQuantity::Grains)) } else { 0 };
        CurveTrend::of(&self.points(what)[skipped..])
    }

    pub(super) fn last(&self, what: SampledQuantity) -> f64 {
        self.0.last().map_or(0.0, |sample| sample.values[what as usize])
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Downsamples a curve to at most `points_max` points, each the median of its interval.
    pub(super) fn drawn(&self, what: SampledQuantity, points_max: usize) -> Vec<(f64, f64)> {
        let points = self.points(what);
        let stretch = points.len().div_ceil(points_max.max(1)).max(1);
        let middle = |points: &[(f64, f64)]| {
            let median = crate::measure::MedianWithRange::of(points.iter().map(|point| point.1)).median;
            (points[points.len() / 2].0, median)
        };
        points.chunks(stretch).map(middle).collect()
    }
}

/// Samples a node. Values from `/proc` are NaN if the process is gone.
fn sample(pid: u32, data_dir: &Path, metrics: &MetricsSnapshot, tables: u64) -> [f64; SampledQuantity::ALL.len()] {
    let size = |name: &str| std::fs::metadata(data_dir.join(name)).map_or(0.0, |file| file.len() as f64);
    SampledQuantity::ALL.map(|what| match what {
        SampledQuantity::Resident => resident_bytes(pid).map_or(f64::NAN, |bytes| bytes as f64),
        SampledQuantity::Anonymous => anonymous_bytes(pid).map_or(f64::NAN, |bytes| bytes as f64),
        SampledQuantity::StateFile => size("state.redb"),
        SampledQuantity::StateTables => tables as f64,
        SampledQuantity::LogFile => size("log.journal"),
        SampledQuantity::Directory => bytes_below(data_dir) as f64,
        SampledQuantity::OpenFiles => open_files(pid).map_or(f64::NAN, |open| open as f64),
        SampledQuantity::Grains => metrics.sum("twinmesh_grains_active"),
        SampledQuantity::Sessions => metrics.sum("twinmesh_gateway_sessions"),
        SampledQuantity::Connections => metrics.sum("twinmesh_quic_connections_open"),
        SampledQuantity::Observers => metrics.sum("twinmesh_observers"),
        SampledQuantity::Dirty => metrics.sum("twinmesh_dirty_bytes"),
        SampledQuantity::Log => metrics.sum("twinmesh_log_bytes"),
        SampledQuantity::Admitted => metrics.sum("twinmesh_admitted_bytes"),
    })
}

/// Returns the total size of the files in a directory tree. A file that is deleted meanwhile counts as zero.
pub(crate) fn bytes_below(dir: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(dir) else { return 0 };
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => bytes_below(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

/// Samples a node until [`Self::end`].
pub(super) struct ResourceSampler {
    samples: Arc<Mutex<ResourceSamples>>,
    over: tokio::sync::watch::Sender<bool>,
    thread: JoinHandle<anyhow::Result<()>>,
}

impl ResourceSampler {
    pub(super) fn begin(pid: u32, data_dir: PathBuf, rest: NodeRestClient, interval: Duration) -> anyhow::Result<Self> {
        let mut tables = table_bytes(pid, &data_dir)?;
        let samples = Arc::<Mutex<ResourceSamples>>::default();
        let (over, ended) = tokio::sync::watch::channel(false);
        let found = Arc::clone(&samples);

        let thread = std::thread::spawn(move || {
            let begun = Instant::now();
            let mut next = begun;
            let mut tables_at = begun;
            while !*ended.borrow() {
                if tables_at.elapsed() >= TABLES_INTERVAL {
                    (tables, tables_at) = (table_bytes(pid, &data_dir)?, Instant::now());
                }
                // A busy node may respond too late. That sample is skipped.
                if let Ok(metrics) = rest.metrics() {
                    let values = sample(pid, &data_dir, &metrics, tables);
                    if values.iter().all(|value| value.is_finite()) {
                        found.lock().0.push(ResourceSample { at_s: begun.elapsed().as_secs_f64(), values });
                    }
                }
                next = (next + interval).max(Instant::now());
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
            }
            Ok(())
        });

        Ok(Self { samples, over, thread })
    }

    /// The latest sampled value of a quantity.
    pub(super) fn last(&self, what: SampledQuantity) -> f64 {
        self.samples.lock().last(what)
    }

    /// Returns whether the sampler has failed; [`Self::end`] returns the error.
    pub(super) fn has_failed(&self) -> bool {
        self.thread.is_finished()
    }

    pub(super) fn end(self) -> anyhow::Result<ResourceSamples> {
        let _ = self.over.send(true);
        self.thread.join().map_err(|_| anyhow::anyhow!("whoever looked at the node panicked"))??;
        Ok(std::mem::take(&mut *self.samples.lock()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_curve_is_drawn_by_medians() {
        let sample =
            |at: u32| ResourceSample { at_s: f64::from(at), values: [f64::from(at % 10); SampledQuantity::ALL.len()] };
        let samples = ResourceSamples((0..100).map(sample).collect());
        let drawn = samples.drawn(SampledQuantity::Grains, 10);
        assert_eq!(drawn.len(), 10);
        assert!(drawn.iter().all(|point| (point.1 - 4.5).abs() < 1e-9), "{drawn:?}");
        assert_eq!(samples.drawn(SampledQuantity::Grains, 1000).len(), 100);
    }

    #[test]
    fn quantities_are_listed_in_discriminant_order() {
        for (at, what) in SampledQuantity::ALL.into_iter().enumerate() {
            assert_eq!(what as usize, at);
        }
    }
}
