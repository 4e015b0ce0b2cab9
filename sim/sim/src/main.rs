//! `twin-sim`, the command line of the fleet simulator.

mod cli;
mod interrupt;
mod store_gateway;
mod store_processes;
mod terminal;

use std::io::Write as _;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser as _};
use twin_otlp::{ExporterOptions, SpanExporterHandle};
use twin_sim::replay::{Replay, ReplayError};

use crate::cli::{Cli, Command, DeadLettersCommand, ReplayArgs};
use crate::interrupt::InterruptListener;
use crate::terminal::ReplayProgressBar;

/// Exit code for usage errors, the same as clap's for invalid options.
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Replay(args) => replay(args),
        Command::Store(args) => done(store_processes::run(&args)),
        Command::StoreGateway(args) => done(store_gateway::run(&args)),
        Command::DeadLetters(command) => dead_letters(command),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut Cli::command(), "twin-sim", &mut std::io::stdout());
            ExitCode::SUCCESS
        }
        Command::Manual { folder } => {
            done(clap_mangen::generate_to(Cli::command(), folder).map_err(anyhow::Error::from))
        }
    }
}

fn done(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("twin-sim: {}", describe(&error));
            ExitCode::FAILURE
        }
    }
}

/// Joins an error and its causes, except those that an outer message already quotes.
fn describe(error: &anyhow::Error) -> String {
    error
        .chain()
        .skip(1)
        .map(ToString::to_string)
        .fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

fn dead_letters(command: DeadLettersCommand) -> ExitCode {
    let (state_dir, task) = command.task();
    let outcome = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(anyhow::Error::from)
        .and_then(|runtime| runtime.block_on(twin_sim::dead_letters::run(state_dir, task, &mut std::io::stdout())));
    done(outcome)
}

fn replay(args: ReplayArgs) -> ExitCode {
    let bar = ReplayProgressBar::new();
    let (result, interrupt) = match run(args, &bar) {
        Ok(ran) => ran,
        Err(error) => {
            eprintln!("twin-sim: {error}");
            return ExitCode::from(EXIT_USAGE);
        }
    };

    let (rows, code) = match result {
        Ok(summary) => {
            if summary.rows == 0 {
                eprintln!("twin-sim: nothing to report: no recording has a row with a measurement");
            } else if summary.reported_now == 0 {
                eprintln!("twin-sim: nothing left to report: an earlier run reported all {} rows", summary.rows);
            }
            if summary.ignored_times > 0 {
                eprintln!(
                    "twin-sim: {} rows were dated now: their timestamps are unreadable, before 2020, or more than five minutes ahead",
                    summary.ignored_times
                );
            }
            (Some((summary.rows, summary.rows)), ExitCode::SUCCESS)
        }
        Err(error) => {
            eprintln!("twin-sim: {error}");
            match error {
                ReplayError::RowsRefused(refused) => (Some((refused.rows, refused.acked())), ExitCode::FAILURE),
                ReplayError::Stopped { .. } => (None, ExitCode::from(interrupt.exit_code())),
                _ => (None, ExitCode::FAILURE),
            }
        }
    };

    if let Some((rows, acked)) = rows
        && writeln!(std::io::stdout(), "rows={rows} acked={acked}").is_err()
    {
        // Standard output cannot be written, so only the exit code reports the failure.
        return ExitCode::FAILURE;
    }
    code
}

type ReplayOutcome = (Result<twin_sim::replay::Summary, ReplayError>, InterruptListener);

fn run(args: ReplayArgs, bar: &ReplayProgressBar) -> anyhow::Result<ReplayOutcome> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    bar.log();
    let traces = {
        let _on_it = runtime.enter();
        SpanExporterHandle::start(ExporterOptions {
            service: "twin-sim",
            endpoint: None,
            sample_ratio: args.trace_ratio,
        })?
    };

    let replay = Replay::prepare(args.options()?)?;
    for note in replay.left_out() {
        eprintln!("twin-sim: {note}");
    }

    bar.start(replay.rows());
    let ran = runtime.block_on(async {
        let interrupt = InterruptListener::listen()?;
        let result = replay.run(interrupt.stop(), bar).await;
        if let Some(traces) = traces {
            traces.shutdown().await;
        }
        anyhow::Ok((result, interrupt))
    });
    bar.finish();
    ran
}
