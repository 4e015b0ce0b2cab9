//! Reads configuration files safely: checks the file type first, limits the size, and never blocks on a named pipe.
//!
//! Opening a named pipe blocks until another process writes to it, and a device file may be endless. Use
//! [`read_small_file`] for files in a data directory; [`read_given_text`] for paths from the command line, where a
//! shell's `<(...)` is a pipe; and [`check_regular`] for files that are too large to read into memory.
//!
//! The readers accept files written on Windows: UTF-8 or UTF-16 with a byte-order mark.

mod read;
mod trusted;

pub use read::{
    SmallFileError, check_regular, open_regular, read_given_file, read_given_text, read_small_bytes, read_small_file,
    read_small_text,
};
pub use trusted::trusted_certificates;
