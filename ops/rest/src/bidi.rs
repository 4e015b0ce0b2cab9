//! Escapes Unicode bidirectional controls, so that user-supplied text cannot visually reorder the rest of a log line.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Returns true for Unicode's bidirectional embeddings, overrides and isolates, whose effect lasts until the end of a
/// line unless they are closed.
const fn is_bidi_control(c: char) -> bool {
    matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces bidirectional controls with JSON escapes, so that a line of JSON keeps its meaning.
pub fn escape_bidi_controls(text: &str) -> Cow<'_, str> {
    if !text.contains(is_bidi_control) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_bidi_control(c) {
            // Writing to a string does not fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(c));
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bidi_controls_are_escaped_and_json_keeps_its_meaning() {
        let title = "\u{5d0}\\\u{202e}b\u{2067}";
        let json = serde_json::to_string(title).unwrap();
        let escaped = escape_bidi_controls(&json);
        assert_eq!(escaped, "\"\u{5d0}\\\\\\u202eb\\u2067\"");
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), title);
    }
}
