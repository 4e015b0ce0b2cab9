//! `twinctl sign-in`, `person` and `mute`.

use clap::{ArgGroup, Args, Subcommand};

use super::time::seconds;

/// `twinctl sign-in ...`
#[derive(Debug, Subcommand)]
pub(crate) enum SignInCommand {
    /// Show the settings as JSON, which `put` accepts, and check the identity provider.
    Get,
    /// Set how people sign in.
    Put {
        /// JSON, @FILE, or - for standard input.
        body: String,
    },
    /// Turn sign-in off. People's sessions stop working; admin tokens are not affected.
    Delete,
}

/// `twinctl person ...`
#[derive(Debug, Subcommand)]
pub(crate) enum PersonCommand {
    /// List the people who have signed in within 90 days.
    List,
    /// End a person's sessions, and delete their stored group memberships. They can sign in again if they still have a
    /// role.
    Delete {
        /// The person's e-mail address, or the id that `list` shows.
        person: String,
    },
}

/// `twinctl mute ...`
#[derive(Debug, Subcommand)]
pub(crate) enum MuteCommand {
    /// List the mutes that are in force.
    List {
        /// List only the mutes of this site and its twins.
        #[arg(long)]
        site: Option<String>,
    },
    /// Suppress the alarm notifications of a twin or a whole site for a time. Alarms are still recorded.
    Put {
        #[command(flatten)]
        owner: MuteOwner,
        /// How long the mute lasts, such as 30m, 2h or 7d.
        #[arg(long = "for", value_name = "TIME", value_parser = seconds)]
        seconds: u64,
        /// The reason for the mute, shown in the site's report.
        #[arg(long)]
        reason: String,
    },
    /// End a mute. Notifications are then sent for alarms that are still open.
    Delete(MuteOwner),
}

/// The twin or site that a mute applies to.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("owner").required(true))]
pub(crate) struct MuteOwner {
    /// The twin.
    #[arg(long, value_name = "ID", group = "owner")]
    pub(crate) twin: Option<String>,
    /// The site, with all its twins.
    #[arg(long, group = "owner")]
    pub(crate) site: Option<String>,
}
