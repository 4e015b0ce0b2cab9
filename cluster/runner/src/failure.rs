//! The errors for invalid code and for failed turns.

use std::time::Duration;

use crate::limits::{MEMORY_BYTES_MAX, OUTPUT_BYTES_MAX, TEXT_BYTES_MAX};

/// A failed check or turn. Displays as `fridge.js:3: TypeError: ...`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{script}{}: {message}", .line.map(|line| format!(":{line}")).unwrap_or_default())]
pub struct Failure {
    /// The kind of failure.
    pub kind: FailureKind,
    /// The name given to [`Code::new`](crate::Code::new), or the original file according to the code's source map.
    pub script: String,
    /// The line in a script, counted from 1, where known.
    pub line: Option<u32>,
    /// The error message, at most [`TEXT_BYTES_MAX`] bytes. May contain text that the code chose.
    pub message: String,
}

/// The classes of [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// A syntax error, an invalid module, an exception before `turn` is called, no `turn`, or code or input that is too
    /// large.
    Invalid,
    /// An exception, trap, abort or stack overflow, or output that is not JSON or is too large.
    Exception,
    /// The turn exceeded [`TURN_CPU_MAX`](crate::limits::TURN_CPU_MAX), or loading the code exceeded its CPU time
    /// limit.
    Deadline,
    /// The turn exceeded [`MEMORY_BYTES_MAX`].
    Memory,
    /// The child process exited during the turn. The cause may be unrelated to the code, so retry once.
    Crashed,
    /// The child could not be started, or does not answer. The code is not at fault.
    Unavailable,
}

/// A [`Failure`] without the script's name, which the child does not know.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) kind: FailureKind,
    /// The original file, according to the code's source map.
    pub(crate) source: Option<String>,
    pub(crate) line: Option<u32>,
    pub(crate) message: String,
}

impl Fault {
    pub(crate) fn new(kind: FailureKind, message: impl AsRef<str>) -> Self {
        Self { kind, source: None, line: None, message: bounded_text(message.as_ref().as_bytes()) }
    }

    pub(crate) fn deadline(cpu_max: Duration) -> Self {
        Self::new(FailureKind::Deadline, format!("exceeded {} ms of CPU time", cpu_max.as_millis()))
    }

    pub(crate) fn memory() -> Self {
        Self::new(FailureKind::Memory, format!("exceeded {} MiB of memory", MEMORY_BYTES_MAX >> 20))
    }

    pub(crate) fn output_too_large(bytes: usize) -> Self {
        Self::new(FailureKind::Exception, format!("the output has {bytes} bytes; the limit is {OUTPUT_BYTES_MAX}"))
    }

    /// Copies the file and line from `other`.
    pub(crate) fn located_like(self, other: Self) -> Self {
        Self { source: other.source, line: other.line, ..self }
    }

    /// Reclassifies an exception that was thrown before `turn` was called as `Invalid`, since no input can make such
    /// code work.
    pub(crate) fn while_loading(mut self) -> Self {
        if self.kind == FailureKind::Exception {
            self.kind = FailureKind::Invalid;
        }
        self
    }

    pub(crate) fn in_script(self, script: &str) -> Failure {
        Failure {
            kind: self.kind,
            script: self.source.unwrap_or_else(|| script.to_owned()),
            line: self.line,
            message: self.message,
        }
    }
}

/// Converts bytes to one line of at most [`TEXT_BYTES_MAX`] bytes. Control characters become spaces, so that code
/// cannot forge log lines or send escape sequences to a terminal.
pub(crate) fn bounded_text(bytes: &[u8]) -> String {
    // The extra bytes complete a character that straddles the limit.
    let head = String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX + 3)]);
    let mut text = head.replace(char::is_control, " ");
    while text.len() > TEXT_BYTES_MAX {
        text.pop();
    }
    text
}
