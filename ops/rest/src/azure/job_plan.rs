//! Converts the request body of an Azure job into the plan of a change with one wave.
//!
//! As in Azure IoT Hub, unknown members are ignored, and null members count as absent. A method's payload is kept
//! verbatim.

use std::time::Duration;

use twin_changes::{AzureJobFields, ChangeMethod, ChangePlan, ChangeTargets, WaveAdvanceRule};
use twin_core::ids::ChangeId;
use twin_core::json::to_compact;
use twin_core::limits::CALL_BYTES_MAX;
use twin_core::payload::Payload;
use twin_core::rules::check_payload_within;
use twin_core::time_text::parse_time;
use twin_core::value::{Members, Number, Value};
use twin_query::ParsedQuery;

use crate::handlers::twins::queries::bad_query_problem;
use crate::limits::{
    CHANGE_WHERE_CHARACTERS_MAX, HUB_METHOD_TIMEOUT_MAX, JOB_EXECUTION_MAX, METHOD_TIMEOUT_DEFAULT, METHOD_TIMEOUT_MAX,
    METHOD_TIMEOUT_MIN,
};
use crate::request::body::without_reserved;
use crate::request::call_body::split_member;
use crate::request::problem::HttpProblem;
use crate::request::segments::parse_method;
use crate::request::typed::member_seconds;

/// Type of the jobs that change twins.
pub(super) const UPDATE_TWIN: &str = "scheduleUpdateTwin";
/// Type of the jobs that call a method.
pub(super) const DEVICE_METHOD: &str = "scheduleDeviceMethod";

/// Parses the request body of the job `id` into a change plan.
pub(super) fn read(id: &ChangeId, body: &[u8]) -> Result<ChangePlan, HttpProblem> {
    let (given, payload) = split_member(body, "cloudToDeviceMethod")?;
    let mut given = object(Some(Value::Object(given)), "")?;
    if text(&mut given, "jobId")?.is_some_and(|named| named != id.as_str()) {
        return Err(HttpProblem::rule("id", "/jobId", format!("jobId in the body does not match job {id} in the URL")));
    }

    let mut tags = None;
    let mut desired = None;
    let mut method = None;
    let mut job = AzureJobFields::default();
    match text(&mut given, "type")?.as_deref() {
        Some(UPDATE_TWIN) => (tags, desired) = patches(given.remove("updateTwin"))?,
        Some(DEVICE_METHOD) => method = Some(read_method(given.remove("cloudToDeviceMethod"), &payload, &mut job)?),
        _ => {
            return Err(HttpProblem::rule(
                "job-type",
                "/type",
                format!("type must be {UPDATE_TWIN} or {DEVICE_METHOD}"),
            ));
        }
    }

    let condition = text(&mut given, "queryCondition")?.unwrap_or_default();
    let targets = ChangeTargets::Where(read_condition(&condition)?);
    let no_time =
        || HttpProblem::rule("time", "/startTime", "startTime must be a timestamp such as \"2026-12-24T00:00:00Z\"");
    let start_at = text(&mut given, "startTime")?.map(|at| parse_time(&at).ok_or_else(no_time)).transpose()?;
    // An unset `DateTime` of .NET is the year 1.
    let start_at = start_at.filter(|at| at.get() > 0);
    let execution_max_ms = match given.remove("maxExecutionTimeInSeconds") {
        None | Some(Value::Number(Number::Integer(0))) => None,
        Some(Value::Number(Number::Integer(limit @ 1..))) => {
            Some(limit.cast_unsigned().min(JOB_EXECUTION_MAX.as_secs()) * 1000)
        }
        Some(_) => {
            let detail = "maxExecutionTimeInSeconds must be a non-negative integer";
            return Err(HttpProblem::rule("bad-number", "/maxExecutionTimeInSeconds", detail));
        }
    };

    // The job completes once every twin has the patch; it does not wait for devices to apply it.
    let rule = WaveAdvanceRule { next_applied: None, halt_rejected: None, at_least: 1, settle_ms: 0 };
    let job = Some(AzureJobFields { condition, execution_max_ms, ..job });
    Ok(ChangePlan {
        targets,
        tags,
        desired,
        start_at,
        waves: Vec::new(),
        rule,
        method,
        job,
        options: twin_changes::RolloutOptions::default(),
    })
}

/// Converts a job's `queryCondition` into a validated condition. `*` selects all devices.
fn read_condition(given: &str) -> Result<String, HttpProblem> {
    if given.trim().is_empty() || given.chars().count() > CHANGE_WHERE_CHARACTERS_MAX {
        let detail = format!(
            "queryCondition must be `*` or a condition of up to {CHANGE_WHERE_CHARACTERS_MAX} characters, such as \"tags.sku = '4711'\""
        );
        return Err(HttpProblem::rule("missing-member", "/queryCondition", detail));
    }
    let condition = if given.trim() == "*" { "IS_DEFINED(deviceId)" } else { given };
    ParsedQuery::parse_condition(condition).map_err(|error| bad_query_problem(&error).at("/queryCondition"))?;
    Ok(condition.to_owned())
}

