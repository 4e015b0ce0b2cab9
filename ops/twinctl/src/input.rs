//! An input named on the command line: a file, a pipe, or standard input.
//!
//! Reading a pipe blocks until a writer opens it. Since that may never happen, a notice is printed after a short wait.

use std::fs::{self, File};
use std::io::{self, Cursor, IsTerminal as _, Read};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;

use twin_table_file::limits::RECODED_BYTES_MAX;
use twin_table_file::{TextError, is_utf_8};
use twin_text::{Encoding, decode_text};

use crate::limits::GIVEN_SILENCE_MAX;

/// An open input.
pub(crate) struct InputReader {
    source: Box<dyn Read>,
    notice: Option<SlowInputNotice>,
    length: Option<u64>,
    /// The input is converted to UTF-8, so positions in the bytes read do not match positions in the input.
    pub(crate) is_recoded: bool,
}

impl InputReader {
    /// Opens a path; `-` is standard input. For a pipe, blocks until there is a writer, and prints a notice if that
    /// takes long.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        if path == Path::new("-") {
            let stdin = io::stdin();
            let notice =
                stdin.is_terminal().then(|| SlowInputNotice::begin("standard input (end with Ctrl-D)".to_owned()));
            return Ok(Self { source: Box::new(stdin.lock()), notice, length: None, is_recoded: false });
        }
        let file_type = fs::metadata(path)?.file_type();
        if file_type.is_dir() {
            // A directory can be opened, and would then fail with a confusing read error.
            let told = "is a directory; specify a file, or - for standard input";
            return Err(io::Error::new(io::ErrorKind::IsADirectory, told));
        }
        let is_pipe = file_type.is_fifo();
        let notice = is_pipe.then(|| SlowInputNotice::begin(format!("a writer on the pipe {}", path.display())));
        let file = File::open(path)?;
        let length = file.metadata().ok().filter(fs::Metadata::is_file).map(|metadata| metadata.len());
        Ok(Self { source: Box::new(file), notice, length, is_recoded: false })
    }

    /// Opens a text input of any length, to be read as UTF-8. Other encodings are converted in memory. A pipe must be
    /// UTF-8, or UTF-16 with a byte-order mark.
    pub(crate) fn open_text(path: &Path) -> io::Result<Self> {
        let mut input = Self::open(path)?;
        let mut bytes = Vec::new();
        // Two bytes hold the mark of UTF-16, but not that of UTF-8.
        input.by_ref().take(2).read_to_end(&mut bytes)?;
        input.is_recoded =
            if input.length.is_some() { !is_utf_8(File::open(path)?)? } else { Encoding::for_bom(&bytes).is_some() };
        if !input.is_recoded {
            return Ok(Self { source: Box::new(Cursor::new(bytes).chain(input.source)), ..input });
        }
        input.by_ref().take(RECODED_BYTES_MAX).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > RECODED_BYTES_MAX {
            return Err(io::Error::other(TextError::TooLarge));
        }
        let text = decode_text(&bytes, None).checked()?.into_owned();
        Ok(Self { length: input.length.map(|_| text.len() as u64), source: Box::new(Cursor::new(text)), ..input })
    }

    /// The length in bytes, if the input is a regular file.
    pub(crate) fn length(&self) -> Option<u64> {
        self.length
    }
}

impl Read for InputReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(out);
        // Data or the end of the input has arrived, so cancel the notice.
        self.notice = None;
        read
    }
}

/// A notice that is printed after a delay, and names the input that the command is waiting for. Dropping it cancels the
/// notice.
struct SlowInputNotice(#[allow(dead_code, reason = "dropping it is what it is for")] Sender<()>);

impl SlowInputNotice {
    fn begin(of: String) -> Self {
        let (waits, until) = channel();
        thread::spawn(move || {
            if until.recv_timeout(GIVEN_SILENCE_MAX) == Err(RecvTimeoutError::Timeout) {
                eprintln!("twinctl: waiting for {of}");
            }
        });
        Self(waits)
    }
}
