//! `twinctl aws ...`

use std::path::PathBuf;

use clap::Subcommand;

/// `twinctl aws ...`
#[derive(Debug, Subcommand)]
pub(crate) enum AwsCommand {
    /// Register a thing and allow a client certificate to read and update its shadow.
    ///
    /// Prints the certificate's SHA-256, which `twinctl aws revoke` takes. Safe to repeat.
    Thing {
        /// The thing's name.
        id: String,
        /// The client's certificate (PEM or DER). The node stores the SHA-256 of its public key.
        #[arg(long, value_name = "FILE")]
        certificate: PathBuf,
        /// The thing's site. A certificate belongs to one site.
        #[arg(long, default_value = "default")]
        site: String,
        /// Allow the client to access all things of the site, including those created later.
        #[arg(long)]
        all_things: bool,
    },
    /// Revoke a certificate's access to all shadows.
    Revoke {
        /// The SHA-256 printed by `twinctl aws thing`.
        sha256: String,
        /// The site that the certificate belongs to.
        #[arg(long, default_value = "default")]
        site: String,
    },
}
