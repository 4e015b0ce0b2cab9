//! `twinctl site ...`

use clap::{Args, Subcommand, ValueEnum};

/// `twinctl site ...`
#[derive(Debug, Subcommand)]
pub(crate) enum SiteCommand {
    /// List the sites.
    Ls,
    /// Show a site and its gateways.
    Show {
        /// The site.
        id: String,
    },
    /// Create a site, or change it.
    Set {
        /// The site.
        id: String,
        /// Title for people, such as "Kassel Harbour"; "" for none.
        #[arg(long)]
        title: Option<String>,
        /// Who may have a twin in it: as it was unless given, of a new site registered.
        #[arg(long)]
        enrolment: Option<EnrolmentMode>,
        /// What becomes of two gateways with one credential: as it was unless given, of a new site replace.
        #[arg(long)]
        on_conflict: Option<GatewayConflictPolicy>,
        /// How its gateways reach the cluster: as it was unless given, of a new site each.
        #[arg(long)]
        uplink: Option<UplinkMode>,
        /// The gateway that holds the uplink whenever it can.
        #[arg(long, value_name = "GATEWAY")]
        proxy: Option<String>,
        /// Any gateway may hold it.
        #[arg(long, conflicts_with = "proxy")]
        any_proxy: bool,
        /// The cell that the site is to be in: `twinctl cell ls` lists them.
        #[arg(long, value_name = "CELL")]
        cell: Option<String>,
    },
    /// Move a site to another cell, with its twins and gateways.
    Move(SiteMoveArgs),
    /// Say why a site is in its cell: its distance to each cell, and the rule that decides.
    Explain {
        /// The site.
        id: String,
    },
    /// The ids that may be attached where the site's enrolment is list.
    Devices {
        /// The site.
        id: String,
        /// File of ids to add, one a line, or a CSV whose first line names a column id; - for standard input.
        #[arg(long, value_name = "FILE")]
        add: Option<String>,
        /// File of ids to remove, as with --add; - for standard input.
        #[arg(long, value_name = "FILE")]
        remove: Option<String>,
    },
    /// Delete a site.
    Rm {
        /// The site.
        id: String,
        /// Also delete all its twins and gateways. Nothing takes that back.
        #[arg(long)]
        cascade: bool,
    },
}

/// `twinctl site move ...`
#[derive(Debug, Args)]
pub(crate) struct SiteMoveArgs {
    /// The site.
    #[arg(required_unless_present = "all_from")]
    pub(crate) id: Option<String>,
    /// The cell to which it goes, and in which it stays: `twinctl cell ls` lists them.
    #[arg(long, value_name = "CELL")]
    pub(crate) cell: Option<String>,
    /// Leave it to the rule, which moves it to the nearest cell.
    #[arg(long)]
    pub(crate) auto: bool,
    /// Move all sites out of this cell, one after the other: without --cell each to the one with the fewest, and on by the rule.
    #[arg(long, value_name = "CELL", conflicts_with = "id")]
    pub(crate) all_from: Option<String>,
    /// Why, for people.
    #[arg(long)]
    pub(crate) reason: Option<String>,
}

/// Who may have a twin in a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum EnrolmentMode {
    /// Any device: its first attach registers it.
    Open,
    /// Only devices that were registered with `twin put`.
    Registered,
    /// Also devices whose ids are on the site's list: see `site devices`.
    List,
}

/// What becomes of two gateways with one credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum GatewayConflictPolicy {
    /// The newer one is let in, and the older session ends.
    Replace,
    /// The newer one is refused while the older has a session.
    DenyNew,
}

/// How the gateways of a site reach the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum UplinkMode {
    /// Each has its own link.
    Each,
    /// One holds the uplink, and those that take part in the LAN go through it.
    One,
}
