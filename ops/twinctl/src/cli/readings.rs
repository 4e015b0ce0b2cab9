//! The arguments of `messages` and `coverage`.

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum MessagesCommand {
    /// List the latest messages that were posted to a template but not accepted.
    Template {
        /// The template's name.
        name: String,
    },
    /// Show which template maps a twin's messages, and how many messages it could not read.
    Twin {
        /// The twin's id.
        id: String,
    },
}

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct CoverageArgs {
    #[command(subcommand)]
    pub(crate) command: Option<CoverageCommand>,
    /// Show only this site.
    #[arg(long)]
    pub(crate) site: Option<String>,
    /// Also list the twins that are watched.
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CoverageCommand {
    /// Show the state of coverage, which is always on.
    Enable {
        /// Has no effect.
        #[arg(long)]
        dry_run: bool,
    },
}
