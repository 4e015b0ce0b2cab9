//! Rewrites the results that cells return for their parts into results of the whole batch.
//!
//! Results are compact JSON, as [`result`](super::result) writes it. They are searched instead of parsed, so a twin's
//! document passes through unchanged. The search patterns cannot match inside a JSON string, because quotes are escaped
//! there.

use std::collections::BTreeSet;
use std::io::Write as _;

use memchr::memmem::find;

const LINE: &[u8] = br#""line":"#;
const STATUS: &[u8] = br#""status":"#;
const IGNORED: &[u8] = br#","ignored":["#;
/// The text that follows the id in a successful `batchGet` result. The twin's document comes next, and must not be
/// searched, because it contains user-defined members.
const DOCUMENT: &[u8] = br#""status":200,"twin":"#;

/// Rewrites result lines, and tracks the ignored members so that each is reported only once per response.
#[derive(Default)]
pub(super) struct PartResults {
    /// The names of the members already reported as ignored, including their quotes.
    ignored: BTreeSet<Vec<u8>>,
}

impl PartResults {
    /// Appends a cell's result, replacing any line number with `line`, the item's line in the client's body. Returns
    /// whether the item succeeded.
    pub(super) fn write(&mut self, result: &[u8], line: u64, out: &mut Vec<u8>) -> bool {
        let (head, rest) = result.split_at(find(result, STATUS).unwrap_or_default());
        let refused_at = find(head, LINE);
        match refused_at {
            Some(at) => {
                out.extend_from_slice(&head[..at + LINE.len()]);
                // Writing to memory cannot fail.
                let _ = write!(out, "{line},");
                out.extend_from_slice(rest);
            }
            None if rest.starts_with(DOCUMENT) => out.extend_from_slice(result),
            None => self.write_change(result, out),
        }
        out.push(b'\n');
        refused_at.is_none()
    }

    /// Appends the result of a write, omitting the ignored members that an earlier result has reported.
    fn write_change(&mut self, result: &[u8], out: &mut Vec<u8>) {
        let list = find(result, IGNORED).and_then(|at| Some((at, at + memchr::memchr(b']', &result[at..])?)));
        let Some((at, end)) = list else { return out.extend_from_slice(result) };
        let names = result[at + IGNORED.len()..end].split(|byte| *byte == b',');
        let new: Vec<&[u8]> = names.filter(|name| self.ignored.insert(name.to_vec())).collect();
        out.extend_from_slice(&result[..at]);
        if !new.is_empty() {
            out.extend_from_slice(IGNORED);
            out.extend(new.join(&b','));
            out.push(b']');
        }
        out.extend_from_slice(&result[end + 1..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewrite_changes_only_line_numbers_and_repeated_ignored_members() {
        let mut results = PartResults::default();
        let document = r#"{"id":"a","status":200,"twin":{"line":1,"ignored":["etag"],"status":3}}"#;
        for (given, passed_on, is_done) in [
            (r#"{"id":"line","line":1,"status":404}"#, r#"{"id":"line","line":70,"status":404}"#, false),
            (r#"{"id":"a","status":201,"ignored":["etag"]}"#, r#"{"id":"a","status":201,"ignored":["etag"]}"#, true),
            (r#"{"status":200,"ignored":["etag"],"lockedOut":"]"}"#, r#"{"status":200,"lockedOut":"]"}"#, true),
            (r#"{"status":200,"ignored":["a","etag","b"]}"#, r#"{"status":200,"ignored":["a","b"]}"#, true),
            (document, document, true),
        ] {
            let mut out = Vec::new();
            assert_eq!(results.write(given.as_bytes(), 70, &mut out), is_done, "{given}");
            assert_eq!(String::from_utf8(out).unwrap(), format!("{passed_on}\n"));
        }
    }
}
