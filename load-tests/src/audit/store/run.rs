//! The run of a store's audit.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use clap::Args;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;

use super::boxes::StoreBox;
use super::plan::{self, BOXES, BoxAction, PlannedStep};
use super::traffic::Traffic;
use super::twins::{Fridge, Label, define_filter, get};
use super::verdict::StoreVerdict;
use crate::audit::SITE;
use crate::audit::network_paths::{BlackholePorts, ELSEWHERE};
use crate::cluster::ClusterNodes;
use crate::cluster::cells::operator::add_cells_up_to;
use crate::fridge;
use crate::node_process::NodeSpec;
use crate::output::say;
use crate::scratch::ScratchDirectory;

/// Kills and cuts in a round.
const ROUND_FAULTS: u32 = 15;
/// Labels of each box.
const LABELS: usize = 2;
/// Fridges of each box.
const FRIDGES: usize = 3;
/// The timeline of the faults, in the run's directory.
const EVENTS_FILE: &str = "events.log";

#[derive(Debug, Args)]
pub(crate) struct StoreAuditArgs {
    /// Number of faults: kills of an agent, and cuts of its line
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    kills: u32,
    /// Decides the faults and their times; by default a new seed, which is printed
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Parent of the data directories; by default a temporary directory, which is kept after a failure
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Runs the audit and prints its counts; `false`: something is violated.
pub(crate) fn run(args: &StoreAuditArgs) -> anyhow::Result<bool> {
    let seed = args.seed.unwrap_or_else(rand::random);
    say(format_args!("audit of a store with {} kills and cuts, --seed {seed}", args.kills));
    let mut scratch = ScratchDirectory::new(args.dir.as_deref())?;
    let (mut verdict, begun) = (StoreVerdict::default(), Instant::now());
    let outcome = StoreAudit::start(scratch.path(), seed, begun).and_then(|mut audit| {
        for done in (0..args.kills).step_by(ROUND_FAULTS as usize) {
            let faults = ROUND_FAULTS.min(args.kills - done);
            audit.disturb(faults, &mut verdict)?;
            audit.check(&mut verdict)?;
            eprintln!("{:>7.1?} {} of {} faults checked", begun.elapsed(), done + faults, args.kills);
        }
        Ok(())
    });
    if outcome.is_err() || !verdict.is_clean() {
        say(format_args!("files are kept in {}", scratch.keep().display()));
    }
    say(format_args!("after {:.1} s\n{verdict}", begun.elapsed().as_secs_f64()));
    outcome.map(|()| verdict.is_clean())
}

struct StoreAudit {
    random: SmallRng,
    begun: Instant,
    events: File,
    boxes: Vec<StoreBox>,
    members: ClusterNodes,
    _elsewhere: BlackholePorts,
    /// The name of the cell beside the first.
    further_cell: String,
    labels: Vec<Label>,
    /// Ordered by box.
    fridges: Vec<Fridge>,
    /// Numbers the prices.
    serial: AtomicI64,
    /// The newest entry of the site's list of edits after the last round.
    newest_listed: Option<Value>,
}

impl StoreAudit {
    /// Starts the nodes and the boxes, and waits until each box could work offline.
    fn start(dir: &Path, seed: u64, begun: Instant) -> anyhow::Result<Self> {
        let mut founder = NodeSpec::new(None, dir.join("n1"));
        // A redirect must not lead a box around its line.
        founder.member.advertise = Some(ELSEWHERE);
        let members = ClusterNodes::start(founder, None)?;
        let elsewhere = BlackholePorts::keep(&members.quic_addrs())?;
        let further_cell = add_cells_up_to(&members, 2)?.pop().context("no further cell")?;
        let rest = &members.rests()[0];
        rest.open_site(SITE)?;
        fridge::define_rule(rest, SITE, Duration::ZERO)?;
        define_filter(rest)?;
        let (mut boxes, mut labels, mut fridges) = (Vec::new(), Vec::new(), Vec::new());
        for index in 0..BOXES {
            let started = StoreBox::start(&members, dir, index)?;
            for n in 0..LABELS {
                labels.push(Label::add(rest, started.api(), index, format!("label-{index}-{n}"))?);
            }
            for n in 0..FRIDGES {
                fridges.push(Fridge::add(rest, started.api(), format!("fridge-{index}-{n}"))?);
            }
            boxes.push(started);
        }
        for added in &fridges {
            fridge::wait_until_ready(&added.api, &added.id)?;
        }
        labels.iter().try_for_each(Label::wait_until_ready)?;
        Ok(Self {
            random: SmallRng::seed_from_u64(seed),
            begun,
            events: File::create(dir.join(EVENTS_FILE))?,
            boxes,
            members,
            _elsewhere: elsewhere,
            further_cell,
            labels,
            fridges,
            serial: AtomicI64::new(1),
            newest_listed: None,
        })
    }

