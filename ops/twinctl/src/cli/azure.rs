//! `twinctl azure ...`

use std::path::PathBuf;

use clap::Subcommand;

use super::device::DeviceArgs;
use super::time::seconds;
use super::token::{TokenScope, life};

/// `twinctl azure ...`
#[derive(Debug, Subcommand)]
pub(crate) enum AzureCommand {
    /// Register a device and print its connection string for Azure's SDKs. Same as `twinctl device put`.
    #[command(hide = true)]
    Device(DeviceArgs),
    /// Create an access policy and print its connection string for Azure's service SDKs.
    ///
    /// The connection string is shown only once. List and delete policies with `twinctl token`.
    Policy {
        /// The policy's name, shown in listings and the audit log.
        name: String,
        /// The policy's permissions: `read` devices, also update them (`steer`), or also register and delete them
        /// (`operate`).
        #[arg(long)]
        scope: TokenScope,
        /// The policy's lifetime, such as 30m, 12h or 90d. By default it never expires.
        #[arg(long, value_name = "TIME", value_parser = life, allow_hyphen_values = true)]
        expires_in: Option<u64>,
        /// The site of the devices that are registered with this policy.
        #[arg(long, default_value = "default")]
        site: String,
        /// Host name or address at which back-office applications reach the node [default: the host of --url]
        #[arg(long, value_name = "HOST")]
        host: Option<String>,
        /// Write the connection string to this new file (mode 0600); an existing file is never overwritten [default:
        /// standard output]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Manage group keys and CAs, which admit many devices, like the enrolment groups of Azure's provisioning service.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Rotate all device keys that are derived from the cluster's master key, for example after a leak.
    ///
    /// Devices with their own keys or a certificate are not affected. `twinctl device put ID` prints a device's new
    /// connection string.
    RotateKeys {
        /// How long the old keys remain valid, such as 90s, 30m, 12h or 7d; 0s revokes them immediately.
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = seconds)]
        overlap: u64,
    },
}

/// `twinctl azure group ...`
#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Create or replace a group credential.
    ///
    /// The credential admits registered devices that no gateway serves, provided that they have no credentials of their
    /// own, or imported credentials that follow a group.
    Put {
        /// The credential's name.
        name: String,
        /// A pattern for the device ids to admit, such as 'fridge-{site}-*'. It may contain one `*`, which matches any
        /// text, and one `{site}`, which stands for the device's site.
        #[arg(long, value_name = "PATTERN")]
        ids: String,
        /// Admit only the devices of this site; can be repeated [default: all sites]
        #[arg(long, value_name = "SITE")]
        site: Vec<String>,
        /// A file with the group's key in base64, as Azure shows it.
        #[arg(long, value_name = "FILE", required_unless_present = "group_ca", conflicts_with = "group_ca")]
        key_file: Option<PathBuf>,
        /// The certificate, in PEM or DER, of a root or intermediate CA. A device's certificate must have the device's
        /// id as its common name.
        #[arg(long, value_name = "FILE")]
        group_ca: Option<PathBuf>,
    },
    /// List the group credentials, without their keys.
    List,
    /// Delete a group credential, which revokes the imported credentials that follow it and closes its devices'
    /// connections.
    Delete {
        /// The credential's name.
        name: String,
    },
}
