//! The single thread that writes the audit log, so that disk I/O never blocks a thread that serves requests.
//!
//! Lines that are queued together are written as a batch, with one fsync if any of them needs it.

use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use twin_core::clock::Clock;
use twin_core::time_text::rfc3339;

use super::AUDIT_DIR;
use super::file::AuditSeriesFile;
use super::line::{Kind, Line, Record};
use super::losses::LostAuditLines;
use super::read::{AuditPage, AuditReader};
use crate::bidi::escape_bidi_controls;
use crate::limits::{AUDIT_FILE_BYTES_MAX, AUDIT_QUEUE_MAX, AUDIT_SYNC_INTERVAL, AUDIT_TIMEOUT, AUDIT_WRITE_BATCH_MAX};

/// An error writing an audit line. The line is lost, except after a timeout, when it may still be written later.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// Writing or syncing the file failed.
    #[error("failed to write the audit log: {0}")]
    Io(io::Error),
    /// The audit log's disk is full.
    #[error("the node's disk is full: no space for the audit log in {0}; make room on that disk and retry")]
    NoRoom(PathBuf),
    /// The queue is full, or the write timed out.
    #[error("the audit log cannot keep up with writes")]
    Late,
    /// The node is stopping.
    #[error("the audit log is closed")]
    Closed,
}

type AuditWriteReply = oneshot::Sender<Result<u64, AuditError>>;

enum AuditWriterCommand {
    Write(Box<Record>, Option<AuditWriteReply>),
    Stop,
}

/// The audit log. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog(Arc<AuditLogInner>);

struct AuditLogInner {
    dir: PathBuf,
    jobs: SyncSender<AuditWriterCommand>,
    thread: Mutex<Option<JoinHandle<()>>>,
    counts: Arc<AuditLineCounts>,
    /// Allows one read at a time, since each read holds a whole file in memory.
    reading: Arc<tokio::sync::Mutex<AuditReader>>,
}

#[derive(Default)]
struct AuditLineCounts {
    written: [AtomicU64; Kind::ALL.len()],
    lost: AtomicU64,
}

impl AuditLog {
    /// Opens the log in a data directory and starts its writer thread. Each series gets a third of `bytes_max`, rounded
    /// down to whole files, but at least two files.
    pub fn open(data_dir: &Path, bytes_max: u64, clock: Arc<dyn Clock>) -> io::Result<Self> {
        let dir = data_dir.join(AUDIT_DIR);
        match fs::DirBuilder::new().mode(0o700).create(&dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }

        let files_max = (bytes_max / Kind::ALL.len() as u64 / AUDIT_FILE_BYTES_MAX).max(2) as usize;
        let mut last = 0;
        let mut open = |kind| {
            let (series, its_last) = AuditSeriesFile::open(&dir, kind, files_max)?;
            last = last.max(its_last);
            Ok::<_, io::Error>(series)
        };
        let series = [open(Kind::Changes)?, open(Kind::Steering)?, open(Kind::Security)?];

        let counts = Arc::<AuditLineCounts>::default();
        let (jobs, queue) = sync_channel(AUDIT_QUEUE_MAX);
        let synced_at = Duration::ZERO;
        let losses = LostAuditLines::default();
        let writer =
            AuditWriter { dir: dir.clone(), series, last, synced_at, clock, losses, counts: Arc::clone(&counts) };

        let thread = std::thread::Builder::new().name("twinmesh-audit".to_owned()).spawn(move || writer.run(&queue))?;
        let thread = Mutex::new(Some(thread));
        let reading = Arc::default();
        Ok(Self(Arc::new(AuditLogInner { dir, jobs, thread, counts, reading })))
    }

    /// Writes a first entry to the changes series, if that series is empty.
    pub async fn begin_with(&self, what: &str, detail: String) {
        if self.read(vec![Kind::Changes], u64::MAX, 1).await.is_ok_and(|page| page.lines.is_empty()) {
            // Ignore the result: the audit log itself reports and counts a failed write.
            drop(
                self.write(Record { detail: Some(detail), status: Some(200), ..Record::new(Kind::Changes, what) })
                    .await,
            );
        }
    }

    /// Writes a line, and returns its number. A line of [`Kind::Changes`] is synced to disk before this returns.
    pub async fn write(&self, record: Record) -> Result<u64, AuditError> {
        let (sender, receiver) = oneshot::channel();
        self.0.jobs.try_send(AuditWriterCommand::Write(record.into(), Some(sender))).map_err(|_| self.lost())?;
        match tokio::time::timeout(AUDIT_TIMEOUT, receiver).await {
            Ok(Ok(written)) => written,
            Ok(Err(_)) => Err(AuditError::Closed),
            // The line may still be written later.
            Err(_) => Err(AuditError::Late),
        }
    }

