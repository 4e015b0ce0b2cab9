//! `twinctl change ...`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use twin_table_file::DecimalSeparator;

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
    /// Have a change go on. Where its rule had stopped it, that no longer counts for the waves so far.
    Resume {
        /// The change.
        id: String,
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
    /// Price list as a spreadsheet saves it (CSV). Its columns name what finds the twins: `id`, or `site` and a tag such as `tags.sku`. The others
    /// are values of `desired`, such as `price`.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["condition", "desired", "tags"])]
    pub(crate) from: Option<PathBuf>,
    /// The mark before the fractions of the list's numbers, where it leaves open whether 1.250 is 1250.
    #[arg(long, value_name = "MARK", requires = "from")]
    pub(crate) decimal: Option<DecimalMark>,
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
    /// Show how many twins it would change in each wave, some old and new values, and what filters would refuse. Changes nothing.
    #[arg(long, conflicts_with = "from")]
    pub(crate) dry_run: bool,
    /// Not before this time, such as 2026-12-24T00:00:00+01:00.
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

impl From<DecimalMark> for DecimalSeparator {
    fn from(mark: DecimalMark) -> Self {
        match mark {
            DecimalMark::Point => Self::Point,
            DecimalMark::Comma => Self::Comma,
        }
    }
}
