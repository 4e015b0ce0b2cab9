//! Creates a data directory from a backup: the same twins, sites and gateways in a new lineage.
//!
//! **The node's identity.** The directory gets a new admin token, which replaces the backed-up cluster's initial admin
//! token, and a new node id, which is written into the data files. A backup contains neither the token file nor the
//! node id. Other tokens work as before. The CA is restored (unless the backup omits it), because gateways trust no
//! other CA. [`twin_cluster::recovery`] explains what the new lineage means.
//!
//! **Invariant:** no node starts on a directory whose restore did not finish. A marker file is created first and
//! removed last, and [`crate::identity`] checks for it.

mod contents;
mod directory;
mod migration;
mod new_node;
pub mod recover;

use std::io::{self, BufReader};
use std::path::PathBuf;

use twin_backup::{BackupManifest, BackupReadError, BackupReader, SEAL_PURPOSE, parse_salt};
use twin_cluster::recovery::{LineageRecovery, RecoveryError};
use twin_core::content::ContentId;
use twin_small_file::open_regular;
use twin_storage::{BackupError, FORMAT_VERSION, RestoreError as StorageError, StateKey};
use twin_transports::tls::UnsealError;

use self::contents::copy_contents;
use self::directory::RestoreDirectory;
use self::new_node::NodeRestorer;
use crate::features::features;
pub use crate::identity::RESTORE_MARK;
use crate::identity::{self, IDENTITY_FILE};
use crate::token::TokenError;

/// Size of the buffer for reading the backup.
const READ_BYTES: usize = 256 * 1024;

/// The backup to restore, and the directory to restore it into.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The backup's file.
    pub from: PathBuf,
    /// The node's data directory. It must be empty, and is created if absent.
    pub data_dir: PathBuf,
    /// The lineage of the restored cluster; `None` means the lineage that follows the backup's. Must be higher than any
    /// lineage that gateways have seen.
    pub lineage: Option<u64>,
    /// The state key, which decrypts the backup's sealed data and encrypts the CA's key.
    pub key: Option<StateKey>,
    /// Encrypt all restored data, which needs a key. An encrypted backup is restored encrypted regardless of this
    /// option.
    pub encrypt_state: bool,
}

