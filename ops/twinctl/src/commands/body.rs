//! JSON bodies from the command line, a file or standard input.

use std::fmt::Display;
use std::io::Read;
use std::path::Path;

use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use twin_text::decode_text;

use crate::failure::CommandError;
use crate::input::InputReader;
use crate::limits::INPUT_BYTES_MAX;

/// Accepts `JSON`, `-` (standard input) or `@FILE`, and returns the JSON text unchanged.
pub(crate) fn read(argument: &str) -> Result<String, CommandError> {
    let text = match (argument, argument.strip_prefix('@')) {
        ("-", _) => read_given("-")?,
        (_, Some(path)) => read_given(path)?,
        _ => argument.to_owned(),
    };
    // Sent verbatim: re-serialising would reorder members and reformat numbers.
    match serde_json::from_str::<IgnoredAny>(&text) {
        Ok(_) => Ok(text),
        Err(error) => Err(CommandError::Usage(format!(
            "the body is not JSON: {error}; the argument is JSON text, @FILE, or - for standard input"
        ))),
    }
}

/// Like [`read`], for a member of a larger body.
pub(crate) fn verbatim(argument: &str) -> Result<Box<RawValue>, CommandError> {
    RawValue::from_string(read(argument)?)
        .map_err(|error| CommandError::Usage(format!("the body is not JSON: {error}")))
}

/// Reads a file, a pipe, or standard input (`-`).
pub(super) fn read_given(path: &str) -> Result<String, CommandError> {
    let bytes = read_given_bytes(path, INPUT_BYTES_MAX)?;
    Ok(decode_text(&bytes, None).checked().map_err(|error| unusable(path, error))?.into_owned())
}

/// Reads the raw bytes of a file or of standard input. Fails if there are more than `bytes_max`.
pub(crate) fn read_given_bytes(path: &str, bytes_max: u64) -> Result<Vec<u8>, CommandError> {
    let given = InputReader::open(Path::new(path)).map_err(|error| unusable(path, error))?;
    let mut bytes = Vec::new();
    given.take(bytes_max + 1).read_to_end(&mut bytes).map_err(|error| unusable(path, error))?;
    if bytes.len() as u64 > bytes_max {
        return Err(unusable(path, format_args!("size exceeds the limit of {bytes_max} bytes: is it the right file?")));
    }
    Ok(bytes)
}

fn unusable(path: &str, why: impl Display) -> CommandError {
    CommandError::Usage(format!("{}: {why}", if path == "-" { "standard input" } else { path }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_passed_through_verbatim() {
        assert_eq!(read(r#"{"b": 1.0, "a":null}"#).unwrap(), r#"{"b": 1.0, "a":null}"#);
        assert_eq!(read("{a:1}").unwrap_err().exit_code(), 2);
    }

    #[test]
    fn a_file_is_read_up_to_the_bound() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("body.json");
        std::fs::write(&file, "{\"a\": 1}\n").unwrap();
        assert_eq!(read(&format!("@{}", file.display())).unwrap(), "{\"a\": 1}\n");
        assert!(read("@/dev/zero").unwrap_err().to_string().contains("/dev/zero: size exceeds"));
        std::fs::write(&file, "\u{feff}{\"a\": 1}").unwrap();
        assert_eq!(read(&format!("@{}", file.display())).unwrap(), "{\"a\": 1}", "as Notepad saves it");
        assert!(read("@/nowhere/at/all").unwrap_err().to_string().contains("/nowhere/at/all"));
    }
}
