//! Reads an update of a site's device list that is too large for one JSON body. The body is NDJSON, with a part of the
//! update on each line.

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use futures_util::StreamExt as _;
use tokio::time::timeout;
use twin_cluster::limits::SITE_DEVICES_MAX;
use twin_core::json;

use super::devices::DeviceListChange;
use crate::handlers::bulk::batch::{BodyLine, LineSplitter, is_blank};
use crate::limits::{BODY_BYTES_MAX, BODY_TIMEOUT, DEVICES_BODY_BYTES_MAX};
use crate::request::body::malformed;
use crate::request::problem::HttpProblem;

/// Reads the body, and merges all its lines into one update.
///
/// If `refusal` is given, or after an invalid line, the rest of the body is read and discarded before the error is
/// returned. Without that, a client that is still sending would never see the response.
pub(crate) async fn read(payload: Payload, refusal: Option<HttpProblem>) -> Result<DeviceListChange, HttpProblem> {
    let mut change = refusal.map_or_else(|| Ok(DeviceListChange::default()), Err);
    let mut payload = payload.into_inner();
    let mut lines = LineSplitter::new(BODY_BYTES_MAX);
    let mut bytes = 0;
    while let Some(chunk) = timeout(BODY_TIMEOUT, payload.next()).await.map_err(|_| stalled())? {
        let chunk = chunk.map_err(HttpProblem::broken_body)?;
        bytes += chunk.len();
        if bytes > DEVICES_BODY_BYTES_MAX {
            return Err(too_large(
                format!("the body exceeds the limit of {DEVICES_BODY_BYTES_MAX} bytes"),
                DEVICES_BODY_BYTES_MAX,
            ));
        }
        lines.push(chunk);
        while let Some(line) = lines.next() {
            change = change.and_then(|change| with_line(change, line));
        }
    }
    lines.last().into_iter().try_fold(change?, with_line)
}

fn with_line(mut change: DeviceListChange, (number, line): (u64, BodyLine)) -> Result<DeviceListChange, HttpProblem> {
    let bytes = match line {
        BodyLine::Whole(bytes) if is_blank(&bytes) => return Ok(change),
        BodyLine::Whole(bytes) => bytes,
        BodyLine::TooLong(length) => {
            let detail = format!("line {number} has {length} bytes, which exceeds the limit of {BODY_BYTES_MAX}");
            return Err(too_large(detail, BODY_BYTES_MAX));
        }
    };
    let part = json::parse(&bytes, "the line").map_err(|error| malformed(&error)).and_then(DeviceListChange::read);
    // In an error's JSON pointer, the body is treated as an array with one element per line.
    let part = part.map_err(|problem| problem.below(&format!("/{}", number - 1)))?;
    change.add.extend(part.add);
    change.remove.extend(part.remove);
    if change.add.len().max(change.remove.len()) > SITE_DEVICES_MAX {
        let detail = format!(
            "one request can add at most {SITE_DEVICES_MAX} ids and remove at most as many; nothing was changed"
        );
        return Err(too_large(detail, SITE_DEVICES_MAX));
    }
    Ok(change)
}

fn too_large(detail: String, limit: usize) -> HttpProblem {
    HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail).with_limit(limit as u64)
}

fn stalled() -> HttpProblem {
    let detail = format!("no body data was received for {} s; nothing was changed", BODY_TIMEOUT.as_secs());
    HttpProblem::new(StatusCode::REQUEST_TIMEOUT, "request-timeout", detail)
}
