//! Command-line client for the Twinmesh admin REST API.
//!
//! Exit codes: 0 success, 1 refused by the server or failed otherwise, 2 usage or output error, 3 node unreachable.

// Declared first, so that its macros apply to all other modules.
#[macro_use]
mod output;

mod cli;
mod client;
mod commands;
mod failure;
mod input;
mod limits;
mod pretty;
mod probes;
mod prompt;
mod signals;
mod store;
mod table;

use std::ffi::OsString;
use std::process::ExitCode;

/// Runs a command line, whose first word is the program's name. Exits the process on a usage error.
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    match commands::run(cli::parse(arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader closed the pipe, as in `twinctl twin list | head`.
        Err(failure) if failure.is_broken_pipe() => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("twinctl: {failure}");
            if let Some(hint) = failure.hint() {
                eprintln!("twinctl: {hint}");
            }
            ExitCode::from(failure.exit_code())
        }
    }
}
