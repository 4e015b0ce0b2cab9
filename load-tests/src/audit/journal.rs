//! A journal of the reports and events that a gateway process has made durable, and of their acks. It survives a kill
//! of the process.
//!
//! Each line is one `write` to the page cache, so it persists if the process is killed. The lines are:
//!
//! - `p DEVICE N`: report N is durable in the outbox.
//! - `a DEVICE N`: report N was acked.
//! - `r DEVICE N`: report N was permanently refused, which the audit does not expect.
//! - `e DEVICE N`: event N is durable.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use twin_workloads::Step;

/// Appends to a gateway's journal.
pub(crate) struct AckJournalWriter {
    file: File,
}

impl AckJournalWriter {
    /// Opens the journal for appending.
    pub(crate) fn open(path: &Path) -> anyhow::Result<Self> {
        let mut file = OpenOptions::new().create(true).append(true).open(path).context("the journal")?;
        // Ends a line that a kill may have torn.
        file.write_all(b"\n")?;
        Ok(Self { file })
    }

    /// Appends a line that records `step` for the device with index `device`.
    pub(crate) fn record(&self, device: usize, step: Step) -> anyhow::Result<()> {
        let (kind, number) = match step {
            Step::Promised(number) => ('p', number),
            Step::Acknowledged(number) => ('a', number),
            Step::Refused(number) => ('r', number),
            Step::EventPromised(number) => ('e', number),
        };
        (&self.file).write_all(format!("{kind} {device} {number}\n").as_bytes()).context("the journal")
    }
}

/// Reads the lines appended to a gateway's journal since the last poll.
#[derive(Debug)]
pub(crate) struct AckJournalReader {
    path: PathBuf,
    offset: u64,
    torn: String,
}

impl AckJournalReader {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, offset: 0, torn: String::new() }
    }

    /// Passes each new step to `take`, with its device's index. A journal that does not exist yet is empty.
    pub(crate) fn catch_up(&mut self, mut take: impl FnMut(usize, Step)) -> anyhow::Result<()> {
        let mut file = match File::open(&self.path) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error).context("the journal"),
        };
        file.seek(SeekFrom::Start(self.offset))?;
        let mut text = std::mem::take(&mut self.torn);
        self.offset += file.read_to_string(&mut text)? as u64;
        let whole = text.rfind('\n').map_or(0, |at| at + 1);
        self.torn = text.split_off(whole);
        text.lines().filter_map(parse).for_each(|(device, step)| take(device, step));
        Ok(())
    }
}

/// Parses a journal line. Returns `None` for a line that a kill has torn.
fn parse(line: &str) -> Option<(usize, Step)> {
    let mut fields = line.split(' ');
    let step = match fields.next()? {
        "p" => Step::Promised,
        "a" => Step::Acknowledged,
        "r" => Step::Refused,
        "e" => Step::EventPromised,
        _ => return None,
    };
    Some((fields.next()?.parse().ok()?, step(fields.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_is_read_incrementally_and_torn_lines_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let mut reader = AckJournalReader::new(path.clone());
        let mut read = || {
            let mut steps = Vec::new();
            reader.catch_up(|device, step| steps.push((device, step))).unwrap();
            steps
        };
        assert_eq!(read(), []);
        let journal = AckJournalWriter::open(&path).unwrap();
        journal.record(1, Step::Promised(7)).unwrap();
        (&journal.file).write_all(b"a 1").unwrap();
        assert_eq!(read(), [(1, Step::Promised(7))]);
        let journal = AckJournalWriter::open(&path).unwrap();
        let steps = [(0, Step::Acknowledged(3)), (1, Step::Refused(7)), (2, Step::EventPromised(4))];
        for (device, step) in steps {
            journal.record(device, step).unwrap();
        }
        assert_eq!(read(), steps);
    }
}
