//! A data directory made of a backup: the same twins, sites and gateways in a new lineage.
//!
//! **What becomes of the node's identity.** The directory gets an admin token of its own, which takes the place of the backup's first
//! one, and an id of its own, which its data files carry from the beginning: neither is in a backup. Other tokens work as before. The
//! CA is in it (unless it was left out), because gateways trust nobody else. What the new lineage means is in
//! [`twin_cluster::recovery`].
//!
//! **Invariant:** no node starts on a directory whose restore did not end. A mark is made in it first and removed last, and
//! [`crate::identity`] looks for it.

mod contents;
mod directory;
mod new_node;
pub mod recover;
mod whole_twins;

use std::io::{self, BufReader};
use std::path::PathBuf;

use twin_backup::{BackupManifest, BackupReadError, BackupReader, SEAL_PURPOSE, parse_salt};
use twin_cluster::recovery::{LineageRecovery, RecoveryError};
use twin_core::content::ContentId;
use twin_small_file::open_regular;
use twin_storage::{BackupError, FORMAT_READ, RestoreError as StorageError, StateKey};
use twin_transports::tls::UnsealError;

use self::contents::copy_contents;
use self::directory::RestoreDirectory;
use self::new_node::NodeRestorer;
use crate::features::features;
pub use crate::identity::RESTORE_MARK;
use crate::identity::{self, IDENTITY_FILE};
use crate::token::TokenError;

/// Bytes of the backup that are read at a time.
const READ_BYTES: usize = 256 * 1024;

/// The backup to restore, and the directory to restore it into.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The backup's file.
    pub from: PathBuf,
    /// The node's data directory: empty, or made.
    pub data_dir: PathBuf,
    /// The lineage of what is restored; `None`: that which follows the backup's. Must be above every one that gateways have met.
    pub lineage: Option<u64>,
    /// Devices keep a `desired` that is newer than the backup's, until they are released.
    pub hold: bool,
    /// Opens what is sealed in the backup, and seals the CA's key.
    pub key: Option<StateKey>,
    /// Seal all that is restored, which needs a key. What was sealed in the backup is sealed whatever stands here.
    pub encrypt_state: bool,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreOutcome {
    /// The backup's manifest: its node, and when it was taken.
    pub manifest: BackupManifest,
    /// The restored node's lineage.
    pub lineage: u64,
    /// Rows that were read; some come twice.
    pub rows: u64,
    /// The backup has a twin.
    pub has_twins: bool,
    /// Twin values are sealed on the disk now.
    pub sealed: bool,
    /// The contents for which no intact file was found.
    pub missing_contents: Vec<ContentId>,
    /// The twins that need the operator: incomplete ones that were left out, and unfinished moves.
    pub warnings: Vec<String>,
}

