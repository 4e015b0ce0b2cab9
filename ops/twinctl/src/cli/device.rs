//! `twinctl device`. `twinctl azure device` is a hidden alias of `twinctl device put`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `twinctl device ...`
#[derive(Debug, Subcommand)]
pub(crate) enum DeviceCommand {
    /// Register an MQTT device and print its connection string, which contains its key.
    ///
    /// For a device that is already registered, prints its current connection string.
    Put(DeviceArgs),
    /// Release devices held after a restore or recovery, so that they get their twins' full desired properties. First
    /// update the twins with the current values, such as prices.
    Release {
        /// The devices' ids.
        #[arg(required_unless_present = "all")]
        ids: Vec<String>,
        /// Release all devices that are currently held. A device whose gateway has not connected since the restore may
        /// still become held later.
        #[arg(long, conflicts_with = "ids")]
        all: bool,
    },
    #[command(flatten)]
    Swap(DeviceSwapCommand),
}

/// `twinctl device replace` and `twinctl device move`.
#[derive(Debug, Subcommand)]
pub(crate) enum DeviceSwapCommand {
    /// Replace a device: copy its site, tags and desired properties to a new one, and delete the old twin. Run again if
    /// interrupted.
    Replace {
        /// The id of the device that is taken out of service.
        old: String,
        /// The id of the device that takes its place.
        new: String,
        /// Treat both devices as the same model even if one twin has no tags.model, so that this tag and the properties
        /// that reference files, such as firmware, are copied too.
        #[arg(long)]
        same_model: bool,
        /// Proceed even if an unfinished bulk change has yet to reach the old device, or the new device already has
        /// desired properties.
        #[arg(long)]
        force: bool,
    },
    /// Move a device to another site with its tags; its history is lost. Run again if interrupted.
    Move {
        /// The device's id.
        id: String,
        /// The new site.
        #[arg(long)]
        site: String,
        /// Give the device this id in the new site. Use this if your device ids contain the site.
        #[arg(long = "as", value_name = "ID")]
        new_id: Option<String>,
        /// The desired properties in the new site: JSON, @FILE, or - for standard input.
        #[arg(long, value_name = "JSON")]
        desired: Option<String>,
        /// Keep the desired properties that the device had in the old site, including prices.
        #[arg(long, conflicts_with = "desired")]
        keep_desired: bool,
    },
}

/// `twinctl device put ...`
#[derive(Args, Debug)]
pub(crate) struct DeviceArgs {
    /// The device's id.
    pub(crate) id: String,
    /// The device's site.
    #[arg(long, default_value = "default")]
    pub(crate) site: String,
    /// Authenticate the device with this certificate (PEM or DER), replacing its keys and any previous certificate. The
    /// node stores the SHA-256 of the public key.
    #[arg(long, value_name = "FILE")]
    pub(crate) x509: Option<PathBuf>,
    /// Authenticate the device with the key that the cluster derives for it, replacing its certificate or its own keys.
    /// Without this flag, the id of a deleted device gets a new random key.
    #[arg(long, conflicts_with = "x509")]
    pub(crate) derived_key: bool,
    /// `disabled` disconnects the device and blocks it from connecting; `enabled` unblocks it [default: unchanged]
    #[arg(long, value_name = "STATUS", value_parser = ["enabled", "disabled"])]
    pub(crate) status: Option<String>,
    /// Host name or address at which devices reach the node [default: the host of --url]
    #[arg(long, value_name = "HOST")]
    pub(crate) host: Option<String>,
    /// Write the connection string to this new file (mode 0600); an existing file is never overwritten [default:
    /// standard output]
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}
