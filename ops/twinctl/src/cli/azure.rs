//! `twinctl azure ...`

use std::path::PathBuf;

use clap::Subcommand;

use super::time::seconds;
use super::token::{TokenScope, life};

/// `twinctl azure ...`
#[derive(Debug, Subcommand)]
pub(crate) enum AzureCommand {
    /// Register a device and print the connection string that Azure's SDKs take. Done again it prints that of the device as it is.
    Device {
        /// The device.
        id: String,
        /// Its site.
        #[arg(long, default_value = "default")]
        site: String,
        /// The device signs in with this certificate (PEM or DER) in place of all keys that it had, and no longer with an older one; the node
        /// keeps the SHA-256 of its public key.
        #[arg(long, value_name = "FILE")]
        x509: Option<PathBuf>,
        /// The device signs in with the key that the cluster derives for it, in place of the certificate or the keys that it had
        #[arg(long, conflicts_with = "x509")]
        derived_key: bool,
        /// Lock the device out (`disabled`), which also ends its connection, or let it in again [default: as it is]
        #[arg(long, value_name = "STATUS", value_parser = ["enabled", "disabled"])]
        status: Option<String>,
        /// The name or address at which devices reach the node [default: that of --url]
        #[arg(long, value_name = "HOST")]
        host: Option<String>,
        /// File to create for the connection string (mode 0600); an existing file is never overwritten [default: standard output]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Make a policy for a back office, and print the connection string that Azure's service SDKs take. It is shown once. `twinctl token`
    /// lists and revokes it.
    Policy {
        /// Its name, for people and the audit log.
        name: String,
        /// What it may do with devices: `read` them, `steer` them, or also register and delete them (`operate`).
        #[arg(long)]
        scope: TokenScope,
        /// When it ends: 30m, 12h, 90d; never unless given.
        #[arg(long, value_name = "TIME", value_parser = life, allow_hyphen_values = true)]
        expires_in: Option<u64>,
        /// The site of the devices that it registers.
        #[arg(long, default_value = "default")]
        site: String,
        /// The name or address at which back offices reach the node [default: that of --url]
        #[arg(long, value_name = "HOST")]
        host: Option<String>,
        /// File to create for the connection string (mode 0600); an existing file is never overwritten [default: standard output]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Give all devices new keys, as after a theft: those that have neither keys of their own nor a certificate. `twinctl azure device` prints
    /// each device's new connection string.
    RotateKeys {
        /// How long the old keys still work: 90s, 30m, 12h, 7d; 0s ends them now.
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = seconds)]
        overlap: u64,
    },
}