/// Extracts the merge patches for `tags` and `desired` from a job's `updateTwin`.
fn patches(twin: Option<Value>) -> Result<(Option<Value>, Option<Value>), HttpProblem> {
    let mut twin = object(twin, "/updateTwin")?;
    let desired = match twin.remove("properties") {
        None => None,
        properties => object(properties, "/updateTwin/properties")?.remove("desired"),
    };
    let patch = |given: Option<Value>, pointer: &str| match given {
        None => Ok(None),
        Some(patch @ Value::Object(_)) => Ok(Some(without_reserved(patch))),
        Some(_) => {
            Err(HttpProblem::rule("not-an-object", pointer, format!("{pointer} must be a JSON object (a merge patch)")))
        }
    };
    match (patch(twin.remove("tags"), "/updateTwin/tags")?, patch(desired, "/updateTwin/properties/desired")?) {
        (None, None) => Err(HttpProblem::rule(
            "missing-member",
            "/updateTwin",
            "updateTwin must contain tags, properties.desired or both",
        )),
        patches => Ok(patches),
    }
}

/// Parses a job's method call. Settings that `ChangeMethod` has no field for are stored in `job`.
fn read_method(
    method: Option<Value>,
    written: &Payload,
    job: &mut AzureJobFields,
) -> Result<ChangeMethod, HttpProblem> {
    let mut given = object(method, "/cloudToDeviceMethod")?;
    let name = parse_method(text(&mut given, "methodName")?.unwrap_or_default())?;
    let member = "responseTimeoutInSeconds";
    let timeout = member_seconds(member, given.remove(member), METHOD_TIMEOUT_MIN..=HUB_METHOD_TIMEOUT_MAX)?;
    let timeout_ms = timeout.unwrap_or(METHOD_TIMEOUT_DEFAULT).as_millis() as u64;
    let member = "connectTimeoutInSeconds";
    let connect_timeout = member_seconds(member, given.remove(member), Duration::ZERO..=METHOD_TIMEOUT_MAX)?;
    job.connect_timeout_ms = connect_timeout.unwrap_or_default().as_millis() as u64;
    // The stored `payload` cannot represent every JSON value: for example, a stored null reads
    // back as no payload. So the job also stores the original text whenever it differs from the serialized `payload`.
    let is_storable =
        |value: &Value| *value != Value::Null && check_payload_within(value, "method call", CALL_BYTES_MAX).is_ok();
    let payload = written.to_value().ok().filter(is_storable);
    let verbatim = (!written.is_empty()).then(|| written.to_text());
    if verbatim != payload.as_ref().map(to_compact) {
        job.payload_text = verbatim;
    }
    Ok(ChangeMethod { name, payload, timeout_ms })
}

/// Returns the members of an object, without those that are null.
fn object(given: Option<Value>, pointer: &str) -> Result<Members, HttpProblem> {
    let Some(Value::Object(mut members)) = given else {
        let what = pointer.rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("a job");
        return Err(HttpProblem::rule("not-an-object", pointer, format!("{what} must be a JSON object")));
    };
    members.retain(|_, member| *member != Value::Null);
    Ok(members)
}

fn text(given: &mut Members, member: &str) -> Result<Option<String>, HttpProblem> {
    match given.remove(member) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.into())),
        Some(_) => Err(HttpProblem::rule("not-a-string", format!("/{member}"), format!("{member} must be a string"))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use twin_core::json::parse;

    use super::*;

    #[test]
    fn job_ignores_null_members_and_errors_name_the_invalid_member() {
        let plan = |member: &str, value: serde_json::Value| {
            let mut job =
                json!({"type": UPDATE_TWIN, "queryCondition": "*", "updateTwin": {"etag": "*", "tags": {"a": null}}});
            job[member] = value;
            read(&ChangeId::new("j").unwrap(), job.to_string().as_bytes())
        };
        let unset = plan("startTime", json!(null)).unwrap();
        assert_eq!((unset.tags, unset.desired), (parse(br#"{"a":null}"#, "test").ok(), None));
        for (member, value, named) in [
            ("jobId", json!("other"), "jobId"),
            ("type", json!("export"), "type"),
            ("type", json!(DEVICE_METHOD), "cloudToDeviceMethod"),
            ("queryCondition", json!(null), "queryCondition"),
            ("updateTwin", json!({"etag": "*"}), "updateTwin"),
            ("updateTwin", json!({"tags": 3}), "tags"),
            ("startTime", json!("soon"), "startTime"),
            ("maxExecutionTimeInSeconds", json!(-1), "maxExecutionTimeInSeconds"),
        ] {
            let problem = plan(member, value).unwrap_err();
            assert!(problem.detail().contains(named), "{member}: {}", problem.detail());
        }
    }
}
