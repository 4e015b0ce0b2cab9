//! The child's main loop.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::AsFd as _;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::confine::{confine, filter_system_calls};

use super::log::Log;
use super::watchdog::{Watchdog, cpu_time};
use super::{javascript, wasm};
use crate::code::Language;
use crate::failure::{FailureKind, Fault};
use crate::limits::{
    BATCH_CPU_MAX, CODE_BYTES_MAX, COMPILE_CPU_MAX, INPUT_BYTES_MAX, INTERRUPT_GRACE, LOADED_BYTES_MAX, SLOTS,
    TURN_CPU_MAX,
};
use crate::protocol::{self, BATCH, DONE, END, Header, LOAD, READY, RUN, VERSION, encode_fault, frame};

/// Serves the parent's requests until standard input ends.
///
/// Call this for [`SUBCOMMAND`](crate::SUBCOMMAND) on the main thread, before any runtime or other thread starts, and
/// then exit: the process can no longer open files or start threads.
pub fn child_main() -> ExitCode {
    match serve_confined() {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn serve_confined() -> io::Result<()> {
    // Write to the file descriptor directly: the line-buffered `Stdout` would split a frame into several writes.
    let mut replies = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let (watchdog, filtered) =
        Watchdog::start(filter_system_calls).and_then(|started| confine().map(|()| started)).inspect_err(|error| {
            let _ = replies.write_all(&encode_fault(&Fault::new(
                FailureKind::Unavailable,
                format!("cannot set the runner's resource limits: {error}"),
            )));
        })?;
    let unconfined =
        filtered.and(filter_system_calls()).err().map(|error| format!("cannot install a seccomp filter: {error}"));
    serve(&mut io::stdin().lock(), replies, watchdog, &unconfined.unwrap_or_default())
}

/// Serves requests on the calling thread until `socket` is closed. The watchdog's thread is not started.
pub(crate) fn serve_unconfined(mut socket: File) -> io::Result<()> {
    let replies = socket.try_clone()?;
    serve(&mut socket, replies, Arc::default(), "")
}

fn serve(requests: &mut dyn Read, replies: File, watchdog: Arc<Watchdog>, unconfined: &str) -> io::Result<()> {
    let replies = Rc::new(replies);
    let reply = |frame: Vec<u8>| (&*replies).write_all(&frame);
    reply(frame(READY, &[VERSION, unconfined.as_bytes()]))?;

    let engines = Engines { watchdog, replies: Rc::clone(&replies) };
    let mut slots: [Option<Program>; SLOTS] = Default::default();
    let mut reported = cpu_time();
    // Handles one request, and returns its CPU time.
    let mut answer = |(tag, payload): (u8, Vec<u8>)| {
        let (index, body) = payload.split_first().ok_or_else(protocol::malformed)?;
        let index = usize::from(*index);
        let outcome = match (tag, slots.get_mut(index).ok_or_else(protocol::malformed)?) {
            (LOAD, slot) => engines.load(body).map(|program| match slot.insert(program) {
                Program::JavaScript(_, Some(loaded)) => loaded.kind().to_vec(),
                _ => Vec::new(),
            }),
            (RUN, Some(program)) => engines.run(program, Some(body)),
            _ => return Err(protocol::malformed()),
        };
        let before = std::mem::replace(&mut reported, cpu_time());
        let micros = u32::try_from(reported.saturating_sub(before).as_micros()).unwrap_or(u32::MAX).to_le_bytes();
        reply(outcome.map_or_else(|fault| encode_fault(&fault), |output| frame(DONE, &[&micros, &output])))?;
        tidy(&mut slots, index);
        Ok(reported.saturating_sub(before))
    };
    loop {
        let (tag, payload) = read_request(requests)?;
        if tag != BATCH {
            answer((tag, payload))?;
            continue;
        }
        let mut rest = &payload[..];
        let mut used = Duration::ZERO;
        while !rest.is_empty() && used < BATCH_CPU_MAX {
            used += answer(read_request(&mut rest)?)?;
        }
        reply(frame(END, &[]))?;
    }
}

fn read_request(requests: &mut dyn Read) -> io::Result<(u8, Vec<u8>)> {
    let mut header = Header::default();
    requests.read_exact(&mut header)?;
    let (tag, mut payload) = protocol::open(header, 1 + CODE_BYTES_MAX.max(INPUT_BYTES_MAX))?;
    requests.read_exact(&mut payload)?;
    Ok((tag, payload))
}

/// Restores the heap of slot `used` while the parent handles the reply. Unloads JavaScript programs that would bring
/// the total above `LOADED_BYTES_MAX`.
fn tidy(slots: &mut [Option<Program>], used: usize) {
    let mut bytes = 0;
    for index in (used..slots.len()).chain(0..used) {
        let Some(Program::JavaScript(_, slot)) = &mut slots[index] else { continue };
        let Some(loaded) = slot else { continue };
        loaded.reset();
        if bytes + loaded.bytes() > LOADED_BYTES_MAX {
            *slot = None;
        } else {
            bytes += loaded.bytes();
        }
    }
}

/// Code that was loaded and validated successfully.
enum Program {
    /// The source text, and the loaded program unless it was unloaded.
    JavaScript(Vec<u8>, Option<Box<javascript::Program>>),
    Wasm(Box<wasm::Compiled>),
}

struct Engines {
    watchdog: Arc<Watchdog>,
    replies: Rc<File>,
}

impl Engines {
    fn load(&self, code: &[u8]) -> Result<Program, Fault> {
        let mut program = match Language::of(code) {
            Language::JavaScript => Program::JavaScript(code.to_vec(), None),
            Language::Wasm => Program::Wasm(Box::new(self.watchdog.limit(COMPILE_CPU_MAX, || wasm::compile(code))?)),
        };
        self.run(&mut program, None)?;
        Ok(program)
    }

    /// Runs a turn. Without an input, stops just before calling `turn`. An empty output means that the code returned
    /// nothing.
    fn run(&self, program: &mut Program, input: Option<&[u8]>) -> Result<Vec<u8>, Fault> {
        let log = Log::new(&self.replies);
        match program {
            Program::JavaScript(source, slot) => {
                let loaded = match slot {
                    Some(loaded) => loaded,
                    None => slot.insert(Box::new(
                        self.watchdog.limit(COMPILE_CPU_MAX, || javascript::Program::load(source, log))?,
                    )),
                };
                self.watchdog.limit(TURN_CPU_MAX + INTERRUPT_GRACE, || loaded.run(input))
            }
            Program::Wasm(module) => self.watchdog.limit(TURN_CPU_MAX, || module.run(input, log)),
        }
    }
}
