//! `/api/v1/changes`: lists, starts and reads bulk changes, and pauses, resumes, approves, cancels and reverts them.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::changes as api;
use twin_changes::{ChangeError, ChangeTargets, ChangeView};
use twin_core::command::Precondition;
use twin_core::ids::ChangeId;
use twin_core::loss::LossKind;
use twin_core::refusal::Refusal;

use super::plan;
use super::view::{brief_body, change_body, prefetch_body, with_counts};
use crate::RestState;
use crate::declaration::routes;
use crate::limits::CHANGE_WAVES_MAX;
use crate::request::body::bodiless;
use crate::request::conditional::{precondition, refuse_conditions};
use crate::request::consent::consent;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::change_id;
use crate::request::typed::read_body;
use crate::routing::auth::admitted;
use crate::routing::guard::audit_detail;

routes! {
    GET "/changes" => list {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "changes", operation_id = "listChanges", summary = "Lists bulk changes (rollouts to many twins), newest first",
            responses((status = 200, description = "All unfinished changes, and recently finished ones (the last 100, or those of the last \
                week)", body = api::Changes)),
        )
    }

    POST "/changes" => post {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("starting a change (the change's id makes retries safe)"),
        traits: [Conditional],
        loses: [Coverage],
        openapi(
            tag = "changes", operation_id = "beginChange", summary = "Starts a bulk change: a rollout to many twins",
            description = "The change continues in the background, even across node failures, and takes effect once for each twin. A change \
                           with implausible prices starts `paused`. Retrying the request changes nothing, and returns the current progress.",
            request_body(content = api::ChangeInput, content_type = "application/json"),
            responses(
                (status = 200, description = "The change had already been started", body = api::Change),
                (status = 201, description = "Started", body = api::Change),
                (status = 412, description = "With `If-None-Match: *`: a change with this id has started already"),
                (status = 409, description = "A different or long ended change has this id, the limit of running changes is reached, or a node runs a release \
                    that does not support changes or one of their options"),
                (status = 404, description = "A wave names a site that does not exist"),
            ),
        )
    }

    GET "/changes/{id}" => get {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "changes", operation_id = "getChange", summary = "Reads a bulk change and its progress",
            description = "Counts reflect the current state of the twins. For a very large change they may be a few seconds old.",
            params(
                ("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$"),
                ("by" = Option<String>, Query, description = "`site`: include the counts for each site", pattern = "^(site)?$"),
            ),
            responses((status = 200, description = "The change", body = api::Change), (status = 404, description = "Change not found")),
        )
    }

    POST "/changes/{id}/pause" => pause {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("this request, which is safe to repeat without a key"),
        openapi(
            tag = "changes", operation_id = "pauseChange", summary = "Pauses a change",
            params(("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            responses(
                (status = 200, description = "Paused; a few hundred twins in flight may still be changed", body = api::Change),
                (status = 404, description = "Change not found"), (status = 409, description = "The change has ended"),
            ),
        )
    }

    POST "/changes/{id}/resume" => resume {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("this request, which is safe to repeat without a key"),
        openapi(
            tag = "changes", operation_id = "resumeChange", summary = "Resumes a change",
            description = "If a rollout threshold (`next` or `halt`) paused the change, that threshold is ignored for the waves that have already started. \
                           If the change waits for approval, this approves its next wave. If its prices paused it, this accepts them.",
            params(("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            responses(
                (status = 200, description = "Resumed", body = api::Change), (status = 404, description = "Change not found"),
                (status = 409, description = "The change has ended"),
            ),
        )
    }

    POST "/changes/{id}/approve" => approve {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("an approval (the parameter `wave` makes retries safe)"),
        openapi(
            tag = "changes", operation_id = "approveChange", summary = "Approves a change's next wave",
            description = "The thresholds judge the current wave once more before the next one starts. Unlike `resume`, this never overrides them.",
            params(
                ("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$"),
                ("wave" = Option<u32>, Query, description = "Approve only if this is the change's current `wave`, the one that has passed", minimum = 1, maximum = 16),
            ),
            responses(
                (status = 200, description = "Approved", body = api::Change), (status = 404, description = "Change not found"),
                (status = 409, description = "The change is not waiting for this approval, or has ended"),
            ),
        )
    }

    POST "/changes/{id}/cancel" => cancel {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("this request, which is safe to repeat without a key"),
        openapi(
            tag = "changes", operation_id = "cancelChange", summary = "Cancels a change",
            params(("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            responses(
                (status = 200, description = "Cancelled; twins that were already changed keep their values", body = api::Change), (status = 404, description = "Change not found"),
                (status = 409, description = "The change has already completed"),
            ),
        )
    }

    POST "/changes/{id}/revert" => revert {
        scope: Steer, cell: First, site_tokens: Refused,
        idempotency: Refused("this request, which is safe to repeat without a key"),
        openapi(
            tag = "changes", operation_id = "revertChange", summary = "Reverts a change",
            description = "Ends the change and starts a new one, whose id ends in `-revert`. The new change restores only the values that have \
                           not been modified since.",
            params(("id" = String, Path, description = "The change's id", min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9._-]+$")),
            responses(
                (status = 200, description = "The revert had already been started", body = api::Change), (status = 201, description = "Started", body = api::Change),
                (status = 404, description = "Change not found"),
                (status = 409, description = "The change cannot be reverted, because it calls a method or was archived; or the limit of running changes is reached"),
            ),
        )
    }
}

impl From<ChangeError> for HttpProblem {
    fn from(error: ChangeError) -> Self {
        let conflict = |code| Self::new(StatusCode::CONFLICT, code, error.to_string());
        match &error {
            ChangeError::Refusal(refusal) => refusal.clone().into(),
            ChangeError::NotFound(_) => Self::new(StatusCode::NOT_FOUND, "change-not-found", error.to_string()),
            ChangeError::Exists(_) | ChangeError::Reused(_) => conflict("change-exists"),
            ChangeError::Begun(_) => conflict("change-begun"),
            ChangeError::Over(_) | ChangeError::PutAway(_) => conflict("change-over"),
            ChangeError::NoApprovalPending(_) => conflict("no-approval-pending"),
            ChangeError::Irreversible(_) => conflict("change-irreversible"),
            ChangeError::TooMany => conflict("too-many-changes"),
        }
    }
}

async fn list(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let changes = rest.cluster.changes()?.list().await?;
    let counts = rest.cluster.changes()?.recent_counts(&changes).await;
    let changes = changes
        .into_iter()
        .map(|change| (counts.get(&change.id), change))
        .map(|(counts, change)| brief_body(change, counts))
        .collect();
    json(StatusCode::OK, &api::Changes { changes })
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let (id, mut plan) = plan::read(read_body(&request, payload).await?)?;
    let may_write_tags = plan.tags.is_some() || plan.targets == ChangeTargets::List;
    plan.options.discards_coverage = may_write_tags && consent(&request).allows(LossKind::Coverage);
    if plan.options.discards_coverage && !rest.cluster.registry()?.has_newest_version()? {
        return Err(HttpProblem::nodes_too_old("a change can accept a loss only once all nodes are upgraded"));
    }

    let must_be_new = precondition(&request)? == Precondition::Absent;
    if !must_be_new {
        refuse_conditions(&request)?;
    }

    audit_detail(&request, format!("change {id}"));
    let by = started_by(&rest, &request)?;
    let (change, is_new) = rest.cluster.changes()?.start(&id, plan, &by).await?;
    if must_be_new && !is_new && !change.takes_list {
        let message = format!("change {id} already exists, so nothing was started: choose another id");
        return Err(Refusal::PreconditionFailed { message }.into());
    }
    json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &change_body(change))
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let by_site = QueryParameters::of(&request)?.choice("by", &[("site", ())])?.is_some();
    let id = change_id(&request)?;
    let change = rest.cluster.changes()?.get(&id).await?;
    let counts = rest.cluster.changes()?.counts(&id).await?;
    let mut body = with_counts(change_body(change), &counts, rest.cluster.changes()?.timeline(&id)?, by_site);
    if by_site {
        let sites = rest.cluster.changes()?.prefetched(&id);
        body.prefetched = (!sites.is_empty()).then(|| sites.into_iter().map(prefetch_body).collect());
    }
    json(StatusCode::OK, &body)
}

/// Returns the change id of a request, and checks that the request has no body.
async fn change_id_of_action(request: &HttpRequest, payload: Payload) -> Result<ChangeId, HttpProblem> {
    let id = change_id(request)?;
    bodiless(payload, "this request").await?;
    Ok(id)
}

fn shown(change: Result<ChangeView, ChangeError>) -> Result<HttpResponse, HttpProblem> {
    json(StatusCode::OK, &change_body(change?))
}

async fn pause(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = change_id_of_action(&request, payload).await?;
    shown(rest.cluster.changes()?.pause(&id).await)
}

async fn resume(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = change_id_of_action(&request, payload).await?;
    shown(rest.cluster.changes()?.resume(&id).await)
}

async fn approve(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let wave = QueryParameters::of(&request)?.number("wave", 1..=CHANGE_WAVES_MAX as u64)?;
    let id = change_id(&request)?;
    bodiless(payload, "this request").await?;
    shown(rest.cluster.changes()?.approve(&id, wave.map(|wave| wave as u32 - 1)).await)
}

async fn cancel(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = change_id_of_action(&request, payload).await?;
    shown(rest.cluster.changes()?.cancel(&id).await)
}

async fn revert(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = change_id_of_action(&request, payload).await?;
    let by = started_by(&rest, &request)?;
    let without_previous = rest.cluster.changes()?.count_without_previous(&id).await;
    let (change, is_new) = rest.cluster.changes()?.revert(&id, &by).await?;
    let mut body = change_body(change);
    body.without_previous = without_previous.filter(|twins| *twins > 0);
    json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &body)
}

fn started_by(rest: &RestState, request: &HttpRequest) -> Result<String, HttpProblem> {
    Ok(rest.cluster.name_of(&admitted(rest, request)?))
}
