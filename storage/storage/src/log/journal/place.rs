//! The location of an entry in the journal.

use std::io;

use redb::StorageBackend;

/// The location of an entry's record in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct EntryLocation {
    /// Offset from the beginning of the file.
    pub(in crate::log) at: u64,
    pub(in crate::log) bytes: u32,
    /// CRC-32 of the record.
    pub(super) check: u32,
}

impl EntryLocation {
    /// Reads the record. Fails with `InvalidData` if it was overwritten or is corrupt.
    pub(in crate::log) fn read(&self, file: &dyn StorageBackend) -> io::Result<Vec<u8>> {
        let mut record = vec![0; self.bytes as usize];
        file.read(self.at, &mut record)?;
        if crc32fast::hash(&record) != self.check {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the record at offset {} is corrupt", self.at),
            ));
        }
        Ok(record)
    }
}
