//! `twinctl aws ...`

use std::path::PathBuf;

use clap::Subcommand;

/// `twinctl aws ...`
#[derive(Debug, Subcommand)]
pub(crate) enum AwsCommand {
    /// Register a thing, and let the holder of a certificate read and change its shadow. Prints the SHA-256 by which the certificate can be
    /// revoked. Done again it changes nothing.
    Thing {
        /// The thing's name.
        id: String,
        /// The certificate with which the client signs in (PEM or DER); the node keeps the SHA-256 of its public key.
        #[arg(long, value_name = "FILE")]
        certificate: PathBuf,
        /// The thing's site. A certificate has one.
        #[arg(long, default_value = "default")]
        site: String,
        /// The client may touch all things of the site, also those that are made later.
        #[arg(long)]
        all_things: bool,
    },
    /// Let the holder of a certificate touch no shadow any more.
    Revoke {
        /// The SHA-256 that `aws thing` printed.
        sha256: String,
        /// The site of its things.
        #[arg(long, default_value = "default")]
        site: String,
    },
}
