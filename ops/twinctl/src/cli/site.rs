//! `twinctl site ...`

use clap::{Args, Subcommand, ValueEnum};

use super::time::seconds;

/// `twinctl site ...`
#[derive(Debug, Subcommand)]
pub(crate) enum SiteCommand {
    /// List the sites.
    List {
        /// Leave out cells (parts of the cluster) that are unavailable, and name them on standard error.
        #[arg(long)]
        partial: bool,
    },
    /// Show a site and its gateways.
    Get {
        /// The site's id.
        id: String,
    },
    /// Create a site or update its settings.
    Put {
        /// The site's id.
        id: String,
        /// Display name, such as "Kassel Harbour"; "" removes it.
        #[arg(long)]
        title: Option<String>,
        /// A site tag with a string value, such as region=north, which conditions read as site.tags.region. Repeat the
        /// option for each tag. The given tags replace all existing tags; "" removes all tags.
        #[arg(long = "tag", value_name = "NAME=VALUE")]
        tags: Vec<String>,
        /// The IANA time zone, such as Europe/Berlin, for schedules, e-mails and reports; "" removes it.
        #[arg(long, value_name = "ZONE")]
        time_zone: Option<String>,
        /// The enrolment policy: which devices may join the site. Unchanged if omitted; `registered` for a new site.
        #[arg(long)]
        enrolment: Option<EnrolmentMode>,
        /// The policy for two gateways that use the same credentials. Unchanged if omitted; `replace` for a new site.
        #[arg(long)]
        on_conflict: Option<GatewayConflictPolicy>,
        /// Whether to open alarms automatically, without a rule, for offline gateways, offline devices and box faults.
        /// Unchanged if omitted; `on` for a new site.
        #[arg(long, value_name = "SETTING", value_parser = ["on", "off"])]
        system_alarms: Option<String>,
        /// How the site's gateways connect to the cluster. Unchanged if omitted; `each` for a new site.
        #[arg(long)]
        uplink: Option<UplinkMode>,
        /// Prefer this gateway as the proxy that connects the site's other gateways to the cluster.
        #[arg(long, value_name = "GATEWAY")]
        proxy: Option<String>,
        /// Remove the preferred proxy, so that any gateway may become the proxy.
        #[arg(long, conflicts_with = "proxy")]
        any_proxy: bool,
        /// The cell (Raft group) that stores the site. List cells with `twinctl cell list`.
        #[arg(long, value_name = "CELL")]
        cell: Option<String>,
        /// Bandwidth limit for the site's file downloads, such as 2Mbit/s; 0 pauses them. `auto`, the initial setting,
        /// uses spare bandwidth.
        #[arg(long, value_name = "RATE", value_parser = content_rate)]
        content_rate: Option<ContentRate>,
        #[command(flatten)]
        edits: EditPolicyArgs,
        #[command(flatten)]
        calendar: Box<CalendarArgs>,
    },
    /// Print a site's report for one time series as CSV: daily minimum and maximum, gaps, alarms, notes and mutes.
    Report(ReportArgs),
    /// Show the downloads of content files by a site's gateways.
    Content {
        /// The site's id.
        id: String,
    },
    /// List the latest changes of desired properties that were made locally in a store, newest first.
    Edits {
        /// The site's id.
        id: String,
        /// List only the local edits that the cluster refused and undid.
        #[arg(long)]
        overruled: bool,
    },
    /// Move a site to another cell (Raft group), with its twins and gateways.
    Move(SiteMoveArgs),
    /// Explain which cell stores a site and why, with the round-trip time to each cell.
    Explain {
        /// The site's id.
        id: String,
    },
    /// Show or edit the device ids that a site admits when its enrolment is `list`.
    Devices {
        /// The site's id.
        id: String,
        /// File of ids to add: one per line, or a CSV with an `id` column; - for standard input.
        #[arg(long, value_name = "FILE")]
        add: Option<String>,
        /// File of ids to remove, in the same format as --add; - for standard input.
        #[arg(long, value_name = "FILE")]
        remove: Option<String>,
    },
    /// Delete a site with its record of readings and alarms. Save the record first with `site report`.
    Delete {
        /// The site's id.
        id: String,
        /// Also delete all of the site's twins and gateways. This cannot be undone.
        #[arg(long)]
        cascade: bool,
    },
}

