//! The entry points of `twind`: `main` for the program, and `node_options` for simulated tests.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser as _};

use twin_node::{NodeOptions, telemetry};

use crate::cli::{Cli, Command};
use crate::{compact, demo, health, open_files, recover, restore, serve};

/// Returns the node options that `twind` would use for `arguments`. The first argument must be `serve`.
pub fn node_options(arguments: &[OsString]) -> anyhow::Result<NodeOptions> {
    match Cli::try_parse_from([&["twind".into()], arguments].concat())?.command {
        Command::Serve(args) => serve::options(*args),
        _ => anyhow::bail!("only `serve` runs a node"),
    }
}

/// The entry point of `twind`.
pub fn main() -> ExitCode {
    let cli = Cli::parse();

    let without_runtime = match &cli.command {
        Command::Health(args) => Some(health::run(args)),
        Command::Restore(args) => Some(restore::run(args)),
        Command::Compact(args) => Some(compact::run(args)),
        Command::Completions { shell } => {
            clap_complete::generate(*shell, &mut Cli::command(), "twind", &mut std::io::stdout());
            Some(Ok(()))
        }
        Command::Manual { folder } => {
            Some(clap_mangen::generate_to(Cli::command(), folder).map_err(anyhow::Error::from))
        }
        Command::BehaviourRunner => return twin_runner::child_main(),
        Command::WorkbookReader => return twin_price_list::child_main(),
        Command::Serve(_) | Command::Demo(_) | Command::DemoProxy(_) | Command::Recover(_) => None,
    };
    if let Some(outcome) = without_runtime {
        return outcome.map_or_else(|error| failed(&error), |()| ExitCode::SUCCESS);
    }

    let files = open_files::raise_limit();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().thread_name("twinmesh").build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&anyhow::Error::from(error).context("cannot start the async runtime")),
    };

    let outcome = runtime.block_on(async {
        match cli.command {
            Command::Serve(args) => serve::run(*args, files).await,
            Command::Demo(args) => demo::run(args).await,
            Command::DemoProxy(args) => demo::proxy::run(args).await,
            Command::Recover(args) => recover::run(args).await,
            // These commands were handled above, without a runtime.
            Command::Health(_)
            | Command::Restore(_)
            | Command::Compact(_)
            | Command::BehaviourRunner
            | Command::WorkbookReader
            | Command::Completions { .. }
            | Command::Manual { .. } => Ok(()),
        }
    });

    // Blocking threads must not delay the exit. All work that has to finish has been awaited.
    runtime.shutdown_background();
    match outcome {
        Ok(()) => {
            telemetry::exit_with(None);
            ExitCode::SUCCESS
        }
        Err(error) => failed(&error),
    }
}

fn failed(error: &anyhow::Error) -> ExitCode {
    // Print the error on one line. Skip causes that the line already contains, since many messages include their cause.
    let mut line = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !line.contains(&cause) {
            line = format!("{line}: {cause}");
        }
    }
    telemetry::exit_with(Some(&format!("twind: {line}")));
    ExitCode::FAILURE
}
