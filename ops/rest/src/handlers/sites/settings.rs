//! `/api/v1/sites/{id}`: reads, creates, updates and deletes a site.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Deserialize as _;
use serde::Serialize;
use tokio::time::{Instant, sleep_until};
use twin_api::{Patch, sites as api};
use twin_automation_engine::{CalendarChange, ProfileChange};
use twin_cluster::{
    ConflictPolicy, DeletionHandle, EnrolmentPolicy, FIRST_CELL, SiteChange, SiteChangeOutcome, SiteView,
};
use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::CellId;
use twin_core::value::Members;
use utoipa::ToSchema;

use super::bodies::{site_body, site_copy_body};
use super::place::{apply_placement, place};
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::automation::losses::{LossCheck, check_site_deletion};
use crate::limits::{
    COPY_CHECK_INTERVAL, FORWARD_RETRY_AFTER, REMOVAL_WAIT, REPLICA_CATCH_UP_TIMEOUT, TITLE_CHARS_MAX,
};
use crate::request::consent::consent;
use crate::request::document::json;
use crate::request::idempotency::{keyed, tell_outcome};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::request::typed::read_body;
use crate::routing::auth::admitted;
use crate::routing::guard::{audit_detail, audit_former};
use crate::routing::of_cell::cell_named;

routes! {
    GET "/sites/{id}" => get {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "sites", operation_id = "getSite",
            summary = "Reads a site with its gateways and their status, backlog and last-seen time",
            params(("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$")),
            responses((status = 200, description = "The site", body = api::Site), (status = 404, description = "Site not found")),
        )
    }

    PUT "/sites/{id}" => put {
        scope: Operate, cell: NewSite, site_tokens: Refused, idempotency: Keyed(KEYS),
        loses: [Coverage],
        openapi(
            tag = "sites", operation_id = "putSite",
            summary = "Creates or updates a site",
            request_body(content = api::SitePut, content_type = "application/json"),
            responses(
                (status = 200, description = "Changed", body = api::Site),
                (status = 201, description = "Created", body = api::Site),
                (status = 404, description = "The gateway named in `uplink.proxy` does not exist in the site"),
                (status = 409, description = "The site is being deleted, or its new tags would leave twins unwatched"),
                (status = 429, description = "The site is moving to another cell (Raft group)"),
            ),
        )
    }

    DELETE "/sites/{id}" => delete {
        scope: Operate, cell: Site, site_tokens: Refused,
        // An idempotency key would be deleted with the site, so a retry could delete a later site with the same id.
        idempotency: Refused("deleting a site (a retry gets 404 once the site is deleted)"),
        loses: [Readings],
        openapi(
            tag = "sites", operation_id = "deleteSite",
            summary = "Deletes a site; with `cascade`, also its twins and gateways",
            description = "With `cascade=true`, the site is first marked for deletion, which cannot be undone, and accepts no new twins or \
                           gateways. Then its gateways are revoked, its twins are deleted, and finally the site is removed. The deletion \
                           continues in the background, even across restarts and failovers. If it takes longer than 20 s, the response is 202; \
                           repeat the request to keep waiting. Twins remain readable until they are deleted.",
            params(("cascade" = Option<bool>, Query, description = "Also delete the site's twins and gateways; otherwise the request is refused if the site has any")),
            responses(
                (status = 202, description = "The site is being deleted; repeat the request to wait for completion", body = RemovalBody<'_>),
                (status = 204, description = "The site is deleted, with its twins and gateways"),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The site has twins or gateways (`site-not-empty`) or a record (`loses-readings`), or is the default site (`site-needed`)"),
            ),
        )
    }
}

