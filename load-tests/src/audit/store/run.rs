//! Runs the store audit.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use clap::Args;
use rand::RngExt as _;
use serde_json::{Value, json};
use twin_workloads::ledger::{self, Report};
use twin_workloads::store::{self, Store, Violation};

use super::boxes::BoxProcess;
use super::plan::{self, BOXES, BoxAction, PlannedStep};
use crate::audit::SITE;
use crate::audit::driver::Audit;
use crate::audit::network_paths::{BlackholePorts, ELSEWHERE};
use crate::cluster::ClusterNodes;
use crate::cluster::cells::operator::{add_cells_up_to, place, settled};
use crate::node_process::NodeSpec;
use crate::output::say;
use crate::scratch::ScratchDirectory;

/// Number of kills and partitions per round.
const ROUND_FAULTS: u32 = 15;
/// Maximum delay from the start of a round to the site's move, in milliseconds.
const MOVE_DELAY_MS_MAX: u64 = 4000;

#[derive(Debug, Args)]
pub(crate) struct StoreAuditArgs {
    /// Number of faults, each of which kills an agent or cuts its network link
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    kills: u32,
    /// Random seed for the faults and their timing; by default, a new seed is chosen and printed
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Directory in which the data directories are created; by default a temporary directory, which is kept after a
    /// failure
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

#[derive(Default)]
struct FaultCounts {
    kills: u32,
    cuts: u32,
    moves: u32,
}

/// Runs the audit and prints its counts. Returns `false` if a guarantee is violated.
pub(crate) fn run(args: &StoreAuditArgs) -> anyhow::Result<bool> {
    let seed = args.seed.unwrap_or_else(rand::random);
    say(format_args!("audit of a store with {} kills and cuts, --seed {seed}", args.kills));
    let mut scratch = ScratchDirectory::new(args.dir.as_deref())?;
    let begun = Instant::now();
    let mut counts = FaultCounts::default();
    let outcome = audit(scratch.path(), args.kills, seed, &mut counts);
    let report = ledger::report().clone();
    let is_clean = outcome.is_ok() && report.violations.sum() == 0;
    if !is_clean {
        say(format_args!("files are kept in {}", scratch.keep().display()));
    }
    say(format_args!("after {:.1} s\n{}", begun.elapsed().as_secs_f64(), summary(&counts, &report)));
    outcome.map(|()| is_clean)
}

fn summary(FaultCounts { kills, cuts, moves }: &FaultCounts, report: &Report) -> String {
    let [changes, writes, accepted, conflicts, filtered, firings, equal_twins] = [
        store::ROUNDS,
        store::WRITES,
        store::ACCEPTED,
        store::CONFLICTS,
        store::FILTERED,
        store::FIRINGS,
        store::EQUAL_TWINS,
    ]
    .map(|total| report.totals.get(total));
    let [lost, doubled, wrong_outcome, fired_twice] = Violation::ALL.map(|kind| report.violations.get(kind.law()));
    let wrong_outcome = wrong_outcome + report.violations.get(store::RULES_AGREE);
    format!(
        "kills={kills} cuts={cuts} moves={moves} changes={changes} writes={writes} accepted={accepted} \
         conflicts={conflicts} filtered={filtered} firings={firings} equal_twins={equal_twins} \
         lost={lost} doubled={doubled} wrong_outcome={wrong_outcome} fired_twice={fired_twice}"
    )
}

fn audit(dir: &Path, faults: u32, seed: u64, counts: &mut FaultCounts) -> anyhow::Result<()> {
    let mut founder = NodeSpec::new(None, dir.join("n1"));
    // Advertise an address at which no node listens, so that a redirect cannot let a box bypass its test link.
    founder.member.advertise = Some(ELSEWHERE);
    let nodes = ClusterNodes::start(founder, None)?;
    let _elsewhere = BlackholePorts::keep(&nodes.quic_addrs())?;
    let further_cell = add_cells_up_to(&nodes, 2)?.pop().context("no further cell")?;

    Audit::new(nodes, dir, seed)?.run(|audit| {
        let start = |index| BoxProcess::start(&audit.nodes, dir, index);
        let mut boxes = (0..BOXES).map(start).collect::<anyhow::Result<Vec<_>>>()?;
        let store = Store::open(audit.testbed, SITE, boxes.iter().map(|store_box| store_box.shared).collect());
        audit.show_progress(faults)?;

        for done in (0..faults).step_by(ROUND_FAULTS as usize) {
            let steps = plan::draw(&mut audit.random, ROUND_FAULTS.min(faults - done));
            let delay = Duration::from_millis(audit.random.random_range(0..=MOVE_DELAY_MS_MAX));
            store.lock().round(|| {
                std::thread::scope(|scope| {
                    let mover = scope.spawn(|| move_site(&audit.nodes, delay, ["first", &further_cell]));
                    // Run the steps on this thread, since an agent is killed when the thread that started it ends.
                    strike(audit, &steps, &mut boxes, counts)?;
                    counts.moves += u32::from(mover.join().map_err(|_| anyhow!("the move has panicked"))??);
                    Ok(())
                })
            })?;
            audit.acks()?;
            boxes.iter_mut().try_for_each(BoxProcess::check)?;
        }
        // Return the boxes, so that they keep running during the final checks.
        Ok(boxes)
    })?;
    Ok(())
}

/// Carries out the steps at their times.
fn strike(
    audit: &Audit,
    steps: &[PlannedStep],
    boxes: &mut [BoxProcess],
    counts: &mut FaultCounts,
) -> anyhow::Result<()> {
    let round = Instant::now();
    for &PlannedStep { after, box_index, action } in steps {
        std::thread::sleep(after.saturating_sub(round.elapsed()));
        audit.log(format_args!("box-{box_index}: {action:?}"))?;
        boxes[box_index].apply(action)?;
        counts.kills += u32::from(matches!(action, BoxAction::Kill));
        counts.cuts += u32::from(matches!(action, BoxAction::Cut(_)));
        audit.bar.set_position((counts.kills + counts.cuts).into());
    }
    Ok(())
}

/// Moves the site to the other cell, after a delay. Returns `false` if the cluster has cancelled the move.
fn move_site(nodes: &ClusterNodes, delay: Duration, cells: [&str; 2]) -> anyhow::Result<bool> {
    std::thread::sleep(delay);
    let from = settled(nodes, SITE, |_| true)?;
    let to = cells[usize::from(from["cell"] == cells[0])];
    place(nodes, SITE, json!({ "cell": to }))?;
    let has_ended =
        |now: &Value| now["cell"] == to || now["reason"].as_str().is_some_and(|why| why.starts_with("stayed"));
    Ok(settled(nodes, SITE, has_ended)?["cell"] == to)
}