    /// Queues a line without waiting. If the queue is full, the line is counted as lost.
    pub fn note(&self, record: Record) {
        if self.0.jobs.try_send(AuditWriterCommand::Write(record.into(), None)).is_err() {
            self.lost();
        }
    }

    fn lost(&self) -> AuditError {
        self.0.counts.lost.fetch_add(1, Ordering::Relaxed);
        AuditError::Late
    }

    /// The number of lines of a kind that this process has written.
    pub(crate) fn written(&self, kind: Kind) -> u64 {
        self.0.counts.written[kind as usize].load(Ordering::Relaxed)
    }

    /// The number of lines that this process has lost.
    pub(crate) fn lost_lines(&self) -> u64 {
        self.0.counts.lost.load(Ordering::Relaxed)
    }

    /// Returns the newest lines numbered below `before`, newest first.
    pub(crate) async fn read(&self, kinds: Vec<Kind>, before: u64, limit: usize) -> io::Result<AuditPage> {
        let mut reader = Arc::clone(&self.0.reading).lock_owned().await;
        let dir = self.0.dir.clone();
        let page = tokio::task::spawn_blocking(move || reader.read(&dir, &kinds, before, limit)).await;
        page.unwrap_or_else(|died| Err(io::Error::other(died)))
    }

    /// Writes the queued lines, and stops the writer thread.
    pub async fn stop(&self) {
        let Some(thread) = self.0.thread.lock().take() else { return };
        let jobs = self.0.jobs.clone();
        let _ended = tokio::task::spawn_blocking(move || {
            let _gone = jobs.send(AuditWriterCommand::Stop);
            thread.join()
        })
        .await;
    }
}

struct AuditWriter {
    dir: PathBuf,
    series: [AuditSeriesFile; Kind::ALL.len()],
    last: u64,
    /// Monotonic time of the last periodic sync.
    synced_at: Duration,
    clock: Arc<dyn Clock>,
    losses: LostAuditLines,
    counts: Arc<AuditLineCounts>,
}

