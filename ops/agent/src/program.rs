//! The entry points: the program, and the service alone.

use std::process::ExitCode;

use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;
use twin_runner::RunnerCommand;

use crate::cli::{Cli, Command, RunArgs, TokenCommand};
use crate::{api, log_tail, service, trial};

/// Runs the agent with these flags, on the current Tokio runtime, until `stop` resolves or the agent fails.
pub async fn run(
    flags: Vec<String>,
    runner: RunnerCommand,
    stop: impl Future<Output = ()> + Send,
) -> anyhow::Result<()> {
    let cli = Cli::try_parse_from(std::iter::once("twin-agent".to_owned()).chain(flags))?;
    service::run(cli.run, runner, std::pin::pin!(stop)).await
}

/// The program `twin-agent`.
pub fn main() -> ExitCode {
    if std::env::args_os().skip(1).eq([twin_runner::SUBCOMMAND]) {
        return twin_runner::child_main();
    }
    let cli = Cli::parse();
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(|| log_tail::LogWriter).init();
    let result = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(Into::into)
        .and_then(|runtime| {
            runtime.block_on(async {
                match cli.command {
                    None => run_until_signal(cli.run).await.map(|()| true),
                    Some(Command::Try(trial)) => trial::run(trial).await,
                    Some(Command::Status(local)) => api::print_status(&local.socket_to_connect()).await,
                    Some(Command::Token(TokenCommand::Block(args))) => api::block_token(&args, true).await,
                    Some(Command::Token(TokenCommand::Unblock(args))) => api::block_token(&args, false).await,
                }
            })
        });
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            // Some errors of libraries repeat their cause.
            let add =
                |text: String, cause: String| if text.ends_with(&cause) { text } else { format!("{text}: {cause}") };
            eprintln!("{}", error.chain().map(ToString::to_string).fold("twin-agent".to_owned(), add));
            ExitCode::from(2)
        }
    }
}

async fn run_until_signal(args: RunArgs) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    service::run(args, RunnerCommand::this_program(), std::pin::pin!(stop)).await
}
