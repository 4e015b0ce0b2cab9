//! The files in `installs/`: for each installer and twin, the last desired value that the installer ran for, and the
//! outcome.
//!
//! **Invariant:** an attempt is stored as interrupted before its command starts. So after a crash, the value is
//! rejected and the command does not run again.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twin_gateway::{Incarnation, TwinId, WallTime};
use twin_transports::auth::hex;
use twin_transports::private_file;

use super::settings::Installer;

pub(super) const INTERRUPTED: &str = "the installation was interrupted, and is not repeated by itself";

/// Why a desired value was not installed.
#[derive(Debug)]
pub(super) enum InstallError {
    /// No command has started, so the installation is retried.
    NotStarted(String),
    /// The installation has failed, so the desired value is rejected.
    Failed(String),
}

/// The last desired value that an installer has tried to install for a twin, or has found installed. A stored file may
/// have only the first three fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) value: String,
    /// Why the installation failed; `None` if the value is installed.
    pub(super) error: Option<String>,
    /// Whether the report of the success is in the outbox.
    pub(super) is_reported: bool,
    /// The twin's incarnation when it was last read.
    pub(super) incarnation: Option<Incarnation>,
    /// When the value was set in `desired`.
    pub(super) desired_at: Option<WallTime>,
    /// The timestamp of the property's reported value at the time the command started.
    pub(super) replaced_report_at: Option<WallTime>,
}

/// A JSON file of the state directory.
pub(super) struct StateFile(PathBuf);

impl StateFile {
    /// Returns the attempt file of an installer and a device. A `device` of `None` means the box's own twin.
    pub(super) fn of_attempt(state_dir: &Path, installer: &Installer, device: Option<&TwinId>) -> Self {
        let twin =
            device.map_or_else(|| "box".to_owned(), |id| hex(&digest(&SHA256, id.as_str().as_bytes()).as_ref()[..16]));
        Self::named(state_dir, &format!("{}.{twin}", installer.name))
    }

    pub(super) fn named(state_dir: &Path, name: &str) -> Self {
        Self(state_dir.join("installs").join(format!("{name}.json")))
    }

    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<Option<T>, String> {
        match std::fs::read(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => bytes
                .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
                .map(Some)
                .map_err(|error| self.failed("read", &error)),
        }
    }

    /// Writes the file, which is durable on return.
    pub(super) fn write(&self, content: &impl Serialize) -> Result<(), String> {
        let write = || {
            self.0.parent().map_or(Ok(()), create_directory)?;
            private_file::write(&self.0, &serde_json::to_vec(content)?)
        };
        write().map_err(|error| self.failed("write", &error))
    }

    pub(super) fn remove(&self) {
        drop(std::fs::remove_file(&self.0));
    }

    fn failed(&self, verb: &str, error: &io::Error) -> String {
        format!("cannot {verb} {}: {error}", self.0.display())
    }
}

/// Creates a directory in the state directory, durably.
pub(super) fn create_directory(path: &Path) -> io::Result<()> {
    if !path.is_dir() {
        std::fs::create_dir(path)?;
        std::fs::File::open(path.join(".."))?.sync_all()?;
    }
    Ok(())
}
