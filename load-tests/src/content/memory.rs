//! The case `memory`: measures memory growth while a large file is uploaded to a node, fetched by a gateway and read by
//! a device.
//!
//! The link is not rate-limited: 1 GiB would take 48 minutes over a store's link, and a higher rate puts more pressure
//! on buffers.

use std::time::{Duration, Instant};

use super::args::ContentArgs;
use super::device::{download, wrong_bytes_figure};
use super::file::SourceFile;
use super::store::ContentStore;
use super::wait::join;
use crate::bench::BenchmarkContext;
use crate::measure::procfs::{anonymous_bytes, resident_bytes};
use crate::output::{FigureTarget, MeasuredFigure};
use crate::stage::SITE;

pub(super) const CASE: &str = "memory";
/// Target for the growth of the node's resident memory.
const NODE_MB_MAX: f64 = 32.0;
/// Target for the growth of the gateway's resident memory.
const GATEWAY_MB_MAX: f64 = 8.0;
/// Interval between two samples of the memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// Idle time before the baseline sample, during which the allocator returns the memory freed at startup.
const IDLE: Duration = Duration::from_secs(2);

pub(super) fn run(bench: &mut BenchmarkContext, args: &ContentArgs) -> anyhow::Result<()> {
    let timeout = args.timeout();
    let mut spec = bench.node()?;
    let node = spec.start()?;
    let rest = spec.rest()?;
    let mut store = ContentStore::create(bench, (&rest, SITE), &spec.quic.to_string(), (1, 1))?;
    let gateways = store.start_gateways()?;
    let started = Instant::now();
    bench.doing(format!("generating {} bytes", args.memory_bytes));
    let file = SourceFile::generate(&bench.directory("files")?, 0, args.memory_bytes)?;
    std::thread::sleep(IDLE.saturating_sub(started.elapsed()));
    let mut of_node = MemoryGrowth::begin(node.pid())?;
    let mut of_gateway = MemoryGrowth::begin(gateways[0].pid())?;

    bench.doing("uploading");
    let ((), upload_s) = sampling(&mut [&mut of_node], || file.upload(&rest, timeout))?;
    bench.figures.push(of_node.figure("growth of the node during the upload", NODE_MB_MAX));

    bench.doing("delivering to a device");
    store.assign(0, &[&file])?;
    let address = store.gateways[0].listen;
    let deadline = Instant::now() + timeout;
    let (wrong_bytes, delivery_s) =
        sampling(&mut [&mut of_node, &mut of_gateway], || download(address, &file, deadline))?;
    let megabytes = args.memory_bytes as f64 / 1e6;
    bench.figures.extend([
        of_node.figure("growth of the node during upload and delivery", NODE_MB_MAX),
        of_gateway.figure("growth of the gateway", GATEWAY_MB_MAX),
        wrong_bytes_figure(CASE, "wrong bytes delivered", wrong_bytes),
        MeasuredFigure::once(CASE, format!("upload of {} bytes", args.memory_bytes), "MB/s", megabytes / upload_s),
        MeasuredFigure::once(CASE, "delivery on loopback", "MB/s", megabytes / delivery_s),
    ]);
    Ok(())
}

/// Samples the processes' memory use while `work` runs. Returns the result of `work`, and its duration in seconds.
fn sampling<T: Send>(
    processes: &mut [&mut MemoryGrowth],
    work: impl FnOnce() -> anyhow::Result<T> + Send,
) -> anyhow::Result<(T, f64)> {
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let thread = scope.spawn(work);
        while !thread.is_finished() {
            std::thread::sleep(SAMPLE_INTERVAL);
            processes.iter_mut().try_for_each(|process| process.sample())?;
        }
        Ok((join(thread)?, begun.elapsed().as_secs_f64()))
    })
}

/// A process's resident and anonymous memory, in bytes: when idle, and at the peak.
struct MemoryGrowth {
    pid: u32,
    idle: [u64; 2],
    peak: [u64; 2],
}

impl MemoryGrowth {
    fn begin(pid: u32) -> anyhow::Result<Self> {
        let idle = [resident_bytes(pid)?, anonymous_bytes(pid)?];
        Ok(Self { pid, idle, peak: idle })
    }

    fn sample(&mut self) -> anyhow::Result<()> {
        self.peak = [self.peak[0].max(resident_bytes(self.pid)?), self.peak[1].max(anonymous_bytes(self.pid)?)];
        Ok(())
    }

    fn figure(&self, name: &str, target_mb: f64) -> MeasuredFigure {
        let [resident, anonymous] = [0_usize, 1].map(|at| (self.peak[at] - self.idle[at]) as f64 / 1e6);
        let idle = self.idle[0] as f64 / 1e6;
        MeasuredFigure::once(CASE, name, "MB", resident)
            .target(FigureTarget::AtMost(target_mb))
            .note(format!("peak resident memory above the idle {idle:.1} MB; heap and stacks grew {anonymous:.1} MB"))
    }
}
