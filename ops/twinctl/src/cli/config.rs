//! `twinctl config`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use twin_core::loss::LossKind;

/// `twinctl config ...`
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Make the cluster match a folder: definitions in TOML files, and sites and boxes in CSV or xlsx files.
    ///
    /// Validates everything, shows the differences, and asks for confirmation. Safe to repeat; repeating also finishes
    /// an interrupted run.
    Apply(ConfigApplyArgs),
}

/// `twinctl config apply`
#[derive(Args, Debug)]
pub(crate) struct ConfigApplyArgs {
    /// The folder. Its subfolders are not read.
    pub(crate) folder: PathBuf,
    /// Only validate, and show the differences.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Also delete the definitions, boxes and formerly listed devices that are not in the folder. Sites are never
    /// deleted.
    #[arg(long)]
    pub(crate) prune: bool,
    /// A copy of the global `--discard`.
    #[arg(skip)]
    pub(crate) discard: Vec<Discard>,
    /// Overwrite this twin's manually set values with the folder's values. The id may contain one *, which matches any
    /// text. Repeatable.
    #[arg(long, value_name = "TWIN")]
    pub(crate) overwrite: Vec<String>,
}

/// A kind of data that a command may discard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Discard {
    /// The points of a series.
    Readings,
    /// The state that a behaviour has stored in its twins.
    State,
    /// The undelivered items of a sink.
    Queues,
    /// The key of a box; discarding it disconnects the box.
    Keys,
    /// The monitoring of a value, which is lost if, for example, its alarm rule or series is removed.
    Coverage,
    /// The twins whose rows were removed from a table of devices, and the twins and boxes of an archived site.
    Devices,
}

impl Discard {
    /// The kind as the node knows it. Only `config apply` checks the others.
    pub(crate) fn loss(self) -> Option<LossKind> {
        LossKind::ALL.into_iter().find(|kind| kind.name() == self.word())
    }

    /// The variant's name as a value of `--discard`.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Readings => "readings",
            Self::State => "state",
            Self::Queues => "queues",
            Self::Keys => "keys",
            Self::Coverage => "coverage",
            Self::Devices => "devices",
        }
    }
}
