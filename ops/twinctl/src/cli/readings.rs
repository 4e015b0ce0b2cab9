//! The arguments of `messages` and `coverage`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum MessagesCommand {
    /// List the latest messages that were posted to a template and not taken.
    Template {
        /// The template's name.
        name: String,
    },
    /// Show which template reads a twin's messages, and how many it could not read.
    Twin {
        /// The twin's id.
        id: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum CoverageCommand {
    /// Turn coverage on. It stays on, and nodes of earlier releases cannot join afterwards.
    Enable,
}
