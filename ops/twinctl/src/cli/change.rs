//! `twinctl change ...`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::time::seconds;

/// `twinctl change ...`
#[derive(Debug, Subcommand)]
pub(crate) enum ChangeCommand {
    /// Start a bulk change: a rollout to many twins.
    ///
    /// The change runs in the background on the node. Repeating the command with the same id and options starts the
    /// change only once. With --from, the repeated command exits with 1, because its price list may differ.
    /// The command also exits with 1 if the node holds the change, as for prices in cents.
    Start(Box<ChangeStartArgs>),
    /// List changes, newest first.
    List,
    /// Show a change's progress, and the devices that have not applied it yet.
    Get {
        /// The change's id.
        id: String,
        /// Show one row per site.
        #[arg(long)]
        by_site: bool,
    },
    /// Watch a change until it ends. Exits with 1 if it is paused or cancelled.
    Watch {
        /// The change's id.
        id: String,
    },
    /// Pause a change.
    Pause {
        /// The change's id.
        id: String,
    },
    /// Resume a paused change, or start a price list that was held back for invalid lines, skipping those lines.
    ///
    /// After resuming, the --next and --halt thresholds are ignored for the waves that have already started. If
    /// implausible prices paused the change, resuming accepts them.
    Resume {
        /// The change's id.
        id: String,
        /// Ask for confirmation before resuming.
        #[arg(long)]
        confirm: bool,
    },
    /// Approve the next wave of a change that was started with --approve.
    ///
    /// Unlike `resume`, this never overrides --next and --halt: the current wave is checked against both once more.
    Approve {
        /// The change's id.
        id: String,
        /// Ask for confirmation before approving.
        #[arg(long)]
        confirm: bool,
    },
    /// Cancel a change. Twins that were already updated keep their new values.
    Cancel {
        /// The change's id.
        id: String,
    },
    /// Revert a change, except for values that were modified since. Starts a new change named ID-revert.
    Revert {
        /// The change's id.
        id: String,
    },
}

/// `twinctl change start ...`
#[derive(Args, Debug)]
pub(crate) struct ChangeStartArgs {
    /// An id for the change, such as prices-1223.
    pub(crate) id: String,
    /// Condition that selects the twins, such as `tags.sku = '4711'`.
    #[arg(long = "where", value_name = "CONDITION", required_unless_present_any = ["from", "template"])]
    pub(crate) condition: Option<String>,
    /// A price list, as CSV or xlsx. Each row selects its twins by the column `id`, or by `site` and tag columns such
    /// as `tags.sku`. The other columns, such as `price`, are desired properties.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["condition", "desired", "tags"])]
    pub(crate) from: Option<PathBuf>,
    /// Apply this template's current values to its existing twins. Shows the differences first.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["condition", "from", "desired", "tags", "method", "prefetch"])]
    pub(crate) template: Option<String>,
    /// How to read a column of the price list: id, site, ignore, text, number, decimal-point, decimal-comma, boolean,
    /// day-first, month-first, desired.NAME or tags.NAME. Repeatable; '*=ignore' ignores all other value columns.
    #[arg(long = "column", value_name = "HEADER=SETTING", requires = "from", conflicts_with = "condition")]
    pub(crate) columns: Vec<String>,
    /// The sheet to read from an xlsx file.
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "condition")]
    pub(crate) sheet: Option<String>,
    /// The encoding of a CSV file, such as windows-1250.
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "condition")]
    pub(crate) encoding: Option<String>,
    /// The decimal separator of ambiguous columns, in which 1.250 could also mean 1250.
    #[arg(long, value_name = "MARK", requires = "from", conflicts_with = "condition")]
    pub(crate) decimal: Option<DecimalMark>,
    /// A marker text, such as DELETE: a spreadsheet cell with this text removes the property.
    #[arg(long, value_name = "TEXT", requires = "from", conflicts_with = "condition", allow_hyphen_values = true)]
    pub(crate) remove_marker: Option<String>,
    /// Merge patch for `desired`: JSON, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON", required_unless_present_any = ["tags", "from", "method", "template"])]
    pub(crate) desired: Option<String>,
    /// Merge patch for `tags`: JSON, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON")]
    pub(crate) tags: Option<String>,
    /// Call this method on each device, at most once, instead of applying a patch.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["desired", "tags", "from", "settle"])]
    pub(crate) method: Option<String>,
    /// The method's payload: JSON, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON", requires = "method", conflicts_with_all = ["desired", "tags", "from"])]
    pub(crate) payload: Option<String>,
    /// Timeout for each device's response to the call, such as 10s or 5m.
    #[arg(long, value_name = "TIME", value_parser = seconds, requires = "method", conflicts_with_all = ["desired", "tags", "from"])]
    pub(crate) method_timeout: Option<u64>,
    /// Preview the twins of each wave, how a price list is parsed, and the old and new values. Changes nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Show the --dry-run preview and ask for confirmation before starting.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) confirm: bool,
    /// Start no earlier than this time, such as 2026-12-24T00:00:00+01:00. It needs a zone, and must not be over a day
    /// ago.
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<String>,
    /// A rollout wave: comma-separated sites, or a percentage of all twins such as 10%. Repeatable; waves run in the
    /// order given, and the remaining twins form the last wave.
    #[arg(long = "wave", value_name = "WAVE")]
    pub(crate) waves: Vec<String>,
    /// Start the next wave only if at least this percentage of the current wave's devices has applied the change.
    /// Offline devices that have not responded are left out of the total. [default: 90, unless --halt is given or the
    /// change writes only tags]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    pub(crate) next: Option<f64>,
    /// Pause the change if more than this percentage of the responding devices reject it.
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    pub(crate) halt: Option<f64>,
    /// Number of devices in a rollout wave that must respond before --next or --halt is evaluated. In a smaller wave,
    /// all must respond.
    #[arg(long, value_name = "N")]
    pub(crate) at_least: Option<u64>,
    /// How long to wait for a wave's devices to respond, such as 90s, 30m or 12h.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) settle: Option<u64>,
    /// How long to wait after a wave has passed before checking --next and --halt again; 0s for no wait. [default: the
    /// shorter of --settle and 10m if content is rolled out in several waves, otherwise 0s]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) soak: Option<u64>,
    /// Pause before each wave after the first, until `twinctl change approve`.
    #[arg(long, requires = "waves")]
    pub(crate) approve: bool,
    /// Before each wave, let its gateways download the files that --desired references. Wait at most this long, such as
    /// 6h.
    #[arg(long, value_name = "TIME", value_parser = seconds, conflicts_with_all = ["method", "from"])]
    pub(crate) prefetch: Option<u64>,
    /// Count a twin as applied only while it matches this condition, such as `properties.reported.version = '2.1'`.
    #[arg(long, value_name = "CONDITION", conflicts_with = "method")]
    pub(crate) applied_if: Option<String>,
    /// Count a twin as rejected while it matches this condition, such as `properties.reported.selfTest.passed = false`.
    #[arg(long, value_name = "CONDITION", conflicts_with = "method")]
    pub(crate) failed_if: Option<String>,
}

/// The decimal separator.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum DecimalMark {
    /// Decimal point, as in 1,234.5
    Point,
    /// Decimal comma, as in 1.234,5
    Comma,
}

fn percent(text: &str) -> Result<f64, &'static str> {
    text.trim_suffix('%').parse().map_err(|_| "expected a percentage, such as 98 or 2.5%")
}
