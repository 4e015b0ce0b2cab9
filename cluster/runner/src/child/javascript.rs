//! Runs a turn of a script in a new QuickJS runtime.

use std::cell::Cell;
use std::fs::File;
use std::rc::Rc;

use rquickjs::context::EvalOptions;
use rquickjs::context::intrinsic::{Date, Eval, Json, MapSet, Promise, RegExp, TypedArrays};
use rquickjs::function::Rest;
use rquickjs::{Coerced, Context, Ctx, Error, Function, Object, Runtime, Value};

use super::log::Log;
use super::output::to_json;
use super::watchdog::cpu_time;
use crate::failure::{FailureKind, Fault};
use crate::limits::{MEMORY_BYTES_MAX, OUTPUT_BYTES_MAX, STACK_BYTES_MAX, TEXT_BYTES_MAX, TURN_CPU_MAX};

/// The optional built-ins. Each is set up again for every turn. `Promise` is needed because the parser accepts `async` regardless.
type BuiltIns = (Date, Eval, Json, MapSet, Promise, RegExp, TypedArrays);

/// The script's name in stack traces.
const FILE_NAME: &str = "<behaviour>";

/// Makes the locale-sensitive methods throw if they get a locale or options, which QuickJS would ignore.
const LOCALE_GUARD: &str = r"
for (const [sample, first, ...names] of [
  [new Date(0), 0, 'toLocaleString', 'toLocaleDateString', 'toLocaleTimeString'],
  [0, 0, 'toLocaleString'], [0n, 0, 'toLocaleString'], [[], 0, 'toLocaleString'], [Uint8Array.prototype, 0, 'toLocaleString'],
  ['', 0, 'toLocaleLowerCase', 'toLocaleUpperCase'], ['', 1, 'localeCompare'],
]) for (const name of names) {
  const original = sample[name];
  Object.getPrototypeOf(sample)[name] = function (...values) {
    if (values.slice(first).some(value => value !== undefined)) {
      throw new RangeError(`${name} supports no locale and no options such as timeZone; dates are in UTC`);
    }
    return original.apply(this, values);
  };
}";

/// Hands each turn an unused runtime. Creating and freeing one costs more than a small script's turn, so both happen between turns.
pub(super) struct Interpreter {
    replies: Rc<File>,
    fresh: Option<Context>,
    used: Option<Context>,
}

impl Interpreter {
    pub(super) fn new(replies: &Rc<File>) -> Self {
        Self { replies: Rc::clone(replies), fresh: None, used: None }
    }

    /// Evaluates the script and, if there is an input, calls its `turn`.
    pub(super) fn run(&mut self, source: &[u8], input: Option<&[u8]>) -> Result<Vec<u8>, Fault> {
        let context = self.fresh.take().map_or_else(|| self.new_context(), Ok);
        let context =
            context.map_err(|error| Fault::new(FailureKind::Unavailable, format!("cannot start QuickJS: {error}")))?;
        let deadline = cpu_time() + TURN_CPU_MAX;
        let interrupted = Rc::new(Cell::new(false));
        let flag = Rc::clone(&interrupted);
        context.runtime().set_interrupt_handler(Some(Box::new(move || {
            flag.set(cpu_time() >= deadline);
            flag.get()
        })));
        let outcome = self.used.insert(context).with(|ctx| {
            let turn = evaluate(&ctx, source).map_err(Fault::while_loading)?;
            match input {
                Some(input) => call(&ctx, &turn, input),
                None => check_synchronous(&ctx).map(|()| Vec::new()).map_err(Fault::while_loading),
            }
        });
        // Also if the turn succeeded: the script may have been interrupted where exceptions are discarded, as in `console.log`.
        if interrupted.get() {
            return Err(Fault { line: outcome.err().and_then(|fault| fault.line), ..Fault::deadline() });
        }
        outcome
    }

    /// Replaces a used runtime, while the parent handles the reply. No script code runs, as there is no `FinalizationRegistry`.
    pub(super) fn prepare(&mut self) {
        if self.used.take().is_some() {
            self.fresh = self.new_context().ok();
        }
    }

    fn new_context(&self) -> Result<Context, Error> {
        let runtime = Runtime::new()?;
        runtime.set_memory_limit(MEMORY_BYTES_MAX);
        runtime.set_max_stack_size(STACK_BYTES_MAX);
        let context = Context::custom::<BuiltIns>(&runtime)?;
        context.with(|ctx| add_console(&ctx, Log::new(&self.replies)))?;
        Ok(context)
    }
}

