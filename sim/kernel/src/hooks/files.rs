//! Hooks for files. The files are real, but a sync takes only virtual time, and the host's disk may fail.

use std::ffi::CStr;
use std::fs::{File, Metadata};
use std::io::Seek as _;
use std::mem::ManuallyDrop;
use std::os::fd::{FromRawFd as _, RawFd};

use libc::{c_char, c_int, c_uint};
use twin_sim_kernel_macros::intercept;

use super::descriptors::own;
use crate::disk::DiskState;
use crate::host::Host;
use crate::kernel::{Kernel, with};
use crate::launch::FOLDER;
use crate::limits::{DISK_BYTES, NEVER};
use crate::network::Checked;
use crate::scheduler::Wait;
use crate::turn::{block, block_until};

fn borrow(fd: RawFd) -> ManuallyDrop<File> {
    // SAFETY: the hook's caller keeps the descriptor open, and this handle never closes it.
    ManuallyDrop::new(unsafe { File::from_raw_fd(fd) })
}

/// Returns the file's metadata. `None` if `fd` is invalid, is a standard stream, or is not a regular file.
fn metadata(fd: RawFd) -> Option<Metadata> {
    (fd > libc::STDERR_FILENO).then(|| borrow(fd).metadata().ok()).flatten().filter(Metadata::is_file)
}

impl Kernel {
    /// Returns the error, if any, that the disk's current fault causes for a write or resize that ends at the offset
    /// `end`.
    fn check_disk(&mut self, file: &Metadata, end: u64) -> Checked<()> {
        match self.host().disk.state {
            DiskState::Failing => Err(libc::EIO),
            DiskState::Full if end > file.len() => Err(libc::ENOSPC),
            _ => Ok(()),
        }
    }
}

/// Checks the disk's state before a write, and records the write so that a power cut can undo it. `offset` defaults to
/// the descriptor's position.
pub(super) fn before_write(fd: RawFd, offset: Option<u64>, length: usize) -> Checked<()> {
    with(|kernel| {
        // The main host never loses power, so its writes are not tracked, and most tests incur no overhead.
        let is_tracked = kernel.host_id() != Host::MAIN;
        let needs_check = is_tracked || kernel.host().disk.state != DiskState::Healthy;
        let Some(file) = needs_check.then(|| metadata(fd)).flatten() else { return Ok(()) };
        let offset = offset.unwrap_or_else(|| {
            // SAFETY: this command takes no argument.
            let appends = unsafe { libc::fcntl(fd, libc::F_GETFL) } & libc::O_APPEND != 0;
            if appends { file.len() } else { borrow(fd).stream_position().expect("a regular file has a position") }
        });
        kernel.check_disk(&file, offset + length as u64)?;
        if is_tracked {
            kernel.host().unsynced.record(fd, &file, offset, length);
        }
        Ok(())
    })
}

/// Runs `change`, which truncates or preallocates a file, if the disk's state allows a size of `length` bytes. Records
/// the file's new length.
fn resize(fd: RawFd, length: u64, change: impl FnOnce() -> Checked<c_int>) -> Checked<c_int> {
    with(|kernel| {
        metadata(fd).map_or(Ok(()), |file| kernel.check_disk(&file, length))?;
        change()?;
        metadata(fd).inspect(|file| kernel.host().unsynced.resize(file));
        Ok(0)
    })
}

/// Waits for the simulated sync time, then makes the file's earlier writes durable, unless the disk has a fault that
/// prevents it.
fn sync(fd: RawFd) -> Checked<c_int> {
    let last_write = with(|kernel| kernel.host().unsynced.count);
    let done = with(|kernel| {
        let mean = kernel.host().disk.sync_time.as_nanos() as u64;
        kernel.now + mean / 2 + kernel.random.below(mean)
    });
    block(Wait::Nothing, done);
    let synced = block_until(Wait::Disk, NEVER, |kernel| match kernel.host().disk.state {
        DiskState::Hanging => None,
        DiskState::Failing => Some(Err(libc::EIO)),
        DiskState::Lying => Some(Ok(0)),
        DiskState::Healthy | DiskState::Full => {
            metadata(fd).inspect(|file| kernel.host().unsynced.sync(file, last_write));
            Some(Ok(0))
        }
    });
    synced.expect("the wait has no deadline")
}

/// Opens a file for the running process. Hides `/proc` and `/sys`, which describe the real machine.
fn open_file(path: *const c_char, flags: c_int, open: impl FnOnce() -> Checked<RawFd>) -> Checked<RawFd> {
    // SAFETY: the hook's caller passes a C string.
    let path = unsafe { CStr::from_ptr(path) }.to_bytes();
    if (path.starts_with(b"/proc/") && !path.starts_with(FOLDER.as_bytes())) || path.starts_with(b"/sys/") {
        return Err(libc::ENOENT);
    }
    let fd = own(open()?);
    if flags & libc::O_TRUNC != 0 {
        with(|kernel| metadata(fd).inspect(|file| kernel.host().unsynced.resize(file)));
    }
    Ok(fd)
}

#[intercept]
fn open(path: *const c_char, flags: c_int, mode: c_uint) -> Checked<RawFd> {
    open_file(path, flags, || real(path, flags, mode))
}

#[intercept]
fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> Checked<RawFd> {
    open_file(path, flags, || real(path, flags, mode))
}

#[intercept]
fn pwrite64(fd: RawFd, bytes: *const u8, length: usize, offset: u64) -> Checked<isize> {
    before_write(fd, Some(offset), length)?;
    real(fd, bytes, length, offset)
}

#[intercept]
fn ftruncate64(fd: RawFd, length: u64) -> Checked<c_int> {
    resize(fd, length, || real(fd, length))
}

#[intercept]
fn fallocate64(fd: RawFd, mode: c_int, offset: u64, length: u64) -> Checked<c_int> {
    resize(fd, offset + length, || real(fd, mode, offset, length))
}

#[intercept]
fn fsync(fd: RawFd) -> Checked<c_int> {
    sync(fd)
}

#[intercept]
fn fdatasync(fd: RawFd) -> Checked<c_int> {
    sync(fd)
}

#[intercept]
fn statvfs64(path: *const c_char, result: *mut libc::statvfs64) -> Checked<c_int> {
    real(path, result)?;
    // SAFETY: the real call has filled the caller's structure.
    let result = unsafe { &mut *result };
    let is_full = with(|kernel| kernel.host().disk.state == DiskState::Full);
    result.f_blocks = DISK_BYTES / result.f_frsize.max(1);
    result.f_bfree = if is_full { 0 } else { result.f_blocks / 2 };
    result.f_bavail = result.f_bfree;
    Ok(0)
}
