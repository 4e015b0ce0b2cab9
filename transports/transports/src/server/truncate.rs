//! Truncates the strings in refusals, so that a frame full of refusals stays below the frame limit.

use twin_core::refusal::Refusal;

/// Maximum length of a string in a refusal to a gateway, so that 256 refusals with three strings each fit in a frame.
const TEXT_BYTES_MAX: usize = 1024;

/// Prepares a refusal for a gateway: truncates its free-form strings, and redacts the name of any other site.
pub(super) fn clipped(mut refusal: Refusal) -> Refusal {
    match &mut refusal {
        Refusal::Rule(violation) => {
            clip(&mut violation.pointer);
            clip(&mut violation.message);
        }
        Refusal::TooLarge { what: a, pointer: b, .. } => {
            clip(a);
            clip(b);
        }
        Refusal::NotFound { twin: text }
        | Refusal::PathNotFound { pointer: text }
        | Refusal::PreconditionFailed { message: text }
        | Refusal::NotConnected { message: text }
        | Refusal::MethodNotFound { method: text }
        | Refusal::Busy { what: text, .. }
        | Refusal::Unavailable { message: text, .. }
        | Refusal::Invalid { message: text } => clip(text),
        // The other refusals hold only numbers, names and short texts.
        _ => {}
    }
    refusal.without_foreign_site()
}

/// Shortens a text to [`TEXT_BYTES_MAX`].
pub(super) fn clip(text: &mut String) {
    if text.len() > TEXT_BYTES_MAX {
        let mut end = TEXT_BYTES_MAX - 3;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push_str("...");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters() {
        let mut text = "\u{20ac}".repeat(1000);
        clip(&mut text);
        assert!(text.len() <= TEXT_BYTES_MAX && text.ends_with("\u{20ac}..."));
    }
}