fn evaluate<'js>(ctx: &Ctx<'js>, source: &[u8]) -> Result<Function<'js>, Fault> {
    // Most scripts name none of these methods, and save the time.
    if source.windows(5).any(|part| part == b"ocale") {
        ctx.eval::<Value<'_>, _>(LOCALE_GUARD).map_err(|error| caught(ctx, error))?;
    }
    let mut options = EvalOptions::default();
    options.filename = Some(FILE_NAME.to_owned());
    ctx.eval_with_options::<Value<'_>, _>(source, options).map_err(|error| caught(ctx, error))?;
    // A `const` or `let` is not a property of the global object.
    let turn: Value<'_> = ctx.eval("typeof turn === 'function' && turn").map_err(|error| caught(ctx, error))?;
    turn.into_function().ok_or_else(|| {
        Fault::new(FailureKind::Invalid, "the script defines no function `turn`, its required entry point")
    })
}

/// Refuses a `turn` that returns a promise or an iterator instead of its output.
fn check_synchronous(ctx: &Ctx<'_>) -> Result<(), Fault> {
    let class: String = ctx.eval("({}).toString.call(turn)").map_err(|error| caught(ctx, error))?;
    let message = match class.as_str() {
        "[object AsyncFunction]" => "the script's function `turn` cannot be async: remove `async`",
        "[object GeneratorFunction]" | "[object AsyncGeneratorFunction]" => {
            "the script's function `turn` cannot be a generator: make it a plain function that returns its output"
        }
        _ => return Ok(()),
    };
    Err(Fault::new(FailureKind::Invalid, message))
}

fn call<'js>(ctx: &Ctx<'js>, turn: &Function<'js>, input: &[u8]) -> Result<Vec<u8>, Fault> {
    let failed = |error| caught(ctx, error);
    let input = ctx.json_parse(input).map_err(|error| failed(error).while_loading())?;
    let output: Value<'_> = turn.call((input,)).map_err(failed)?;
    if output.is_undefined() {
        return Ok(Vec::new());
    }
    if output.is_promise() {
        return Err(Fault::new(
            FailureKind::Exception,
            "the script's function `turn` returned a promise; async functions are not supported",
        ));
    }
    let json = to_json(ctx, output).map_err(failed)?;
    let json = json.map_err(|why| Fault::new(FailureKind::Exception, format!("the output is not JSON: {why}")))?;
    if json.len() > OUTPUT_BYTES_MAX {
        return Err(Fault::output_too_large(json.len()));
    }
    Ok(json.into_bytes())
}

fn add_console<'js>(ctx: &Ctx<'js>, log: Log) -> Result<(), Error> {
    let write = Function::new(ctx.clone(), move |Rest(values): Rest<Value<'js>>| {
        let mut line = String::new();
        for (index, value) in values.iter().enumerate() {
            if line.len() >= TEXT_BYTES_MAX {
                break;
            }
            if index > 0 {
                line.push(' ');
            }
            line.push_str(&describe(value));
        }
        log.write(line.as_bytes());
    })?;
    let console = Object::new(ctx.clone())?;
    for name in ["log", "info", "warn", "error", "debug"] {
        console.set(name, write.clone())?;
    }
    ctx.globals().set("console", console)
}

/// Formats plain objects and arrays as JSON, and other values as `String(value)` does.
fn describe(value: &Value<'_>) -> String {
    let ctx = value.ctx();
    let as_json = || ignoring_exception(ctx, ctx.json_stringify(value.clone()))??.to_string().ok();
    let as_text = || ignoring_exception(ctx, value.get::<Coerced<String>>()).map(|text| text.0);
    let text =
        if value.is_object() && !value.is_error() { as_json().or_else(as_text) } else { as_text().or_else(as_json) };
    text.unwrap_or_else(|| format!("[{}]", value.type_name()))
}

fn ignoring_exception<T>(ctx: &Ctx<'_>, result: Result<T, Error>) -> Option<T> {
    result.inspect_err(|_| drop(ctx.catch())).ok()
}

/// Converts the pending exception to a fault.
fn caught(ctx: &Ctx<'_>, error: Error) -> Fault {
    if !error.is_exception() {
        return Fault::new(FailureKind::Exception, error.to_string());
    }
    let thrown = ctx.catch();
    let stack = thrown.as_object().and_then(|error| ignoring_exception(ctx, error.get::<_, String>("stack")));
    let line = stack.and_then(|stack| line_in(&stack));
    let message = describe(&thrown);
    // QuickJS throws `null` when there is not even memory for an error object.
    if thrown.is_null() || message.starts_with("InternalError: out of memory") {
        return Fault { line, ..Fault::memory() };
    }
    Fault { line, ..Fault::new(FailureKind::Exception, message) }
}

/// Finds the script's innermost line in a stack trace, whose frames look like `at turn (<behaviour>:3:14)`.
fn line_in(stack: &str) -> Option<u32> {
    let position = stack.split_once(FILE_NAME)?.1.strip_prefix(':')?;
    position.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}