/// A site's download rate limit in bytes per second; `None` means `auto`, with no fixed limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ContentRate(pub(crate) Option<u64>);

fn content_rate(text: &str) -> Result<ContentRate, String> {
    Ok(ContentRate(if text == "auto" { None } else { Some(twin_core::rate_text::parse(text)?) }))
}

// The edit policy options of `twinctl site put`. Not a doc comment, because clap would use it as that command's
// description.
#[derive(Debug, Args)]
pub(crate) struct EditPolicyArgs {
    /// The desired properties that may be edited locally on the store's gateways, such as /price,/fan; "" for none, the
    /// initial setting.
    #[arg(long, value_name = "POINTERS")]
    pub(crate) editable: Option<String>,
    /// Discard a person's local edit if one of these desired properties changed before the edit reached the cluster.
    /// Initially /sku, which stands for all properties that are not editable.
    #[arg(long, value_name = "POINTERS")]
    pub(crate) edit_guards: Option<String>,
    /// How long an offline gateway keeps accepting the tokens of handheld terminals, from 1h to 7d. Initially 7d.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) offline_for: Option<u64>,
}

/// `twinctl site move ...`
#[derive(Debug, Args)]
pub(crate) struct SiteMoveArgs {
    /// The site's id.
    #[arg(required_unless_present = "all_from")]
    pub(crate) id: Option<String>,
    /// Move the site to this cell and pin it there. List cells with `twinctl cell list`.
    #[arg(long, value_name = "CELL")]
    pub(crate) cell: Option<String>,
    /// Unpin the site, so that automatic placement moves it to the nearest cell.
    #[arg(long)]
    pub(crate) auto: bool,
    /// Move all sites out of this cell, one at a time. Without --cell, each goes to the cell with the fewest sites and
    /// is then placed automatically.
    #[arg(long, value_name = "CELL", conflicts_with = "id")]
    pub(crate) all_from: Option<String>,
    /// Reason for the move, shown to operators.
    #[arg(long)]
    pub(crate) reason: Option<String>,
}

/// The enrolment policy of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum EnrolmentMode {
    /// Any device; it is registered when it first connects through a gateway.
    Open,
    /// Only devices that were registered, for example with `twin put`, or that a template admits.
    Registered,
    /// Registered devices, and those on the site's list (see `site devices`).
    List,
}

/// The policy for two gateways that use the same credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum GatewayConflictPolicy {
    /// Accept the new connection and close the old session.
    Replace,
    /// Refuse the new connection while the old session is open.
    DenyNew,
}

/// How the gateways of a site reach the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum UplinkMode {
    /// Each gateway has its own connection.
    Each,
    /// A single gateway connects to the cluster, and the other gateways on the LAN connect through it.
    One,
}

/// `twinctl site report`
#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// The site's id.
    pub(crate) id: String,
    /// The name of the series. Its definition must set `keep` or `decimals`.
    pub(crate) series: String,
    /// The first day of the report in the site's local time, such as 2026-10-01. By default the report covers 90 days.
    #[arg(long, value_name = "DATE")]
    pub(crate) from: Option<String>,
    /// The last day of the report in the site's local time, by default today. That day is included.
    #[arg(long, value_name = "DATE")]
    pub(crate) to: Option<String>,
    /// Show a time without readings as a gap only if it is longer than this; by default 30m.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) gap: Option<u64>,
}

/// A site's opening date and temporary closure.
#[derive(Args, Debug)]
pub(crate) struct CalendarArgs {
    /// The local day on which the site opens, such as 2027-03-01; "" removes the date. Until that day, the site's
    /// alarms notify nobody.
    #[arg(long, value_name = "DAY")]
    pub(crate) opens: Option<String>,
    /// The local days of a closure, such as 2027-08-02..2027-08-15; "" ends it. Without --off, all devices are still
    /// watched.
    #[arg(long, value_name = "FIRST..LAST")]
    pub(crate) closed: Option<String>,
    /// The devices whose alarms notify nobody during the closure: a condition such as "tags.kind = 'oven'", or `all`.
    #[arg(long, value_name = "CONDITION", requires = "closed")]
    pub(crate) off: Option<String>,
}
