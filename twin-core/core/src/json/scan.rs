//! Scans JSON for problems that serde_json does not report: excessive nesting, found without recursion, and numbers
//! that would silently change (an integer beyond `i64` becomes a float).

use std::collections::HashSet;

use super::JsonError;
use crate::limits::INTEGER_MAX;

/// The offset at which the nesting exceeds `max`, if it does.
pub(super) fn nesting_beyond(text: &[u8], max: usize) -> Option<usize> {
    nesting(text, max).err()
}

/// Returns the maximum nesting depth of a JSON text.
pub(super) fn levels(text: &[u8]) -> usize {
    nesting(text, usize::MAX).unwrap_or(usize::MAX)
}

/// Returns the deepest nesting level, or as an error the offset at which the nesting exceeds `max`.
fn nesting(text: &[u8], max: usize) -> Result<usize, usize> {
    let mut depth = 0usize;
    let mut deepest = 0;
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => at = string_end(text, at),
            b'[' | b'{' => {
                depth += 1;
                if depth > max {
                    return Err(at);
                }
                deepest = deepest.max(depth);
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        at += 1;
    }
    Ok(deepest)
}

/// Offset of the quote that closes the string opened at `open`, or the end of the text.
fn string_end(text: &[u8], open: usize) -> usize {
    let mut at = open + 1;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => return at,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}

/// Removes the white space between a JSON text's tokens.
pub(super) fn without_white_space(text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut at = 0;
    let bytes = text.as_bytes();
    while let Some(&byte) = bytes.get(at) {
        let end = match byte {
            b'"' => string_end(bytes, at) + 1,
            _ => at + 1,
        };
        // Both ends are on character boundaries, since JSON has only ASCII outside strings.
        if !byte.is_ascii_whitespace() {
            kept.push_str(text.get(at..end).unwrap_or_default());
        }
        at = end;
    }
    kept
}

/// Returns whether every number in the text has fewer than 16 digits before its exponent, so that none is rounded or
/// near 2^52. This quick pass succeeds for most texts. Otherwise [`first_bad_number`] has to check the numbers.
pub(super) fn numbers_are_plain(text: &[u8]) -> bool {
    let mut digits = 0;
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => {
                digits = 0;
                at = string_end(text, at);
            }
            b'0'..=b'9' => {
                digits += 1;
                if digits >= 16 {
                    return false;
                }
            }
            // An exponent can move the decimal point, so the digits on both sides count together.
            b'.' => {}
            _ => digits = 0,
        }
        at += 1;
    }
    true
}

pub(super) struct BadNumber {
    literal: String,
    pointer: String,
    integer: bool,
}

impl BadNumber {
    pub(super) fn into_error(self, what: &'static str) -> JsonError {
        let Self { mut literal, pointer, integer } = self;
        if literal.len() > 40 {
            literal.truncate(37);
            literal.push_str("...");
        }
        if integer {
            JsonError::Integer { what, literal, pointer }
        } else {
            JsonError::NotFinite { what, literal, pointer }
        }
    }
}

enum NestingLevel<'a> {
    Array(usize),
    Object(&'a str),
}

/// Returns the end of the number that begins at `at`, by JSON's grammar, and whether it is an integer. In `2026-01-05`,
/// the number is the integer `2026`.
fn number_end(bytes: &[u8], at: usize) -> (usize, bool) {
    let digits = |from: usize| from + bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let sign = usize::from(bytes.get(at) == Some(&b'-'));
    let whole = if bytes.get(at + sign) == Some(&b'0') { at + sign + 1 } else { digits(at + sign) };
    let mut end = whole;
    if bytes.get(end) == Some(&b'.') {
        end = digits(end + 1);
    }
    if matches!(bytes.get(end), Some(b'e' | b'E')) {
        end += 1 + usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-')));
        end = digits(end);
    }
    (end, end == whole)
}

/// Returns whether this literal, written with a fraction or an exponent, is an integer that a 64-bit float would round
/// to a different integer. False if the float prints with the same digits, in full or in its shortest form, as
/// `9007199254740992.0` and `1e300` do.
pub fn is_rounded(literal: &str) -> bool {
    let (mantissa, exponent) = literal.split_once(['e', 'E']).unwrap_or((literal, "0"));
    let mantissa = mantissa.trim_start_matches(['-', '+']);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    if exponent.parse::<usize>().map_or(true, |exponent| exponent < fraction.len()) {
        return false;
    }
    let all = [whole, fraction].concat();
    let digits = all.trim_matches('0');
    // A float preserves any number of up to 15 significant digits.
    if digits.len() <= 15 {
        return false;
    }
    let Some(float) = literal.parse().ok().map(f64::abs).filter(|float| float.is_finite()) else { return false };
    let says = |written: String| {
        let mantissa = written.split('e').next().unwrap_or_default().replace('.', "");
        mantissa.trim_matches('0') == digits
    };
    // The third form has as many significant digits as the literal, so that it matches literals written by C's `%.17g`.
    let forms = [format!("{float:.0}"), format!("{float:e}"), format!("{float:.*e}", digits.len() - 1)];
    !forms.into_iter().any(says)
}

