//! The limits of price lists, each with its rationale.

use std::time::Duration;

/// Maximum size of a file, and of a sheet's text, in bytes. 500 stores with 5,000 labels each take about 75 MB.
pub const FILE_BYTES_MAX: usize = 128 << 20;
/// Maximum number of rows: four times the limit of an Excel sheet.
pub const ROWS_MAX: usize = 4 << 20;
/// Maximum number of cells, including empty cells. Each takes 5 bytes of memory besides its text.
pub const CELLS_MAX: usize = 32 << 20;
/// Maximum number of columns, including ignored columns. A shop system's export has about a hundred.
pub const COLUMNS_MAX: usize = 1024;
/// Maximum number of value columns. Each is looked up in every selected twin.
pub const VALUE_COLUMNS_MAX: usize = 128;
/// Maximum number of key columns, including the site.
pub const KEY_COLUMNS_MAX: usize = 8;
/// Maximum total size of a row's key cells, which become part of a storage key.
pub const KEY_BYTES_MAX: usize = 230;
/// Maximum total size of a row's values: twice the size limit of a twin's section.
pub const ROW_BYTES_MAX: usize = 64 << 10;
/// Maximum unpacked size of an xlsx file. A million rows of five columns take about 200 MB.
pub const UNPACKED_BYTES_MAX: u64 = 256 << 20;
/// Maximum unpacked size of an xlsx file's shared strings, which are held in memory.
pub const SHARED_STRINGS_BYTES_MAX: u64 = 64 << 20;
/// Maximum unpacked size of an xlsx file's styles or list of sheets. A five-byte style takes hundreds of bytes in
/// memory.
pub const METADATA_BYTES_MAX: u64 = 4 << 20;
/// Maximum number of parts (ZIP entries) in an xlsx file.
pub const PARTS_MAX: usize = 10_000;
/// Maximum number of visible sheets that are searched for the list.
pub const SHEETS_MAX: usize = 32;
/// Address space limit of the process that parses a workbook. It covers the file, its shared strings, and the sheet
/// while its buffers grow.
pub const CHILD_MEMORY_BYTES_MAX: u64 = 1 << 30;
/// CPU time limit of the workbook parser, in seconds: a few times as long as parsing a million rows takes.
pub const CHILD_CPU_S_MAX: u64 = 40;
/// Wall-clock timeout of the workbook parser, which may get little CPU time on a busy machine.
pub(crate) const CHILD_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum size of the workbook parser's reply: a sheet's text, plus the largest encodings of its cells and rows.
pub(crate) const CHILD_REPLY_BYTES_MAX: u64 = (FILE_BYTES_MAX + 7 * CELLS_MAX + 12 * ROWS_MAX) as u64;
/// Maximum number of rejected lines that are reported individually. Further rejected lines are only counted.
pub const FAULTS_NAMED_MAX: usize = 100;
/// Maximum length of a text that counts as a date. A timestamp with nanoseconds and an offset has 35 bytes.
pub(crate) const DATE_BYTES_MAX: usize = 40;
/// Maximum number of a cell's characters that a message quotes.
pub(crate) const QUOTED_CHARS_MAX: usize = 60;
