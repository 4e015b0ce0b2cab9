//! Storage failures. They are permanent: after the first failure, no write is acknowledged.

use std::fmt;
use std::io;
use std::sync::Arc;

use tokio::sync::watch;
use twin_summed_file::FirstChecksumMismatch;

/// The advice to an operator when a file is damaged or lost.
pub const RESTORE_A_BACKUP: &str =
    "restore a backup into an empty directory with `twind restore --from FILE --data-dir DIR`";

/// The data files of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DataFileKind {
    /// `log.redb`: the log's metadata, such as the node that owns the log, the encryption header and salts, and the
    /// log's starting point after a restore.
    Log,
    /// `log.journal`: the log itself. Entries, votes and committed ids of all groups.
    Journal,
    /// `state.redb`: rows of all groups as of their last checkpoint.
    State,
}

impl DataFileKind {
    /// All data files.
    pub const ALL: [Self; 3] = [Self::Log, Self::Journal, Self::State];

    /// The file's name within the data directory.
    pub const fn file_name(self) -> &'static str {
        match self {
            Self::Log => "log.redb",
            Self::Journal => "log.journal",
            Self::State => "state.redb",
        }
    }
}

impl fmt::Display for DataFileKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.file_name())
    }
}

/// The reason why a node's storage stopped permanently.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{file} failed: {cause}; no further writes are acknowledged: {}", self.advice())]
pub struct StorageFailure {
    /// The file that failed.
    pub file: DataFileKind,
    /// The error from the disk or the file format.
    pub cause: String,
    /// Whether the file's content is corrupt, which replacing the disk would not fix.
    pub damaged: bool,
    /// Whether the cause was a full disk at a time when writes no longer waited for space, as during shutdown.
    pub no_room: bool,
}

impl StorageFailure {
    fn advice(&self) -> &'static str {
        if self.damaged {
            RESTORE_A_BACKUP
        } else if self.no_room {
            "make room on the disk and restart the node"
        } else {
            "repair the disk and restart the node"
        }
    }
}

impl From<StorageFailure> for std::io::Error {
    fn from(failure: StorageFailure) -> Self {
        Self::other(failure)
    }
}

/// Whether the error means a full disk or an exceeded quota.
pub(crate) fn is_no_room(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The storage's first failure. Set once, by the thread that hit the error, and visible to all threads.
#[derive(Clone, Debug)]
pub(crate) struct FailureFlag {
    sender: Arc<watch::Sender<Option<StorageFailure>>>,
    /// The first checksum mismatch of the state file.
    damage: FirstChecksumMismatch,
}

impl FailureFlag {
    pub(crate) fn new(damage: FirstChecksumMismatch) -> Self {
        Self { sender: Arc::new(watch::Sender::new(None)), damage }
    }

    /// Records a failure like [`Self::set`], from redb's error.
    pub(crate) fn set_error(&self, file: DataFileKind, error: &redb::Error) -> StorageFailure {
        // redb returns the real error only to the first caller. Later callers get `PreviousIo`, and may arrive here
        // first.
        if let (DataFileKind::State, redb::Error::PreviousIo, Some(damage)) = (file, error, self.damage.get()) {
            return self.set_io(file, &(*damage).into());
        }
        // A reference past the end of the file means corruption, not a disk error.
        let damaged = match error {
            redb::Error::Corrupted(_) => true,
            redb::Error::Io(error) => matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData),
            _ => false,
        };
        let no_room = matches!(error, redb::Error::Io(error) if is_no_room(error));
        self.fail(StorageFailure { file, cause: error.to_string(), damaged, no_room })
    }

    /// Records a failure like [`Self::set`], from an I/O error.
    pub(crate) fn set_io(&self, file: DataFileKind, error: &io::Error) -> StorageFailure {
        let damaged = error.kind() == io::ErrorKind::InvalidData;
        self.fail(StorageFailure { file, cause: error.to_string(), damaged, no_room: is_no_room(error) })
    }

    /// Records a failure. Only the first is kept, since later ones are its consequences.
    pub(crate) fn set(&self, file: DataFileKind, cause: String) -> StorageFailure {
        self.fail(StorageFailure { file, cause, damaged: false, no_room: false })
    }

    fn fail(&self, failure: StorageFailure) -> StorageFailure {
        let is_first = self.sender.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                *current = Some(failure.clone());
            }
            first
        });
        if is_first {
            tracing::error!(%failure, "storage failed");
        } else {
            tracing::debug!(%failure, "storage has already failed");
        }
        failure
    }

    pub(crate) fn get(&self) -> Option<StorageFailure> {
        self.sender.borrow().clone()
    }

    pub(crate) fn check(&self) -> Result<(), StorageFailure> {
        self.get().map_or(Ok(()), Err)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Option<StorageFailure>> {
        self.sender.subscribe()
    }
}