impl RestoreOptions {
    /// The defaults for restoring the backup `from` into `data_dir`.
    pub fn new(from: impl Into<PathBuf>, data_dir: impl Into<PathBuf>) -> Self {
        let (from, data_dir) = (from.into(), data_dir.into());
        Self { from, data_dir, lineage: None, key: None, encrypt_state: false }
    }
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreOutcome {
    /// The backup's manifest, which says from which node and when the backup was taken.
    pub manifest: BackupManifest,
    /// The restored node's lineage.
    pub lineage: u64,
    /// The number of rows read. A row may be counted twice.
    pub rows: u64,
    /// Whether the backup contains any twin.
    pub has_twins: bool,
    /// Whether the restored twin values are encrypted on disk.
    pub sealed: bool,
    /// The contents for which no intact file was found.
    pub missing_contents: Vec<ContentId>,
    /// Warnings for the operator: incomplete twins that were left out, unfinished moves, and sites that are no longer
    /// pinned to a cell.
    pub warnings: Vec<String>,
}

/// Why a restore failed. The files that it wrote are removed again.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup cannot be read.
    #[error("the backup {path} cannot be restored: {cause}")]
    Backup {
        /// The backup's path.
        path: PathBuf,
        /// The reason why the backup cannot be read.
        cause: BackupReadError,
    },
    /// The backup has the storage format of a newer release.
    #[error(
        "the backup {path} was taken by release {release} with storage format {found}, but this release reads formats up to \
         {FORMAT_VERSION}: restore with that release"
    )]
    Newer {
        /// The backup's path.
        path: PathBuf,
        /// The release that wrote the backup.
        release: String,
        /// The backup's storage format.
        found: u32,
    },
    /// The backup is encrypted, and no key was given.
    #[error(
        "the backup {path} is sealed (encrypted): provide the state key of the node that it was taken from (--state-key-file, \
         TWIND_STATE_KEY, or the credential state.key)"
    )]
    Sealed {
        /// The backup's path.
        path: PathBuf,
    },
    /// The CA's key in the backup is encrypted, and cannot be decrypted.
    #[error("in the backup {path} the CA's key {}", match why {
        UnsealError::Damaged => "is corrupt: use another copy of the backup, or another backup".to_owned(),
        why => why.to_string(),
    })]
    CaKey {
        /// The backup's path.
        path: PathBuf,
        /// The reason why the key cannot be decrypted.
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
    /// A file cannot be written.
    #[error("cannot write {path}: {cause}; make room, fix the cause or choose another directory, and restore again")]
    Io {
        /// The path that the operation failed on.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The data files cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The admin token cannot be created.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The backup's rows cannot be decoded.
    #[error(transparent)]
    Rows(#[from] BackupError),
    /// Rows cannot be converted to the new lineage, or the requested lineage is not a valid successor of the backup's
    /// lineage.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The backup's frames do not form a complete node.
    #[error("the backup is incomplete or invalid: {0}; take a new backup")]
    Incomplete(String),
}

/// Restores a backup, blocking the thread. `progress` is called periodically with the number of rows read.
pub fn restore(
    options: &RestoreOptions,
    mut progress: impl FnMut(&BackupManifest, u64),
) -> Result<RestoreOutcome, RestoreError> {
    let unreadable = |cause| RestoreError::Backup { path: options.from.clone(), cause };
    let open = || {
        // The backup is read twice, so it cannot be a pipe.
        let file = open_regular(&options.from).map_err(|error| unreadable(io::Error::from(error).into()))?;
        BackupReader::begin(BufReader::with_capacity(READ_BYTES, file)).map_err(unreadable)
    };

    // Verify the whole backup first: nothing in a corrupt backup can be trusted, not even for an error message.
    let (mut reader, _) = open()?;
    while reader.next_frame().map_err(unreadable)?.is_some() {}

    let (mut reader, manifest) = open()?;
    if manifest.storage_format > FORMAT_VERSION {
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
    let recovery = LineageRecovery::new(manifest.lineage, lineage, features())?.of_backup(backup_at);

    let mut directory = RestoreDirectory::claim(&options.data_dir)?;
    // An encrypted backup stays encrypted, even if the operator forgot the flag.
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

    let mut warnings = node.check_twins()?;
    warnings.extend(manifest.pins.iter().map(|(cell, sites)| dropped_pins(cell, sites)));
    let has_twins = node.has_twins();

    // Record the CA's fingerprint even if the backup omits the CA's files, so that another node's CA is not accepted in
    // their place.
    let (id, identity) =
        identity::generate(manifest.ca.as_deref()).map_err(|why| RestoreError::Incomplete(why.to_string()))?;
    let contents = node.finish(&id)?;
    let sources = [options.from.with_file_name("")];
    let missing_contents = copy_contents(contents, &sources, &options.data_dir, (options.key.as_ref(), sealed))?;

    directory.write(IDENTITY_FILE, 0o644, identity.as_bytes())?;
    directory.make_token()?;
    directory.keep()?;

    Ok(RestoreOutcome { manifest, lineage, rows, has_twins, sealed, missing_contents, warnings })
}

fn dropped_pins(cell: &str, sites: &[String]) -> String {
    let names = if sites.is_empty() { "not named in an encrypted backup".to_owned() } else { sites.join(", ") };
    format!(
        "the sites that were pinned to cell {} ({}) are now unpinned, in cell first: once nodes have joined and the cell \
         exists again, pin them with `twinctl site move`",
        cell.escape_debug(),
        names.escape_debug()
    )
}
