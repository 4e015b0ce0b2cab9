//! Rows of `devices.jobs` in Azure IoT Hub's format: one for each device of each job.

use twin_changes::{ChangeView, DeviceOutcome};
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_core::value::{Members, Value};
use twin_query_engine::{QueryPage, QueryRequest, QueryRow};

use crate::RestState;
use crate::handlers::twins::queries::unanswered;
use crate::request::problem::HttpProblem;

/// Runs a query of `devices.jobs`, over all cells.
pub(crate) async fn ask_device_jobs(rest: &RestState, ask: &QueryRequest) -> Result<QueryPage, HttpProblem> {
    if ask.query.is_ordered() {
        return Err(HttpProblem::bad_request(
            "bad-question",
            "ORDER BY is not supported for devices.jobs; results are always ordered by jobId",
        ));
    }
    let page = rest.cluster.device_jobs(ask).await?.map_err(|refusal| unanswered(refusal.into()))?;
    let mut rows = Vec::new();
    for (job, devices) in page.jobs {
        rows.extend(
            devices.into_iter().map(|(twin, outcome)| QueryRow::Fields(row(&job, &twin, outcome, ask.is_azure_form))),
        );
    }
    Ok(QueryPage { rows, next: page.next })
}

/// Builds the row for one device in a job. Uses the job's timestamps, since none are stored per device.
fn row(job: &ChangeView, twin: &TwinId, outcome: DeviceOutcome, is_azure_form: bool) -> Members {
    let status = outcome.job_status(job, is_azure_form);
    let (response, error) = match outcome {
        DeviceOutcome::Waiting | DeviceOutcome::Calling | DeviceOutcome::Changed => (None, None),
        DeviceOutcome::Answered { status, payload } => (
            Some(Value::Object(members([("status", Some(i64::from(status).into())), ("payload", Some(payload))]))),
            None,
        ),
        DeviceOutcome::Failed(why) => {
            (None, Some(Value::Object(members([("description", Some(why.as_str().into()))]))))
        }
    };
    let time = |at: Option<WallTime>| at.map(|at| Value::String(rfc3339(at).into()));

    members([
        ("deviceId", Some(twin.as_str().into())),
        ("jobId", Some(job.id.as_str().into())),
        ("jobType", Some(job.job_type().into())),
        ("status", Some(status.into())),
        ("createdDateTimeUtc", time(Some(job.made_at))),
        ("startTimeUtc", time(job.begun_at)),
        ("endTimeUtc", time(job.ended_at)),
        ("lastUpdatedDateTimeUtc", time(job.ended_at.or(job.begun_at))),
        ("outcome", Some(Value::Object(members([("deviceMethodResponse", Some(response.unwrap_or_default()))])))),
        ("error", error),
    ])
}

/// Builds an object from the members that are `Some`.
fn members<const N: usize>(given: [(&str, Option<Value>); N]) -> Members {
    given.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect()
}