/// The effect of an idempotency key, for the OpenAPI description.
const KEYS: &str = "A client-chosen key that makes this write safe to retry. A retry has no further effect and returns the site's current state, \
     with `Idempotency-Replayed: true`. A site keeps eight keys, each for at least five minutes or until the site is deleted";

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = site_id(&request)?;
    if let Some(copy) = StaleReadSource::asked(&QueryParameters::of(&request)?, &rest)? {
        return Ok(copy.tell(json(StatusCode::OK, &site_copy_body(&rest, rest.cluster.site_stale(&id)?)?)?));
    }
    json(StatusCode::OK, &site_body(&rest, rest.cluster.site(&id).await?)?)
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = site_id(&request)?;
    let given: api::SitePut = read_body(&request, payload).await?;

    let title = given.title.map(|given| title(given.map(String::as_str))).transpose()?;
    let place = given.place.as_ref().map(place).transpose()?.flatten();
    let profile_members = profile_members(&given)?;
    let mut profile = ProfileChange::parse(&profile_members)?;
    if let Some(calendar) = profile_members.get("calendar") {
        let calendar =
            CalendarChange::parse(calendar, rest.cluster.name_of(&admitted(&rest, &request)?), rest.clock.wall())?;
        profile = Some(profile.unwrap_or_default().with_calendar(calendar));
    }

    let enrolment = given.enrolment.map(|enrolment| match enrolment {
        api::Enrolment::Registered => EnrolmentPolicy::Registered,
        api::Enrolment::Open => EnrolmentPolicy::Open,
        api::Enrolment::List => EnrolmentPolicy::List,
    });
    let conflict = given.credential_conflict.map(|conflict| match conflict {
        api::CredentialConflict::Replace => ConflictPolicy::Replace,
        api::CredentialConflict::DenyNew => ConflictPolicy::DenyNew,
    });
    let has_system_alarms = given.system_alarms.map(|alarms| alarms == api::SystemAlarms::On);
    let uplink = given.uplink.as_ref().filter(|uplink| !uplink.mode.is_keep() || !uplink.proxy.is_keep());
    let one_uplink = uplink.and_then(|uplink| uplink.mode.value()).map(|mode| *mode == api::UplinkMode::One);
    let pinned = uplink.and_then(|uplink| uplink.proxy.map(proxy)).transpose()?;

    // These texts are the idempotency fingerprint, which is stored.
    let mut asked = vec![format!("enrolment {enrolment:?}, credential conflict {conflict:?}")];
    if uplink.is_some() {
        asked.push(format!("one uplink {one_uplink:?}, proxy {pinned:?}"));
    }
    asked.extend(has_system_alarms.map(|is_on| format!("system alarms {is_on}")));
    asked.extend(title.iter().map(|title| format!("title {title}")));
    asked.extend(place.iter().map(|place| format!("cell {:?} by {:?}", place.cell, place.by)));
    asked.extend(describe_profile(&profile_members));
    let asked: Vec<&str> = asked.iter().map(String::as_str).collect();
    let once = keyed(&request, "site 1", &asked)?;
    audit_detail(&request, describe_request(&given, &profile_members));

    let asked_cell =
        place.as_ref().and_then(|place| place.cell.as_ref()).map(|cell| cell_named(&rest, cell)).transpose()?;
    let automation = rest.cluster.automation().of_this_cell()?;
    assign_new_site(&rest, &id, asked_cell).await?;

    // While a site is moving, only its placement can be changed. So skip writing the settings if `place` is the
    // request's only member.
    let before = rest.cluster.site(&id).await.ok();
    let tags = before.as_ref().and(profile.clone()).and_then(|profile| profile.into_members().remove("tags"));
    let is_checked = tags.is_some() || consent(&request).checked_at.is_some();
    let check = if is_checked { Some(LossCheck::begin(&rest, &request).await?) } else { None };
    if let Some((check, tags)) = check.as_ref().zip(tags.as_ref().and_then(|tags| tags.as_object())) {
        Box::pin(check.site_tags(&id, tags)).await?;
    }

    let change =
        SiteChange { enrolment, conflict, one_uplink, pinned, title, has_system_alarms, is_loss_reported: false };
    let has_settings = change != SiteChange::default() || profile.is_some();
    let only_moves = once.is_none() && !has_settings && place.is_some() && before.is_some();
    let before = before.map(|site| described(&rest, site)).transpose()?;
    let SiteChangeOutcome { created, replayed } = if only_moves {
        SiteChangeOutcome { created: false, replayed: false }
    } else {
        let outcome = rest.cluster.sites()?.put_site_once(&id, change, once.clone()).await;
        outcome.map_err(|refusal| rest.cluster.blame_cell(rest.cluster.id(), refusal.into()))?
    };

    if let Some(profile) = profile {
        // Write the profile even for a replayed request: the first attempt may have failed after writing the settings
        // but before writing the profile.
        let key = request.headers().get("idempotency-key").and_then(|key| key.to_str().ok());
        automation.change_site_profile(&id, profile.with_key(key.map(str::to_owned))).await?;
    }

    let status = if created { StatusCode::CREATED } else { StatusCode::OK };
    let mut site = rest.cluster.site(&id).await?;
    if let Some(before) = before.filter(|before| described(&rest, site.clone()).is_ok_and(|after| after != *before)) {
        audit_former(&request, &before);
    }
    if let Some(place) = place {
        // Do not move a site that this request created, so that a replay of the request cannot undo a later move.
        let cell = asked_cell.filter(|_| !created);
        apply_placement(&rest, &mut site, cell, place).await?;
    }

    let mut response = json(status, &site_body(&rest, site)?)?;
    if once.is_some() {
        tell_outcome(&mut response, &format!("created={}", if created { "?1" } else { "?0" }), replayed);
    }
    Ok(check.iter().fold(response, |response, check| check.continue_plan(response)))
}

