//! `twinctl gateway ...`

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::time::seconds;

/// Options for authenticating a gateway with its own certificate instead of a secret.
#[derive(Args, Debug)]
pub(crate) struct GatewayCertificate {
    /// Register this certificate (PEM) instead of generating a secret. The node stores the SHA-256 of its public key.
    #[arg(long, value_name = "FILE")]
    pub(crate) certificate: Option<PathBuf>,
    /// Path of the certificate on the gateway, relative to the credentials file. Defaults to the file name of
    /// --certificate.
    #[arg(long, value_name = "PATH", requires = "certificate")]
    pub(crate) certificate_at: Option<PathBuf>,
    /// Path of the private key on the gateway, relative to the credentials file. Defaults to the certificate's path
    /// with the extension `.key`. This command does not read the key.
    #[arg(long, value_name = "PATH", requires = "certificate")]
    pub(crate) key_at: Option<PathBuf>,
}

/// `twinctl gateway accept`
#[derive(Args, Debug)]
pub(crate) struct AcceptArgs {
    /// The box's serial number.
    #[arg(required_unless_present = "file", requires_all = ["site", "name"])]
    pub(crate) serial: Option<String>,
    /// The gateway's site, which must exist.
    #[arg(long)]
    pub(crate) site: Option<String>,
    /// The gateway's name within the site.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Accept only the box with this public key, as `gateway waiting` shows it.
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Accept all boxes of a CSV file with the columns serial, site, name and optionally key; - reads standard input.
    #[arg(long, conflicts_with_all = ["serial", "site", "name", "key"])]
    pub(crate) file: Option<String>,
    /// Let a replacement box (store computer) take over an existing gateway with its configuration and devices. The old
    /// box's key is revoked immediately.
    #[arg(long)]
    pub(crate) replace: bool,
}

/// `twinctl gateway ...`
#[derive(Debug, Subcommand)]
pub(crate) enum GatewayCommand {
    /// Add a gateway and write its credentials to a file. They cannot be retrieved later.
    Add {
        /// The gateway's site, which must exist.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
        /// Display name, such as "above aisle 6".
        #[arg(long)]
        title: Option<String>,
        /// Write the credentials to this new file (mode 0600); an existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        #[command(flatten)]
        certificate: GatewayCertificate,
    },
    /// Create an enrolment invitation, a file to put in the disk image of boxes (store computers). It cannot be
    /// retrieved later.
    Invite {
        /// How many boxes (store computers) may enrol with the invitation.
        #[arg(long, value_name = "N", default_value_t = 1)]
        count: u32,
        /// How long the invitation is valid, such as 12h or 90d.
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = seconds)]
        expires_in: u64,
        /// Revoke all earlier invitations. Boxes that have enrolled are unaffected.
        #[arg(long)]
        revoke_others: bool,
        /// Write the invitation to this new file (mode 0600); an existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// List the boxes (store computers) that are waiting to be accepted as gateways, with their keys and self-test
    /// results.
    Waiting {
        /// Print a CSV file for `gateway accept --file`.
        #[arg(long)]
        csv: bool,
    },
    /// Accept boxes (store computers) as gateways by serial number, before or after they boot.
    Accept(AcceptArgs),
    /// Print the latest log lines of twin-agent on a gateway.
    Logs {
        /// The gateway's site.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
        /// Number of log lines to print; the agent keeps the last 1000.
        #[arg(long, value_name = "N", default_value_t = 100)]
        lines: u16,
    },
    /// Forward local TCP connections through a gateway to a target in its --tunnels setting, until interrupted.
    Forward {
        /// The target's name in the agent's --tunnels, such as ssh.
        target: String,
        /// The gateway's site.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
        /// The loopback address to listen on; port 0 picks a free port.
        #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0")]
        listen: SocketAddr,
    },
    /// Set the display name of an existing gateway. To create a gateway, use `add`.
    Put {
        /// The gateway's site.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
        /// Display name, such as "above aisle 6"; "" removes it.
        #[arg(long)]
        title: String,
    },
    /// Delete a gateway: revoke its credentials and close its session immediately.
    Delete {
        /// The gateway's site.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
        /// Also delete the twins that were last served by this gateway. This cannot be undone.
        #[arg(long)]
        cascade: bool,
    },
    /// List gateways with their connection, backlog and last-seen time.
    List {
        /// List only the gateways of this site.
        #[arg(long)]
        site: Option<String>,
    },
    /// Show a gateway as JSON, without its credentials.
    Get {
        /// The gateway's site.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
    },
    /// Rotate a gateway's credentials and write the new ones to a file.
    ///
    /// The new credentials cannot be retrieved later. The old ones remain valid for the --overlap period.
    Rotate {
        /// The gateway's site.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
        /// Write the credentials to this new file (mode 0600); an existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// How long the old credentials remain valid, such as 90s, 30m, 12h or 7d; 0s revokes them immediately.
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = seconds)]
        overlap: u64,
        #[command(flatten)]
        certificate: GatewayCertificate,
    },
    /// Revoke a gateway's old credentials before the overlap ends, and close any session that uses them.
    EndOldKey {
        /// The gateway's site.
        #[arg(long)]
        site: String,
        /// The gateway's name within the site.
        #[arg(long)]
        name: String,
    },
}
