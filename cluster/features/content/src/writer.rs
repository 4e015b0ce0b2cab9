//! Writes a content's file. All functions do blocking I/O.
//!
//! **Invariant:** a file is renamed to its final name only after its hash has matched and it is synced.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use twin_core::content::ContentId;

use crate::files::{ContentSettings, PARTIAL_EXTENSION};
use crate::format::{FileCodec, sha256};

/// Number of chunks (8 MiB in total) written between two syncs. More dirty pages would delay the fsync of the Raft log
/// on the same disk.
const SYNC_CHUNKS: u32 = 32;

/// A partial file, which is removed when the writer is dropped.
pub(crate) struct FileWriter {
    settings: ContentSettings,
    id: ContentId,
    codec: FileCodec,
    file: File,
    path: PathBuf,
    hash: Context,
    index: Vec<u8>,
    chunks: u32,
}

impl FileWriter {
    pub(crate) fn create(settings: ContentSettings, id: ContentId, size_bytes: u64) -> io::Result<Self> {
        let codec = FileCodec::create(id, size_bytes, settings.key.as_ref())?;
        settings.check_room(codec.file_bytes())?;
        let folder = settings.folder()?;
        let header = codec.header();
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        // The header's salt makes the name unique.
        let path = folder.join(format!("{}.{PARTIAL_EXTENSION}", ContentId::new(sha256(&header))));
        let creating = lock_folder(&folder)?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        // The lock marks the file as in use. A failure is ignored: on a file system without locks, the cleanup cannot
        // lock the file either, so it does not delete it.
        let _ = file.lock();
        drop(creating);
        let mut writer =
            Self { settings, id, codec, file, path, hash: Context::new(&SHA256), index: Vec::new(), chunks: 0 };
        writer.file.write_all(&header)?;
        Ok(writer)
    }

    /// Appends the next chunk. Other writers share the disk, so the free-space reserve is checked for each chunk.
    pub(crate) fn write_chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.settings.check_room(chunk.len() as u64)?;
        self.hash.update(chunk);
        self.index.extend(sha256(chunk));
        self.chunks += 1;
        self.file.write_all(&self.codec.encode(self.chunks - 1, chunk)?)?;
        if self.chunks.is_multiple_of(SYNC_CHUNKS) { self.file.sync_data() } else { Ok(()) }
    }

    /// Makes the file durable, replacing any earlier copy. Returns the hash of the index. If the content's hash does
    /// not match its id, the inner error is the actual hash.
    pub(crate) fn finish(mut self) -> io::Result<Result<[u8; 32], ContentId>> {
        let hash = self.hash.clone().finish();
        let found = ContentId::new(std::array::from_fn(|at| hash.as_ref()[at]));
        if found != self.id {
            return Ok(Err(found));
        }
        self.file.write_all(&self.codec.encode(self.chunks, &self.index)?)?;
        self.file.sync_all()?;
        fs::rename(&self.path, self.path.with_file_name(self.id.to_string()))?;
        sync_folder(&self.settings)?;
        Ok(Ok(sha256(&self.index)))
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        // If the file was finished, it has been renamed, and this removal fails harmlessly. If the removal fails for
        // another reason, it is retried when the folder is listed.
        let _ = fs::remove_file(&self.path);
    }
}

/// Locks the folder until the result is dropped. A partial file is created and locked under this lock, so it never
/// looks abandoned.
pub(crate) fn lock_folder(folder: &Path) -> io::Result<File> {
    let folder = File::open(folder)?;
    let _ = folder.lock();
    Ok(folder)
}

/// Syncs the content folder and its parent directory, so that their entries are durable.
pub(crate) fn sync_folder(settings: &ContentSettings) -> io::Result<()> {
    File::open(settings.folder()?)?.sync_all()?;
    File::open(settings.directory()?)?.sync_all()
}