/// Returns the site settings whose former values the audit log records when they change.
fn described(rest: &RestState, site: SiteView) -> Result<serde_json::Value, HttpProblem> {
    let site = site_body(rest, site)?;
    Ok(serde_json::json!({"title": site.title, "tags": site.tags, "timeZone": site.time_zone}))
}

/// Assigns a new site to the cell `asked` (by default the current cell), and waits until this node's replica of the
/// registry has the assignment. Does nothing if the current cell is the first cell, or if the site is already assigned.
async fn assign_new_site(rest: &RestState, site: &SiteId, asked: Option<CellId>) -> Result<(), HttpProblem> {
    let here = rest.cluster.id();
    if here == FIRST_CELL || rest.cluster.registry()?.cell_of_site(site)?.is_some() {
        return Ok(());
    }

    let asked = asked.unwrap_or(here);
    // Confirm leadership first: the assignment is permanent, and a leader may have lost its majority without having
    // noticed yet.
    let has_majority = rest.cluster.cell()?.committed_before().await;
    has_majority.map_err(|refusal| rest.cluster.blame_cell(here, refusal.into()))?;

    let placed = rest.cluster.registry()?.place_site(site, asked).await;
    placed.map_err(|refusal| rest.cluster.blame_cell(FIRST_CELL, refusal.into()))?;

    // This node's replica of the registry applies the assignment slightly later.
    let begun = rest.clock.monotonic();
    let mut checks = tokio::time::interval(COPY_CHECK_INTERVAL);
    while rest.cluster.registry()?.cell_of_site(site)? != Some(asked) {
        if rest.clock.monotonic().saturating_sub(begun) > REPLICA_CATCH_UP_TIMEOUT {
            let detail = format!(
                "node {} has not yet replicated the new site's assignment to a cell (Raft group); try again",
                rest.cluster.node()?.this_node().name
            );
            let problem = HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", detail);
            return Err(problem.retry_after(FORWARD_RETRY_AFTER));
        }
        checks.tick().await;
    }
    Ok(())
}

/// Checks and trims the display title of a site or gateway. Null gives an empty title.
pub(crate) fn title(given: Option<&str>) -> Result<String, HttpProblem> {
    let title = given.unwrap_or_default().trim();
    if title.chars().count() > TITLE_CHARS_MAX || title.chars().any(char::is_control) {
        let detail = format!("title must be a single line of at most {TITLE_CHARS_MAX} characters");
        return Err(HttpProblem::rule("title", "/title", detail).with_limit(TITLE_CHARS_MAX as u64));
    }
    Ok(title.to_owned())
}

