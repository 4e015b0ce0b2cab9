//! Loads a script or an ES module once, and runs each turn on the heap as it was after loading.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use rquickjs::{Ctx, Error, Module, Object, Persistent, Value};

use super::engine::{Bytecode, Engine};
use super::exceptions::{FILE_NAME, caught};
use super::globals::{self, Globals};
use super::output::{class, to_json};
use super::promises::Promises;
use super::source_map::SourceMap;
use crate::child::log::Log;
use crate::child::watchdog::cpu_time;
use crate::failure::{FailureKind, Fault};
use crate::limits::{MODULE_START_CPU_MAX, OUTPUT_BYTES_MAX, TURN_CPU_MAX};
use crate::protocol::{ES_MODULE, ES_MODULE_WITH_TURN};

/// Loaded code. The fields that hold JavaScript values are dropped before the engine.
pub(in crate::child) struct Program {
    entry: Entry,
    host: Host,
    is_used: bool,
    kind: &'static [u8],
}

enum Entry {
    /// A script, whose top level runs again in each turn.
    Script(Bytecode),
    /// The exports of a module, whose top level has run.
    Module(Persistent<Object<'static>>),
}

/// A runtime with its globals and limits.
struct Host {
    globals: Globals,
    promises: Promises,
    engine: Engine,
    map: SourceMap,
    log: Rc<Log>,
    /// The [`cpu_time`] at which the code is interrupted; `None` after the interruption.
    deadline: Rc<Cell<Option<Duration>>>,
}

impl Program {
    /// Compiles code as a script. If that fails, compiles it as an ES module and runs the module's top level.
    pub(in crate::child) fn load(source: &[u8], log: Log) -> Result<Self, Fault> {
        let unavailable = |error| Fault::new(FailureKind::Unavailable, format!("cannot start QuickJS: {error}"));
        let mut host = Host::new(source, log).map_err(unavailable)?;
        let script = host
            .engine
            .context
            .with(|ctx| Bytecode::compile(&ctx, FILE_NAME, source).inspect_err(|_| drop(ctx.catch())));
        let entry = match script {
            Ok(bytecode) => Entry::Script(bytecode),
            Err(_) => Entry::Module(host.start_module(source).map_err(Fault::while_loading)?),
        };
        let kind = match &entry {
            Entry::Script(_) => &[][..],
            Entry::Module(exports) => host.engine.context.with(|ctx| {
                let turn = exports.clone().restore(&ctx).and_then(|exports| exports.get::<_, Value<'_>>("turn"));
                if turn.is_ok_and(|turn| turn.is_function()) { ES_MODULE_WITH_TURN } else { ES_MODULE }
            }),
        };
        host.engine.record();
        Ok(Self { entry, host, is_used: false, kind })
    }

    /// Returns the kind of code: a script, or an ES module with or without `turn`. This is the reply to the `LOAD`
    /// request.
    pub(in crate::child) fn kind(&self) -> &'static [u8] {
        self.kind
    }

    /// Returns the memory that the program holds between turns: its heap, and the recorded copy of the heap.
    pub(in crate::child) fn bytes(&self) -> usize {
        2 * self.host.engine.bytes()
    }

    /// Runs a turn. Without an input, checks only that there is a function to call.
    pub(in crate::child) fn run(&mut self, input: Option<&[u8]>) -> Result<Vec<u8>, Fault> {
        self.reset();
        self.is_used = true;
        let host = &self.host;
        host.limited(TURN_CPU_MAX, |ctx| match (&self.entry, input) {
            (Entry::Script(bytecode), input) => host.run_script(ctx, bytecode, input),
            (Entry::Module(exports), Some(input)) => host.run_module(ctx, exports, input),
            (Entry::Module(_), None) => Ok(Vec::new()),
        })
    }

