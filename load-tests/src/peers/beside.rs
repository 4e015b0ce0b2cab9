//! A peer system that a scenario compares with, and its results.

use std::sync::Arc;

use crate::bench::BenchmarkContext;
use crate::document::ReportDocuments;
use crate::measure::{CpuTimeMeter, MedianWithRange};
use crate::output::MeasuredFigure;
use crate::peers::{PeerService, PeerServiceKind, PeerWriteLoad, WINDOWS};
use crate::plan::GATEWAYS;

/// A peer system, with its measured rates for each window size and repeat.
pub(crate) struct ComparedPeer {
    pub(crate) kind: PeerServiceKind,
    peer: PeerService,
    per_s: [Vec<f64>; WINDOWS.len()],
}

impl ComparedPeer {
    /// Starts the installed peers among `kinds`. Adds a note with the reason for each peer that is skipped.
    pub(crate) fn start(
        bench: &mut BenchmarkContext,
        scenario: &'static str,
        kinds: &[PeerServiceKind],
        documents: &Arc<ReportDocuments>,
    ) -> anyhow::Result<Vec<Self>> {
        let mut beside = Vec::new();
        if !bench.peers {
            bench.notes.push(format!("{scenario}: no peers were asked for"));
            return Ok(beside);
        }

        for kind in kinds.iter().copied() {
            bench.doing(format!("starting {}", kind.program()));
            let dir = bench.directory(kind.program())?;
            let load = PeerWriteLoad {
                documents: documents.clone(),
                clients: GATEWAYS,
                keys_per_client: bench.plan.hot_per_gateway,
            };
            match bench.runtime.handle().clone().block_on(PeerService::start(kind, &dir, load)) {
                Ok(Some(peer)) => beside.push(Self { kind, peer, per_s: Default::default() }),
                Ok(None) => bench.notes.push(format!("{scenario}: {} is not installed: skipped", kind.program())),
                Err(error) => bench.notes.push(format!("{scenario}: {} is skipped: {error:#}", kind.program())),
            }
        }
        Ok(beside)
    }

    /// Runs one more repeat with each window size. `ours` lists the ids of the running Twinmesh processes, whose CPU
    /// time does not count as noise.
    pub(crate) fn write(&mut self, bench: &mut BenchmarkContext, ours: &[u32]) -> anyhow::Result<()> {
        let runtime = bench.runtime.handle().clone();
        let lasting = bench.plan.baseline;
        let pids: Vec<u32> = ours.iter().copied().chain(self.peer.pids()).collect();
        for (at, window) in WINDOWS.into_iter().enumerate() {
            bench.doing(format!("{} x {window}, repeat {}", self.kind.operation(), self.per_s[at].len() + 1));
            let watch = CpuTimeMeter::begin(&pids)?;
            let loaded = runtime.block_on(self.peer.write(window, lasting / 4, lasting))?;
            bench.saw(&watch.end()?);
            self.per_s[at].push(loaded.per_s());
        }
        Ok(())
    }

    /// Returns the rates of all repeats for the window size with the best median.
    pub(crate) fn best(&self) -> &[f64] {
        &self.per_s[self.best_window()]
    }

    fn best_window(&self) -> usize {
        let median = |at: &usize| MedianWithRange::of(self.per_s[*at].iter().copied()).median;
        (0..WINDOWS.len()).max_by(|a, b| median(a).total_cmp(&median(b))).unwrap_or_default()
    }

    /// Returns the peer's figure for each window size. The best figure comes last, with a note on the peer's
    /// durability.
    pub(crate) fn figures(&self, scenario: &'static str) -> Vec<MeasuredFigure> {
        let best = self.best_window();
        let operation = self.kind.operation();
        let others = WINDOWS.into_iter().enumerate().filter(|(at, _)| *at != best);
        let mut figures: Vec<MeasuredFigure> = others
            .map(|(at, window)| {
                let name = format!("{operation}, {GATEWAYS} clients x {window}");
                MeasuredFigure::new(scenario, name, "/s", self.per_s[at].clone())
            })
            .collect();
        let name = format!("{operation} {}, {GATEWAYS} clients x {}", self.peer.version, WINDOWS[best]);
        figures.push(MeasuredFigure::new(scenario, name, "/s", self.best().to_vec()).note(self.kind.durability()));
        figures
    }
}
