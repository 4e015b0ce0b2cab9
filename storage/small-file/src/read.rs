//! Reads whole files, up to a size limit.

use std::fs::{self, File, FileType};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use twin_text::{Encoding, decode_text};

/// Why a file was not read.
#[derive(Debug, thiserror::Error)]
pub enum SmallFileError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The path names something other than a regular file.
    #[error("the path is a {kind}, but must be a regular file (or a link to one)")]
    NotAFile {
        /// The kind of object at the path.
        kind: &'static str,
    },
    /// The path is a dangling symbolic link. This must not be mistaken for a file that never existed.
    #[error("the path is a link to {}, which does not exist: restore the target, or remove the link", target.display())]
    Dangling {
        /// The link's target.
        target: PathBuf,
    },
    /// The path is a named pipe (FIFO).
    #[error(
        "the path is a named pipe, which could block forever: use a regular file (or a link to one), or process \
         substitution such as <(command)"
    )]
    NamedPipe,
    /// The file exceeds the size limit.
    #[error("size exceeds the limit of {bytes_max} bytes: is it the right file?")]
    TooLong {
        /// The size limit, in bytes.
        bytes_max: u64,
    },
    /// The file is not text.
    #[error("not UTF-8 text: is it the right file?")]
    NotText,
}

impl From<SmallFileError> for io::Error {
    fn from(error: SmallFileError) -> Self {
        match error {
            SmallFileError::Io(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// Reads a regular file of at most `bytes_max` bytes. Strips any byte-order mark, and converts UTF-16 that has such a
/// mark to UTF-8. Does not rely on the length in the file's metadata, since a file may grow, and some files report no
/// length.
pub fn read_small_file(path: &Path, bytes_max: u64) -> Result<Vec<u8>, SmallFileError> {
    unmarked(read_small_bytes(path, bytes_max)?)
}

/// Like [`read_small_file`], but returns the bytes unchanged, so that offsets stay valid for later writes.
pub fn read_small_bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, SmallFileError> {
    bounded(open_regular(path)?, bytes_max)
}

/// Like [`read_small_file`], but returns UTF-8 text.
pub fn read_small_text(path: &Path, bytes_max: u64) -> Result<String, SmallFileError> {
    text(read_small_file(path, bytes_max)?)
}

/// Reads a path given on the command line: a file, a terminal, or an open pipe such as a shell's `<(...)`. Fails if the
/// content exceeds `bytes_max` bytes. On Linux, refuses a named pipe instead of blocking on it.
pub fn read_given_file(path: &Path, bytes_max: u64) -> Result<Vec<u8>, SmallFileError> {
    let file_type = fs::metadata(path)?.file_type();
    if file_type.is_dir() {
        return Err(SmallFileError::NotAFile { kind: kind_of(file_type) });
    }
    if is_named_pipe(path, file_type) {
        return Err(SmallFileError::NamedPipe);
    }
    unmarked(bounded(File::open(path)?, bytes_max)?)
}

/// Like [`read_given_file`], but returns UTF-8 text.
pub fn read_given_text(path: &Path, bytes_max: u64) -> Result<String, SmallFileError> {
    text(read_given_file(path, bytes_max)?)
}

/// Opens a regular file for reading. Checks the file type first, because opening a pipe blocks until another process
/// writes to it.
pub fn open_regular(path: &Path) -> Result<File, SmallFileError> {
    match fs::metadata(path) {
        Ok(metadata) => regular(metadata.file_type())?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(fs::read_link(path).map_or(error.into(), |target| SmallFileError::Dangling { target }));
        }
        Err(error) => return Err(error.into()),
    }
    Ok(File::open(path)?)
}

/// Fails unless an open file is a regular file. Intended for files that are opened for both reading and writing,
/// because opening a pipe in that mode does not block.
pub fn check_regular(file: &File) -> Result<(), SmallFileError> {
    regular(file.metadata()?.file_type())
}

fn regular(file_type: FileType) -> Result<(), SmallFileError> {
    if file_type.is_file() { Ok(()) } else { Err(SmallFileError::NotAFile { kind: kind_of(file_type) }) }
}

/// Whether the path is a named pipe, as opposed to an anonymous pipe inherited from the parent process. An anonymous
/// pipe links to `pipe:[N]`, which cannot be canonicalised. Always false outside Linux, where the two cannot be
/// distinguished.
fn is_named_pipe(path: &Path, file_type: FileType) -> bool {
    cfg!(target_os = "linux") && kind_of(file_type) == "pipe" && fs::canonicalize(path).is_ok()
}

fn bounded(source: impl Read, bytes_max: u64) -> Result<Vec<u8>, SmallFileError> {
    let mut bytes = Vec::new();
    source.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(SmallFileError::TooLong { bytes_max });
    }
    Ok(bytes)
}

/// Decodes a text that has a byte-order mark. Other content may be binary, such as DER, and is returned unchanged.
fn unmarked(bytes: Vec<u8>) -> Result<Vec<u8>, SmallFileError> {
    let Some((encoding, _)) = Encoding::for_bom(&bytes) else { return Ok(bytes) };
    let text = decode_text(&bytes, Some(encoding)).checked().map_err(|_| SmallFileError::NotText)?;
    Ok(text.into_owned().into_bytes())
}

fn text(bytes: Vec<u8>) -> Result<String, SmallFileError> {
    String::from_utf8(bytes).map_err(|_| SmallFileError::NotText)
}

fn kind_of(file_type: FileType) -> &'static str {
    if file_type.is_dir() {
        return "directory";
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::FileTypeExt as _;
        if file_type.is_fifo() {
            return "pipe";
        }
        if file_type.is_socket() {
            return "socket";
        }
    }
    "device"
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "runs mkfifo")]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_up_to_its_bound_and_not_a_byte_beyond() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        fs::write(&path, "12345").unwrap();
        assert_eq!(read_small_text(&path, 5).unwrap(), "12345");
        let error = read_small_text(&path, 4).unwrap_err();
        assert!(matches!(error, SmallFileError::TooLong { bytes_max: 4 }), "{error}");
        fs::write(&path, [0xff]).unwrap();
        assert!(matches!(read_small_text(&path, 5), Err(SmallFileError::NotText)));
        let missing = io::Error::from(read_small_file(&folder.path().join("none"), 5).unwrap_err());
        assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn every_reader_takes_a_byte_order_mark_but_the_one_that_keeps_offsets() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("f");
        fs::write(&path, "\u{feff}text").unwrap();
        assert_eq!(read_small_file(&path, 10).unwrap(), b"text");
        assert_eq!(read_small_text(&path, 10).unwrap(), "text");
        assert_eq!(read_given_file(&path, 10).unwrap(), b"text");
        assert_eq!(read_given_text(&path, 10).unwrap(), "text");
        assert_eq!(read_small_bytes(&path, 10).unwrap(), "\u{feff}text".as_bytes());
    }

    #[test]
    fn marked_utf_16_is_decoded_unless_it_is_torn_and_binary_content_is_unchanged() {
        assert_eq!(unmarked(b"\xfe\xff\0\xe4".to_vec()).unwrap(), "ä".as_bytes());
        assert!(matches!(unmarked(b"\xff\xfea".to_vec()), Err(SmallFileError::NotText)));
        assert_eq!(unmarked(b"0\x82\x01".to_vec()).unwrap(), b"0\x82\x01");
    }

    #[cfg(unix)]
    #[test]
    fn a_link_that_leads_nowhere_is_not_taken_for_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let link = folder.path().join("link");
        std::os::unix::fs::symlink("gone", &link).unwrap();
        let refused = io::Error::from(read_small_file(&link, 10).unwrap_err());
        assert_ne!(refused.kind(), io::ErrorKind::NotFound);
        assert!(refused.to_string().contains("a link to gone, which does not exist"), "{refused}");
        fs::write(folder.path().join("gone"), "x").unwrap();
        assert_eq!(read_small_file(&link, 10).unwrap(), b"x");
    }

    /// Reading these paths would hang: the pipe has no writer, and the device has no end.
    #[cfg(unix)]
    #[test]
    fn what_is_no_file_is_refused_by_what_it_is_and_not_waited_for() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        for (path, expected) in [(&*pipe, "pipe"), (folder.path(), "directory"), (Path::new("/dev/zero"), "device")] {
            match read_small_file(path, 10) {
                Err(SmallFileError::NotAFile { kind }) => assert_eq!(kind, expected),
                other => panic!("{path:?}: {other:?}"),
            }
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn what_somebody_names_may_be_a_pipe_of_the_shell_and_has_a_bound() {
        use std::io::Write as _;
        use std::os::fd::AsRawFd as _;

        let folder = tempfile::tempdir().unwrap();
        let (from, mut to) = io::pipe().unwrap();
        to.write_all(b"12345").unwrap();
        drop(to);
        assert_eq!(read_given_text(Path::new(&format!("/dev/fd/{}", from.as_raw_fd())), 5).unwrap(), "12345");
        // This pipe never gets a writer.
        let pipe = folder.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let refused = read_given_file(&pipe, 10).unwrap_err();
        assert!(matches!(refused, SmallFileError::NamedPipe), "{refused}");
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(&pipe, &link).unwrap();
        assert!(matches!(read_given_file(&link, 10), Err(SmallFileError::NamedPipe)));
        let endless = read_given_file(Path::new("/dev/zero"), 10).unwrap_err();
        assert!(matches!(endless, SmallFileError::TooLong { bytes_max: 10 }), "{endless}");
        let folder = read_given_file(folder.path(), 10).unwrap_err();
        assert!(matches!(folder, SmallFileError::NotAFile { kind: "directory" }), "{folder}");
    }

    #[test]
    fn a_device_that_is_open_is_told_from_a_file() {
        let file = tempfile::tempfile().unwrap();
        check_regular(&file).unwrap();
        let device = fs::OpenOptions::new().read(true).write(true).open("/dev/zero").unwrap();
        assert!(matches!(check_regular(&device), Err(SmallFileError::NotAFile { kind: "device" })));
    }
}
