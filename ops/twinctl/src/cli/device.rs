//! `twinctl device`, also available as `twinctl azure device`.

use std::path::PathBuf;

use clap::Args;

/// `twinctl device ...`
#[derive(Args, Debug)]
pub(crate) struct DeviceArgs {
    /// The device's id.
    pub(crate) id: String,
    /// The device's site.
    #[arg(long, default_value = "default")]
    pub(crate) site: String,
    /// Authenticate the device with this certificate (PEM or DER), replacing its keys and any previous certificate. The node stores the
    /// SHA-256 of the public key.
    #[arg(long, value_name = "FILE")]
    pub(crate) x509: Option<PathBuf>,
    /// Authenticate the device with the key that the cluster derives for it, replacing its certificate or its own keys.
    #[arg(long, conflicts_with = "x509")]
    pub(crate) derived_key: bool,
    /// `disabled` disconnects the device and blocks it from connecting; `enabled` unblocks it [default: unchanged]
    #[arg(long, value_name = "STATUS", value_parser = ["enabled", "disabled"])]
    pub(crate) status: Option<String>,
    /// Host name or address at which devices reach the node [default: the host of --url]
    #[arg(long, value_name = "HOST")]
    pub(crate) host: Option<String>,
    /// Write the connection string to this new file (mode 0600); an existing file is never overwritten [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}
