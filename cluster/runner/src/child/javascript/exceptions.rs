//! Converts a JavaScript exception into a fault with its source line.

use std::ffi::CStr;

use rquickjs::{Coerced, Ctx, Error, Value};

use super::source_map::SourceMap;
use crate::failure::{FailureKind, Fault};

/// The code's name in stack traces.
pub(super) const FILE_NAME: &CStr = c"<behaviour>";

/// Formats plain objects and arrays as JSON, and other values as `String(value)` does.
pub(super) fn describe(value: &Value<'_>) -> String {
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

/// Converts `error` into a fault. If it is a JavaScript exception, takes the pending exception from the context.
pub(super) fn caught(ctx: &Ctx<'_>, error: Error, map: &SourceMap) -> Fault {
    if !error.is_exception() {
        return Fault::new(FailureKind::Exception, error.to_string());
    }
    let thrown = ctx.catch();
    let stack = thrown.as_object().and_then(|error| ignoring_exception(ctx, error.get::<_, String>("stack")));
    let positions: Vec<_> = positions_in(stack.as_deref().unwrap_or_default()).collect();
    // Prefer a line in the user's own code, which is more useful than a line in `node_modules`.
    let original =
        positions.iter().filter_map(|at| map.find(*at)).min_by_key(|(file, _)| file.contains("node_modules/"));
    let fault = Fault::new(FailureKind::Exception, describe(&thrown));
    match original {
        Some((file, line)) => Fault { source: Some(file.to_owned()), line: Some(line), ..fault },
        None => Fault { line: positions.first().map(|(line, _)| *line), ..fault },
    }
}

/// Returns the line and column of each stack frame in the behaviour's code, innermost first. A frame looks like
/// `at turn (<behaviour>:3:14)`.
fn positions_in(stack: &str) -> impl Iterator<Item = (u32, u32)> {
    stack.split(FILE_NAME.to_str().unwrap_or_default()).skip(1).filter_map(|frame| {
        let mut numbers = frame.strip_prefix(':')?.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next().and_then(Result::ok).unwrap_or(1)))
    })
}
