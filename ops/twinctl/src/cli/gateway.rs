//! `twinctl gateway ...`

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::time::seconds;

/// A gateway's own certificate in place of a secret.
#[derive(Args, Debug)]
pub(crate) struct GatewayCertificate {
    /// Register this certificate (PEM) instead of generating a secret. The node stores the SHA-256 of its public key.
    #[arg(long, value_name = "FILE")]
    pub(crate) certificate: Option<PathBuf>,
    /// Path of the certificate on the gateway, relative to the credentials file. Defaults to the file name of --certificate.
    #[arg(long, value_name = "PATH", requires = "certificate")]
    pub(crate) certificate_at: Option<PathBuf>,
    /// Path of the private key on the gateway, relative to the credentials file. Defaults to the certificate's path with the extension
    /// `.key`. This command does not read the key.
    #[arg(long, value_name = "PATH", requires = "certificate")]
    pub(crate) key_at: Option<PathBuf>,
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
    /// Set a gateway's display name.
    Set {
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
    /// Remove a gateway: revoke its credentials and close its session immediately.
    Rm {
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
    /// List a site's gateways with their connection, backlog and last-seen time.
    Ls {
        /// The site's id.
        #[arg(long)]
        site: String,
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
