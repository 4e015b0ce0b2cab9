//! Creates a single-node cluster from the disk of a node whose cluster lost its majority.
//!
//! **Which changes are included.** All log entries on the node, committed or not, because it is no longer known which
//! entries a majority acknowledged. The latest acknowledged changes may be missing. As after a restore, the cluster has
//! a new lineage, by which gateways distinguish it from the old cluster.
//!
//! Additional cells are merged into the first cell, as in a backup. If the node has no replica of a cell, that cell is
//! read from another node's data directory.
//!
//! The old directory is never modified, so the old members can still be started if they turn out to be a majority.
//! Their addresses are stored so that the new node can ask them at its first start whether the old cluster is still
//! running.
//!
//! **Invariant:** the new cluster has a different incarnation than the old one, so their nodes refuse each other's
//! messages.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use twin_backup::BackupFrame;
use twin_cluster::FIRST_CELL;
use twin_cluster::recovery::{LineageRecovery, lineage_of};
use twin_cluster::stored_cells::StoredCells;
use twin_core::content::ContentId;
use twin_small_file::read_small_file;
use twin_storage::{
    BackupChunk, BackupRow, DataFileKind, DirectoryDisk, Disk as _, FORMAT_VERSION, LogTailError, OpenError,
    SealOptions, StateKey, Storage, StorageFailure, StorageOptions,
};
use twin_transports::tls::{CA_FILE, CA_KEY_FILE, OwnCaRecord as _, TlsError};

use super::contents::copy_contents;
use super::directory::RestoreDirectory;
use super::new_node::NodeRestorer;
use super::{RecoveryError, RestoreError};
use crate::features::features;
use crate::identity::{self, IDENTITY_FILE, IdentityError, NodeCaRecord};

/// Maximum size of each of the CA's files.
const CA_BYTES_MAX: u64 = 64 * 1024;

/// Number of rows written per batch when several cells are merged.
const ROWS_AT_ONCE: usize = 1000;

