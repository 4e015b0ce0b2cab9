//! The case `faults`: measures the extra bytes that cross the store's link when a fault interrupts a transfer.
//!
//! A node's byte counter is reset when the leader changes, so the bytes are counted on the link itself. The extra bytes
//! are those beyond an undisturbed transfer of the same size, and include headers, handshakes and polls.

use std::iter::repeat_n;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;
use serde_json::json;
use tokio::runtime::Handle;

use super::args::{ContentArgs, TransferFault};
use super::device::{download, wrong_bytes_figure};
use super::file::{SourceFile, upload_files};
use super::gateway::start_process;
use super::store::{ContentStore, founder, line_to};
use crate::bench::BenchmarkContext;
use crate::cluster::cells::operator::{add_cells, leader, place, settled};
use crate::cluster::{ClusterNodes, NODES, NodeFault};
use crate::links::ShapedLine;
use crate::output::{FigureTarget, MeasuredFigure};
use crate::peers::process::PeerProcess;
use crate::stage::SITE;
use crate::wait::{join, until};

pub(super) const CASE: &str = "faults";
/// Target for the extra bytes of one fault, in KiB.
const EXTRA_KIB_MAX: f64 = 1024.0;

struct FaultyStore {
    /// The gateway processes; `None` for a gateway that was killed.
    gateways: Vec<Option<PeerProcess>>,
    store: ContentStore,
    line: ShapedLine,
    members: ClusterNodes,
    /// The names of the cells that the site moves between. The site is currently in `cells[0]`.
    cells: Vec<String>,
    runtime: Handle,
    timeout: Duration,
}

struct TransferOutcome {
    line_bytes: u64,
    /// The bytes that had crossed the link by the time the kill or the move was complete.
    before_fault_bytes: u64,
    wrong_bytes: u64,
    seconds: f64,
}

pub(super) fn run(bench: &mut BenchmarkContext, args: &ContentArgs) -> anyhow::Result<()> {
    let runtime = bench.runtime.handle().clone();
    let timeout = args.timeout();
    let mut faults = TransferFault::value_variants().to_vec();
    faults.retain(|fault| args.fault.is_empty() || args.fault.contains(fault));
    bench.doing("starting three nodes with three cells");
    let members = ClusterNodes::start(founder(bench)?, None)?;
    let cells = add_cells(&members)?;
    place(&members, SITE, json!({ "cell": cells[0] }))?;
    let rest = members.rests()[0].clone();
    let dir = bench.directory("files")?;
    let files = upload_files(&rest, &dir, repeat_n(args.fault_bytes, faults.len() + 1), timeout)?;
    let (line, fronts) = line_to(&runtime, &members)?;
    let mut store = ContentStore::create(bench, &rest, &fronts, args.gateways)?;
    let gateways = store.start_gateways()?.into_iter().map(Some).collect();
    let mut scene = FaultyStore { gateways, store, line, members, cells, runtime, timeout };

    bench.doing("an undisturbed transfer");
    let calm = scene.transfer(&files[0], None).context("the undisturbed transfer")?;
    let copies = calm.line_bytes as f64 / args.fault_bytes as f64;
    bench.figures.extend([
        MeasuredFigure::once(CASE, "undisturbed: IP bytes towards the store / the file", "x", copies)
            .note(format!("{} gateways want {} bytes", args.gateways, args.fault_bytes)),
        wrong_bytes_figure(CASE, "undisturbed: wrong bytes delivered", calm.wrong_bytes),
        MeasuredFigure::once(CASE, "undisturbed: until the last has the file", "s", calm.seconds),
    ]);
    for (fault, file) in faults.into_iter().zip(&files[1..]) {
        let name = match fault {
            TransferFault::SiteMoved => "site moved",
            TransferFault::LeaderKilled => "leader killed",
            TransferFault::FetcherKilled => "fetcher killed",
            TransferFault::FetcherRestarted => "fetcher killed and restarted",
        };
        bench.doing(name);
        let outcome = scene.transfer(file, Some(fault)).context(name)?;
        let extra_kib = (outcome.line_bytes as f64 - calm.line_bytes as f64) / 1024.0;
        bench.figures.extend([
            MeasuredFigure::once(CASE, format!("{name}: extra bytes over the line"), "KiB", extra_kib)
                .target(FigureTarget::AtMost(EXTRA_KIB_MAX))
                .note(format!("the fault came after {} of {} bytes", outcome.before_fault_bytes, calm.line_bytes)),
            wrong_bytes_figure(CASE, &format!("{name}: wrong bytes delivered"), outcome.wrong_bytes),
            MeasuredFigure::once(CASE, format!("{name}: extra time"), "s", outcome.seconds - calm.seconds),
        ]);
    }
    Ok(())
}

