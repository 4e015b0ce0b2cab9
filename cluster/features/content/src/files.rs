//! A node's folder of content files. All functions here do blocking I/O.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use twin_core::content::{ContentId, chunk_count};
use twin_storage::StateKey;

use crate::format::{FileCodec, HEADER_BYTES, corrupt};
use crate::limits::DISK_RESERVE_BYTES;
use crate::writer::{FileWriter, lock_folder};

/// The folder of content files, in a data directory and beside a backup. A file's name is its content's id.
pub const CONTENT_FOLDER: &str = "content";
/// The extension of a file that is being written.
pub(crate) const PARTIAL_EXTENSION: &str = "part";

/// A node's settings for storing contents. The default has no directory, and stores no contents.
#[derive(Clone, Debug, Default)]
pub struct ContentSettings {
    /// The node's data directory.
    pub data_dir: Option<PathBuf>,
    /// The state key, if files are sealed (encrypted).
    pub key: Option<StateKey>,
    /// The quota for all contents together; `None` means half of the disk.
    pub bytes_max: Option<u64>,
    /// Disk space that contents must leave free.
    pub reserve_bytes: u64,
}

impl ContentSettings {
    /// The default settings for a data directory.
    pub fn new(data_dir: &Path) -> Self {
        Self { data_dir: Some(data_dir.to_owned()), key: None, bytes_max: None, reserve_bytes: DISK_RESERVE_BYTES }
    }

    /// Copies a content from another folder of content files, verifies it, and seals it according to these settings.
    /// `key` decrypts sealed source files.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`]: the folder has no intact file, or its disk cannot read it.
    pub fn import(&self, folder: &Path, id: ContentId, key: Option<&StateKey>) -> io::Result<()> {
        let unreadable = |error: io::Error| {
            // A permission error does not count as damage, since the operator can fix it.
            let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
            let kind = if is_denied { error.kind() } else { io::ErrorKind::InvalidData };
            io::Error::new(kind, format!("failed to read {}: {error}", folder.join(id.to_string()).display()))
        };
        let source = ContentFile::open(folder, id, key).map_err(unreadable)?;
        let mut writer = FileWriter::create(self.clone(), id, source.codec.size_bytes())?;
        for chunk in 0..chunk_count(source.codec.size_bytes()) {
            writer.write_chunk(&source.read(chunk).map_err(unreadable)?)?;
        }
        writer.finish()?.map(drop).map_err(|_| corrupt("the file does not match its SHA-256"))
    }

    pub(crate) fn directory(&self) -> io::Result<&Path> {
        self.data_dir.as_deref().ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                "this node cannot store content files, because it has no data directory",
            )
        })
    }

    pub(crate) fn folder(&self) -> io::Result<PathBuf> {
        Ok(self.directory()?.join(CONTENT_FOLDER))
    }

    pub(crate) fn has(&self, id: ContentId) -> bool {
        self.folder().is_ok_and(|folder| folder.join(id.to_string()).is_file())
    }

    /// Reads a part of a content's file (a chunk, or the index) without verifying its hash.
    pub(crate) fn read(&self, id: ContentId, part: u32) -> io::Result<Bytes> {
        ContentFile::open(&self.folder()?, id, self.key.as_ref())?.read(part)
    }

    pub(crate) fn remove(&self, id: ContentId) -> io::Result<()> {
        fs::remove_file(self.folder()?.join(id.to_string()))
    }

    /// Lists the complete files, and removes the partial ones that no writer has locked.
    pub(crate) fn list(&self) -> io::Result<BTreeSet<ContentId>> {
        let mut ids = BTreeSet::new();
        let entries = match self.folder().and_then(fs::read_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ids),
            entries => entries?,
        };
        for entry in entries {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != PARTIAL_EXTENSION) {
                ids.extend(path.file_name().and_then(|name| name.to_str()?.parse::<ContentId>().ok()));
                continue;
            }
            let _no_creation = lock_folder(&self.folder()?)?;
            if File::open(&path).is_ok_and(|file| file.try_lock().is_ok()) {
                // If the removal fails, the next listing retries it.
                let _ = fs::remove_file(&path);
            }
        }
        Ok(ids)
    }

    /// The quota in bytes.
    pub(crate) fn quota_bytes(&self) -> io::Result<u64> {
        match self.bytes_max {
            Some(bytes_max) => Ok(bytes_max),
            None => Ok(self.disk_bytes()?.map_or(u64::MAX, |(total, _)| total / 2)),
        }
    }

    /// Fails if writing this many bytes would leave less free disk space than the reserve.
    pub(crate) fn check_room(&self, bytes: u64) -> io::Result<()> {
        let reserve = self.reserve_bytes;
        match self.disk_bytes()? {
            Some((_, free)) if free < bytes.saturating_add(reserve) => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "the file needs {bytes} bytes, and the disk has {free} free, of which {reserve} are reserved for twins"
                ),
            )),
            _ => Ok(()),
        }
    }

    /// The disk's size and free space; `None` if its file system does not report them.
    fn disk_bytes(&self) -> io::Result<Option<(u64, u64)>> {
        let disk = rustix::fs::statvfs(self.directory()?)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Ok((disk.f_blocks > 0).then(|| (bytes(disk.f_blocks), bytes(disk.f_bavail))))
    }
}