    /// Runs a round's faults and traffic. The faults run on this thread, since an agent ends with the thread that started it.
    fn disturb(&mut self, faults: u32, verdict: &mut StoreVerdict) -> anyhow::Result<()> {
        let Self { random, begun, events, boxes, members, further_cell, labels, fridges, serial, .. } = self;
        let (steps, begun, cells) = (plan::draw(random, faults), *begun, ["first", further_cell.as_str()]);
        let traffic = &Traffic { members, begun, serial, is_over: AtomicBool::new(false) };
        let mut fork = || SmallRng::seed_from_u64(random.random());
        let (each_label, each_box) = (labels.iter_mut(), fridges.chunks_mut(FRIDGES));
        let (has_moved, change) = std::thread::scope(|scope| {
            let mut workers = Vec::new();
            for Label { id, api, edits, writes, .. } in each_label {
                let (id, api, for_edits, for_writes) = (id.as_str(), &*api, fork(), fork());
                workers.push(scope.spawn(move || traffic.edit(for_edits, (api, id), edits)));
                workers.push(scope.spawn(move || traffic.write(for_writes, id, writes)));
            }
            for of_box in each_box {
                let for_readings = fork();
                workers.push(scope.spawn(move || traffic.measure(for_readings, of_box)));
            }
            let (for_move, for_change) = (fork(), fork());
            let mover = scope.spawn(move || traffic.move_site(for_move, cells));
            let changer = scope.spawn(move || traffic.change_all(for_change));
            let struck = strike(&steps, boxes, (events, begun), verdict);
            traffic.is_over.store(true, Ordering::Relaxed);
            struck?;
            workers.into_iter().try_for_each(join)?;
            anyhow::Ok((join(mover)?, join(changer)?))
        })?;
        verdict.moves += u32::from(has_moved);
        verdict.changes += 1;
        for label in &mut self.labels {
            label.writes.push(change.clone());
        }
        Ok(())
    }

    /// Waits until the cell has everything, and checks the round.
    fn check(&mut self, verdict: &mut StoreVerdict) -> anyhow::Result<()> {
        self.members.check()?;
        for store_box in &mut self.boxes {
            store_box.check()?;
            store_box.api().wait_until_drained()?;
        }
        let rest = &self.members.rests()[0];
        let items = |path: String| get(rest, &path)?["items"].as_array().cloned().context("a list without items");
        let (all, alarms) = (items(format!("sites/{SITE}/edits"))?, items(format!("alarms?state=open&site={SITE}"))?);
        let mut listed: Vec<Value> =
            all.iter().take_while(|edit| Some(*edit) != self.newest_listed.as_ref()).cloned().collect();
        listed.reverse();
        self.newest_listed = all.into_iter().next();
        for label in &mut self.labels {
            let cuts = self.boxes[label.box_index].cuts.as_slice();
            label.check(rest, (listed.as_slice(), cuts), verdict)?;
        }
        for checked in &mut self.fridges {
            checked.check(rest, (listed.as_slice(), alarms.as_slice()), verdict)?;
        }
        for store_box in &mut self.boxes {
            store_box.cuts.clear();
        }
        Ok(())
    }
}

/// Carries out the steps at their times, and logs them with the time since `begun`.
fn strike(
    steps: &[PlannedStep],
    boxes: &mut [StoreBox],
    (events, begun): (&mut File, Instant),
    verdict: &mut StoreVerdict,
) -> anyhow::Result<()> {
    let round = Instant::now();
    for &PlannedStep { after, box_index, action } in steps {
        std::thread::sleep(after.saturating_sub(round.elapsed()));
        writeln!(events, "{:.3} s: box-{box_index}: {action:?}", begun.elapsed().as_secs_f64())?;
        boxes[box_index].apply(action, begun)?;
        verdict.kills += u32::from(matches!(action, BoxAction::Kill));
        verdict.cuts += u32::from(matches!(action, BoxAction::Cut(_)));
    }
    Ok(())
}

fn join<T>(thread: ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the audit has panicked"))?
}
