//! The frames on the pipes between parent and child: a tag byte, a little-endian `u32` length, and a payload.
//!
//! The child first sends [`READY`]. It then answers each request with any log lines, followed by [`DONE`] or
//! [`FAILED`].

use std::io;

use rustix::process::Signal;

use crate::failure::{FailureKind, Fault, bounded_text};

/// Request: validate code and load it into a slot. The payload is a slot number and the code. A failure leaves the slot
/// unchanged. The output is [`ES_MODULE`], [`ES_MODULE_WITH_TURN`] or empty.
pub(crate) const LOAD: u8 = 1;
/// Request: run a turn. The payload is a slot number and the input.
pub(crate) const RUN: u8 = 2;
/// Reply: the child has confined itself. The payload is [`VERSION`] and, if it has no system call filter, the reason.
pub(crate) const READY: u8 = 3;
/// Reply: a log line.
pub(crate) const LOG: u8 = 4;
/// Reply: success. The payload is the child's CPU time since its last reply, in microseconds as a little-endian `u32`,
/// and any output.
pub(crate) const DONE: u8 = 5;
/// Reply: failure. See [`encode_fault`] for the payload.
pub(crate) const FAILED: u8 = 6;
/// Request: run a batch. The payload is several [`RUN`] frames. The child answers a prefix of them, and then sends
/// [`END`]. It reads the whole request before it replies, so a full pipe cannot block both sides.
pub(crate) const BATCH: u8 = 7;
/// Reply: the batch has ended. Any remaining turns were not run.
pub(crate) const END: u8 = 8;

/// The protocol version. Must change with the protocol, because a program that embeds this crate may start a child from
/// another release.
pub(crate) const VERSION: &[u8] = b"twin-runner 4\n";

/// The output of [`LOAD`] for an ES module.
pub(crate) const ES_MODULE: &[u8] = b"module";
/// The output of `LOAD` for an ES module that exports `turn`.
pub(crate) const ES_MODULE_WITH_TURN: &[u8] = b"module with turn";

/// The signal by which the child ends itself at a deadline. Unlike `SIGXCPU`, it causes no core dump.
pub(crate) const DEADLINE_SIGNAL: Signal = Signal::VTALARM;

pub(crate) type Header = [u8; 5];

/// Builds a frame whose payload is the concatenation of `parts`.
pub(crate) fn frame(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut frame = Vec::with_capacity(size_of::<Header>() + length);
    frame.push(tag);
    frame.extend_from_slice(&(length as u32).to_le_bytes());
    for part in parts {
        frame.extend_from_slice(part);
    }
    frame
}

/// Returns a frame's tag and a buffer for its payload.
pub(crate) fn open([tag, length @ ..]: Header, payload_bytes_max: usize) -> io::Result<(u8, Vec<u8>)> {
    let length = u32::from_le_bytes(length) as usize;
    if length > payload_bytes_max {
        return Err(malformed());
    }
    Ok((tag, vec![0; length]))
}

pub(crate) fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed frame on the pipe to the script runner")
}

/// Builds a [`FAILED`] frame: the kind, the line or 0, any original file, a line feed, and the message.
pub(crate) fn encode_fault(fault: &Fault) -> Vec<u8> {
    let text = format!("{}\n{}", fault.source.as_deref().unwrap_or_default(), fault.message);
    frame(FAILED, &[&[fault.kind as u8], &fault.line.unwrap_or(0).to_le_bytes(), text.as_bytes()])
}

pub(crate) fn decode_fault(payload: &[u8]) -> io::Result<Fault> {
    use FailureKind::{Deadline, Exception, Invalid, Memory, Unavailable};
    let (&[kind, line @ ..], text) = payload.split_first_chunk::<5>().ok_or_else(malformed)?;
    let kind = [Invalid, Exception, Deadline, Memory, Unavailable].into_iter().find(|known| *known as u8 == kind);
    let line = Some(u32::from_le_bytes(line)).filter(|line| *line > 0);
    let (source, message) = str::from_utf8(text).ok().and_then(|text| text.split_once('\n')).ok_or_else(malformed)?;
    let source = (!source.is_empty()).then(|| bounded_text(source.as_bytes()));
    Ok(Fault { kind: kind.ok_or_else(malformed)?, source, line, message: bounded_text(message.as_bytes()) })
}