impl FaultyStore {
    /// Delivers a file to one device behind each running gateway. The devices keep downloading during the fault.
    fn transfer(&mut self, file: &SourceFile, fault: Option<TransferFault>) -> anyhow::Result<TransferOutcome> {
        let mut running: Vec<usize> = (0..self.gateways.len()).filter(|at| self.gateways[*at].is_some()).collect();
        self.store.until_gateways_poll(running.len())?;

        let begun = Instant::now();
        let before_bytes = self.line.down_bytes();
        running.iter().try_for_each(|screen| self.store.assign(*screen, &[file]))?;

        let fetcher = match fault {
            Some(TransferFault::FetcherKilled | TransferFault::FetcherRestarted) => Some(self.store.fetcher(file)?),
            _ => None,
        };
        if fault == Some(TransferFault::FetcherKilled) {
            running.retain(|at| Some(*at) != fetcher);
        }

        let deadline = begun + self.timeout;
        let mut before_fault_bytes = 0;
        let wrong_bytes = std::thread::scope(|scope| {
            let mut devices = Vec::new();
            for at in running {
                let address = self.store.gateways[at].listen;
                devices.push(scope.spawn(move || download(address, file, deadline)));
            }
            if let Some(fault) = fault {
                until("half of the file to cross the line", self.timeout, || {
                    let crossed_bytes = self.line.down_bytes() - before_bytes;
                    ensure!(crossed_bytes >= file.size_bytes / 2, "{crossed_bytes} bytes have crossed");
                    Ok(())
                })?;
                self.strike(fault, fetcher)?;
                before_fault_bytes = self.line.down_bytes() - before_bytes;
            }
            devices.into_iter().map(join).sum::<anyhow::Result<u64>>()
        })?;

        let line_bytes = self.line.down_bytes() - before_bytes;
        ensure!(line_bytes >= file.size_bytes, "the file bypassed the line, which carried {line_bytes} bytes");
        Ok(TransferOutcome { line_bytes, before_fault_bytes, wrong_bytes, seconds: begun.elapsed().as_secs_f64() })
    }

    fn strike(&mut self, fault: TransferFault, fetcher: Option<usize>) -> anyhow::Result<()> {
        match fault {
            TransferFault::SiteMoved => {
                self.cells.rotate_left(1);
                let cell = self.cells[0].as_str();
                place(&self.members, SITE, json!({ "cell": cell }))?;
                let now = settled(&self.members, SITE, |now| {
                    now["cell"] == cell || now["reason"].as_str().is_some_and(|reason| reason.starts_with("stayed"))
                })?;
                ensure!(now["cell"] == cell, "the move was cancelled: {now}");
            }
            // The node stays down: its return would move the leadership again, during a later transfer.
            TransferFault::LeaderKilled => {
                let at = leader(&self.members, &self.cells[0])?;
                self.members.strike(at, NodeFault::Kill)?;
                self.store.rest = self.members.rests()[(at + 1) % NODES].clone();
            }
            TransferFault::FetcherKilled | TransferFault::FetcherRestarted => {
                let at = fetcher.context("no gateway is fetching")?;
                self.gateways[at] = None;
                if fault == TransferFault::FetcherRestarted {
                    self.gateways[at] = Some(start_process(&self.runtime, &self.store.gateways[at])?);
                }
            }
        }
        Ok(())
    }
}
