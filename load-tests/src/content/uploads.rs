//! The case `uploads`: nodes are killed during uploads, then one disk of three is wiped, and every acknowledged file is
//! read back.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use http::Method;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use twin_client::Request;

use super::args::ContentArgs;
use super::device::wrong_bytes_figure;
use super::file::SourceFile;
use crate::bench::BenchmarkContext;
use crate::cluster::{ClusterNodes, NODES, NodeFault, name};
use crate::output::{FigureTarget, MeasuredFigure};
use crate::rest::NodeRestClient;
use crate::wait::{STEP_TIMEOUT, join, until};

pub(super) const CASE: &str = "uploads";
/// Timeout of an upload that races with a kill: long enough for an election.
const RACING_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of the first attempt at the upload that ends a round. The nth attempt's timeout is n times as long.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn run(bench: &mut BenchmarkContext, args: &ContentArgs) -> anyhow::Result<()> {
    bench.doing("starting three nodes");
    let mut members = ClusterNodes::start(bench.node()?, None)?;
    let rests = members.rests().to_vec();
    let dir = bench.directory("files")?;
    let (acknowledged, attempted) = upload_with_kills(bench, args, &mut members, &dir)?;
    let name_of_count = format!("files acknowledged during {} kills", args.kills);
    let count = MeasuredFigure::once(CASE, name_of_count, "", acknowledged.len() as f64);
    bench.figures.push(count.note(format!("of {attempted} files of {} bytes", args.upload_bytes)));

    let wiped = members.active()?;
    bench.doing(format!("wiping the disk of the active node, {}", name(wiped)));
    members.wipe(wiped)?;
    let survivor = &rests[(wiped + 1) % NODES];
    let mut wrong_downloads = 0;
    let lost = count_failing(&acknowledged, |file| read_back(survivor, file, &mut wrong_downloads));
    bench.figures.push(failures_figure("acknowledged files lost with one disk wiped", lost));

    bench.doing("replacing the node");
    members.replace(wiped)?;
    let begun = Instant::now();
    let missing = count_failing(&acknowledged, |file| {
        ensure_stored(survivor, file, &name(wiped))?;
        read_back(&rests[wiped], file, &mut wrong_downloads)
    });
    bench.figures.extend([
        failures_figure("acknowledged files that the replacement node lacks", missing),
        wrong_bytes_figure(CASE, "downloads with wrong bytes", wrong_downloads),
        MeasuredFigure::once(CASE, "until the replacement has served all files", "s", begun.elapsed().as_secs_f64()),
    ]);
    members.check()
}

/// Uploads files while killing nodes. In each round, every node gets an upload, and a random node is killed at a random
/// moment and restarted. The round ends when one more upload is acknowledged. Returns the acknowledged files, and the
/// number of files attempted.
fn upload_with_kills(
    bench: &BenchmarkContext,
    args: &ContentArgs,
    members: &mut ClusterNodes,
    dir: &Path,
) -> anyhow::Result<(Vec<SourceFile>, u64)> {
    let rests = members.rests().to_vec();
    let mut random = SmallRng::seed_from_u64(u64::from(args.kills));
    let mut acknowledged = Vec::new();
    let mut attempted = 0_u64;
    let mut generate = || {
        attempted += 1;
        SourceFile::generate(dir, attempted, args.upload_bytes)
    };

    // The first upload is slower because it also enables the cluster's content feature, so take the fastest upload as
    // typical.
    let mut typical = Duration::MAX;
    for rest in &rests {
        let file = generate()?;
        let begun = Instant::now();
        file.upload(rest, STEP_TIMEOUT)?;
        typical = typical.min(begun.elapsed());
        acknowledged.push(file);
    }

    std::thread::scope(|scope| {
        let mut racing = Vec::new();
        for kill in 1..=args.kills {
            let files = rests.iter().map(|_| generate()).collect::<anyhow::Result<Vec<_>>>()?;
            for (rest, file) in rests.iter().zip(files) {
                racing.push(scope.spawn(move || file.try_upload(rest, RACING_TIMEOUT).map(|()| file)));
            }
            // Concurrent uploads share the disk, so together they take about `NODES` times as long as one. Kill at a
            // random time within that span.
            std::thread::sleep(typical.mul_f64(random.random_range(0.0..NODES as f64)));
            let victim = random.random_range(0..NODES);
            members.check()?;
            members.strike(victim, NodeFault::Kill)?;
            members.restore(victim, NodeFault::Kill)?;

            let file = generate()?;
            let mut attempts = 0_u32;
            until(&format!("an acknowledged upload after kill {kill}"), STEP_TIMEOUT, || {
                attempts += 1;
                file.try_upload(&rests[(victim + attempts as usize) % NODES], ATTEMPT_TIMEOUT * attempts)
            })?;
            acknowledged.push(file);
            bench.counting(u64::from(kill), u64::from(args.kills), "kills");
        }
        acknowledged.extend(racing.into_iter().filter_map(|thread| join(thread).ok()));
        anyhow::Ok(())
    })?;

    Ok((acknowledged, attempted))
}

/// Retries `check` on the files that fail it, until all pass or [`STEP_TIMEOUT`] elapses without another file passing.
/// Returns the number of files that still fail, and the last error.
fn count_failing(
    files: &[SourceFile],
    mut check: impl FnMut(&SourceFile) -> anyhow::Result<()>,
) -> (usize, Option<anyhow::Error>) {
    let mut failing: Vec<&SourceFile> = files.iter().collect();
    let mut next = 0;
    while !failing.is_empty() {
        let passed = until("any of the remaining files", STEP_TIMEOUT, || {
            let at = next % failing.len();
            next = at + 1;
            check(failing[at]).map(|()| at)
        });
        match passed {
            Ok(at) => {
                failing.remove(at);
                next = at;
            }
            Err(error) => return (failing.len(), Some(error)),
        }
    }
    (0, None)
}

fn failures_figure(name: &str, (count, error): (usize, Option<anyhow::Error>)) -> MeasuredFigure {
    let figure = MeasuredFigure::once(CASE, name, "", count as f64).target(FigureTarget::AtMost(0.0));
    match error {
        Some(error) => figure.note(format!("{error:#}")),
        None => figure,
    }
}

/// Downloads a file from a node, and compares it with the original.
fn read_back(rest: &NodeRestClient, file: &SourceFile, wrong_downloads: &mut u64) -> anyhow::Result<()> {
    let response = rest.client().send(&Request::get(file.route()))?;
    let is_intact = response.body == std::fs::read(&file.path)?;
    *wrong_downloads += u64::from(!is_intact);
    ensure!(is_intact, "the download of {} differs from the upload", file.id);
    Ok(())
}

/// Checks that a node has its own copy of a file. A successful download does not prove this, since a node without a
/// copy reads from another node.
fn ensure_stored(rest: &NodeRestClient, file: &SourceFile, node: &str) -> anyhow::Result<()> {
    let (_, status) = rest.ask(Method::GET, &format!("/api/v1/content/{}/status", file.id), None, None)?;
    let mut copies = status["nodes"].as_array().into_iter().flatten();
    ensure!(copies.any(|copy| copy["name"] == node && copy["stored"] == true), "{node} has no copy: {status}");
    Ok(())
}
