//! Serializes a script's output as JSON, and refuses values that `JSON.stringify` would silently alter.
//!
//! `NaN` would become `null`, which removes a property in a merge patch, and a `Set` would become `{}`.

use std::cell::RefCell;
use std::rc::Rc;

use rquickjs::function::This;
use rquickjs::{Coerced, Ctx, Error, Function, Object, Value};

/// The serializer's current position in the output, and the reason for the first refused value.
#[derive(Default)]
struct Walk<'js> {
    /// The objects that are being written, outermost first, each with its key.
    parents: Vec<(Value<'js>, String)>,
    refusal: Option<String>,
}

/// Serializes `output` as JSON. The inner error says why JSON cannot represent the output.
///
/// # Errors
/// The script threw in a getter or in `toJSON`, or the output is circular.
pub(super) fn to_json<'js>(ctx: &Ctx<'js>, output: Value<'js>) -> Result<Result<String, String>, Error> {
    let walk = Rc::new(RefCell::new(Walk::default()));

    let own = Rc::clone(&walk);
    let replacer = move |ctx: Ctx<'js>, This(parent): This<Object<'js>>, key: String, value: Value<'js>| {
        let flaw = flaw(&parent, &key, &value)?;
        let mut walk = own.borrow_mut();
        let depth = walk.parents.iter().rposition(|(object, _)| object == parent.as_value()).map_or(0, |at| at + 1);
        walk.parents.truncate(depth);

        if let Some(flaw) = flaw {
            let keys: Vec<_> = walk.parents.iter().map(|(_, key)| key.as_str()).chain([key.as_str()]).skip(1).collect();
            let path = if keys.is_empty() { "it".to_owned() } else { keys.join(".") };
            walk.refusal.get_or_insert(format!("{path} is {flaw}"));
            return Ok(Value::new_null(ctx));
        }

        if value.is_object() {
            walk.parents.push((value.clone(), key));
        }
        Ok::<_, Error>(value)
    };

    let json = ctx.json_stringify_replacer(output, Function::new(ctx.clone(), replacer)?);
    // Release the objects that the closure holds, since the garbage collector cannot see them there.
    let Walk { refusal, .. } = walk.take();

    match (json?, refusal) {
        (_, Some(refusal)) => Ok(Err(refusal)),
        (Some(json), None) => json.to_string().map(Ok),
        (None, None) => Ok(Err("it is undefined".to_owned())),
    }
}

/// Describes why JSON cannot represent a member, or returns `None` if it can. `value` is the result of the member's
/// `toJSON`, if it has one.
fn flaw<'js>(parent: &Object<'js>, key: &str, value: &Value<'js>) -> Result<Option<String>, Error> {
    let not_finite = |number: f64| match number {
        f64::INFINITY => Some("Infinity".to_owned()),
        f64::NEG_INFINITY => Some("-Infinity".to_owned()),
        _ => number.is_nan().then(|| "NaN".to_owned()),
    };
    if let Some(number) = value.as_number() {
        return Ok(not_finite(number));
    }
    if value.is_null() {
        let original: Value<'js> = parent.get(key)?;
        return Ok((original.is_object() && class(&original)? == "Date").then(|| "an invalid date".to_owned()));
    }
    if value.is_string() || value.is_bool() || value.is_undefined() || value.is_array() {
        return Ok(None);
    }
    Ok(match class(value)?.as_str() {
        "Object" | "String" | "Boolean" => None,
        "Number" => not_finite(value.get::<Coerced<f64>>()?.0),
        class => Some(format!("of type {class}")),
    })
}

/// Returns a value's class name, such as `Set` for `[object Set]`.
pub(super) fn class(value: &Value<'_>) -> Result<String, Error> {
    let to_string: Function<'_> = Object::new(value.ctx().clone())?.get("toString")?;
    let text: String = to_string.call((This(value.clone()),))?;
    Ok(text.trim_start_matches("[object ").trim_end_matches(']').to_owned())
}
