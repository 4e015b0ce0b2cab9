//! Keeps the latest lines of the agent's log in memory, for the method `logs` of the box's twin.

use std::collections::VecDeque;
use std::io::{self, Write};

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::limits::{LOG_LINE_CHARS_MAX, LOG_LINES_MAX, LOG_PAGE_BYTES_MAX};

static TAIL: Mutex<LogTail> = Mutex::new(LogTail { dropped: 0, lines: VecDeque::new() });

#[derive(Default)]
struct LogTail {
    /// The number of dropped lines, which is also the oldest kept line's number.
    dropped: usize,
    lines: VecDeque<String>,
}

/// The payload of the method `logs`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogRequest {
    lines: Option<usize>,
    /// If set, only lines with lower numbers are returned.
    before: Option<usize>,
}

impl LogTail {
    fn push(&mut self, line: &str) {
        if self.lines.len() == LOG_LINES_MAX {
            self.lines.pop_front();
            self.dropped += 1;
        }
        self.lines
            .push_back(line.chars().take(LOG_LINE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect());
    }

    fn page(&self, request: &LogRequest) -> Value {
        let end = request.before.unwrap_or(usize::MAX).saturating_sub(self.dropped).min(self.lines.len());
        let mut bytes = 0;
        let fits = |line: &&String| {
            bytes += json!(line).to_string().len() + 1;
            bytes <= LOG_PAGE_BYTES_MAX
        };
        let start =
            end - self.lines.range(..end).rev().take(request.lines.unwrap_or(LOG_LINES_MAX)).take_while(fits).count();
        json!({"first": self.dropped + start, "lines": self.lines.range(start..end).collect::<Vec<_>>()})
    }
}

/// Returns the newest of the requested log lines that fit into one response, oldest first.
pub(crate) fn page(request: &LogRequest) -> Value {
    TAIL.lock().page(request)
}

/// Writes to standard error, and keeps a copy. The log's formatter writes each event in one call.
pub(crate) struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        TAIL.lock().push(String::from_utf8_lossy(event).trim_end());
        io::stderr().write_all(event).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_go_backwards_through_the_lines_that_are_kept() {
        let mut tail = LogTail::default();
        for number in 0..LOG_LINES_MAX + 5 {
            tail.push(&format!("{number}\u{1b}"));
        }
        let page = |before| tail.page(&LogRequest { lines: Some(2), before });
        assert_eq!(page(None)["first"], LOG_LINES_MAX + 3);
        assert_eq!(page(Some(8)), json!({"first": 6, "lines": ["6 ", "7 "]}));
        assert_eq!(page(Some(6)), json!({"first": 5, "lines": ["5 "]}));
        assert_eq!(page(Some(2))["lines"], json!([]));
    }

    #[test]
    fn a_page_fits_into_the_answer_to_a_call() {
        let mut tail = LogTail::default();
        for _ in 0..100 {
            tail.push(&"\"".repeat(2 * LOG_LINE_CHARS_MAX));
        }
        let length = tail.page(&LogRequest::default()).to_string().len();
        assert!((LOG_PAGE_BYTES_MAX / 2..32 << 10).contains(&length), "{length}");
    }
}