impl AuditWriter {
    fn run(mut self, queue: &Receiver<AuditWriterCommand>) {
        loop {
            let first = match queue.recv_timeout(AUDIT_SYNC_INTERVAL) {
                Ok(job) => Some(job),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let more = std::iter::from_fn(|| queue.try_recv().ok()).take(AUDIT_WRITE_BATCH_MAX);

            let mut appended = Vec::new();
            let mut stop = false;
            for job in first.into_iter().chain(more) {
                match job {
                    AuditWriterCommand::Stop => stop = true,
                    AuditWriterCommand::Write(record, written) => {
                        let kind = record.kind;
                        let outcome = self.append(*record);
                        appended.push((kind, outcome, written));
                    }
                }
            }
            self.sync_and_reply(appended);

            let now = self.clock.monotonic();
            let lost = if stop { self.losses.rest() } else { self.losses.due(now) };
            if let Some(lines) = lost {
                tracing::error!(lines, dir = %self.dir.display(), "additional audit log entries could not be written and were lost");
            }

            if stop || now.saturating_sub(self.synced_at) >= AUDIT_SYNC_INTERVAL {
                self.synced_at = now;
                self.sync();
            }
            if stop {
                return;
            }
        }
    }

    /// Syncs the series that have unsynced lines. An idle node has none, which spares its flash storage.
    fn sync(&mut self) {
        for series in &mut self.series {
            if let Err(error) = series.sync() {
                tracing::warn!(%error, "failed to sync the audit log");
            }
        }
    }

    fn append(&mut self, mut record: Record) -> io::Result<u64> {
        record.clip();
        let series = &mut self.series[record.kind as usize];
        let line = Line { n: self.last + 1, at: rfc3339(self.clock.wall()), node: None, record };
        let mut bytes = escape_bidi_controls(&serde_json::to_string(&line)?).into_owned().into_bytes();
        bytes.push(b'\n');
        series.append(&bytes)?;
        self.last = line.n;
        Ok(line.n)
    }

    fn sync_and_reply(&mut self, appended: Vec<(Kind, io::Result<u64>, Option<AuditWriteReply>)>) {
        let wants_sync = appended.iter().any(|(kind, outcome, _)| *kind == Kind::Changes && outcome.is_ok());
        let synced = if wants_sync { self.series[Kind::Changes as usize].sync() } else { Ok(()) };

        for (kind, outcome, written) in appended {
            let outcome = match (&synced, outcome) {
                (Err(error), Ok(_)) if kind == Kind::Changes => Err(io::Error::new(error.kind(), error.to_string())),
                (_, outcome) => outcome,
            };
            match &outcome {
                Ok(_) => self.counts.written[kind as usize].fetch_add(1, Ordering::Relaxed),
                Err(error) => {
                    self.losses.add();
                    if let Some(lines) = self.losses.due(self.clock.monotonic()) {
                        tracing::error!(%error, lines, kind = kind.as_str(), dir = %self.dir.display(), "failed to write the audit log; entries are being lost");
                    }
                    self.counts.lost.fetch_add(1, Ordering::Relaxed)
                }
            };

            if let Some(written) = written {
                // The caller may have stopped waiting.
                let _ = written.send(outcome.map_err(|error| match error.kind() {
                    io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => AuditError::NoRoom(self.dir.clone()),
                    _ => AuditError::Io(error),
                }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::clock::ManualClock;
    use twin_core::numbers::WallTime;

    fn open(dir: &Path) -> AuditLog {
        AuditLog::open(dir, crate::limits::AUDIT_BYTES_DEFAULT, Arc::new(ManualClock::new(WallTime::new(1_000))))
            .unwrap()
    }

    #[tokio::test]
    async fn lines_of_all_kinds_are_read_back_newest_first_and_numbers_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let audit = open(dir.path());
        for n in 1..=9 {
            let kind = Kind::ALL[n as usize % 3];
            assert_eq!(audit.write(Record::new(kind, format!("w{n}"))).await.unwrap(), n);
        }
        audit.stop().await;
        assert!(matches!(
            audit.write(Record::new(Kind::Changes, "late")).await,
            Err(AuditError::Late | AuditError::Closed)
        ));
        let audit = open(dir.path());
        assert_eq!(audit.write(Record::new(Kind::Security, "w10")).await.unwrap(), 10);
        let page = audit.read(Kind::ALL.to_vec(), u64::MAX, 4).await.unwrap();
        assert_eq!(page.lines.iter().map(|line| line.n).collect::<Vec<_>>(), [10, 9, 8, 7]);
        let page = audit.read(Kind::ALL.to_vec(), page.next.unwrap(), 100).await.unwrap();
        assert_eq!(page.lines.iter().map(|line| line.n).collect::<Vec<_>>(), [6, 5, 4, 3, 2, 1]);
        assert_eq!(page.next, None);
        let page = audit.read(vec![Kind::Security], u64::MAX, 100).await.unwrap();
        assert_eq!(page.lines.iter().map(|line| line.n).collect::<Vec<_>>(), [10, 8, 5, 2]);
        assert_eq!(page.lines[3].at, "1970-01-01T00:00:01.000Z");
        audit.stop().await;
    }

    #[tokio::test]
    async fn a_series_keeps_as_many_files_as_the_size_of_the_log_allows() {
        for (mib, files) in [(12, 2), (20, 3), (600, 11)] {
            let dir = tempfile::tempdir().unwrap();
            let folder = dir.path().join(AUDIT_DIR);
            fs::create_dir(&folder).unwrap();
            let full = "x".repeat(AUDIT_FILE_BYTES_MAX as usize - 1) + "\n";
            for number in 1..=10 {
                let content = if number == 10 { &full } else { "" };
                fs::write(folder.join(format!("steering-{number:010}.jsonl")), content).unwrap();
            }
            let audit = AuditLog::open(dir.path(), mib << 20, Arc::new(ManualClock::new(WallTime::new(1)))).unwrap();
            audit.write(Record::new(Kind::Steering, "begins a file")).await.unwrap();
            audit.stop().await;
            assert_eq!(crate::audit::file::newest_first(&folder, Kind::Steering).unwrap().count(), files);
        }
    }

    #[tokio::test]
    async fn start_line_is_hidden_once_the_change_has_an_outcome() {
        let dir = tempfile::tempdir().unwrap();
        let audit = open(dir.path());
        let begun = audit.write(Record::new(Kind::Changes, "a")).await.unwrap();
        audit.write(Record::new(Kind::Changes, "never answered")).await.unwrap();
        let done = Record { begun: Some(begun), status: Some(201), ..Record::new(Kind::Changes, "a") };
        audit.write(done).await.unwrap();
        let page = audit.read(Kind::ALL.to_vec(), u64::MAX, 10).await.unwrap();
        assert_eq!(page.lines.iter().map(|line| line.n).collect::<Vec<_>>(), [3, 2]);
        // The start line is also hidden if the outcome is on another page.
        let page = audit.read(Kind::ALL.to_vec(), 2, 10).await.unwrap();
        assert_eq!(page.lines, []);
        audit.stop().await;
    }
}