    /// Restores the heap to its state before the last turn.
    #[allow(unsafe_code, reason = "see the comment")]
    pub(in crate::child) fn reset(&mut self) {
        if std::mem::take(&mut self.is_used) {
            // SAFETY: `load` has recorded the heap with `entry` and `globals`, and `limited` has released all values of
            // the turn.
            unsafe { self.host.engine.restore() };
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.reset();
    }
}

impl Host {
    fn new(source: &[u8], log: Log) -> Result<Self, Error> {
        let engine = Engine::new()?;
        let log = Rc::new(log);
        let globals = engine.context.with(|ctx| globals::install(&ctx, Rc::clone(&log)))?;
        let deadline = Rc::new(Cell::new(Some(Duration::MAX)));
        let shared = Rc::clone(&deadline);
        engine.context.runtime().set_interrupt_handler(Some(Box::new(move || {
            shared.set(shared.get().filter(|deadline| cpu_time() < *deadline));
            shared.get().is_none()
        })));
        Ok(Self { globals, promises: Promises::default(), engine, map: SourceMap::of(source), log, deadline })
    }

    /// Runs `work` under the CPU and memory limits. During a turn, `work` must not return a JavaScript value.
    fn limited<T>(&self, cpu_max: Duration, work: impl FnOnce(&Ctx<'_>) -> Result<T, Fault>) -> Result<T, Fault> {
        self.log.reset();
        self.deadline.set(Some(cpu_time() + cpu_max));
        let outcome = self.engine.context.with(|ctx| work(&ctx));
        self.promises.forget();
        // QuickJS throws `null` when there is not even memory for an error object.
        let is_out_of_memory = |fault: &Fault| fault.message == "null" || fault.message.contains("out of memory");
        match outcome {
            // Report an expired deadline even if the turn succeeded: the code may have been interrupted in a place that
            // discards exceptions, such as `console.log`.
            Ok(_) if self.deadline.get().is_none() => Err(Fault::deadline(cpu_max)),
            Err(fault) if self.deadline.get().is_none() => Err(Fault::deadline(cpu_max).located_like(fault)),
            Err(fault) if self.engine.is_exhausted() && is_out_of_memory(&fault) => {
                Err(Fault::memory().located_like(fault))
            }
            outcome => outcome,
        }
    }

    fn start_module(&self, source: &[u8]) -> Result<Persistent<Object<'static>>, Fault> {
        self.promises.watch(self.engine.context.runtime());
        self.limited(MODULE_START_CPU_MAX, |ctx| {
            let exports = self.evaluate_module(ctx, source).map_err(|error| {
                let mut fault = caught(ctx, error, &self.map);
                if fault.message.contains("could not load module") {
                    fault
                        .message
                        .push_str("; bundle the imports into one file, as with `esbuild --bundle --format=esm`");
                }
                fault
            })?;

            if !exports.values::<Value<'_>>().flatten().any(|export| export.is_function()) {
                let message = "the module exports no function: export `turn`, or one function for each message or call";
                return Err(Fault::new(FailureKind::Invalid, message));
            }
            if exports.get::<_, Value<'_>>("default").is_ok_and(|export| !export.is_undefined()) {
                return Err(Fault::new(
                    FailureKind::Invalid,
                    "a default export is never called: export functions by name, such as `turn`",
                ));
            }

            Ok(Persistent::save(ctx, exports))
        })
    }

