//! Opens the outbox file.

use std::collections::HashMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use redb::{Database, ReadableDatabase, ReadableTable, StorageBackend, TableError};
use twin_core::numbers::{Boot, OutboxId};
use twin_transports::entropy::{Entropy, random_array};
use twin_waiting_file::SpaceWaitingFile;

use crate::limits::{OUTBOX_CACHE_BYTES, QUICK_REPAIR_FROM_BYTES};
use crate::outbox::database::OutboxDatabase;
use crate::outbox::disk::OutboxDisk;
use crate::outbox::format::{
    CHUNKS, DEAD_LETTERS, FORMAT_VERSION, FORMAT_VERSION_MIN, META, META_KEY, NOTES, OutboxMeta, PATHS, POSITIONS,
    TWINS, encode_record,
};
use crate::outbox::held_file::DeferredWriteFile;
use crate::outbox::kept_file::MinLengthFile;
use crate::outbox::load::{LoadError, LoadedOutbox, load};
use crate::outbox::row::{RowMessage, messages};
use crate::outbox::space::{OutboxDiskSpace, OutboxFileSpace};

/// Why the outbox could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OutboxError {
    /// The state directory could not be created.
    #[error("cannot create the state directory {path}: {source}")]
    Directory {
        /// The directory's path.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The database could not be opened, read or written.
    #[error("cannot open the outbox {path}: {source}; {}", remedy(source))]
    Open {
        /// The outbox file's path.
        path: PathBuf,
        /// The underlying database error.
        source: Box<redb::Error>,
    },
    /// The file is not an outbox.
    #[error("{path} is not a gateway outbox ({cause}): use another state directory, or move the file away")]
    Foreign {
        /// The file's path.
        path: PathBuf,
        /// Why the file is not recognized as an outbox.
        cause: &'static str,
    },
    /// A newer release wrote the outbox.
    #[error(
        "the outbox {path} has format {found}, but this release reads format {FORMAT_VERSION}: run the newer release"
    )]
    Newer {
        /// The outbox file's path.
        path: PathBuf,
        /// The format version found in the file.
        found: u32,
    },
    /// The outbox's format is older than any that can be read.
    #[error(
        "the outbox {path} has format {found}, but this release reads only format {FORMAT_VERSION}: drain the outbox \
         with the release that wrote it, then move the file away to start a new outbox"
    )]
    Older {
        /// The outbox file's path.
        path: PathBuf,
        /// The format version found in the file.
        found: u32,
    },
    /// The outbox's metadata, one of its rows, or the database structure is corrupt.
    #[error("the outbox {path} is corrupt ({what}: {message}); move the file away to start a new outbox")]
    Damaged {
        /// The outbox file's path.
        path: PathBuf,
        /// The name of the corrupt part of the file.
        what: String,
        /// Description of the corruption.
        message: String,
    },
    /// The operating system provided no random bytes for the outbox's identity.
    #[error(transparent)]
    Entropy(#[from] twin_transports::entropy::EntropyError),
}

/// Advice to the operator for a database error.
fn remedy(error: &redb::Error) -> &'static str {
    match error {
        redb::Error::DatabaseAlreadyOpen => "another gateway process is using it: stop that process first",
        redb::Error::Io(error)
            if !matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
        {
            "check that the state directory is writable by this user and has free space"
        }
        _ => "move the file away to start a new outbox",
    }
}

/// An open outbox file and its content. The incremented boot number is already durable.
pub(crate) struct OpenedOutbox {
    pub(crate) db: OutboxDatabase,
    pub(crate) outbox: OutboxId,
    pub(crate) boot: Boot,
    pub(crate) content: LoadedOutbox,
    pub(crate) space: Arc<OutboxDiskSpace>,
}

