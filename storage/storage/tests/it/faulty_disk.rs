//! Adapts the shared faulty disk to the storage's `Disk` trait.

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};

pub(crate) use twin_faulty_disk::{PowerCutEffect, PowerCuts, SeededRng};
use twin_storage::redb::StorageBackend;
use twin_storage::{DataFileKind, Disk};

/// An in-memory disk that can lose power, fill up and be slow. Clones share the same disk.
#[derive(Clone, Debug)]
pub(crate) struct FaultyDisk(twin_faulty_disk::FaultyDisk);

impl FaultyDisk {
    pub(crate) fn new() -> Self {
        Self(twin_faulty_disk::FaultyDisk::new())
    }
}

impl Deref for FaultyDisk {
    type Target = twin_faulty_disk::FaultyDisk;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Disk for FaultyDisk {
    fn open(&self, file: DataFileKind) -> io::Result<Box<dyn StorageBackend>> {
        let opened = match file {
            DataFileKind::Journal => self.0.open_allocated(file.file_name()),
            DataFileKind::Log | DataFileKind::State => self.0.open(file.file_name()),
        };
        opened.map(|(backend, _)| backend)
    }

    fn put_in_place(&self, file: DataFileKind) -> io::Result<()> {
        self.0.put_in_place(file.file_name())
    }

    fn path(&self, file: DataFileKind) -> PathBuf {
        Path::new("/faulty").join(file.file_name())
    }

    fn free_bytes(&self) -> io::Result<Option<u64>> {
        Ok(self.0.free_bytes())
    }
}
