//! `/jobs/v2`: Azure's scheduled jobs, implemented as changes with one wave.

use actix_web::http::StatusCode;
use actix_web::http::header::HeaderValue;
use actix_web::web::{Data, Payload};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use serde_json::{Value, json};
use twin_changes::{ChangeError, ChangeState, ChangeTwinCounts, ChangeView, PauseReason};

use twin_core::ids::ChangeId;
use twin_core::time_text::rfc3339;

use super::job_plan;
use super::query::{CONTINUATION, ITEM_TYPE, page_limit, text_of};
use crate::RestState;
use crate::limits::PAGE_LIMIT_MAX;
use crate::request::body::{AcceptedContentType, read_text};
use crate::request::document::json as answer;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::job_id;
use crate::routing::caller::Caller;

/// Schedules a job. Repeating the request has no effect.
pub(super) async fn put(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let id = job_id(&request)?;
    let plan = job_plan::read(&id, &read_text(&request, payload, AcceptedContentType::Json).await?)?;
    let by = request.extensions().get::<Caller>().map(|caller| caller.name().to_owned());
    let by = by.ok_or_else(|| HttpProblem::internal("the request is not signed with a shared access policy"))?;
    let (job, _) = rest.cluster.changes()?.start(&id, plan, &by).await?;
    let mut body = shown(&job);
    // Azure IoT Hub reports a new job as `queued`, and as `scheduled` only in later reads.
    if job.state == ChangeState::Scheduled {
        body["status"] = "queued".into();
    }
    answer(StatusCode::OK, &body)
}

/// Returns a job with its device statistics.
pub(super) async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let job = find(&rest, &job_id(&request)?).await?;
    let mut body = shown(&job);
    body["deviceJobStatistics"] = statistics(&job, &rest.cluster.changes()?.counts(&job.id).await?.total);
    answer(StatusCode::OK, &body)
}

/// Cancels a job. Updates and calls that it has already made are not undone.
pub(super) async fn cancel(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let job = find(&rest, &job_id(&request)?).await?;
    answer(StatusCode::OK, &shown(&rest.cluster.changes()?.cancel(&job.id).await?))
}

/// Lists jobs sorted by id, optionally filtered by type or status.
pub(super) async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let page_size = query.number("pageSize", 1..=u64::MAX)?;
    let limit = page_size.map_or_else(|| page_limit(&request), |size| Ok(size.min(PAGE_LIMIT_MAX)))? as usize;
    let after = query.get("continuationToken").or(text_of(request.headers(), &CONTINUATION)?);
    let fits = |name, value: &str| query.get(name).is_none_or(|wanted| wanted.eq_ignore_ascii_case(value));
    let mut jobs = rest.cluster.changes()?.list().await?;
    jobs.retain(|job| job.plan.job.is_some() && after.is_none_or(|after| job.id.as_str() > after));
    jobs.retain(|job| fits("jobType", job.job_type()) && fits("jobStatus", status(job)));
    jobs.sort_by(|one, other| one.id.cmp(&other.id));
    let last = limit.checked_sub(1).and_then(|at| jobs.get(at)).filter(|_| jobs.len() > limit);
    let mut response = answer(StatusCode::OK, &jobs.iter().take(limit).map(shown).collect::<Vec<_>>())?;
    response.headers_mut().insert(ITEM_TYPE, HeaderValue::from_static("JobResponse"));
    if let Some(next) = last.and_then(|last| HeaderValue::from_str(last.id.as_str()).ok()) {
        response.headers_mut().insert(CONTINUATION, next);
    }
    Ok(response)
}

/// Lists import and export jobs. The list is always empty; the route exists because `az iot hub job list` always
/// requests it.
pub(super) async fn list_transfers(_: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    answer(StatusCode::OK, &json!([]))
}

/// Returns the change with this id. Fails with 404 if it does not exist or is not an Azure job.
async fn find(rest: &RestState, id: &ChangeId) -> Result<ChangeView, HttpProblem> {
    match rest.cluster.changes()?.get(id).await {
        Ok(change) if change.plan.job.is_some() => Ok(change),
        Ok(_) | Err(ChangeError::NotFound(_)) => {
            Err(HttpProblem::new(StatusCode::NOT_FOUND, "change-not-found", format!("job {id} not found")))
        }
        Err(error) => Err(error.into()),
    }
}

/// Azure's name for the state of a job.
fn status(job: &ChangeView) -> &'static str {
    match job.state {
        ChangeState::Scheduled => "scheduled",
        ChangeState::Listing | ChangeState::Preparing | ChangeState::Paused => "queued",
        ChangeState::Running => "running",
        ChangeState::Completed => "completed",
        ChangeState::Cancelled if job.hold.is_some() => "failed",
        ChangeState::Cancelled => "cancelled",
    }
}

/// A job in Azure IoT Hub's format.
fn shown(job: &ChangeView) -> Value {
    let plan = &job.plan;
    let mut body = json!({
        "jobId": job.id.as_str(),
        "type": job.job_type(),
        "status": status(job),
        "queryCondition": plan.job.as_ref().map(|job| &job.condition),
        "createdTime": rfc3339(job.made_at),
        "startTime": rfc3339(plan.start_at.unwrap_or(job.made_at)),
        "maxExecutionTimeInSeconds": plan.job.as_ref().and_then(|job| job.execution_max_ms).unwrap_or(0) / 1000,
    });

    if let Some(at) = job.ended_at {
        body["endTime"] = rfc3339(at).into();
    }
    match &job.hold {
        Some(PauseReason::Rule(why)) if job.state.is_over() => body["failureReason"] = why.as_str().into(),
        Some(_) => {
            body["statusMessage"] = format!("paused: run `twinctl change get {}` for the reason", job.id).into();
        }
        None => {}
    }

    if let Some(method) = &plan.method {
        // The payload is shown as parsed JSON, so its numbers may be formatted differently from those sent to devices.
        let payload: Value = serde_json::from_str(&plan.call_payload().to_text()).unwrap_or_default();
        body["cloudToDeviceMethod"] = json!({
            "methodName": method.name, "payload": payload, "responseTimeoutInSeconds": method.timeout_ms / 1000,
            "connectTimeoutInSeconds": plan.job.as_ref().map_or(0, |job| job.connect_timeout_ms) / 1000,
        });
    } else {
        // The SDK for C# throws on a section that is null.
        let [tags, desired] =
            [&plan.tags, &plan.desired].map(|patch| patch.as_ref().map_or_else(|| json!({}), |patch| json!(patch)));
        body["updateTwin"] = json!({"etag": "*", "tags": tags, "properties": {"desired": desired}});
    }

    body
}

/// Counts a job's devices by their progress. A device has succeeded once its twin has the patch, or once it has
/// answered the call with any status.
fn statistics(job: &ChangeView, tally: &ChangeTwinCounts) -> Value {
    let running = if job.plan.method.is_some() { tally.pending } else { 0 };
    let failed = tally.failed + tally.unknown + tally.unfit + tally.gone;
    let reached = tally.pending + tally.delivered + tally.applied + tally.rejected + tally.superseded;
    let succeeded = reached - running - tally.unfit;
    json!({
        "deviceCount": succeeded + failed + running + tally.waiting,
        "succeededCount": succeeded, "failedCount": failed, "runningCount": running, "pendingCount": tally.waiting,
    })
}