/// Opens or creates the outbox.
///
/// **Invariant:** the boot number is durable before any message is stamped with it, so no two runs of the gateway ever
/// give the same stamp to different messages.
///
/// **Invariant:** a refused file is left byte for byte unchanged, so that an operator can inspect it.
pub(crate) fn open(disk: &dyn OutboxDisk, entropy: &dyn Entropy) -> Result<OpenedOutbox, OutboxError> {
    let path = disk.path();
    disk.prepare()
        .map_err(|source| OutboxError::Directory { path: path.parent().unwrap_or(&path).to_owned(), source })?;
    let failed = |source: redb::Error| OutboxError::Open { path: path.clone(), source: Box::new(source) };
    let (backend, is_new) = disk.open().map_err(|error| {
        failed(match error.kind() {
            io::ErrorKind::WouldBlock => redb::Error::DatabaseAlreadyOpen,
            _ => redb::Error::Io(error),
        })
    })?;
    if !is_new && backend.len().map_err(|error| failed(error.into()))? == 0 {
        // An outbox at its final path is never empty. redb would initialize an empty file, which would silently hide
        // the loss of its messages.
        return Err(OutboxError::Foreign { path, cause: "the file is empty" });
    }
    // redb checks its structures with assertions. Turn a panic on a corrupt file into an error, instead of crashing the
    // application.
    let opened = catch_unwind(AssertUnwindSafe(|| read(backend, is_new, disk, entropy)));
    opened.unwrap_or_else(|_| {
        Err(OutboxError::Damaged { path, what: "database pages".into(), message: "inconsistent structure".into() })
    })
}

fn read(
    backend: Box<dyn StorageBackend>,
    is_new: bool,
    disk: &dyn OutboxDisk,
    entropy: &dyn Entropy,
) -> Result<OpenedOutbox, OutboxError> {
    let path = disk.path();
    let failed = |source: redb::Error| OutboxError::Open { path: path.clone(), source: Box::new(source) };

    let space = OutboxDiskSpace::new(path.clone());
    let kept = MinLengthFile::new(backend).map_err(|error| failed(redb::Error::Io(error)))?;
    let held = DeferredWriteFile::new(Box::new(kept.clone()));
    if is_new {
        kept.keep();
        held.let_through().map_err(|error| failed(redb::Error::Io(error)))?;
    }

    let mut builder = Database::builder();
    builder.set_cache_size(OUTBOX_CACHE_BYTES);
    let file = SpaceWaitingFile::new(Box::new(held.clone()), OutboxFileSpace(Arc::clone(&space)));
    let db = builder.create_with_backend(file).map_err(|error| failed(error.into()))?;
    let db = OutboxDatabase::new(db, held.clone());

    let (meta, content) = if is_new {
        (first_meta(entropy)?, LoadedOutbox::default())
    } else {
        let meta = read_meta(&db, &path, &failed)?;
        let loaded = load(&db, meta.dead_letters_dropped).map_err(|error| match error {
            LoadError::Redb(error) => failed(error),
            LoadError::Row(what, message) => OutboxError::Damaged { path: path.clone(), what, message },
        })?;
        (meta, loaded)
    };

    // The file is a fully readable outbox, so allow writes. An error before this point leaves an existing file
    // unchanged.
    held.let_through().map_err(|error| failed(redb::Error::Io(error)))?;
    kept.keep();

    let meta = OutboxMeta { format: FORMAT_VERSION, boot: meta.boot + 1, ..meta };
    let file_bytes = held.len().map_err(|error| failed(error.into()))?;
    write_meta(&db, &meta, file_bytes).map_err(failed)?;
    if is_new {
        disk.put_in_place().map_err(|error| failed(redb::Error::Io(error)))?;
    }

    Ok(OpenedOutbox { db, outbox: meta.outbox, boot: Boot::new(meta.boot), content, space })
}

/// Creates the metadata of a new outbox, with boot number 0.
fn first_meta(entropy: &dyn Entropy) -> Result<OutboxMeta, OutboxError> {
    let outbox = OutboxId(random_array(entropy)?);
    Ok(OutboxMeta { format: FORMAT_VERSION, outbox, boot: 0, dead_letters_dropped: 0 })
}

/// Reads the metadata, and checks that the file is an outbox in a supported format.
fn read_meta(
    db: &Database,
    path: &Path,
    failed: &impl Fn(redb::Error) -> OutboxError,
) -> Result<OutboxMeta, OutboxError> {
    let path = path.to_owned();
    let txn = db.begin_read().map_err(|error| failed(error.into()))?;
    let row = match txn.open_table(META) {
        Ok(table) => table.get(META_KEY).map_err(|error| failed(error.into()))?.map(|row| row.value().to_vec()),
        Err(TableError::TableDoesNotExist(_) | TableError::TableTypeMismatch(_)) => None,
        Err(error) => return Err(failed(error.into())),
    };
    let Some(row) = row else {
        return Err(OutboxError::Foreign { path, cause: "a redb database of another application" });
    };

    let meta: OutboxMeta = rmp_serde::from_slice(&row).map_err(|error| OutboxError::Damaged {
        path: path.clone(),
        what: "identity record".into(),
        message: error.to_string(),
    })?;

    match meta.format {
        ..FORMAT_VERSION_MIN => Err(OutboxError::Older { path, found: meta.format }),
        FORMAT_VERSION_MIN..=FORMAT_VERSION => Ok(meta),
        _ => Err(OutboxError::Newer { path, found: meta.format }),
    }
}

