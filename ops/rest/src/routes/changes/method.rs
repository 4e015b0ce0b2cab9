//! The method that a change calls, as it is asked for and shown.

use std::time::Duration;

use serde::Serialize;
use twin_changes::ChangeMethod;
use twin_core::path::Path;
use twin_core::value::Value;
use utoipa::ToSchema;

use crate::limits::{METHOD_TIMEOUT_DEFAULT, METHOD_TIMEOUT_MAX, METHOD_TIMEOUT_MIN};
use crate::request::body::members_at;
use crate::request::problem::HttpProblem;
use crate::request::segments::parse_method;
use crate::routes::twins::methods::seconds;

/// A method to call on each device, at most once.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = ChangeMethod)]
pub(crate) struct MethodBody {
    #[schema(min_length = 1, max_length = 128, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$", example = "reboot")]
    name: String,
    /// Payload for the device's handler. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>, required = false)]
    pub(super) payload: Option<Value>,
    /// Timeout for each device's response, in seconds: up to 300, and 30 by default.
    #[schema(minimum = 1)]
    timeout_seconds: Option<f64>,
}

impl From<ChangeMethod> for MethodBody {
    fn from(ChangeMethod { name, payload, timeout_ms }: ChangeMethod) -> Self {
        Self { name, payload, timeout_seconds: Some(Duration::from_millis(timeout_ms).as_secs_f64()) }
    }
}

/// Reads the member `method` of a change.
pub(super) fn read(method: Value) -> Result<ChangeMethod, HttpProblem> {
    let known = ["name", "payload", "timeoutSeconds"];
    let mut given = members_at(&Path::from_keys(["method"]), method, &known, "a method")?;
    let Some(Value::String(name)) = given.remove("name") else {
        return Err(HttpProblem::rule(
            "missing-member",
            "/method/name",
            "method.name is required and must be a string, such as \"reboot\"",
        ));
    };
    let name = parse_method(name.into()).map_err(|problem| problem.at("/method/name"))?;
    let timeout = seconds(given.remove("timeoutSeconds"), "timeoutSeconds", METHOD_TIMEOUT_MIN..=METHOD_TIMEOUT_MAX);
    let timeout = timeout.map_err(|problem| problem.at("/method/timeoutSeconds"))?.unwrap_or(METHOD_TIMEOUT_DEFAULT);
    let payload = given.remove("payload").filter(|payload| *payload != Value::Null);
    Ok(ChangeMethod { name, payload, timeout_ms: timeout.as_millis() as u64 })
}
