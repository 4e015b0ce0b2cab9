//! Checks which gateway owns a state folder. The folder's positions record the rows that one cluster received, and are
//! wrong for any other cluster.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twin_gateway::Credentials;

use crate::state_file;

/// The owner file in the state folder.
const NOTE: &str = "replay.json";

/// A state folder that cannot be used with these credentials.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The folder cannot be accessed.
    #[error("state directory {}: {source}", path.display())]
    Folder {
        /// The folder's path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A state file is invalid.
    #[error("invalid state file {}: {message}; use a different --state directory", path.display())]
    Note {
        /// The file's path.
        path: PathBuf,
        /// Description of the error.
        message: String,
    },
    /// The folder belongs to another gateway.
    #[error(
        "state directory {} belongs to gateway {found} of {}; use a different --state directory, or remove this one to start over",
        path.display(), if *other_node { "another node" } else { "the same node" }
    )]
    AnotherGateway {
        /// The folder.
        path: PathBuf,
        /// The gateway that the folder belongs to.
        found: String,
        /// Whether that gateway belongs to another node.
        other_node: bool,
    },
    /// The folder identifies its node only by a CA, and that CA differs from the CA in the credentials.
    #[error(
        "state directory {} was used with a different CA than the one in the credentials. If the node only got a new CA, remove the marker \
         file {}, and unsent reports will be delivered; if it is another node, use a different --state directory",
        path.display(), note.display()
    )]
    AnotherCa {
        /// The folder.
        path: PathBuf,
        /// The file that records the folder's CA.
        note: PathBuf,
    },
}

/// The gateway that owns a state folder.
///
/// **Invariant:** the owner is not identified by anything that can be rotated, such as the CA or a gateway's key. The
/// product key is generated once in a cluster's lifetime, and is part of its backups.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StateFolderOwner {
    version: u32,
    site: String,
    gateway: String,
    /// The cluster's product key. Absent in version 1 of the file.
    #[serde(default)]
    product_key: String,
    /// The node's CA. Present only in version 1 of the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ca: Option<String>,
}

/// The format version that this release writes.
const VERSION: u32 = 2;

/// Returns true if `folder` is the state folder of a CSV replay.
pub(crate) fn is_replays(folder: &Path) -> bool {
    folder.join(NOTE).exists()
}

/// Creates the folder, or checks that it belongs to this gateway.
pub(crate) fn claim(folder: &Path, credentials: &Credentials) -> Result<(), StateError> {
    let failed = |source| StateError::Folder { path: folder.to_owned(), source };
    std::fs::create_dir_all(folder).map_err(failed)?;

    let ours = StateFolderOwner {
        version: VERSION,
        site: credentials.site.to_string(),
        gateway: credentials.name.to_string(),
        product_key: credentials.product_key.clone(),
        ca: None,
    };
    let path = folder.join(NOTE);
    let found = match state_file::read(&path) {
        Ok(bytes) => read(&path, &bytes)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return write(folder, &ours).map_err(failed),
        Err(error) => return Err(failed(error)),
    };

    let other_node = match &found.ca {
        Some(ca) => ca != credentials.ca.trim(),
        None => found.product_key != ours.product_key,
    };
    let other_gateway = (&found.site, &found.gateway) != (&ours.site, &ours.gateway);
    match found.version {
        _ if other_gateway || other_node && found.ca.is_none() => Err(StateError::AnotherGateway {
            path: folder.to_owned(),
            found: format!("{}/{}", found.site, found.gateway),
            other_node,
        }),
        _ if other_node => Err(StateError::AnotherCa { path: folder.to_owned(), note: path }),
        VERSION => Ok(()),
        _earlier => write(folder, &ours).map_err(failed),
    }
}

fn read(path: &Path, bytes: &[u8]) -> Result<StateFolderOwner, StateError> {
    let note = |message: String| StateError::Note { path: path.to_owned(), message };
    let found: StateFolderOwner = serde_json::from_slice(bytes).map_err(|error| note(error.to_string()))?;
    match (found.version, &found.ca) {
        (1, Some(_)) | (VERSION, None) => Ok(found),
        (1 | VERSION, _) => Err(note("missing or unexpected field".to_owned())),
        (version, _) => Err(note(format!("unsupported version {version}, expected {VERSION}"))),
    }
}

/// Writes the owner file. It is durable on return, and therefore before any state that depends on it.
fn write(folder: &Path, ours: &StateFolderOwner) -> io::Result<()> {
    state_file::write(folder, NOTE, &serde_json::to_vec_pretty(ours)?)
}