fn write_meta(db: &Database, meta: &OutboxMeta, file_bytes: u64) -> Result<(), redb::Error> {
    let mut txn = db.begin_write()?;
    // Like the writer, use quick repair only for a large file: saving the allocator state needs pages, and on a full
    // disk a small file may have none to spare.
    txn.set_quick_repair(file_bytes >= QUICK_REPAIR_FROM_BYTES);
    txn.open_table(META)?.insert(META_KEY, encode_record(meta).as_slice())?;
    for result in [
        txn.open_table(CHUNKS).map(drop),
        txn.open_table(NOTES).map(drop),
        txn.open_table(PATHS).map(drop),
        txn.open_table(TWINS).map(drop),
        txn.open_table(POSITIONS).map(drop),
        txn.open_table(DEAD_LETTERS).map(drop),
    ] {
        result?;
    }
    txn.commit()?;
    Ok(())
}

/// Locates a message on disk: its chunk's key, and its own key.
pub(crate) type StoredMessageKey = (u64, u64);

/// Reads message bodies from the latest commit. An entry is `None` if the message is missing or unreadable.
///
/// Messages are found by their index in the chunk, not by byte offset, because the row may have been compacted since.
pub(crate) fn read_bodies(db: &Database, wanted: &[StoredMessageKey]) -> Result<Vec<Option<Bytes>>, redb::Error> {
    let txn = db.begin_read()?;
    let table = txn.open_table(CHUNKS)?;

    let mut read = vec![None; wanted.len()];
    let mut at = 0;
    // Read a row only once for consecutive entries of `wanted` that are in that row.
    for together in wanted.chunk_by(|a, b| a.0 == b.0) {
        let key = together[0].0;
        if let Some(row) = table.get(key)? {
            let row = Bytes::copy_from_slice(row.value());
            let lying: HashMap<u64, RowMessage> = messages(key, &row)
                .filter_map(|laid| {
                    laid.inspect_err(
                        |error| tracing::error!(%error, "failed to read a block of the outbox; its messages are lost"),
                    )
                    .ok()
                })
                .map(|laid| (key + u64::from(laid.place), laid))
                .collect();

            for (place, (_, message)) in together.iter().enumerate() {
                // Copy the body, so that one message does not keep its whole row in memory.
                read[at + place] = lying.get(message).map(|laid| Bytes::copy_from_slice(&row[laid.body.clone()]));
            }
        }
        at += together.len();
    }

    Ok(read)
}

/// Reads a chunk's whole row; `None` if no chunk has this key.
pub(crate) fn read_row(db: &Database, key: u64) -> Result<Option<Bytes>, redb::Error> {
    Ok(db.begin_read()?.open_table(CHUNKS)?.get(key)?.map(|row| Bytes::copy_from_slice(row.value())))
}

#[cfg(test)]
mod tests {
    use twin_core::ids::TwinId;
    use twin_transports::entropy::SystemEntropy;

    use super::*;
    use crate::outbox::disk::{DirectoryDisk, OUTBOX_FILE, OUTBOX_FILE_NEW};
    use crate::outbox::format::TwinRow;

    fn open_in(directory: &Path) -> Result<OpenedOutbox, OutboxError> {
        open(&DirectoryDisk::new(directory), &SystemEntropy::new())
    }

    #[test]
    fn unsupported_format_is_refused_with_advice_and_left_unchanged() {
        for (format, told) in [(1, "drain the outbox with the release"), (FORMAT_VERSION + 1, "run the newer release")]
        {
            let dir = tempfile::tempdir().unwrap();
            drop(open_in(dir.path()).unwrap());
            let meta = OutboxMeta { format, outbox: OutboxId([7; 16]), boot: 3, dead_letters_dropped: 0 };
            let rewrite = |meta: Option<&OutboxMeta>| {
                let db = Database::open(dir.path().join(OUTBOX_FILE)).unwrap();
                let txn = db.begin_write().unwrap();
                let row = {
                    let mut table = txn.open_table(META).unwrap();
                    if let Some(meta) = meta {
                        table.insert(META_KEY, encode_record(meta).as_slice()).unwrap();
                    }
                    table.get(META_KEY).unwrap().unwrap().value().to_vec()
                };
                txn.commit().unwrap();
                row
            };
            rewrite(Some(&meta));
            let before = std::fs::read(dir.path().join(OUTBOX_FILE)).unwrap();
            let error = open_in(dir.path()).err().unwrap();
            assert!(error.to_string().contains(told), "{error}");
            assert!(std::fs::read(dir.path().join(OUTBOX_FILE)).unwrap() == before, "not a byte");
        }
    }

