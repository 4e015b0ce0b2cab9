//! `twinctl backup` and `twinctl backup-fetch`.

use std::path::PathBuf;

use clap::Args;

use crate::store::{BackupLocation, ObjectStoreLocation};

/// `twinctl backup`
#[derive(Args, Debug)]
pub(crate) struct BackupArgs {
    /// Destination: a directory, or s3://bucket/prefix.
    ///
    /// A directory is created if missing; the backup file gets a generated name and mode 0600. On S3 the backup is one
    /// object, and the credentials and endpoint are read from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and
    /// AWS_ENDPOINT_URL. Without keys, the instance metadata service is used only if AWS_EC2_METADATA_DISABLED is
    /// false, or AWS_METADATA_ENDPOINT is set.
    #[arg(value_name = "DIR|S3")]
    pub(crate) target: BackupLocation,
    /// Omit all secrets: the CA and its key, and the keys of MQTT devices and policies.
    ///
    /// After a restore, these devices and policies need new keys. Because gateways trust only the original CA, the
    /// restored node starts only after you copy `ca.pem` and `ca.key` into its data directory, or with
    /// `twind serve --new-ca`.
    #[arg(long)]
    pub(crate) without_keys: bool,
    /// After the backup, remove all but the latest N backups of this cluster and lineage, and the content files that no
    /// remaining backup needs.
    #[arg(long, value_name = "N")]
    pub(crate) keep: Option<std::num::NonZeroUsize>,
}

/// `twinctl backup-fetch`
#[derive(Args, Debug)]
pub(crate) struct BackupFetchArgs {
    /// The backup's URL, as printed by `twinctl backup`: s3://bucket/prefix/twinmesh-....twinbackup. Credentials and
    /// endpoint are read from the same environment variables as for `twinctl backup`.
    #[arg(value_name = "S3", value_parser = object)]
    pub(crate) from: ObjectStoreLocation,
    /// Destination directory; created if missing. The file gets the object's name and mode 0600.
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

fn object(text: &str) -> Result<ObjectStoreLocation, String> {
    ObjectStoreLocation::read(text)
        .unwrap_or_else(|| Err(format!("{text:?} is not an S3 object URL; expected s3://bucket/prefix/NAME")))
}
