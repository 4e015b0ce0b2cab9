//! The queue between the process's logging and stderr.
//!
//! **Invariant:** logging never blocks on the reader of stderr. Lines go into a bounded queue, and one thread writes
//! them. If the queue is full, the line is dropped and counted.

use std::io::{self, Write};
use std::mem::take;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tracing_subscriber::fmt::MakeWriter;
use twin_rest::escape_bidi_controls;

use crate::limits::{LOG_EXIT_TIMEOUT, LOG_QUEUE_BYTES_MAX, LOG_RETRY_PAUSE};

/// The queue of this process.
pub(crate) static LOG: LogQueue = LogQueue::new();

/// A bounded queue of log lines that are waiting to be written.
#[derive(Debug)]
pub(crate) struct LogQueue {
    lines: Mutex<QueuedLogLines>,
    /// Notified when a line is queued, and when the writer has finished a write.
    changed: Condvar,
    dropped: AtomicU64,
    writer: Once,
}

#[derive(Debug)]
struct QueuedLogLines {
    text: Vec<u8>,
    /// Whether the writer thread is writing lines that it took from the queue.
    is_writing: bool,
}

impl LogQueue {
    const fn new() -> Self {
        Self {
            lines: Mutex::new(QueuedLogLines { text: Vec::new(), is_writing: false }),
            changed: Condvar::new(),
            dropped: AtomicU64::new(0),
            writer: Once::new(),
        }
    }

    /// Starts the thread that writes to stderr. Only the first call has an effect.
    pub(crate) fn start(&'static self) {
        self.writer.call_once(|| {
            let writer = std::thread::Builder::new().name("twinmesh-log".to_owned());
            if let Err(error) = writer.spawn(|| self.write_to(io::stderr())) {
                eprintln!("logging is disabled: failed to start the log thread: {error}");
            }
        });
    }

    /// Returns the number of lines dropped since the process started.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Queues one or more whole lines.
    pub(crate) fn push(&self, lines: &[u8]) {
        let mut queued = self.lines.lock();
        if queued.text.len() + lines.len() > LOG_QUEUE_BYTES_MAX {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queued.text.extend_from_slice(lines);
        drop(queued);
        self.changed.notify_all();
    }

    /// Waits until every line is written, for [`LOG_EXIT_TIMEOUT`] at most.
    pub(crate) fn finish(&self) {
        let mut lines = self.lines.lock();
        let is_left = |lines: &mut QueuedLogLines| lines.is_writing || !lines.text.is_empty();
        self.changed.wait_while_for(&mut lines, is_left, LOG_EXIT_TIMEOUT);
    }

    fn write_to(&self, mut out: impl Write) {
        let mut dropped_logged = 0;
        loop {
            let mut lines = self.lines.lock();
            lines.is_writing = false;
            self.changed.notify_all();
            self.changed.wait_while(&mut lines, |lines| lines.text.is_empty());
            lines.is_writing = true;
            let text = take(&mut lines.text);
            drop(lines);
            write_all(&mut out, &text, LOG_RETRY_PAUSE);
            let dropped = self.dropped();
            if dropped > dropped_logged {
                tracing::warn!(
                    lines = dropped - dropped_logged,
                    "log lines were dropped because stderr was not read in time"
                );
                dropped_logged = dropped;
            }
        }
    }
}

/// Writes `text`, and gives up at a permanent error. Another process may have made stderr non-blocking, so `WouldBlock`
/// is retried after `pause`.
fn write_all(out: &mut impl Write, mut text: &[u8], pause: Duration) {
    while !text.is_empty() {
        match out.write(text) {
            Ok(0) => return,
            Ok(written) => text = &text[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(pause),
            // The reader is gone, so the text is discarded.
            Err(_) => return,
        }
    }
}

/// The writer for the log's formatter. Each write is one event, which goes into the queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogLine;

impl Write for LogLine {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        LOG.push(escape_bidi_controls(&String::from_utf8_lossy(line)).as_bytes());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for LogLine {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// A stand-in for stderr that blocks each write until the test allows it.
    struct Reader {
        allowed: Receiver<()>,
        read: Sender<Vec<u8>>,
    }

    impl Write for Reader {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.allowed.recv().map_err(io::Error::other)?;
            self.read.send(text.to_vec()).map_err(io::Error::other)?;
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn logging_never_blocks_and_overflowing_lines_are_dropped_and_counted() {
        let log = Arc::new(LogQueue::new());
        let ((allow, allowed), (read, lines)) = (channel(), channel());
        let writing = Arc::clone(&log);
        std::thread::spawn(move || writing.write_to(Reader { allowed, read }));
        let line = [b'x'; 1024];
        // Fill the queue. The writer may have taken some lines before it blocked, but at most one queue's worth.
        while log.dropped() < 10 {
            log.push(&line);
        }
        let begun = log.dropped();
        log.finish();
        assert_eq!(log.dropped(), begun, "an exit gives up on a reader that stands still");
        let mut read_bytes = 0;
        while read_bytes < LOG_QUEUE_BYTES_MAX {
            allow.send(()).unwrap();
            read_bytes += lines.recv().unwrap().len();
        }
        log.push(b"the last one\n");
        allow.send(()).unwrap();
        assert!(lines.recv().unwrap().ends_with(b"the last one\n"), "it goes on");
        log.finish();
        assert!(log.lines.lock().text.is_empty());
    }
}
