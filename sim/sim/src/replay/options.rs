//! The options of a replay.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use twin_core::clock::Clock;
use twin_core::ids::SiteId;
use twin_gateway::{Credentials, Lan};
use twin_table_file::DecimalSeparator;

use super::rate::Rate;

/// The options of a replay, including the node to report to, the gateway's credentials and the report rate.
#[derive(Clone)]
pub struct ReplayOptions {
    /// The node's address as `host:port`, or a comma-separated list of addresses for a cluster.
    pub cluster: String,
    /// The credentials of the reporting gateway.
    pub credentials: Credentials,
    /// The requested site, which must match the credentials.
    pub site: SiteId,
    /// Folder of the outbox and the positions.
    pub state_dir: PathBuf,
    /// The rate at which rows are reported.
    pub rate: Rate,
    /// Maximum size of the outbox, in bytes.
    pub outbox_bytes_max: u64,
    /// The LAN settings, if the gateway takes part in its site's LAN.
    pub lan: Option<Lan>,
    /// The decimal separator, for files in which it is ambiguous.
    pub decimal: Option<DecimalSeparator>,
    /// Whether rows are dated by their timestamps, instead of the time of the replay.
    pub use_timestamps: bool,
    /// The recordings.
    pub files: Vec<PathBuf>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

/// The default state directory: beside the credentials file, and named after it.
pub fn state_dir_beside(credentials_file: &Path) -> PathBuf {
    let mut name = credentials_file.file_stem().unwrap_or(credentials_file.as_os_str()).to_owned();
    name.push(".replay");
    credentials_file.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_credentials_file_has_its_own_state_directory_beside_it() {
        assert_eq!(state_dir_beside(Path::new("/etc/gw-1.json")), Path::new("/etc/gw-1.replay"));
        assert_eq!(state_dir_beside(Path::new("gw-2.json")), Path::new("gw-2.replay"));
    }
}