/// Finds the first number literal that is not allowed in a twin document, and its JSON pointer. If the text is
/// malformed, only the part before `malformed_at` is scanned. A literal that ends at that offset is ignored, since it
/// is really the start of an unquoted string.
pub(super) fn first_bad_number(text: &str, malformed_at: Option<usize>) -> Option<BadNumber> {
    let bytes = &text.as_bytes()[..malformed_at.unwrap_or(text.len())];
    let mut levels: Vec<NestingLevel<'_>> = Vec::new();
    let mut at = 0;

    while let Some(&byte) = bytes.get(at) {
        match byte {
            b'[' => levels.push(NestingLevel::Array(0)),
            b'{' => levels.push(NestingLevel::Object("")),
            b']' | b'}' => {
                levels.pop();
            }
            b',' => {
                if let Some(NestingLevel::Array(index)) = levels.last_mut() {
                    *index += 1;
                }
            }
            b'"' => {
                let end = string_end(bytes, at);
                let next = bytes.iter().skip(end + 1).find(|byte| !byte.is_ascii_whitespace());
                if let (Some(b':'), Some(NestingLevel::Object(key))) = (next, levels.last_mut()) {
                    *key = text.get(at..=end).unwrap_or_default();
                }
                at = end;
            }
            b'-' | b'0'..=b'9' => {
                let (end, integer) = number_end(text.as_bytes(), at);
                let literal = &text[at..end];
                let rounded = !integer && is_rounded(literal);
                let holds = if integer {
                    // The literal has only digits, so a parse failure means that it is too large. A lone "-" is left
                    // for the parser to refuse.
                    literal == "-" || literal.parse::<i64>().is_ok_and(|i| (-INTEGER_MAX..=INTEGER_MAX).contains(&i))
                } else {
                    !rounded && literal.parse::<f64>().map_or(true, f64::is_finite)
                };
                if !holds && Some(end) != malformed_at {
                    let integer = integer || rounded;
                    return Some(BadNumber { literal: literal.to_owned(), pointer: pointer(&levels), integer });
                }
                at = end - 1;
            }
            _ => {}
        }
        at += 1;
    }

    None
}

/// Returns the pointer to the first duplicate member. The text must be well-formed up to that member.
pub(super) fn first_duplicate(text: &str) -> Option<String> {
    let bytes = text.as_bytes();
    let mut levels: Vec<NestingLevel<'_>> = Vec::new();
    // The member names seen at each nesting level. An array's set stays empty.
    let mut seen: Vec<HashSet<String>> = Vec::new();
    let mut at = 0;

    while let Some(&byte) = bytes.get(at) {
        match byte {
            b'[' | b'{' => {
                levels.push(if byte == b'[' { NestingLevel::Array(0) } else { NestingLevel::Object("") });
                seen.push(HashSet::new());
            }
            b']' | b'}' => {
                levels.pop();
                seen.pop();
            }
            b',' => {
                if let Some(NestingLevel::Array(index)) = levels.last_mut() {
                    *index += 1;
                }
            }
            b'"' => {
                let end = string_end(bytes, at);
                let next = bytes.iter().skip(end + 1).find(|byte| !byte.is_ascii_whitespace());
                if let (Some(b':'), Some(NestingLevel::Object(key))) = (next, levels.last_mut()) {
                    *key = text.get(at..=end).unwrap_or_default();
                    let name: String = serde_json::from_str(key).unwrap_or_default();
                    if seen.last_mut().is_some_and(|seen| !seen.insert(name)) {
                        return Some(pointer(&levels));
                    }
                }
                at = end;
            }
            _ => {}
        }
        at += 1;
    }

    None
}

fn pointer(levels: &[NestingLevel<'_>]) -> String {
    levels
        .iter()
        .map(|level| match level {
            NestingLevel::Array(index) => format!("/{index}"),
            NestingLevel::Object(quoted) => {
                let key: String = serde_json::from_str(quoted).unwrap_or_default();
                format!("/{}", key.replace('~', "~0").replace('/', "~1"))
            }
        })
        .collect()
}
