//! Parses the requests that clients send.

use twin_core::aws::{SHADOWS, is_reserved};
use twin_core::command::{ChangeKind, SectionChange};
use twin_core::json::parse;
use twin_core::path::Path;
use twin_core::value::{Members, Value};

use super::problem::ShadowError;
use crate::limits::CLIENT_TOKEN_BYTES_MAX;

/// The client's identifier for a request, which the response echoes.
pub(crate) type ClientToken = Option<Box<str>>;

/// An update of a shadow.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ShadowUpdate {
    /// The `desired` section as it was sent: `null` removes a member, or the whole section.
    pub(crate) desired: Option<Value>,
    pub(crate) reported: Option<Value>,
    /// A precondition: the update applies only if the shadow has this version.
    pub(crate) version: Option<u64>,
}

/// Parses a request's payload into its members. A valid client token is returned even if the request is refused.
pub(crate) fn open(payload: &[u8]) -> (ClientToken, Result<Members, ShadowError>) {
    if payload.is_empty() {
        return (None, Ok(Members::new()));
    }
    let members = match parse(payload, "the payload") {
        Ok(Value::Object(members)) => members,
        Ok(_) => return (None, Err(ShadowError::bad("Invalid JSON: the payload must be an object"))),
        Err(error) => return (None, Err(ShadowError::bad(format!("Invalid JSON: {error}")))),
    };
    match members.get("clientToken") {
        None => (None, Ok(members)),
        Some(Value::String(token)) if token.len() <= CLIENT_TOKEN_BYTES_MAX => (Some(token.clone()), Ok(members)),
        Some(_) => {
            let message = format!("Invalid clientToken: must be a string of at most {CLIENT_TOKEN_BYTES_MAX} bytes");
            (None, Err(ShadowError::bad(message)))
        }
    }
}

/// Parses a shadow update from the members of a request.
pub(crate) fn update(mut members: Members) -> Result<ShadowUpdate, ShadowError> {
    let version = match members.remove("version") {
        None => None,
        Some(Value::Number(twin_core::value::Number::Integer(version))) if version >= 0 => {
            Some(version.cast_unsigned())
        }
        Some(_) => return Err(ShadowError::bad("Invalid version: must be a non-negative integer")),
    };

    let mut state = match members.remove("state") {
        Some(Value::Object(state)) => state,
        Some(_) => return Err(ShadowError::bad("State node must be an object")),
        None => return Err(ShadowError::bad("Missing required node: state")),
    };

    let mut section = |name: &str, words: &str| match state.remove(name) {
        Some(value @ (Value::Object(_) | Value::Null)) if !has_null_in_array(&value) => Ok(Some(value)),
        Some(Value::Object(_)) => {
            Err(ShadowError::bad(format!("{name} contains an invalid node: an array holds null")))
        }
        Some(_) => Err(ShadowError::bad(words)),
        None => Ok(None),
    };
    let desired = section("desired", "Desired node must be an object")?;
    let reported = section("reported", "Reported node must be an object")?;

    match state.keys().next() {
        Some(other) => Err(ShadowError::bad(format!("State contains an invalid node: '{other}'"))),
        None => Ok(ShadowUpdate { desired, reported, version }),
    }
}

fn has_null_in_array(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| *item == Value::Null || has_null_in_array(item)),
        Value::Object(members) => members.values().any(has_null_in_array),
        _ => false,
    }
}

/// Refuses an update of the classic shadow that writes a reserved member, in which the named shadows or the job are
/// stored.
pub(crate) fn check_classic(update: &ShadowUpdate) -> Result<(), ShadowError> {
    let sections = [&update.desired, &update.reported].into_iter().filter_map(|section| section.as_ref()?.as_object());
    match sections.flat_map(Members::keys).find(|key| is_reserved(key)) {
        Some(key) => Err(ShadowError::bad(format!("State contains an invalid node: '{key}' is reserved"))),
        None => Ok(()),
    }
}

/// Converts the `desired` or `reported` part of a shadow update into a change of the twin's section. `shadow` is `None`
/// for the classic shadow. Every value in the update counts as written, even if it equals the stored value.
pub(crate) fn change(shadow: Option<&str>, section: &Value) -> SectionChange {
    let within = |key: &str, value| Value::Object(Members::from([(key.into(), value)]));
    let kind = match shadow {
        Some(name) => ChangeKind::Merge(within(SHADOWS, within(name, section.clone()))).again(),
        None if *section == Value::Null => ChangeKind::Remove,
        None => ChangeKind::Merge(section.clone()).again(),
    };
    SectionChange { at: Path::root(), kind }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> (ClientToken, Result<ShadowUpdate, String>) {
        let (token, members) = open(text.as_bytes());
        (token, members.and_then(update).map_err(|problem| problem.message))
    }

    #[test]
    fn update_parses_with_its_token_and_errors_use_aws_messages() {
        let (token, update) = read(r#"{"state":{"desired":null,"reported":{"a":1}},"clientToken":"t","version":3}"#);
        let reported = parse(br#"{"a":1}"#, "test").unwrap();
        let expected = ShadowUpdate { desired: Some(Value::Null), reported: Some(reported), version: Some(3) };
        assert_eq!((token.as_deref(), update), (Some("t"), Ok(expected)));
        for (text, words) in [
            ("{", "Invalid JSON"),
            ("3", "Invalid JSON"),
            (r#"{"clientToken":"t"}"#, "Missing required node: state"),
            (r#"{"state":3}"#, "State node must be an object"),
            (r#"{"state":{"desired":3}}"#, "Desired node must be an object"),
            (r#"{"state":{"reported":[]}}"#, "Reported node must be an object"),
            (r#"{"state":{"other":{}}}"#, "State contains an invalid node: 'other'"),
            (r#"{"state":{"desired":{"a":[{"b":[null]}]}}}"#, "an array holds null"),
            (r#"{"state":{},"version":"3"}"#, "Invalid version"),
            (r#"{"state":{},"version":-3}"#, "Invalid version"),
            (r#"{"state":{},"clientToken":7}"#, "Invalid clientToken"),
        ] {
            let refused = read(text).1.unwrap_err();
            assert!(refused.contains(words), "{text}: {refused}");
        }
        let long = format!(r#"{{"state":{{}},"clientToken":"{}"}}"#, "t".repeat(CLIENT_TOKEN_BYTES_MAX + 1));
        assert!(read(&long).1.unwrap_err().contains("64 bytes"));
        assert_eq!(open(b"").1, Ok(Members::new()));
    }
}
