//! Errors from opening a storage. Each message names the problem, the affected file and the remedy.

use std::fmt;
use std::io;
use std::path::PathBuf;

use twin_core::numbers::CellId;

use crate::failure::{DataFileKind, RESTORE_A_BACKUP, is_no_room};

/// The reason why a storage could not be opened. The stored data is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An I/O error occurred while creating, reading or writing a file or directory.
    #[error(
        "cannot open {path}: {cause}; check that the data directory exists, is writable by this user and has free space"
    )]
    Io {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        cause: io::Error,
    },
    /// The disk has too little free space for the node to start.
    #[error(
        "the disk of {path} is full: {} bytes are free, and a node needs {needed_bytes} to accept writes; make room \
         on the disk and restart{}", free_bytes.map_or_else(|| "too few".to_owned(), |bytes| bytes.to_string()), elsewhere(*is_first)
    )]
    NoRoom {
        /// The file.
        path: PathBuf,
        /// Free disk space in bytes, if known.
        free_bytes: Option<u64>,
        /// Free bytes that the node needs to start.
        needed_bytes: u64,
        /// Whether this is a first start, so that another data directory could be chosen.
        is_first: bool,
    },
    /// Another process holds the file's lock.
    #[error("{path} is in use by another process: stop the other node, or give this node its own data directory")]
    InUse {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a Twinmesh data file.
    #[error("{path} is not a Twinmesh data file ({cause}): use another data directory, or move the file away")]
    Foreign {
        /// The file.
        path: PathBuf,
        /// How the file was recognized as foreign.
        cause: String,
    },
    /// The file is not a Twinmesh data file, although the other data files show that a valid one existed at this path.
    #[error(
        "{path} is not a Twinmesh data file ({cause}), but the other files in the directory belong to a node: the \
         file was replaced, or its header is corrupt; put back a consistent copy of all data files, or \
         {RESTORE_A_BACKUP}"
    )]
    Replaced {
        /// The file.
        path: PathBuf,
        /// How the file was recognized as foreign.
        cause: String,
    },
    /// Written by a newer release.
    #[error("{path} has format version {found}, but this release reads up to {reads}: start the release that wrote it")]
    Newer {
        /// The file.
        path: PathBuf,
        /// The format version found in the file.
        found: u32,
        /// The newest format version that this release reads.
        reads: u32,
    },
    /// The file is corrupt.
    #[error("{path} is corrupt ({cause}): {RESTORE_A_BACKUP}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Description of the damage.
        cause: String,
    },
    /// The state file was lost or rolled back: the log has already purged entries that the state lacks.
    #[error(
        "{path} was emptied, or is older than the log: for Raft group {group} it has {}, but the log starts after entry \
         {purged}: put back a consistent copy of all data files, or {RESTORE_A_BACKUP}",
        checkpoint.map_or_else(|| "nothing".to_owned(), |index| format!("entries up to {index}"))
    )]
    StateBehind {
        /// The state file.
        path: PathBuf,
        /// The group.
        group: CellId,
        /// Index up to which the log is purged.
        purged: u64,
        /// Index of the last log entry that the state file's checkpoint covers, if any.
        checkpoint: Option<u64>,
    },
    /// The log, including its votes, was lost or rolled back.
    #[error(
        "{path} does not match the state file: it has no record of Raft group {group}: put back a \
         consistent copy of all data files, or {RESTORE_A_BACKUP}"
    )]
    LogLost {
        /// The log file.
        path: PathBuf,
        /// The group.
        group: CellId,
    },
    /// The journal was rolled back, or its end was lost.
    #[error(
        "{path} ends with log frame {found}, but {witness} records frame {durable} as durable: the file is an older copy \
         of the log, or its end was overwritten, so the last acknowledged writes are missing; put back the newest \
         copy, or {RESTORE_A_BACKUP}"
    )]
    LogBehind {
        /// The journal.
        path: PathBuf,
        /// The file that recorded the durable frame: `state.redb` or `log.redb`.
        witness: PathBuf,
        /// Number of the journal's last frame.
        found: u64,
        /// Number of the frame that the witness recorded as durable.
        durable: u64,
    },
    /// One of the log's two files is lost.
    #[error(
        "{lost} is {how}, but {left} exists, and the two files only work together: put back a consistent copy of all \
         data files, or {RESTORE_A_BACKUP}"
    )]
    Lost {
        /// The path of the lost file.
        lost: PathBuf,
        /// The way in which the file was lost.
        how: FileLoss,
        /// The path of the file that is left.
        left: PathBuf,
    },
    /// The files belong to different nodes.
    #[error(
        "{path} belongs to node {node}, but {other} belongs to node {other_node}: use data files from a single node, or {RESTORE_A_BACKUP}"
    )]
    MixedNodes {
        /// The path of the first file.
        path: PathBuf,
        /// The node that the first file belongs to.
        node: String,
        /// The path of a file that belongs to another node.
        other: PathBuf,
        /// The node that the other file belongs to.
        other_node: String,
    },
    /// A file belongs to a different node than the directory.
    #[error(
        "{path} belongs to node {found}, but this directory belongs to node {expected}: put back this node's own \
         files, or, to run with the other node's files, copy its node.json here as well"
    )]
    OtherNode {
        /// The file.
        path: PathBuf,
        /// The node that the file belongs to.
        found: String,
        /// The node that the directory belongs to.
        expected: String,
    },
    /// The file is encrypted, and no key was given.
    #[error(
        "{path} is sealed (encrypted), and cannot be read without its state key: provide the key with \
         --state-key-file FILE, TWIND_STATE_KEY in the environment, or the systemd credential state.key"
    )]
    KeyMissing {
        /// The file.
        path: PathBuf,
    },
    /// The file is encrypted with a different key.
    #[error(
        "{path} is encrypted with a different key than the one given: provide the original state key, without \
         which the file cannot be read"
    )]
    KeyWrong {
        /// The file.
        path: PathBuf,
    },
    /// Encryption was requested, but the directory is not encrypted.
    #[error(
        "{path} is not sealed (encrypted), and encryption can only be enabled on a directory's first start: start without \
         --encrypt-state, take a backup with `twinctl backup`, and restore it with `twind restore --encrypt-state` \
         into an empty directory"
    )]
    NotSealed {
        /// The file.
        path: PathBuf,
    },
    /// The system's random number generator failed.
    #[error("cannot encrypt {path}: the system random number generator failed")]
    Entropy {
        /// The file.
        path: PathBuf,
    },
    /// A thread could not be started.
    #[error("cannot start the thread for {file}: {cause}; raise the thread limit")]
    Thread {
        /// The file that the thread would serve.
        file: DataFileKind,
        /// The operating system's error.
        cause: io::Error,
    },
}