struct ContentFile {
    file: File,
    codec: FileCodec,
}

impl ContentFile {
    fn open(folder: &Path, id: ContentId, key: Option<&StateKey>) -> io::Result<Self> {
        let file = File::open(folder.join(id.to_string()))?;
        let mut header = [0; HEADER_BYTES];
        file.read_exact_at(&mut header, 0)?;
        Ok(Self { file, codec: FileCodec::parse(id, &header, key)? })
    }

    fn read(&self, part: u32) -> io::Result<Bytes> {
        let (position, bytes) = self.codec.span(part);
        let mut stored = vec![0; bytes];
        self.file.read_exact_at(&mut stored, position)?;
        self.codec.decode(part, stored)
    }
}

#[cfg(test)]
mod tests {
    use twin_core::content::CHUNK_BYTES;

    use super::*;
    use crate::format::sha256;

    fn settings(directory: &tempfile::TempDir, key: Option<&str>) -> ContentSettings {
        let key = key.map(|digit| StateKey::from_text(&digit.repeat(64)).unwrap());
        ContentSettings { key, reserve_bytes: 0, ..ContentSettings::new(directory.path()) }
    }

    fn write(files: &ContentSettings, id: ContentId, bytes: &[u8]) -> bool {
        let mut writer = FileWriter::create(files.clone(), id, bytes.len() as u64).unwrap();
        for chunk in bytes.chunks(CHUNK_BYTES) {
            writer.write_chunk(chunk).unwrap();
        }
        writer.finish().unwrap().is_ok()
    }

    #[test]
    fn a_sealed_file_opens_only_with_its_key_and_gets_a_new_salt_at_each_write() {
        let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (files, plain) = (settings(&here, Some("1")), settings(&there, None));
        for size in [0, CHUNK_BYTES, CHUNK_BYTES + 40] {
            let bytes = vec![b'x'; size];
            let id = ContentId::new(sha256(&bytes));
            let folder = files.folder().unwrap();
            let stored = || write(&files, id, &bytes).then(|| fs::read(folder.join(id.to_string())).unwrap()).unwrap();
            let first = stored();
            assert!(first != stored() && !first.windows(16).any(|window| window == [b'x'; 16]));
            assert_eq!(
                first.len() as u64,
                ContentFile::open(&folder, id, files.key.as_ref()).unwrap().codec.file_bytes()
            );
            assert!(settings(&here, Some("2")).read(id, 0).is_err() && plain.import(&folder, id, None).is_err());
            plain.import(&folder, id, files.key.as_ref()).unwrap();
            assert_eq!(plain.read(id, 0).unwrap(), bytes[..size.min(CHUNK_BYTES)]);
        }
    }

    #[test]
    fn a_missing_or_unreadable_source_is_reported_as_damaged() {
        let (source, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let id = ContentId::new([1; 32]);
        let failure = || settings(&target, None).import(source.path(), id, None).unwrap_err().kind();
        assert_eq!(failure(), io::ErrorKind::InvalidData);
        // A directory can be opened but not read, so it simulates a file on a failing disk.
        fs::create_dir(source.path().join(id.to_string())).unwrap();
        assert_eq!(failure(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn a_listing_never_removes_a_file_that_is_being_created() {
        let directory = tempfile::tempdir().unwrap();
        let files = settings(&directory, None);
        let folder = files.folder().unwrap();
        fs::create_dir(&folder).unwrap();
        // Simulate a writer that has created its file, but not locked it yet.
        let creating = lock_folder(&folder).unwrap();
        let file = File::create(folder.join("new.part")).unwrap();
        std::thread::scope(|scope| {
            let listing = scope.spawn(|| files.list().unwrap());
            // A correct listing waits for the lock, so the test does not depend on this duration.
            std::thread::sleep(std::time::Duration::from_millis(50));
            file.lock().unwrap();
            drop(creating);
            listing.join().unwrap();
        });
        assert!(folder.join("new.part").exists());
    }

    #[test]
    fn failed_and_abandoned_writes_leave_no_file() {
        let directory = tempfile::tempdir().unwrap();
        let (files, id) = (settings(&directory, None), ContentId::new([1; 32]));
        assert!(!write(&files, id, b"another content"));
        let full = FileWriter::create(ContentSettings { reserve_bytes: u64::MAX, ..files.clone() }, id, 1);
        assert_eq!(full.err().map(|error| error.kind()), Some(io::ErrorKind::StorageFull));
        let count = || fs::read_dir(files.folder().unwrap()).unwrap().count();
        fs::write(files.folder().unwrap().join("crashed.part"), "x").unwrap();
        let writing = FileWriter::create(files.clone(), id, 1).unwrap();
        assert_eq!((files.list().unwrap().len(), count()), (0, 1));
        drop(writing);
        assert_eq!(count(), 0);
    }
}
