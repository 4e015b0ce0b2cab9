//! Decodes a CSV file.

use std::borrow::Cow;

use twin_text::{DecodedText, Encoding, decode_text};

use crate::problem::{ListProblem, quoted};

/// Decodes a file in the encoding that `label` names, or else in the detected encoding.
pub(crate) fn decode<'a>(bytes: &'a [u8], label: Option<&str>) -> Result<Cow<'a, str>, ListProblem> {
    let unknown = |label| {
        ListProblem::new(
            "bad-option",
            format!("unknown encoding {}; examples are utf-8 and windows-1250", quoted(label)),
        )
    };
    let given = label
        .map(|label| Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| unknown(label)))
        .transpose()?;

    let DecodedText { text, encoding, is_malformed } = decode_text(bytes, given);
    if is_malformed {
        let line = text.lines().position(|line| line.contains('\u{fffd}')).unwrap_or(0);
        let detail = format!("the text is not valid {}: save the file as UTF-8", encoding.name());
        return Err(ListProblem::new("bad-encoding", detail).at_line(line as u64 + 1));
    }
    Ok(text)
}
