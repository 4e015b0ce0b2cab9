//! Limits on table files, each with its rationale.

/// Maximum size of a row in bytes, including quoted line ends: twice the maximum size of a twin's section. Without a
/// limit, an unclosed quote would pull a whole file into memory.
pub const ROW_BYTES_MAX: u64 = 64 * 1024;
/// Bytes read from a file at once. A row's size is counted in steps of this size.
pub const READ_BYTES: usize = 16 * 1024;
/// Maximum number of bytes searched for the header: the longest row, plus room for titles above it.
pub const HEAD_BYTES_MAX: usize = 2 * ROW_BYTES_MAX as usize;
/// Maximum number of rows searched for the header. Instruments write a few dozen lines of metadata first.
pub const HEAD_ROWS_MAX: usize = 200;
/// Maximum size of a non-UTF-8 file, in bytes. Such a file is held in memory. The limit is enough for the million rows
/// that a spreadsheet can have.
pub const RECODED_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Maximum number of rows held in memory at once when a table is read backwards.
pub const BLOCK_ROWS: usize = 4096;
/// Approximate size limit, in bytes, of a block of rows held in memory when a table is read backwards.
pub const BLOCK_BYTES: u64 = 1024 * 1024;
