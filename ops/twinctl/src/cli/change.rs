//! `twinctl change ...`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::time::seconds;

/// `twinctl change ...`
#[derive(Debug, Subcommand)]
pub(crate) enum ChangeCommand {
    /// Change many twins. The node goes on by itself; sent again with the same id and the same change, it is begun once.
    Start(Box<ChangeStartArgs>),
    /// List changes, the newest first.
    Ls,
    /// Say how far a change is, and whose devices are late.
    Show {
        /// The change.
        id: String,
        /// A line for each site.
        #[arg(long)]
        by_site: bool,
    },
    /// Follow a change until it has ended. Exits with 1 if it was paused or cancelled.
    Watch {
        /// The change.
        id: String,
    },
    /// Have a change wait.
    Pause {
        /// The change.
        id: String,
    },
    /// Resume a paused change, overriding its rule for the waves so far, or start a held list without its faulty lines.
    Resume {
        /// The change.
        id: String,
        /// Ask before resuming.
        #[arg(long)]
        confirm: bool,
    },
    /// End a change where it is. What it has changed stays so.
    Cancel {
        /// The change.
        id: String,
    },
    /// Set back what a change has set, where nobody else has changed it since. This is a change itself, called ID-revert.
    Revert {
        /// The change.
        id: String,
    },
}

/// `twinctl change start ...`
#[derive(Args, Debug)]
pub(crate) struct ChangeStartArgs {
    /// A name for it, such as prices-1223.
    pub(crate) id: String,
    /// Condition for the twins, such as `tags.sku = '4711'`.
    #[arg(long = "where", value_name = "CONDITION", required_unless_present = "from")]
    pub(crate) condition: Option<String>,
    /// Price list, as CSV or xlsx. The column `id`, or `site` and tags such as `tags.sku`, select the twins. The others, such as `price`, are
    /// desired properties.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["condition", "desired", "tags"])]
    pub(crate) from: Option<PathBuf>,
    /// How to read a column of the list: id, site, ignore, text, number, decimal-point, decimal-comma, boolean, desired.NAME or tags.NAME.
    /// Repeatable; '*=ignore' ignores all other value columns.
    #[arg(long = "column", value_name = "HEADER=SETTING", requires = "from", conflicts_with = "condition")]
    pub(crate) columns: Vec<String>,
    /// The sheet of an xlsx file.
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "condition")]
    pub(crate) sheet: Option<String>,
    /// The encoding of a CSV file, such as windows-1250.
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "condition")]
    pub(crate) encoding: Option<String>,
    /// The decimal mark of columns in which 1.250 could also mean 1250.
    #[arg(long, value_name = "MARK", requires = "from", conflicts_with = "condition")]
    pub(crate) decimal: Option<DecimalMark>,
    /// The cell text that removes a property, such as DELETE.
    #[arg(long, value_name = "TEXT", requires = "from", conflicts_with = "condition", allow_hyphen_values = true)]
    pub(crate) remove_marker: Option<String>,
    /// Merge patch of `desired`: JSON, or - for standard input, or @FILE.
    #[arg(long, value_name = "JSON", required_unless_present_any = ["tags", "from", "method"])]
    pub(crate) desired: Option<String>,
    /// Merge patch of `tags`, likewise.
    #[arg(long, value_name = "JSON")]
    pub(crate) tags: Option<String>,
    /// Call this method of each device, at most once, in place of a patch.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["desired", "tags", "from", "settle"])]
    pub(crate) method: Option<String>,
    /// Payload of the method: JSON, or - for standard input, or @FILE.
    #[arg(long, value_name = "JSON", requires = "method", conflicts_with_all = ["desired", "tags", "from"])]
    pub(crate) payload: Option<String>,
    /// How long each device may take to answer the call, such as 10s or 5m.
    #[arg(long, value_name = "TIME", value_parser = seconds, requires = "method", conflicts_with_all = ["desired", "tags", "from"])]
    pub(crate) method_timeout: Option<u64>,
    /// Show the twins of each wave, how a list is read, and old and new values. Changes nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Show the same as --dry-run, and ask before starting.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) confirm: bool,
    /// Not before this time, such as 2026-12-24T00:00:00+01:00. A time without a zone is UTC.
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<String>,
    /// Sites with commas between them, or a part of all twins such as 10%: changed together, in the order given. What is left comes last.
    #[arg(long = "wave", value_name = "WAVE")]
    pub(crate) waves: Vec<String>,
    /// Begin the next wave only if so many percent of the devices have applied it. Offline devices that have not answered do not count.
    #[arg(long, value_name = "PERCENT")]
    pub(crate) next: Option<f64>,
    /// Stop if more than so many percent of the devices that answered refuse it.
    #[arg(long, value_name = "PERCENT")]
    pub(crate) halt: Option<f64>,
    /// Devices of a wave that must have answered before either is decided, or all of a smaller wave.
    #[arg(long, value_name = "N")]
    pub(crate) at_least: Option<u64>,
    /// How long the devices of a wave may take to answer, such as 90s, 30m or 12h.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) settle: Option<u64>,
}

/// The mark before the fraction of a number.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum DecimalMark {
    /// As in 1,234.5
    Point,
    /// As in 1.234,5
    Comma,
}
