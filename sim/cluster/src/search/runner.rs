//! Runs the seeds.

use std::num::NonZero;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Parser as _;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use twin_sim_kernel::{Launch, Outcome};
use twin_workloads::ledger::{Report, TIMELINE_SHOWN};

use super::cli::Cli;
use super::summary::Summary;
use crate::limits::COVERAGE_SEEDS;
use crate::run::REPORT_FILE;

/// The exit code after SIGINT or SIGTERM. Shells use the same code for Ctrl-C.
const INTERRUPTED: u8 = 130;

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// The program's main function.
pub fn main() -> anyhow::Result<ExitCode> {
    let cli = Cli::parse();
    ensure!(twin_sim_kernel::IS_SUPPORTED, "simulations need 64-bit Linux with glibc");
    let choices = cli.choices.clone();
    twin_sim_kernel::enter(|| crate::run(choices.plan()));
    if !twin_sim_kernel::can_replay() {
        ensure!(!cli.twice, "--twice needs address randomisation switched off, which this machine forbids");
        eprintln!("warning: address randomisation cannot be switched off here, so a seed may not replay");
    }
    if let Some(folder) = &cli.logs {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }

    watch_signals()?;
    let first = cli.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let count =
        if cli.minutes.is_some() { u64::MAX } else { cli.seeds.unwrap_or(if cli.seed.is_some() { 1 } else { 10 }) };
    let duration = cli.minutes.map_or(Duration::MAX, |minutes| Duration::from_secs(60 * minutes));
    let bar = ProgressBar::new(cli.minutes.map_or(count, |_| duration.as_secs()));
    bar.set_style(ProgressStyle::with_template("{bar:40} {percent:>3} %  {elapsed}  {msg}")?);
    bar.enable_steady_tick(Duration::from_secs(1));
    let started = Instant::now();
    let next = AtomicU64::new(0);
    let summary = Mutex::new(Summary::new(first));
    let work = || -> anyhow::Result<()> {
        loop {
            let index = next.fetch_add(1, Relaxed);
            let is_over = index >= count || started.elapsed() >= duration || IS_INTERRUPTED.load(Relaxed);
            if is_over || (cli.fail_fast && summary.lock().has_failures()) {
                return Ok(());
            }
            let seed = first.wrapping_add(index);
            let (report, simulated, real) = run_seed(&cli, seed)?;
            if report.failure.is_some() {
                bar.suspend(|| println!("seed {seed} failed: {report}to replay: {}\n", replay_command(&cli, seed)));
            }
            let mut summary = summary.lock();
            summary.add(seed, &report, simulated, real);
            bar.set_message(summary.progress());
            bar.set_position(cli.minutes.map_or(summary.seeds, |_| started.elapsed().as_secs()));
        }
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> =
            (0..std::thread::available_parallelism().map_or(1, NonZero::get)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker has panicked"))
    })?;
    bar.finish_and_clear();

    let summary = summary.into_inner();
    print!("{summary}");
    if let Some(folder) = &cli.logs {
        println!("each seed's log is in {}", folder.join("SEED.log").display());
    }
    let missing = summary.missing_events();
    let lacks_coverage = summary.seeds >= COVERAGE_SEEDS && cli.choices.flags().is_empty() && !missing.is_empty();
    if lacks_coverage {
        println!("failed: these events never happened: {}", missing.join(", "));
    }
    if summary.has_failures() || lacks_coverage {
        return Ok(ExitCode::FAILURE);
    }
    if cli.choices.plant.is_some() {
        println!("the planted bug was not found: try more seeds, or the workloads and faults that it needs");
    }
    if summary.faults.sum() == 0 {
        println!("no fault was injected: some kinds need three nodes, several cells or a box, so try more seeds");
    }
    Ok(if IS_INTERRUPTED.load(Relaxed) { INTERRUPTED.into() } else { ExitCode::SUCCESS })
}

/// Makes SIGINT or SIGTERM end the search once the running seeds finish, so that the summary is still printed. A second
/// signal exits immediately.
fn watch_signals() -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _entered = runtime.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut next = async move || tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} };
    std::thread::spawn(move || {
        runtime.block_on(next());
        IS_INTERRUPTED.store(true, Relaxed);
        eprintln!("interrupted: waiting for the running seeds");
        runtime.block_on(next());
        std::process::exit(INTERRUPTED.into());
    });
    Ok(())
}

/// Runs one seed, and returns its report, its simulated duration and its real duration.
fn run_seed(cli: &Cli, seed: u64) -> anyhow::Result<(Report, Duration, Duration)> {
    let launch = Launch { arguments: cli.choices.flags() };
    let outcome = launch.run(seed).context("cannot start a simulation")?;
    let mut report = read_report(&outcome);
    if cli.twice
        && let Some(part) = outcome.difference(&launch.run(seed)?)?
    {
        report.failure = Some(format!("a second run has another {part}"));
    }
    if let Some(folder) = &cli.logs {
        let path = folder.join(format!("{seed}.log"));
        std::fs::write(&path, &outcome.output).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok((report, outcome.duration, outcome.real_duration))
}

/// Reads a simulation's report. A crashed simulation leaves no report, so its last output lines serve as the failure
/// message.
fn read_report(outcome: &Outcome) -> Report {
    let json = std::fs::read(outcome.folder.path().join(REPORT_FILE)).unwrap_or_default();
    let mut report: Report = serde_json::from_slice(&json).unwrap_or_default();
    if !outcome.has_passed && report.failure.is_none() {
        let lines: Vec<&str> = outcome.output.lines().collect();
        report.failure = Some(lines[lines.len().saturating_sub(TIMELINE_SHOWN)..].join("\n"));
    }
    report
}

/// Returns the command that replays `seed`. It names the current executable, because a seed replays only on the same
/// build.
fn replay_command(cli: &Cli, seed: u64) -> String {
    let program = std::env::args().next().unwrap_or_default();
    [program, format!("--seed={seed}"), "--logs=target".to_owned()]
        .into_iter()
        .chain(cli.choices.flags())
        .collect::<Vec<_>>()
        .join(" ")
}
