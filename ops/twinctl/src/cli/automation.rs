//! `twinctl rule`, `filter`, `series`, `sink`, `template`, `alarm` and `reminder`.

use clap::{ArgGroup, Args, Subcommand};

use super::time::seconds;

/// The commands that rules, filters, series, sinks, templates, roles and policies share.
#[derive(Debug, Subcommand)]
pub(crate) enum DefinitionCommand {
    /// List the definitions.
    List,
    /// Show a definition as JSON, which `put` accepts.
    Get {
        /// The definition's name.
        name: String,
    },
    /// Create or replace a definition.
    Put {
        /// The definition's name.
        name: String,
        /// JSON, @FILE, or - for standard input.
        body: String,
    },
    /// Delete a definition.
    Delete {
        /// The definition's name.
        name: String,
    },
}

/// `twinctl rule ...`
#[derive(Debug, Subcommand)]
pub(crate) enum RuleCommand {
    #[command(flatten)]
    Definition(DefinitionCommand),
    /// Preview which twins a rule would trigger on now. Changes nothing.
    Test {
        /// The rule's name.
        name: String,
        /// JSON, @FILE, or - for standard input. Defaults to the stored rule.
        body: Option<String>,
    },
}

/// `twinctl series ...`
#[derive(Debug, Subcommand)]
pub(crate) enum SeriesCommand {
    #[command(flatten)]
    Definition(DefinitionCommand),
    /// Show the data points of a twin's time series.
    #[command(alias = "show")]
    Points(PointsArgs),
}

/// `twinctl series points`
#[derive(Debug, Args)]
pub(crate) struct PointsArgs {
    /// The twin's id.
    pub(crate) twin: String,
    /// Show points from this date or time on, such as 2026-12-24 or 2026-12-24T18:00:00Z. Without a range, the latest
    /// 288 are shown.
    #[arg(long, value_name = "TIME")]
    pub(crate) from: Option<String>,
    /// Show points before this date or time. A date means 00:00 UTC, so that day is not included.
    #[arg(long, value_name = "TIME")]
    pub(crate) to: Option<String>,
    /// Aggregate the points into intervals of this length, such as 1h or 1d.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) step: Option<u64>,
    /// Print CSV with a header row.
    #[arg(long, conflicts_with = "json")]
    pub(crate) csv: bool,
}

/// `twinctl sink ...`
#[derive(Debug, Subcommand)]
pub(crate) enum SinkCommand {
    #[command(flatten)]
    Definition(DefinitionCommand),
    /// Send a test message now. Exits with 1 unless the receiver accepts it.
    Test {
        /// The sink's name.
        name: String,
    },
    /// Resume a sink that was paused by a restore or by an HTTP 410 response, and retry its failed deliveries now.
    Resume {
        /// The sink's name.
        name: String,
    },
}

/// `twinctl alarm ...`
#[derive(Debug, Subcommand)]
pub(crate) enum AlarmCommand {
    /// List the open alarms.
    List {
        /// List the recently cleared alarms instead.
        #[arg(long)]
        cleared: bool,
        /// Show only alarms of this site.
        #[arg(long)]
        site: Option<String>,
        /// Show only alarms of this twin.
        #[arg(long, value_name = "ID")]
        twin: Option<String>,
        /// Show only alarms of at least this severity.
        #[arg(long, value_parser = ["warning", "major", "critical"])]
        severity: Option<String>,
        /// Show only unacknowledged alarms.
        #[arg(long)]
        unacknowledged: bool,
        /// Leave out cells (parts of the cluster) that are unavailable, and name them on standard error.
        #[arg(long)]
        partial: bool,
    },
    /// Show who would be notified now of each of a twin's alarms. Opens no alarm.
    Test {
        /// The twin's id.
        twin: String,
        /// Also send a test message to the recipients of the notification policies' first steps.
        #[arg(long)]
        send: bool,
    },
    /// Acknowledge an alarm, which stays open. If the alarm has already cleared, --note is still added.
    #[command(alias = "ack")]
    Acknowledge(AlarmArgs),
    /// Clear an alarm. If its rule is still active, the alarm reopens.
    Clear(AlarmArgs),
}

/// The arguments that identify an alarm.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("owner").required(true))]
pub(crate) struct AlarmArgs {
    /// The alarm's name.
    pub(crate) name: String,
    /// The twin that has the alarm.
    #[arg(long, value_name = "ID", group = "owner")]
    pub(crate) twin: Option<String>,
    /// The site, for an alarm that belongs to no twin, such as an offline gateway.
    #[arg(long, group = "owner")]
    pub(crate) site: Option<String>,
    /// The alarm's source; required if several sources have an open alarm of this name.
    #[arg(long, value_parser = ["device", "rule", "behaviour", "system"])]
    pub(crate) source: Option<String>,
    /// A note to store with the alarm, such as "stock moved".
    #[arg(long)]
    pub(crate) note: Option<String>,
}

/// `twinctl reminder ...`
#[derive(Debug, Subcommand)]
pub(crate) enum ReminderCommand {
    /// List a twin's reminders.
    List {
        /// The twin's id.
        twin: String,
    },
    /// Show a reminder as JSON.
    Get {
        /// The twin's id.
        twin: String,
        /// The reminder's name.
        name: String,
    },
    /// Create or replace a reminder.
    Put {
        /// The twin's id.
        twin: String,
        /// The reminder's name.
        name: String,
        /// Delay until the reminder first fires, such as 90s, 15m, 6h or 7d.
        #[arg(long = "in", value_name = "TIME", value_parser = seconds, required_unless_present = "every")]
        first: Option<u64>,
        /// Repeat at this interval, at least 10s.
        #[arg(long, value_name = "TIME", value_parser = period)]
        every: Option<u64>,
        /// The reminder's payload: JSON, @FILE, or - for standard input.
        #[arg(long, value_name = "JSON")]
        payload: Option<String>,
    },
    /// Delete a reminder.
    Delete {
        /// The twin's id.
        twin: String,
        /// The reminder's name.
        name: String,
    },
}

/// Parses a reminder's interval into seconds. The minimum is checked here, because the node's error message would state
/// the minimum as an ISO 8601 duration.
fn period(text: &str) -> Result<u64, String> {
    seconds(text)
        .and_then(|seconds| if seconds < 10 { Err("the minimum interval is 10s".to_owned()) } else { Ok(seconds) })
}
