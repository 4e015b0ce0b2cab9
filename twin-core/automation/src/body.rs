//! Reads the members of a JSON body. Every error includes a JSON pointer to the invalid member.

use std::ops::RangeInclusive;

use twin_core::duration_text;
use twin_core::path::Path;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_core::value::{Members, Value};

/// The refusal of a body whose member at `pointer` is invalid.
pub fn invalid(pointer: impl Into<String>, message: impl Into<String>) -> Refusal {
    RuleViolation { code: "definition".to_owned(), pointer: pointer.into(), message: message.into(), limit: None }
        .into()
}

/// The refusal of a body whose member at `pointer` exceeds a limit.
pub fn beyond(pointer: impl Into<String>, limit: usize, message: impl Into<String>) -> Refusal {
    let pointer = pointer.into();
    let message = message.into();
    let limit = Some(limit as u64);
    RuleViolation { code: "limit".to_owned(), pointer, message, limit }.into()
}

/// A JSON object that has only known members.
pub struct Body<'a> {
    at: Path,
    members: &'a Members,
}

impl<'a> Body<'a> {
    /// Checks that the value at `at` is an object without unknown members. `what` names the object in errors.
    pub fn new(value: &'a Value, at: Path, what: &str, known: &[&str]) -> Result<Self, Refusal> {
        let members =
            value.as_object().ok_or_else(|| invalid(at.to_string(), format!("{what} must be a JSON object")))?;
        if let Some(unknown) = members.keys().find(|key| !known.contains(&&***key)) {
            let message = format!("{what} has no member {unknown:?}; valid members are {}", known.join(", "));
            return Err(invalid(at.child(unknown).to_string(), message));
        }
        Ok(Self { at, members })
    }

    /// The pointer to a member.
    pub fn path(&self, name: &str) -> Path {
        self.at.child(name)
    }

    /// The refusal of a member's value.
    pub fn invalid(&self, name: &str, message: impl Into<String>) -> Refusal {
        invalid(self.path(name).to_string(), message)
    }

    /// The refusal of a required member that is absent.
    pub fn missing(&self, name: &str) -> Refusal {
        self.invalid(name, format!("{name} is required"))
    }

    /// A member, if it is present.
    pub fn get(&self, name: &str) -> Option<&'a Value> {
        self.members.get(name)
    }

    /// Converts the member `name` with `convert`, if the member is present. `expected` describes the valid values for
    /// the error message.
    pub fn read<T>(
        &self,
        name: &str,
        expected: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Refusal> {
        let convert = |value| convert(value).ok_or_else(|| self.invalid(name, format!("{name} must be {expected}")));
        self.get(name).map(convert).transpose()
    }

    /// Reads a string.
    pub fn text(&self, name: &str) -> Result<Option<&'a str>, Refusal> {
        self.read(name, "a string", Value::as_str)
    }

    /// Reads `true` or `false`.
    pub fn flag(&self, name: &str) -> Result<Option<bool>, Refusal> {
        self.read(name, "true or false", |value| if let Value::Bool(flag) = value { Some(*flag) } else { None })
    }

    /// Reads an array of strings.
    pub fn texts(&self, name: &str) -> Result<Option<Vec<&'a str>>, Refusal> {
        self.read(name, "an array of strings", |value| match value {
            Value::Array(items) => items.iter().map(Value::as_str).collect(),
            _ => None,
        })
    }

    /// Reads a duration, in milliseconds.
    pub fn duration_ms(&self, name: &str, range: RangeInclusive<u64>) -> Result<Option<u64>, Refusal> {
        let least = duration_text::write(*range.start());
        let most = duration_text::write(*range.end());
        let expected = format!("a duration from {least} to {most}, such as \"5m\" or \"PT5M\" for five minutes");
        self.read(name, &expected, |value| duration_text::parse(value.as_str()?).filter(|ms| range.contains(ms)))
    }
}
