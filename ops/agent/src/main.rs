//! `twin-agent`: a ready-made gateway for a store's box, built on the public API of the gateway SDK.
//!
//! - `agent` joins the SDK with the local copies of the served twins (`twins`, stored by `twin_file`, read by `twin_reader`);
//! - `api` serves local programs, and `modbus` and `mqtt` are the drivers. All three learn of desired changes through `subscriptions`;
//! - `availability` declares which devices are offline or have `faults`, and `settled` says which desired values need no write;
//! - `edits` shows edits and runs store rules, and `cell_link` has the cell judge them; `monitored` asks it whose readings matter;
//! - `behaviours` runs the code that `behaviour_code` fetches, in a child process of this program;
//! - `contents` caches the files that twins name, and serves them in the LAN;
//! - `own_twin` runs the drivers by the `maps` in the box's own twin, and reports `health` there;
//! - `enrolment` gets credentials by an invitation, and `remote` lets operators use `log_tail` and `tunnels`;
//! - `service` starts and stops all of it, `watchdog` detects hangs, and `trial` is `twin-agent try`.

mod agent;
mod api;
mod availability;
mod behaviour_code;
mod behaviours;
mod cell_link;
mod cli;
mod contents;
mod deletions;
mod edits;
mod enrolment;
mod faults;
mod health;
mod limits;
mod log_tail;
mod maps;
mod maps_file;
mod modbus;
mod monitored;
mod mqtt;
mod own_twin;
mod pending_edits;
mod remote;
mod service;
mod settled;
mod subscriptions;
mod trial;
mod tunnels;
mod twin_file;
mod twin_reader;
mod twins;
mod unregistered;
mod watchdog;

use std::process::ExitCode;

use clap::Parser as _;
use tracing_subscriber::EnvFilter;

use crate::cli::{Cli, Command, TokenCommand};

fn main() -> ExitCode {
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
                    None => service::run(cli.run).await.map(|()| true),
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