    fn evaluate_module<'js>(&self, ctx: &Ctx<'js>, source: &[u8]) -> Result<Object<'js>, Error> {
        let (module, started) = Module::declare(ctx.clone(), FILE_NAME.to_bytes(), source)?.eval()?;
        self.promises.settle(ctx, started.into_value())?;
        module.namespace()
    }

    fn run_script(&self, ctx: &Ctx<'_>, bytecode: &Bytecode, input: Option<&[u8]>) -> Result<Vec<u8>, Fault> {
        let failed = |error| caught(ctx, error, &self.map);
        let found =
            bytecode.run(ctx).and_then(|()| self.globals.find_turn.clone().restore(ctx)?.call::<_, Value<'_>>(()));
        let turn = found.map_err(|error| failed(error).while_loading())?.into_function().ok_or_else(|| {
            Fault::new(
                FailureKind::Invalid,
                "the script defines no function `turn`, its required entry point; build a bundle with `--format=esm`",
            )
        })?;

        let Some(input) = input else {
            let message = match class(&turn).map_err(|error| failed(error).while_loading())?.as_str() {
                "AsyncFunction" => {
                    "the script's function `turn` cannot be async: remove `async`, or export it from a module"
                }
                "GeneratorFunction" | "AsyncGeneratorFunction" => {
                    "the script's function `turn` cannot be a generator: make it a plain function that returns its output"
                }
                _ => return Ok(Vec::new()),
            };
            return Err(Fault::new(FailureKind::Invalid, message));
        };

        let input = ctx.json_parse(input).map_err(|error| failed(error).while_loading())?;
        let output: Value<'_> = turn.call((input,)).map_err(failed)?;
        if output.is_promise() {
            let message = "the script's function `turn` returned a promise; only a module's functions may be async";
            return Err(Fault::new(FailureKind::Exception, message));
        }

        self.encode(ctx, output)
    }

    /// Calls the export that is named after the message or call, or else `turn`. A call falls back to `turn` only if
    /// `turn` is the only exported function, so that a caller's typo does not run code meant for other causes.
    fn run_module(&self, ctx: &Ctx<'_>, exports: &Persistent<Object<'static>>, input: &[u8]) -> Result<Vec<u8>, Fault> {
        let failed = |error| caught(ctx, error, &self.map);
        let exports = exports.clone().restore(ctx).map_err(failed)?;
        let input = ctx.json_parse(input).map_err(|error| failed(error).while_loading())?;

        let (cause, name) = cause_of(&input).unwrap_or_default();
        let export = |name: &str| exports.get::<_, Value<'_>>(name).ok()?.into_function();
        let has_only_turn = || exports.keys::<String>().flatten().all(|name| name == "turn" || export(&name).is_none());
        let named = name.as_deref().filter(|name| *name != "turn").and_then(export);
        let Some(function) = named.or_else(|| export("turn").filter(|_| cause != "call" || has_only_turn())) else {
            let message = match name {
                Some(name) => format!("the module exports no function for the {cause} `{name}`"),
                None => format!("the module exports no `turn`, which the cause `{cause}` needs"),
            };
            // A caller's typo does not count as a failure of the behaviour.
            return match cause.as_str() {
                "call" => {
                    Ok(serde_json::json!({"error": {"code": "unknown-call", "message": message}}).to_string().into())
                }
                _ => Err(Fault::new(FailureKind::Exception, message)),
            };
        };

        let output = function.call((input,)).and_then(|output| self.promises.settle(ctx, output)).map_err(failed)?;
        self.promises.check_none_pending(ctx).map_err(failed)?;
        self.encode(ctx, output)
    }

    fn encode<'js>(&self, ctx: &Ctx<'js>, output: Value<'js>) -> Result<Vec<u8>, Fault> {
        if output.is_undefined() {
            return Ok(Vec::new());
        }
        let json = to_json(ctx, output).map_err(|error| caught(ctx, error, &self.map))?;
        let json = json.map_err(|why| Fault::new(FailureKind::Exception, format!("the output is not JSON: {why}")))?;
        if json.len() > OUTPUT_BYTES_MAX {
            return Err(Fault::output_too_large(json.len()));
        }
        Ok(json.into_bytes())
    }
}

/// Returns the input's `cause` and, if the cause is a message or call, its name.
fn cause_of(input: &Value<'_>) -> Option<(String, Option<String>)> {
    let input = input.as_object()?;
    let cause: String = input.get("cause").ok()?;
    let is_named = matches!(cause.as_str(), "message" | "call");
    let name = is_named.then(|| input.get::<_, Object<'_>>(&cause).ok()?.get("name").ok()).flatten();
    Some((cause, name))
}