/// Options of a recovery: the data directories to read, and the one to write.
#[derive(Clone, Debug)]
pub struct RecoverOptions {
    /// The data directory of a stopped node.
    pub from: PathBuf,
    /// Data directories of other stopped nodes. They supply the cells whose replica in `from` is missing or older.
    pub also: Vec<PathBuf>,
    /// The new node's data directory. It must be empty, and is created if absent.
    pub to: PathBuf,
    /// The lineage of the new cluster; `None` means the lineage that follows the old cluster's. Must be higher than any
    /// lineage that gateways have seen.
    pub lineage: Option<u64>,
    /// The state key, which decrypts sealed data.
    pub key: Option<StateKey>,
    /// Encrypt all values, even if the old node did not.
    pub encrypt_state: bool,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverOutcome {
    /// The new cluster's lineage.
    pub lineage: u64,
    /// The number of rows read. A row may be counted twice.
    pub rows: u64,
    /// Whether the CA that gateways trust was copied to the new directory.
    pub keys: bool,
    /// Whether twin values are encrypted on disk.
    pub sealed: bool,
    /// The contents for which no intact file was found.
    pub missing_contents: Vec<ContentId>,
    /// Warnings for the operator: incomplete twins that were left out, and unfinished moves.
    pub warnings: Vec<String>,
}

/// Why a recovery failed. The files that it wrote are removed again, and the old directory is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The source is not a node's data directory.
    #[error("{missing} does not exist: specify the data directory of one of the cluster's nodes")]
    NoNode {
        /// The missing data file.
        missing: PathBuf,
    },
    /// The node had not finished joining, or its cell was never founded.
    #[error(
        "{path} contains no cluster data, because the node had not finished joining; specify the data directory of another node"
    )]
    NoCluster {
        /// The old directory.
        path: PathBuf,
    },
    /// The old node's files cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The old node's files cannot be closed.
    #[error(transparent)]
    Storage(#[from] StorageFailure),
    /// The old directory failed its identity check, or the new node's identity cannot be generated.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The old node's CA is unusable.
    #[error(transparent)]
    Ca(#[from] TlsError),
    /// The old node's log cannot be read.
    #[error(transparent)]
    Log(#[from] LogTailError),
    /// The old node's rows cannot be recovered.
    #[error("cannot convert the data in {path} for the recovered cluster: {cause}")]
    Rows {
        /// The old directory.
        path: PathBuf,
        /// The reason why the rows cannot be recovered.
        cause: RecoveryError,
    },
    /// The new directory cannot be written.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// Creates the new cluster. `progress` is called periodically with the number of rows read and the estimated total.
/// Needs a multi-threaded runtime, and blocks one of its threads.
pub async fn recover(
    options: &RecoverOptions,
    mut progress: impl FnMut(u64, u64),
) -> Result<RecoverOutcome, RecoverError> {
    let (storage, is_sealed) = open(&options.from, options)?;
    let others = options.also.iter().map(|path| open(path, options)).collect::<Result<Vec<_>, _>>()?;
    let is_sealed = is_sealed || options.encrypt_state || others.iter().any(|(_, is_sealed)| *is_sealed);
    let others: Vec<Storage> = others.into_iter().map(|(other, _)| other).collect();
    let recovered = write(options, (&storage, &others), is_sealed, &mut progress).await;
    others.into_iter().chain([storage]).try_for_each(Storage::shutdown)?;
    recovered
}

/// Opens the storage in a node's directory. Also returns whether its values are encrypted.
fn open(directory: &Path, options: &RecoverOptions) -> Result<(Storage, bool), RecoverError> {
    let disk = DirectoryDisk::new(directory);
    // Check that both data files exist, since opening the storage would create missing files.
    if let Some(missing) =
        [DataFileKind::Log, DataFileKind::State].map(|file| disk.path(file)).into_iter().find(|file| !file.exists())
    {
        return Err(RecoverError::NoNode { missing });
    }
    identity::check(directory, &disk, false)?;
    let mut files = StorageOptions::in_directory(directory);
    let random = Arc::new(ring::rand::SystemRandom::new());
    files.seal = options.key.clone().map(|key| SealOptions { key, is_wanted: false, random });
    let opened = twin_storage::OpenedFiles::open(files)?;
    let is_sealed = opened.are_sealed();
    Ok((opened.start()?, is_sealed))
}

async fn write(
    options: &RecoverOptions,
    (storage, others): (&Storage, &[Storage]),
    is_sealed: bool,
    progress: &mut impl FnMut(u64, u64),
) -> Result<RecoverOutcome, RecoverError> {
    let path = || options.from.clone();
    let rows_failed = |cause| RecoverError::Rows { path: path(), cause };

    let from =
        lineage_of(storage).await.map_err(rows_failed)?.ok_or_else(|| RecoverError::NoCluster { path: path() })?;
    let cells = StoredCells::open(storage, others).await.map_err(rows_failed)?;
    for group in storage.groups().into_iter().filter(|group| *group != FIRST_CELL) {
        storage.set_aside(group);
    }

    let lineage = options.lineage.unwrap_or_else(|| LineageRecovery::next_lineage(from));
    let recovery = LineageRecovery::new(from, lineage, features()).map_err(rows_failed)?.in_place_of_the_old();
    let mut directory = RestoreDirectory::claim(&options.to)?;
    let source = (options.from.as_path(), options.key.as_ref());
    let mut node = NodeRestorer::begin(&mut directory, recovery, source, is_sealed, FORMAT_VERSION)?;

    let ca = [CA_FILE, CA_KEY_FILE].map(|name| (name, read_small_file(&options.from.join(name), CA_BYTES_MAX)));
    let keys = ca.iter().all(|(_, content)| content.is_ok());
    for (name, content) in ca {
        if let (true, Ok(content)) = (keys, content) {
            node.write_file(name, content)?;
        }
    }

    let mut backup = storage.backups().begin().await.map_err(RestoreError::from)?;
    let about = backup.estimate().map_err(RestoreError::from)?.0;
    let mut rows = 0;
    while let Some(chunk) = backup.next_chunk().map_err(RestoreError::from)? {
        let frame = match chunk {
            BackupChunk::Group(group) => BackupFrame::Group(group.get()),
            // With several cells, `put_cells` writes all rows; the chunks only supply the group's start and end.
            BackupChunk::Rows { .. } if cells.is_some() => continue,
            BackupChunk::Rows { count, bytes } => BackupFrame::Rows { count, bytes: bytes.into() },
            BackupChunk::End { group, covered } => {
                rows += match &cells {
                    Some(cells) => put_cells(cells, &mut node, |rows| progress(rows, about.max(rows)))?,
                    None => put_log(storage, &mut node).await?,
                };
                BackupFrame::GroupEnd { group: group.get(), covered: covered.into() }
            }
        };
        rows += node.take(frame)?;
        progress(rows, about.max(rows));
    }

    let warnings = node.check_twins()?;
    let (id, identity) = identity::generate(NodeCaRecord::new(&options.from).known()?.as_deref())?;
    let sources: Vec<PathBuf> = [&options.from].into_iter().chain(&options.also).cloned().collect();
    let missing_contents = copy_contents(node.finish(&id)?, &sources, &options.to, (options.key.as_ref(), is_sealed))?;

    directory.write(IDENTITY_FILE, 0o644, identity.as_bytes())?;
    directory.make_token()?;
    directory.keep()?;

    Ok(RecoverOutcome { lineage, rows, keys, sealed: is_sealed, missing_contents, warnings })
}

/// Writes the rows of all cells into the first cell, and returns their number. `progress` is called with the count so
/// far.
fn put_cells(
    cells: &StoredCells,
    node: &mut NodeRestorer<'_>,
    mut progress: impl FnMut(u64),
) -> Result<u64, RestoreError> {
    let mut rows = Vec::new();
    let mut count = 0;
    cells.write(|row| {
        rows.push(row);
        count += 1;
        if rows.len() < ROWS_AT_ONCE {
            return Ok(());
        }
        progress(count);
        node.put(FIRST_CELL, std::mem::take(&mut rows))
    })?;
    node.put(FIRST_CELL, rows)?;
    Ok(count)
}

/// Copies the log's rows that have not been checkpointed yet, and returns their number.
async fn put_log(storage: &Storage, node: &mut NodeRestorer<'_>) -> Result<u64, RecoverError> {
    let mut tail = storage.log_tail(FIRST_CELL).await?;
    let mut count = 0;
    while let Some(rows) = tail.next().await? {
        count += rows.len() as u64;
        let rows = rows.into_iter().map(|row| BackupRow { family: row.family, key: row.key, value: row.value });
        node.put(FIRST_CELL, rows.collect())?;
    }
    Ok(count)
}

/// Returns the new node's default data directory: a sibling of `from` with the suffix `-recovered`.
pub fn beside(from: &Path) -> PathBuf {
    let mut name = from.file_name().unwrap_or_default().to_owned();
    name.push("-recovered");
    from.with_file_name(name)
}
