//! The case `one-file`: all gateways of a store want the same file at once.

use std::time::Instant;

use super::args::ContentArgs;
use super::device::{download, wrong_bytes_figure};
use super::file::SourceFile;
use super::store::{ContentStore, founder, line_to};
use crate::bench::BenchmarkContext;
use crate::cluster::ClusterNodes;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::wait::join;

pub(super) const CASE: &str = "one-file";
/// Target for the number of copies of the file that cross the link.
const COPIES_MAX: f64 = 1.01;

pub(super) fn run(bench: &mut BenchmarkContext, args: &ContentArgs) -> anyhow::Result<()> {
    let runtime = bench.runtime.handle().clone();
    let timeout = args.timeout();
    bench.doing("opening a store");
    let members = ClusterNodes::found(founder(bench)?, None)?;
    let rest = &members.rests()[0];
    let dir = bench.directory("files")?;
    let file = SourceFile::generate(&dir, 0, args.file_bytes)?;
    file.upload(rest, timeout)?;
    let (line, fronts) = line_to(&runtime, &members)?;
    let mut store = ContentStore::create(bench, rest, &fronts, args.gateways)?;
    let _gateways = store.start_gateways()?;

    bench.doing(format!("{} gateways want {} bytes", args.gateways, args.file_bytes));
    let begun = Instant::now();
    let before_bytes = line.down_bytes();
    (0..store.gateways.len()).try_for_each(|screen| store.assign(screen, &[&file]))?;
    let wrong_bytes = std::thread::scope(|scope| {
        let mut devices = Vec::new();
        for gateway in &store.gateways {
            let file = &file;
            devices.push(scope.spawn(move || download(gateway.listen, file, begun + timeout)));
        }
        devices.into_iter().map(join).sum::<anyhow::Result<u64>>()
    })?;
    let megabits_per_s = args.file_bytes as f64 * 8e-6 / begun.elapsed().as_secs_f64();

    let ip_bytes = line.down_bytes() - before_bytes;
    let payload_bytes = store.payload_bytes()?;
    let copies = |bytes: u64| bytes as f64 / args.file_bytes as f64;
    bench.figures.extend([
        MeasuredFigure::once(CASE, "download rate of the slowest device", "Mbit/s", megabits_per_s),
        MeasuredFigure::once(CASE, "copies over the line", "x", copies(payload_bytes))
            .target(FigureTarget::AtMost(COPIES_MAX))
            .note(format!("{payload_bytes} bytes for {} gateways that want {}", args.gateways, args.file_bytes)),
        MeasuredFigure::once(CASE, "IP bytes towards the store / the file", "x", copies(ip_bytes)),
        wrong_bytes_figure(CASE, "wrong bytes delivered", wrong_bytes),
    ]);
    Ok(())
}
