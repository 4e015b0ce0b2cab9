//! `twinctl twin ...`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::bulk::BulkCommand;
use crate::commands::ApplyRunId;

/// `twinctl twin ...`
#[derive(Debug, Subcommand)]
pub(crate) enum TwinCommand {
    /// Show a twin, or the value at a path in it.
    Get {
        #[command(flatten)]
        target: TwinPathArgs,
    },
    /// Create a twin, or replace the sections given: tags, desired or both; with --at, replace the value at one path.
    Put {
        #[command(flatten)]
        target: TwinPathArgs,
        /// JSON, @FILE, or - for standard input.
        #[arg(default_value = "{}", allow_negative_numbers = true)]
        body: String,
        /// The site of a new twin (shorthand for "site" in the body).
        #[arg(long, conflicts_with = "at")]
        site: Option<String>,
        #[command(flatten)]
        conditions: PreconditionArgs,
        #[command(flatten)]
        how: TwinWriteArgs,
    },
    /// Apply a merge patch (RFC 7396: null removes a property) to tags and desired properties, or at one path.
    Patch {
        #[command(flatten)]
        target: TwinPathArgs,
        /// JSON, @FILE, or - for standard input.
        #[arg(allow_negative_numbers = true)]
        body: String,
        #[command(flatten)]
        conditions: PreconditionArgs,
        #[command(flatten)]
        how: TwinWriteArgs,
    },
    /// Patch up to 32 twins of one site atomically: all of them change, or none.
    Transact {
        /// The patches by twin id, each with `desired`, `tags` and `ifMatch` as needed: JSON, @FILE, or - for standard
        /// input.
        twins: String,
        /// A unique key for this transaction, such as a UUID. Repeating the command with the same key applies the
        /// patches only once.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    /// Delete a twin; with --at, delete the value at one path.
    Delete {
        #[command(flatten)]
        target: TwinPathArgs,
        #[command(flatten)]
        conditions: PreconditionArgs,
    },
    /// Stream the events of a twin, a site or the whole fleet, one per line, until interrupted.
    Watch {
        /// The twin's id.
        #[arg(conflicts_with_all = ["site", "prefix", "cell"])]
        id: Option<String>,
        /// Watch all twins of this site.
        #[arg(long)]
        site: Option<String>,
        /// Watch all twins whose id starts with this prefix.
        #[arg(long)]
        prefix: Option<String>,
        /// Show only events from this cell (Raft group), instead of all cells.
        #[arg(long, value_name = "CELL")]
        cell: Option<String>,
        /// Show only events that affect this path, such as `desired/price` or `reported`.
        #[arg(long, value_name = "PATH")]
        at: Option<String>,
        /// Exit after this many events.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
    },
    /// Show the last 32 changes to tags and desired properties, oldest first, with author and old and new values.
    History {
        /// The twin's id.
        id: String,
    },
    /// List twins.
    List {
        /// List only twins of this site.
        #[arg(long)]
        site: Option<String>,
        /// Maximum number of twins to list.
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
        /// Leave out cells (parts of the cluster) that are unavailable, and name them on standard error.
        #[arg(long)]
        partial: bool,
    },
    /// Call a method on a device. The call is delivered at most once.
    Call {
        /// The twin's id.
        id: String,
        /// The method's name.
        method: String,
        /// The method's payload: JSON, @FILE, or - for standard input.
        #[arg(default_value = "null", allow_negative_numbers = true)]
        payload: String,
        /// How long to wait for the device, in seconds.
        #[arg(long, value_name = "SECONDS", default_value_t = 30)]
        timeout: u64,
        /// A unique key for this call, such as a UUID. Repeating the command with the same key returns the first call's
        /// response without calling again.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    #[command(flatten)]
    Bulk(BulkCommand),
    /// Apply merge patches from a file to many twins.
    ///
    /// Each item is `{"id", "desired", "tags", "ifMatch"}`, one per line or in a JSON array. Resumes automatically
    /// after a lost connection, and retries items whose results were lost. Items with `ifMatch` carry an
    /// `idempotencyKey` (their own, or one generated for this run), so that a retry does not fail its own precondition.
    /// Exits with 1 if any item is refused.
    Apply {
        /// The input file, or - for standard input.
        file: PathBuf,
        /// Resume an interrupted run, using the --run value that it printed. The input must be the rest of the original
        /// file, starting at POSITION: a line number, or a byte position if the file does not have one item per line.
        #[arg(long, value_name = "NAME:POSITION")]
        run: Option<ApplyRunId>,
        /// Send all items to this cell (Raft group). By default each item goes to the cell that stores its twin.
        #[arg(long, value_name = "CELL")]
        cell: Option<String>,
    },
}

/// A twin, or a path in it.
#[derive(Args, Debug)]
pub(crate) struct TwinPathArgs {
    /// The twin's id.
    pub(crate) id: String,
    /// A path in the twin: `desired`, `tags` or `reported`, optionally followed by a JSON pointer, such as
    /// `desired/price`.
    #[arg(long, value_name = "PATH")]
    pub(crate) at: Option<String>,
}

/// The preconditions of a write.
#[derive(Args, Debug)]
pub(crate) struct PreconditionArgs {
    /// Write only if the twin's etag still matches; * matches any existing twin.
    #[arg(long, value_name = "ETAG")]
    pub(crate) if_match: Option<String>,
    /// With *, write only if the twin does not exist yet.
    #[arg(long, value_name = "ETAG", conflicts_with = "if_match")]
    pub(crate) if_none_match: Option<String>,
}

/// The options of a write.
#[derive(Args, Debug)]
pub(crate) struct TwinWriteArgs {
    /// A unique key for this write to this twin, such as a UUID. Repeating the command with the same key applies the
    /// write only once.
    #[arg(long, value_name = "KEY")]
    pub(crate) idempotency_key: Option<String>,
    /// Wait until the change is delivered to the gateway, or until the device applies or rejects it.
    #[arg(long, value_name = "GOAL")]
    pub(crate) wait: Option<WaitCondition>,
    /// How long to wait for the device, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, requires = "wait", value_parser = clap::value_parser!(u64).range(1..=120))]
    pub(crate) timeout: u64,
}

/// The convergence state to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum WaitCondition {
    /// The device's gateway has received the change.
    Delivered,
    /// The device has applied or rejected the change.
    Applied,
}