/// Returns the members that belong to the site's profile, which has a parser of its own.
fn profile_members(given: &api::SitePut) -> Result<Members, HttpProblem> {
    let members = [("tags", &given.tags), ("timeZone", &given.time_zone), ("calendar", &given.calendar)];
    let members: serde_json::Value = members
        .into_iter()
        .filter_map(|(name, patch)| Some((name, patch.map(|value| serde_json::json!(value))?)))
        .collect();
    Members::deserialize(members).map_err(|error| HttpProblem::internal(error.to_string()))
}

fn describe_profile(given: &Members) -> impl Iterator<Item = String> {
    ["tags", "timeZone", "calendar"]
        .into_iter()
        .filter_map(|name| Some(format!("{name} {}", twin_core::json::to_compact(given.get(name)?))))
}

/// Describes a requested change of a site, for the audit log.
fn describe_request(given: &api::SitePut, profile: &Members) -> String {
    let json = serde_json::json!(given);
    let asked = [
        ("title", &json["title"]),
        ("enrolment", &json["enrolment"]),
        ("credential conflict", &json["credentialConflict"]),
        ("system alarms", &json["systemAlarms"]),
        ("uplink", &json["uplink"]["mode"]),
        ("proxy", &json["uplink"]["proxy"]),
        ("cell", &json["place"]["cell"]),
    ];
    let has_any_proxy = given.uplink.as_ref().is_some_and(|uplink| uplink.proxy == Patch::Set(None));
    let describe = |(called, value): (&str, &serde_json::Value)| {
        let value = value.as_str().or((called == "proxy" && has_any_proxy).then_some("any"))?;
        Some(format!("{called} {value}"))
    };

    let mut asked: Vec<_> = asked.into_iter().filter_map(describe).chain(describe_profile(profile)).collect();
    asked.extend((json["place"]["auto"] == true).then(|| "automatic placement".to_owned()));
    if asked.is_empty() { "no setting given".to_owned() } else { asked.join(", ") }
}

/// The response while a site, or the twins of a gateway, are being deleted.
#[derive(Serialize, ToSchema)]
#[schema(as = Removal)]
pub(crate) struct RemovalBody<'a> {
    /// The site's id, or the gateway's name.
    id: &'a str,
    /// Always true.
    deleting: bool,
}

async fn delete(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let id = site_id(&request)?;
    let cascade = query.flag("cascade")?.unwrap_or(false);
    if rest.cluster.site(&id).await.is_ok_and(|site| !site.deleting && site.id != SiteId::default_site()) {
        check_site_deletion(&rest, &request, &id)?;
    }
    let removal = rest.cluster.sites()?.remove_site(&id, cascade).await?;
    removed(&rest, removal, id.as_str()).await
}

/// Waits up to `REMOVAL_WAIT` for a deletion, and responds with 204 if it has finished. Responds with 202 otherwise,
/// and also if the node stops or loses the leadership: the next leader continues the deletion.
pub(crate) async fn removed(rest: &RestState, removal: DeletionHandle, id: &str) -> Result<HttpResponse, HttpProblem> {
    let is_gone = tokio::select! {
        done = removal.done() => done.is_ok(),
        () = sleep_until(Instant::now() + REMOVAL_WAIT) => false,
        () = rest.closing.cancelled() => false,
    };
    if is_gone {
        return Ok(HttpResponse::NoContent().finish());
    }
    json(StatusCode::ACCEPTED, &RemovalBody { id, deleting: true })
}

/// Parses `uplink.proxy`: the gateway that should hold the uplink, or `None` for no preference.
fn proxy(name: Option<&String>) -> Result<Option<GatewayName>, HttpProblem> {
    let name = name.map(|name| GatewayName::new(name)).transpose();
    name.map_err(|error| HttpProblem::rule("not-a-gateway", "/uplink/proxy", error.to_string()))
}
