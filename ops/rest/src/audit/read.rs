//! Reads the audit log, newest first.
//!
//! A change has a start line and an outcome line. A page omits the start line if the outcome is logged, possibly in a
//! newer file. So that reading all pages takes time linear in the size of the log, the reader caches, for each full
//! file, which start lines in older files have their outcome in that file.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::file::{content_of, newest_first};
use super::line::{Kind, Line};
use crate::limits::AUDIT_PAGE_BYTES_MAX;

/// A page of audit lines, newest first.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AuditPage {
    pub(crate) lines: Vec<Line>,
    /// The cursor for the next page, which contains the lines numbered below this value. `None` if there are no more
    /// lines.
    pub(crate) next: Option<u64>,
}

/// Reads pages, and caches a summary of each full file that it has read.
#[derive(Debug, Default)]
pub(super) struct AuditReader {
    /// Summaries of full files, by series.
    summaries: [HashMap<PathBuf, AuditFileSummary>; Kind::ALL.len()],
    #[cfg(test)]
    files_read: usize,
}

/// The information about a file that is needed to build pages of older lines.
#[derive(Debug)]
struct AuditFileSummary {
    /// Number of the file's first line.
    first: u64,
    /// Numbers of the start lines that are in older files but whose outcome is logged in this file.
    answered: Vec<u64>,
}

/// The line-number fields of an audit line, which are cheaper to parse than the whole line.
#[derive(Deserialize)]
struct AuditLineNumbers {
    n: u64,
    begun: Option<u64>,
}

impl AuditReader {
    /// Returns the newest lines numbered below `before`. A change's start line is omitted if its outcome line exists,
    /// since that line contains the same information.
    pub(super) fn read(&mut self, dir: &Path, kinds: &[Kind], before: u64, limit: usize) -> io::Result<AuditPage> {
        // Each line with its size in bytes.
        let mut lines: Vec<(Line, usize)> = Vec::new();
        for kind in kinds {
            // Read one line more than `limit`, to detect whether another page follows.
            self.of_kind(dir, *kind, before, limit + 1, &mut lines)?;
        }
        lines.sort_unstable_by_key(|(line, _)| std::cmp::Reverse(line.n));
        let mut bytes = 0;
        let fits = |(_, length): &&(Line, usize)| {
            bytes += length;
            bytes <= AUDIT_PAGE_BYTES_MAX
        };
        let shown = lines.iter().take(limit).take_while(fits).count();
        let more = lines.len() > shown;
        let lines: Vec<Line> = lines.into_iter().take(shown).map(|(line, _)| line).collect();
        let next = if more { lines.last().map(|line| line.n) } else { None };
        Ok(AuditPage { lines, next })
    }

    fn of_kind(
        &mut self,
        dir: &Path,
        kind: Kind,
        before: u64,
        wanted: usize,
        into: &mut Vec<(Line, usize)>,
    ) -> io::Result<()> {
        let paths: Vec<PathBuf> = newest_first(dir, kind)?.collect();
        let summaries = &mut self.summaries[kind as usize];
        summaries.retain(|path, _| paths.last().is_some_and(|oldest| path >= oldest));

        let mut answered = HashSet::new();
        let mut found = 0;
        for (age, path) in paths.into_iter().enumerate() {
            if let Some(summary) = summaries.get(&path).filter(|summary| summary.first >= before) {
                answered.extend(&summary.answered);
                continue;
            }

            // Rotation may have deleted the file since it was listed.
            let Some(content) = content_of(&path)? else { continue };
            #[cfg(test)]
            {
                self.files_read += 1;
            }

            let mut first = u64::MAX;
            let mut answered_here = Vec::new();
            for text in content.rsplit(|byte| *byte == b'\n') {
                // Skip lines that were torn by a crash or a full disk.
                let Ok(AuditLineNumbers { n, begun }) = serde_json::from_slice(text) else { continue };
                first = n;
                answered_here.extend(begun);
                answered.extend(begun);
                if n < before
                    && !answered.contains(&n)
                    && let Ok(line) = serde_json::from_slice(text)
                {
                    into.push((line, text.len()));
                    found += 1;
                    if found == wanted {
                        return Ok(());
                    }
                }
            }

            // The newest file still grows, so its summary is not cached.
            if age > 0 {
                summaries.insert(
                    path,
                    AuditFileSummary {
                        first,
                        answered: answered_here.into_iter().filter(|begun| *begun < first).collect(),
                    },
                );
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::Record;

    const FILES: u64 = 40;
    const LINES_OF_FILE: u64 = 10;

    /// Writes a series in which the last line is the outcome of the change that the first line starts. All other lines
    /// are changes without an outcome.
    fn write_series(dir: &Path) {
        for file in 0..FILES {
            let mut content = Vec::new();
            for n in file * LINES_OF_FILE + 1..=(file + 1) * LINES_OF_FILE {
                let begun = (n == FILES * LINES_OF_FILE).then_some(1);
                let record = Record { begun, ..Record::new(Kind::Changes, "x") };
                serde_json::to_writer(&mut content, &Line { n, at: String::new(), node: None, record }).unwrap();
                content.push(b'\n');
            }
            std::fs::write(dir.join(format!("changes-{file:010}.jsonl")), content).unwrap();
        }
    }

    #[test]
    fn old_pages_read_few_files_and_still_see_outcomes_in_skipped_files() {
        let dir = tempfile::tempdir().unwrap();
        write_series(dir.path());
        // Add a newer file, so that the file with the outcome counts as full.
        std::fs::write(dir.path().join(format!("changes-{FILES:010}.jsonl")), "").unwrap();
        let (mut reader, mut numbers, mut before) = (AuditReader::default(), Vec::new(), Some(u64::MAX));
        while let Some(from) = before {
            reader.files_read = 0;
            let page = reader.read(dir.path(), &Kind::ALL, from, 7).unwrap();
            assert!(reader.files_read <= 4, "{} files for the lines before {from}", reader.files_read);
            numbers.extend(page.lines.iter().map(|line| line.n));
            before = page.next;
        }
        assert_eq!(numbers, (2..=FILES * LINES_OF_FILE).rev().collect::<Vec<_>>());
        assert_eq!(
            AuditReader::default().read(dir.path(), &Kind::ALL, 3, 7).unwrap().lines.len(),
            1,
            "without summaries"
        );
    }
}