/// Why there is nothing restored. What was written is removed again.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup itself.
    #[error("the backup {path} cannot be restored: {cause}")]
    Backup {
        /// The backup's path.
        path: PathBuf,
        /// The reason why the backup cannot be read.
        cause: BackupReadError,
    },
    /// Rows of a newer release.
    #[error(
        "the backup {path} was taken by release {release} with storage format {found}, but this release reads formats up to \
         {FORMAT_READ}: restore with that release"
    )]
    Newer {
        /// The backup's path.
        path: PathBuf,
        /// The release that wrote the backup.
        release: String,
        /// Format of the rows.
        found: u32,
    },
    /// Sealed, and no key.
    #[error(
        "the backup {path} is sealed (encrypted): provide the state key of the node that it was taken from (--state-key-file, \
         TWIND_STATE_KEY, or the credential state.key)"
    )]
    Sealed {
        /// The backup's path.
        path: PathBuf,
    },
    /// The CA's key is sealed in it, and does not open.
    #[error("in the backup {path} the CA's key {}", match why {
        UnsealError::Damaged => "is corrupt: use another copy of the backup, or another backup".to_owned(),
        why => why.to_string(),
    })]
    CaKey {
        /// The backup's path.
        path: PathBuf,
        /// The reason why the key does not open.
        why: UnsealError,
    },
    /// The directory is not empty.
    #[error(
        "{path} is not empty ({present} exists): to prevent data loss, a backup is restored only into an empty directory; choose another \
         directory, or move the contents away"
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// An entry found in the directory.
        present: String,
    },
    /// A file.
    #[error("cannot write {path}: {cause}; make room, fix the cause or choose another directory, and restore again")]
    Io {
        /// The path that the operation failed on.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The data files.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The admin token.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The backup's rows cannot be decoded.
    #[error(transparent)]
    Rows(#[from] BackupError),
    /// Rows that cannot be raised, or a lineage that cannot follow.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The frames make no node.
    #[error("the backup is incomplete or invalid: {0}; take a new backup")]
    Incomplete(String),
}

/// Restores a backup. Blocks. `progress` gets how many rows were read, now and then.
pub fn restore(
    options: &RestoreOptions,
    mut progress: impl FnMut(&BackupManifest, u64),
) -> Result<RestoreOutcome, RestoreError> {
    let unreadable = |cause| RestoreError::Backup { path: options.from.clone(), cause };
    let open = || {
        // Read twice, which a pipe cannot be.
        let file = open_regular(&options.from).map_err(|error| unreadable(io::Error::from(error).into()))?;
        BackupReader::begin(BufReader::with_capacity(READ_BYTES, file)).map_err(unreadable)
    };
    // To its end before anything is made of it: what a damaged backup says is worth nothing, not even as an error.
    let (mut reader, _) = open()?;
    while reader.next_frame().map_err(unreadable)?.is_some() {}
    let (mut reader, manifest) = open()?;
    if manifest.storage_format > FORMAT_READ {
        let path = options.from.clone();
        let release = manifest.release;
        return Err(RestoreError::Newer { path, release, found: manifest.storage_format });
    }
    if let Some(salt) = &manifest.sealed {
        let key = options.key.as_ref().ok_or_else(|| RestoreError::Sealed { path: options.from.clone() })?;
        let salt = parse_salt(salt)
            .ok_or_else(|| unreadable(BackupReadError::Damaged("the encryption salt is invalid".to_owned())))?;
        reader.unseal(&key.derived(&salt, SEAL_PURPOSE));
    }
    let lineage = options.lineage.unwrap_or_else(|| LineageRecovery::next_lineage(manifest.lineage));
    let backup_at = twin_core::time_text::parse_time(&manifest.created_at).unwrap_or_default();
    let recovery = LineageRecovery::new(manifest.lineage, lineage, features())?.of_backup(backup_at, options.hold);
    let mut directory = RestoreDirectory::claim(&options.data_dir)?;
    // Never in clear because a flag was forgotten.
    let sealed = options.key.is_some() && (options.encrypt_state || manifest.sealed.is_some());
    let mut node = NodeRestorer::begin(
        &mut directory,
        recovery,
        (&options.from, options.key.as_ref()),
        sealed,
        manifest.storage_format,
    )?;
    let mut rows = 0;
    while let Some(frame) = reader.next_frame().map_err(unreadable)? {
        rows += node.take(frame)?;
        progress(&manifest, rows);
    }
    let warnings = node.check_twins()?;
    let has_twins = node.has_twins();
    // With the CA that was noted even where its files are left out: those of another node are not taken for them.
    let (id, identity) =
        identity::drawn(manifest.ca.as_deref()).map_err(|why| RestoreError::Incomplete(why.to_string()))?;
    let contents = node.finish(&id)?;
    let sources = [options.from.with_file_name("")];
    let missing_contents = copy_contents(contents, &sources, &options.data_dir, (options.key.as_ref(), sealed))?;
    directory.write(IDENTITY_FILE, 0o644, identity.as_bytes())?;
    directory.make_token()?;
    directory.keep()?;
    Ok(RestoreOutcome { manifest, lineage, rows, has_twins, sealed, missing_contents, warnings })
}