    #[test]
    fn oldest_supported_format_is_upgraded_on_open() {
        let dir = tempfile::tempdir().unwrap();
        let format = |set: Option<u32>| {
            let db = Database::open(dir.path().join(OUTBOX_FILE)).unwrap();
            let txn = db.begin_write().unwrap();
            let format = {
                let mut table = txn.open_table(META).unwrap();
                let row = table.get(META_KEY).unwrap().unwrap().value().to_vec();
                let mut meta: OutboxMeta = rmp_serde::from_slice(&row).unwrap();
                meta.format = set.unwrap_or(meta.format);
                table.insert(META_KEY, encode_record(&meta).as_slice()).unwrap();
                meta.format
            };
            txn.commit().unwrap();
            format
        };
        let outbox = open_in(dir.path()).unwrap().outbox;
        format(Some(FORMAT_VERSION_MIN));
        assert_eq!(open_in(dir.path()).unwrap().outbox, outbox);
        assert_eq!(format(None), FORMAT_VERSION);
    }

    #[test]
    fn temporary_file_of_an_interrupted_first_start_is_reinitialized() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("a/b");
        std::fs::create_dir_all(&folder).unwrap();
        // A file with the right length, but without redb's magic number, which is written last.
        std::fs::write(folder.join(OUTBOX_FILE_NEW), vec![0; 64 * 1024]).unwrap();
        let first = open_in(&folder).unwrap().outbox;
        assert!(!folder.join(OUTBOX_FILE_NEW).exists());
        assert_eq!(open_in(&folder).unwrap().outbox, first);
    }

    #[test]
    fn file_being_created_by_another_gateway_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let _other = Database::create(folder.path().join(OUTBOX_FILE_NEW)).unwrap();
        let error = open_in(folder.path()).err().unwrap().to_string();
        assert!(error.contains("another gateway"), "{error}");
    }

    #[test]
    fn open_error_mentions_another_gateway_for_a_locked_file_but_not_for_a_corrupt_one() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(OUTBOX_FILE), "no database ".repeat(1000)).unwrap();
        let error = open_in(folder.path()).err().unwrap().to_string();
        assert!(!error.contains("another gateway") && error.contains("move the file away"), "{error}");
        let folder = tempfile::tempdir().unwrap();
        let _opened = open_in(folder.path()).unwrap();
        let error = open_in(folder.path()).err().unwrap().to_string();
        assert!(error.contains("another gateway"), "{error}");
    }

    #[test]
    fn foreign_file_is_refused_with_its_path_and_left_unchanged() {
        const OTHER: redb::TableDefinition<'_, &str, u64> = redb::TableDefinition::new("other");
        for empty in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(OUTBOX_FILE);
            if empty {
                std::fs::write(&path, "").unwrap();
            } else {
                let db = Database::create(&path).unwrap();
                let txn = db.begin_write().unwrap();
                txn.open_table(OTHER).unwrap().insert("key", 7).unwrap();
                txn.commit().unwrap();
            }
            let before = std::fs::read(&path).unwrap();
            let error = open_in(dir.path()).err().unwrap();
            assert!(matches!(error, OutboxError::Foreign { .. }), "{error}");
            assert!(std::fs::read(&path).unwrap() == before, "not a byte");
            let told = error.to_string();
            assert!(told.contains("outbox.redb") && told.contains("move the file away"), "{told}");
            if empty {
                assert_eq!(std::fs::metadata(&path).unwrap().len(), 0);
            } else {
                let db = Database::open(&path).unwrap();
                let txn = db.begin_read().unwrap();
                assert_eq!(txn.list_tables().unwrap().count(), 1);
                assert_eq!(txn.open_table(OTHER).unwrap().get("key").unwrap().unwrap().value(), 7);
            }
        }
    }

    /// Uses a redb file that was not closed cleanly, as after a kill. redb repairs the file on opening, even if it is
    /// not an outbox.
    #[test]
    fn foreign_file_that_needs_repair_is_left_unchanged() {
        const OTHER: redb::TableDefinition<'_, &str, u64> = redb::TableDefinition::new("other");
        let dir = tempfile::tempdir().unwrap();
        let (path, killed) = (dir.path().join(OUTBOX_FILE), dir.path().join("killed"));
        let db = Database::create(&path).unwrap();
        let txn = db.begin_write().unwrap();
        txn.open_table(OTHER).unwrap().insert("key", 7).unwrap();
        txn.commit().unwrap();
        std::fs::copy(&path, &killed).unwrap();
        drop(db);
        std::fs::rename(&killed, &path).unwrap();
        let before = std::fs::read(&path).unwrap();
        let error = open_in(dir.path()).err().unwrap();
        assert!(matches!(error, OutboxError::Foreign { .. }), "{error}");
        assert!(std::fs::read(&path).unwrap() == before, "not a byte");
    }

    #[test]
    fn corrupt_row_is_named_in_the_error_and_the_file_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        with_content(dir.path());
        let path = dir.path().join(OUTBOX_FILE);
        let db = Database::open(&path).unwrap();
        let txn = db.begin_write().unwrap();
        txn.open_table(TWINS).unwrap().insert("label-7", &[0xc1][..]).unwrap();
        txn.commit().unwrap();
        drop(db);
        let before = std::fs::read(&path).unwrap();
        let error = open_in(dir.path()).err().unwrap();
        assert!(matches!(&error, OutboxError::Damaged { what, .. } if what.contains("label-7")), "{error}");
        assert!(std::fs::read(&path).unwrap() == before, "not a byte");
    }

    /// Creates an outbox with message rows and device rows.
    fn with_content(directory: &Path) {
        let opened = open_in(directory).unwrap();
        let txn = opened.db.begin_write().unwrap();
        for key in 1..40 {
            let mut row = Vec::new();
            let twin = TwinId::new(&format!("label-{key}")).unwrap();
            let stamp = crate::outbox::row::StoredStamp {
                twin: &twin,
                stay: twin_core::numbers::Stay { boot: opened.boot, counter: 1 },
                first: twin_core::numbers::Seq::new(1),
                last: twin_core::numbers::Seq::new(1),
                class: crate::outbox::format::Class::State,
                paths: 0,
                measurement: <_>::default(),
            };
            crate::outbox::row::push(&mut row, 0, &stamp, &[7; 300]);
            txn.open_table(CHUNKS).unwrap().insert(key, row.as_slice()).unwrap();
            txn.open_table(TWINS)
                .unwrap()
                .insert(twin.as_str(), encode_record(&TwinRow::default()).as_slice())
                .unwrap();
        }
        txn.commit().unwrap();
    }

    #[test]
    fn corrupt_file_opens_or_is_refused_without_a_panic() {
        let dir = tempfile::tempdir().unwrap();
        with_content(dir.path());
        let whole = std::fs::read(dir.path().join(OUTBOX_FILE)).unwrap();
        let (mut refused, mut opened) = (0, 0);
        // Flip bytes throughout the header and the first pages, and also truncate the file at each of those offsets.
        for at in (0..4096).step_by(211).chain((4096..whole.len().min(1 << 18)).step_by(7_919)) {
            let mut damaged = whole.clone();
            damaged[at] ^= 0xff;
            for content in [&damaged[..], &whole[..at]] {
                let dir = tempfile::tempdir().unwrap();
                std::fs::write(dir.path().join(OUTBOX_FILE), content).unwrap();
                match open_in(dir.path()) {
                    Ok(_) => opened += 1,
                    Err(error) => {
                        refused += 1;
                        let told = error.to_string();
                        assert!(told.contains("outbox.redb"), "{told}");
                        assert!(told.contains("move the file away") || told.contains("release"), "{told}");
                        assert!(std::fs::read(dir.path().join(OUTBOX_FILE)).unwrap() == content, "{at}: not a byte");
                    }
                }
            }
        }
        assert!(refused > 20 && opened > 20, "{refused} refused, {opened} opened");
    }

    #[cfg(unix)]
    #[test]
    fn directory_and_file_have_owner_only_permissions() {
        use std::os::unix::fs::PermissionsExt as _;
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("a/b");
        drop(open_in(&folder).unwrap());
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&folder), 0o700);
        assert_eq!(mode(&folder.join(OUTBOX_FILE)), 0o600);
    }
}
