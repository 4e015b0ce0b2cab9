//! The child's main loop.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::AsFd as _;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;

use super::confine::confine;
use super::javascript::Interpreter;
use super::log::Log;
use super::wasm;
use super::watchdog::{Watchdog, cpu_time};
use crate::code::Language;
use crate::failure::{FailureKind, Fault};
use crate::limits::{CODE_BYTES_MAX, COMPILE_CPU_MAX, INPUT_BYTES_MAX, INTERRUPT_GRACE, SLOTS, TURN_CPU_MAX};
use crate::protocol::{self, DONE, Header, LOAD, READY, RUN, VERSION, encode_fault, frame};

/// Serves the parent's requests until standard input ends.
///
/// Call this for [`SUBCOMMAND`](crate::SUBCOMMAND) on the main thread, before any runtime or other thread starts, and then exit: the
/// process can no longer open files or start threads.
pub fn child_main() -> ExitCode {
    match serve_confined() {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn serve_confined() -> io::Result<()> {
    // `Stdout` would split a frame into several writes at line breaks.
    let mut replies = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let watchdog = Watchdog::start().and_then(|watchdog| confine().map(|()| watchdog)).inspect_err(|error| {
        let _ = replies.write_all(&encode_fault(&Fault::new(
            FailureKind::Unavailable,
            format!("cannot set the runner's resource limits: {error}"),
        )));
    })?;
    serve(&mut io::stdin().lock(), replies, watchdog)
}

/// Serves requests on the calling thread until `socket` is closed. The watchdog's thread is not started.
pub(crate) fn serve_unconfined(mut socket: File) -> io::Result<()> {
    let replies = socket.try_clone()?;
    serve(&mut socket, replies, Arc::default())
}

fn serve(requests: &mut dyn Read, replies: File, watchdog: Arc<Watchdog>) -> io::Result<()> {
    let replies = Rc::new(replies);
    let reply = |frame: Vec<u8>| (&*replies).write_all(&frame);
    reply(frame(READY, &[VERSION]))?;

    let mut engines = Engines { watchdog, interpreter: Interpreter::new(&replies), replies: Rc::clone(&replies) };
    let mut slots: [Option<Program>; SLOTS] = Default::default();
    let mut reported = cpu_time();
    loop {
        let mut header = Header::default();
        requests.read_exact(&mut header)?;
        let (tag, mut payload) = protocol::open(header, 1 + CODE_BYTES_MAX.max(INPUT_BYTES_MAX))?;
        requests.read_exact(&mut payload)?;
        let (slot, body) = payload.split_first().ok_or_else(protocol::malformed)?;
        let slot = slots.get_mut(usize::from(*slot)).ok_or_else(protocol::malformed)?;
        let outcome = match (tag, &*slot) {
            (LOAD, _) => engines.load(body).map(|program| {
                *slot = Some(program);
                Vec::new()
            }),
            (RUN, Some(program)) => engines.run(program, Some(body)),
            _ => return Err(protocol::malformed()),
        };
        let before = std::mem::replace(&mut reported, cpu_time());
        let micros = u32::try_from(reported.saturating_sub(before).as_micros()).unwrap_or(u32::MAX).to_le_bytes();
        reply(outcome.map_or_else(|fault| encode_fault(&fault), |output| frame(DONE, &[&micros, &output])))?;
        engines.interpreter.prepare();
    }
}

/// Code that has passed its check.
enum Program {
    /// The source text. QuickJS binds compiled code to its runtime, and loading bytecode into another runtime is an unsafe call.
    Script(Vec<u8>),
    Module(Box<wasm::Compiled>),
}

struct Engines {
    watchdog: Arc<Watchdog>,
    interpreter: Interpreter,
    replies: Rc<File>,
}

impl Engines {
    fn load(&mut self, code: &[u8]) -> Result<Program, Fault> {
        let program = match Language::of(code) {
            Language::JavaScript => Program::Script(code.to_vec()),
            Language::Wasm => Program::Module(Box::new(self.watchdog.limit(COMPILE_CPU_MAX, || wasm::compile(code))?)),
        };
        self.run(&program, None)?;
        Ok(program)
    }

    /// Without an input, stops just before calling `turn`. An empty output means that the code returned nothing.
    fn run(&mut self, program: &Program, input: Option<&[u8]>) -> Result<Vec<u8>, Fault> {
        match program {
            Program::Script(source) => {
                self.watchdog.limit(TURN_CPU_MAX + INTERRUPT_GRACE, || self.interpreter.run(source, input))
            }
            Program::Module(module) => self.watchdog.limit(TURN_CPU_MAX, || module.run(input, Log::new(&self.replies))),
        }
    }
}
