//! Converts state files without page checksums, by copying them once.

use std::io;

use redb::StorageBackend;
use twin_summed_file::copy_plain;

use crate::disk::Disk;
use crate::failure::{DataFileKind, is_no_room};
use crate::open_error::OpenError;

/// Replaces `file`, which must be intact and closed, by a copy with checksums. A failure leaves the file unchanged. A
/// crash before the rename leaves both files, and the next start copies again. No other process can interfere, because
/// this process already holds the log's lock.
pub(crate) fn add_checksums(disk: &dyn Disk, file: DataFileKind) -> Result<(), OpenError> {
    let path = disk.path(file);
    let failed = |cause| OpenError::Io { path: path.clone(), cause };
    let plain = disk.open(file).map_err(failed)?;
    let needed_bytes = plain.len().map_err(|error| failed(error.into()))?;
    tracing::warn!(path = %path.display(), bytes = needed_bytes, "file has no page checksums yet; rewriting it once to add them");
    match copy(disk, file, &*plain) {
        Err(cause) if is_no_room(&cause) => {
            let free_bytes = disk.free_bytes().ok().flatten();
            Err(OpenError::NoRoom { path, free_bytes, needed_bytes, is_first: false })
        }
        copied => copied.map_err(failed),
    }
}

fn copy(disk: &dyn Disk, file: DataFileKind, plain: &dyn StorageBackend) -> io::Result<()> {
    copy_plain(plain, disk.replace(file)?).inspect_err(|_| {
        // Empty the partial copy, which is useless and may have filled the disk.
        let _ = disk.replace(file);
    })?;
    disk.put_in_place(file)
}
