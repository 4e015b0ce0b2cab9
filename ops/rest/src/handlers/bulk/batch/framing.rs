//! Detects whether a batch's body is NDJSON, and classifies its lines.

use actix_web::http::StatusCode;
use actix_web::web::Bytes;

use super::item;
use super::lines::BodyLine;
use crate::request::problem::HttpProblem;

/// The body's format, detected from its first non-blank line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BatchFraming {
    /// No non-blank line has arrived yet.
    Unknown,
    /// NDJSON: one item per line.
    Lines,
    /// A JSON array or multi-line document. Its first line is refused, and the other lines are skipped.
    MultilineJson,
}

impl BatchFraming {
    /// Classifies the body's next line, and returns its text or the problem that refuses it. Returns `None` if the line
    /// gets no result.
    pub(super) fn item_of(&mut self, line: BodyLine, line_bytes_max: usize) -> Option<Result<Bytes, HttpProblem>> {
        let (form, text) = match line {
            _ if *self == Self::MultilineJson => return None,
            BodyLine::TooLong(bytes) => {
                let detail = format!("the line has {bytes} bytes, which exceeds the limit of {line_bytes_max}");
                let problem = HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail);
                (Self::Lines, Err(problem.with_limit(line_bytes_max as u64)))
            }
            BodyLine::Whole(text) if item::is_blank(&text) => return None,
            BodyLine::Whole(text) if *self == Self::Unknown && item::starts_multiline_json(&text) => {
                (Self::MultilineJson, Err(item::not_ndjson()))
            }
            BodyLine::Whole(text) => (Self::Lines, Ok(text)),
        };
        *self = form;
        Some(text)
    }
}
