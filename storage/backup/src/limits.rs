//! Limits of the backup format, each with its rationale.

/// Maximum payload size of a frame, in bytes. A chunk holds 256 KiB of rows plus one more row, and the largest row is
/// about 100 KiB.
pub const FRAME_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum length of a file name in a backup, in bytes.
pub const FILE_NAME_BYTES_MAX: usize = 64;