/// Returns the error message's advice to use another disk; empty unless this is a first start.
fn elsewhere(is_first: bool) -> &'static str {
    if is_first { ", or choose a data directory on another disk with --data-dir" } else { "" }
}

impl OpenError {
    /// Classifies a redb error about a file as an I/O error or as corruption of the file.
    pub(crate) fn of_redb(path: PathBuf, error: redb::Error) -> Self {
        match error {
            redb::Error::Io(cause) => match cause.kind() {
                // A reference past the end of the file means corruption, not a disk error.
                io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData => {
                    Self::Damaged { path, cause: cause.to_string() }
                }
                _ => Self::Io { path, cause },
            },
            other => Self::Damaged { path, cause: other.to_string() },
        }
    }

    /// Turns `Foreign` into `Replaced` if `was_there` is set, meaning that the other data files show that this file
    /// used to be a Twinmesh file. `Replaced` does not advise moving the file away, since the file may still hold data.
    pub(crate) fn or_replaced(self, was_there: bool) -> Self {
        match self {
            Self::Foreign { path, cause } if was_there => Self::Replaced { path, cause },
            other => other,
        }
    }

    /// Turns an I/O error that means a full disk into `NoRoom`. `free_bytes` is called only in that case.
    pub(crate) fn or_no_room(
        self,
        free_bytes: impl FnOnce() -> Option<u64>,
        needed_bytes: u64,
        is_first: bool,
    ) -> Self {
        match self {
            Self::Io { path, cause } if is_no_room(&cause) => {
                Self::NoRoom { path, free_bytes: free_bytes(), needed_bytes, is_first }
            }
            other => other,
        }
    }
}

/// The ways in which a file can be lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileLoss {
    /// The file does not exist.
    Gone,
    /// The file is empty.
    Empty,
    /// The file was replaced by a newly created file.
    New,
}

impl fmt::Display for FileLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gone => "gone",
            Self::Empty => "empty",
            Self::New => "newly created",
        })
    }
}
