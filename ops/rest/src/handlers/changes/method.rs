//! Parses and renders the device method call of a bulk change.

use std::time::Duration;

use twin_api::changes as api;
use twin_changes::ChangeMethod;
use twin_core::value::Value;

use crate::handlers::twins::methods::method_timeout;
use crate::request::document::json_value;
use crate::request::problem::HttpProblem;
use crate::request::segments::parse_method;

pub(super) fn method_body(ChangeMethod { name, payload, timeout_ms }: ChangeMethod) -> api::ChangeMethod {
    api::ChangeMethod {
        name,
        payload: payload.as_ref().map(json_value),
        timeout_seconds: Some(Duration::from_millis(timeout_ms).as_secs_f64()),
    }
}

/// Reads the member `method` of a change.
pub(super) fn read(
    api::ChangeMethod { name, payload, timeout_seconds }: api::ChangeMethod<Value>,
) -> Result<ChangeMethod, HttpProblem> {
    let name = parse_method(name).map_err(|problem| problem.at("/method/name"))?;
    let timeout = method_timeout(timeout_seconds).map_err(|problem| problem.below("/method"))?;
    Ok(ChangeMethod { name, payload, timeout_ms: timeout.as_millis() as u64 })
}
