//! Parsing helpers shared by all kinds of batch, whose lines are JSON objects with a twin's `id`.

use twin_core::ids::{IdempotencyKey, TwinId};
use twin_core::json::{self, JsonError};
use twin_core::limits::TWIN_ID_BYTES_MAX;
use twin_core::value::{Members, Value};

use super::job::BadItem;
use crate::request::body::{malformed, members};
use crate::request::idempotency::key_of_text;
use crate::request::problem::HttpProblem;

/// Whether the line is empty or only whitespace.
pub(crate) fn is_blank(line: &[u8]) -> bool {
    line.trim_ascii().is_empty()
}

/// Whether this first line starts a JSON array or a multi-line JSON document. Such a body is refused as a whole.
/// Otherwise its last item, which has no trailing comma, could parse as a line and be the only item applied.
pub(crate) fn starts_multiline_json(line: &[u8]) -> bool {
    let line = line.trim_prefix(BYTE_ORDER_MARK).trim_ascii();
    let goes_on = matches!(line.last(), Some(b'[' | b'{' | b',' | b':'));
    line.starts_with(b"[") || goes_on && json::parse(line, "the line").is_err()
}

/// The problem for a body that is a JSON array or multi-line JSON instead of one object per line.
pub(crate) fn not_ndjson() -> HttpProblem {
    let detail = "the body is a JSON array or multi-line JSON, so nothing was applied: send one object per line, without enclosing \
                  brackets or separating commas (jq -c '.[]' converts an array)";
    HttpProblem::bad_request("not-ndjson", detail)
}

/// The UTF-8 byte order mark.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Reads a line as JSON.
pub(crate) fn parse(line: &[u8]) -> Result<Value, BadItem> {
    json::parse(line, "the line").map_err(|error| {
        let problem = match &error {
            // Report only the column, because the result already has the line number.
            JsonError::Syntax { message, column, .. } => {
                let detail = format!("the line is not valid JSON: {message} at column {column}");
                HttpProblem::bad_request("malformed-json", detail)
            }
            error => malformed(error),
        };
        BadItem { id: None, problem }
    })
}

/// Returns the twin that an item names, and the item's members. Refuses members that are not in `known`, which must
/// include `id`.
pub(crate) fn of_twin(value: Value, known: &[&str], what: &str) -> Result<(TwinId, Members), BadItem> {
    let id = value.as_object().and_then(|members| members.get("id")).and_then(Value::as_str);
    let twin = id.map(TwinId::new);
    // Do not echo an overlong id in the result.
    let shown = id.filter(|id| id.len() <= TWIN_ID_BYTES_MAX).map(Box::from);
    let bad = |problem| BadItem { id: shown, problem };

    if let Some(name) = module_member(&value) {
        let detail = "this line describes a device module; only devices are supported, not modules";
        return Err(bad(HttpProblem::rule("not-served", format!("/{name}"), detail)));
    }
    let given = match members(value, known, what) {
        Ok(given) => given,
        Err(problem) => return Err(bad(problem)),
    };

    match (twin, given.contains_key("id")) {
        (Some(Ok(twin)), _) => Ok((twin, given)),
        (Some(Err(error)), _) => Err(bad(HttpProblem::bad_request("bad-id", error.to_string()).at("/id"))),
        (None, true) => Err(bad(HttpProblem::rule("not-a-string", "/id", "id must be a string (a twin id)"))),
        (None, false) => Err(bad(HttpProblem::rule(
            "missing-member",
            "/id",
            format!("{what} must have the member id (the twin's id)"),
        ))),
    }
}

/// Returns the name of the member, if any, that identifies `value` as a device module. Azure IoT Hub's exports contain
/// modules as well as devices.
fn module_member(value: &Value) -> Option<&'static str> {
    let members = value.as_object()?;
    ["moduleId", "managedBy"].into_iter().find(|name| matches!(members.get(*name), Some(Value::String(_))))
}

/// Removes and parses the item's optional `idempotencyKey`.
pub(super) fn key_of(twin: &TwinId, given: &mut Members) -> Result<Option<IdempotencyKey>, BadItem> {
    let key = match given.remove("idempotencyKey") {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => key_of_text(&text).map(Some),
        Some(_) => Err(HttpProblem::rule("not-a-string", "", "idempotencyKey must be a string")),
    };
    key.map_err(|problem| bad(twin, problem.at("/idempotencyKey")))
}

/// Builds the error for an invalid item whose twin id is known.
pub(super) fn bad(twin: &TwinId, problem: HttpProblem) -> BadItem {
    BadItem { id: Some(twin.as_str().into()), problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_and_multiline_json_are_detected_from_the_first_line() {
        for first in [
            "[",
            " [ ",
            "[{\"id\":\"a\"},",
            "[{\"id\":\"a\"}]",
            "[]",
            "{\"id\":\"a\"},",
            "{",
            "{\"items\": [",
            "\u{feff}[",
            "{\"items\":",
        ] {
            assert!(starts_multiline_json(first.as_bytes()), "{first}");
        }
        for first in ["{\"id\":\"a\"}", "{\"id\":\"a\",\"des", "nonsense", "\u{feff}{}"] {
            assert!(!starts_multiline_json(first.as_bytes()), "{first}");
        }
    }

    #[test]
    fn device_module_line_is_refused() {
        for member in ["moduleId", "managedBy"] {
            let module = json::parse(format!(r#"{{"id":"cam-1","{member}":"x"}}"#).as_bytes(), "x").unwrap();
            let BadItem { id, problem } = of_twin(module, &["id"], "an item").unwrap_err();
            assert_eq!(id.as_deref(), Some("cam-1"));
            assert!(problem.detail().contains("only devices are supported"), "{problem}");
        }
    }

    #[test]
    fn whitespace_only_line_is_blank() {
        assert!(is_blank(b"") && is_blank(b" \t\r"));
        assert!(!is_blank(b"\0"));
    }
}
