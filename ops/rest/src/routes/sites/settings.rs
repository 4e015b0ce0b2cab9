//! `/api/v1/sites/{id}`: reads, creates, updates and deletes a site.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use tokio::time::{Instant, sleep_until};
use twin_api::sites as api;
use twin_automation_engine::{CalendarChange, ProfileChange};
use twin_cluster::{
    ConflictPolicy, DeletionHandle, EnrolmentPolicy, FIRST_CELL, SiteChange, SiteChangeOutcome, SiteView,
};
use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::CellId;
use twin_core::path::Path;
use twin_core::value::{Members, Value};
use utoipa::ToSchema;

use super::bodies::{PutBody, site_body, site_copy_body};
use super::place::{apply_placement, place};
use crate::RestState;
use crate::limits::{
    COPY_CHECK_INTERVAL, FORWARD_RETRY_AFTER, REMOVAL_WAIT, REPLICA_CATCH_UP_TIMEOUT, TITLE_CHARS_MAX,
};
use crate::request::body::{AcceptedContentType, members, members_at, read_json};
use crate::request::conditional::unconditional;
use crate::request::document::json;
use crate::request::idempotency::{keyed, tell_outcome};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::route::routes;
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
        openapi(
            tag = "sites", operation_id = "putSite",
            summary = "Creates or updates a site",
            request_body(content = PutBody, content_type = "application/json"),
            responses(
                (status = 200, description = "Changed", body = api::Site),
                (status = 201, description = "Created", body = api::Site),
                (status = 404, description = "The gateway named in `uplink.proxy` does not exist in the site"),
                (status = 409, description = "The site is being deleted"),
                (status = 429, description = "The site is moving to another cell (Raft group)"),
            ),
        )
    }

    DELETE "/sites/{id}" => delete {
        scope: Operate, cell: Site, site_tokens: Refused,
        // An idempotency key would be deleted with the site, so a retry could delete a later site with the same id.
        idempotency: Refused("deleting a site (a retry gets 404 once the site is deleted)"),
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
                (status = 409, description = "The site has twins or gateways (`site-not-empty`), or is the default site (`site-needed`)"),
            ),
        )
    }
}

/// The effect of an idempotency key, for the OpenAPI description.
const KEYS: &str = "A client-chosen key that makes this write safe to retry. A retry has no further effect and returns the site's current state, \
     with `Idempotency-Replayed: true`. A site keeps eight keys, each for at least five minutes or until the site is deleted";

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let id = site_id(&request)?;
    if let Some(copy) = StaleReadSource::asked(&QueryParameters::read(&request, &[CONSISTENCY])?, &rest)? {
        return Ok(copy.tell(json(StatusCode::OK, &site_copy_body(&rest, rest.cluster.site_stale(&id)?)?)?));
    }
    json(StatusCode::OK, &site_body(&rest, rest.cluster.site(&id).await?)?)
}

async fn put(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let id = site_id(&request)?;
    unconditional(&request, "a site")?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let given = members(
        body.value,
        &[
            "title",
            "tags",
            "timeZone",
            "calendar",
            "enrolment",
            "credentialConflict",
            "systemAlarms",
            "uplink",
            "place",
        ],
        "a site",
    )?;

    let title = given.get("title").map(title).transpose()?;
    let place = place(given.get("place"))?;
    let mut profile = ProfileChange::parse(&given)?;
    if let Some(calendar) = given.get("calendar") {
        let calendar =
            CalendarChange::parse(calendar, rest.cluster.name_of(&admitted(&rest, &request)?), rest.clock.wall())?;
        profile = Some(profile.unwrap_or_default().with_calendar(calendar));
    }

    let uplink = match given.get("uplink") {
        None | Some(Value::Null) => Members::new(),
        Some(uplink) => members_at(&Path::root().child("uplink"), uplink.clone(), &["mode", "proxy"], "`uplink`")?,
    };
    let enrolment = one_of(
        given.get("enrolment"),
        ("not-an-enrolment", "enrolment"),
        &[
            ("registered", EnrolmentPolicy::Registered),
            ("open", EnrolmentPolicy::Open),
            ("list", EnrolmentPolicy::List),
        ],
    )?;
    let conflict = one_of(
        given.get("credentialConflict"),
        ("not-a-policy", "credentialConflict"),
        &[("replace", ConflictPolicy::Replace), ("deny-new", ConflictPolicy::DenyNew)],
    )?;
    let has_system_alarms =
        one_of(given.get("systemAlarms"), ("not-a-policy", "systemAlarms"), &[("on", true), ("off", false)])?;
    let one_uplink = one_of(uplink.get("mode"), ("not-a-mode", "uplink/mode"), &[("each", false), ("one", true)])?;
    let pinned = uplink.get("proxy").map(proxy).transpose()?;

    let mut asked = vec![format!("enrolment {enrolment:?}, credential conflict {conflict:?}")];
    if !uplink.is_empty() {
        asked.push(format!("one uplink {one_uplink:?}, proxy {pinned:?}"));
    }
    asked.extend(has_system_alarms.map(|is_on| format!("system alarms {is_on}")));
    asked.extend(title.iter().map(|title| format!("title {title}")));
    asked.extend(place.iter().map(|place| format!("cell {:?} by {:?}", place.cell, place.by)));
    asked.extend(describe_profile(&given));
    let asked: Vec<&str> = asked.iter().map(String::as_str).collect();
    let once = keyed(&request, "site 1", &asked)?;
    audit_detail(&request, describe_request(&given));

    let asked_cell =
        place.as_ref().and_then(|place| place.cell.as_ref()).map(|cell| cell_named(&rest, cell)).transpose()?;
    let automation = rest.cluster.automation().of_this_cell()?;
    assign_new_site(&rest, &id, asked_cell).await?;

    // While a site is moving, only its placement can be changed. So skip writing the settings if `place` is the
    // request's only member.
    let before = rest.cluster.site(&id).await.ok();
    let only_moves = once.is_none() && given.len() == 1 && place.is_some() && before.is_some();
    let before = before.map(|site| described(&rest, site)).transpose()?;
    let SiteChangeOutcome { created, replayed } = if only_moves {
        SiteChangeOutcome { created: false, replayed: false }
    } else {
        let change = SiteChange { enrolment, conflict, one_uplink, pinned, title, has_system_alarms };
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
    Ok(response)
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

/// Parses the display title of a site or gateway. Null gives an empty title.
pub(crate) fn title(given: &Value) -> Result<String, HttpProblem> {
    let refused = |detail: String| HttpProblem::rule("title", "/title", detail);
    let title = match given {
        Value::Null => return Ok(String::new()),
        Value::String(title) => title.trim(),
        _ => return Err(refused("title must be a string or null".to_owned())),
    };
    if title.chars().count() > TITLE_CHARS_MAX || title.chars().any(char::is_control) {
        let detail = format!("title must be a single line of at most {TITLE_CHARS_MAX} characters");
        return Err(refused(detail).with_limit(TITLE_CHARS_MAX as u64));
    }
    Ok(title.to_owned())
}

fn describe_profile(given: &Members) -> impl Iterator<Item = String> {
    ["tags", "timeZone", "calendar"]
        .into_iter()
        .filter_map(|name| Some(format!("{name} {}", twin_core::json::to_compact(given.get(name)?))))
}

/// Describes a requested change of a site, for the audit log.
fn describe_request(given: &Members) -> String {
    let uplink = |name: &str| given.get("uplink").and_then(Value::as_object).and_then(|uplink| uplink.get(name));
    let asked = [
        ("title", given.get("title")),
        ("enrolment", given.get("enrolment")),
        ("credential conflict", given.get("credentialConflict")),
        ("system alarms", given.get("systemAlarms")),
        ("uplink", uplink("mode")),
        ("proxy", uplink("proxy")),
        ("cell", given.get("place").and_then(Value::as_object).and_then(|place| place.get("cell"))),
    ];
    let mut asked = asked
        .into_iter()
        .filter_map(|(called, value)| match value? {
            Value::Null => (called == "proxy").then(|| format!("{called} any")),
            value => Some(format!("{called} {}", value.as_str()?)),
        })
        .collect::<Vec<_>>();
    let is_auto =
        given.get("place").and_then(Value::as_object).and_then(|place| place.get("auto")) == Some(&Value::Bool(true));
    asked.extend(describe_profile(given));
    asked.extend(is_auto.then(|| "automatic placement".to_owned()));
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
    let query = QueryParameters::read(&request, &["cascade"])?;
    let id = site_id(&request)?;
    unconditional(&request, "a site")?;
    let cascade = query.flag("cascade")?.unwrap_or(false);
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
fn proxy(value: &Value) -> Result<Option<GatewayName>, HttpProblem> {
    let refused = |detail: String| HttpProblem::rule("not-a-gateway", "/uplink/proxy".to_owned(), detail);
    match value {
        Value::Null => Ok(None),
        value => {
            let name = value.as_str().ok_or_else(|| refused("proxy must be a gateway name or null".into()))?;
            GatewayName::new(name).map(Some).map_err(|error| refused(error.to_string()))
        }
    }
}

/// Parses an optional string member, and returns the value that `words` maps the string to.
fn one_of<T: Copy>(
    given: Option<&Value>,
    (rule, name): (&str, &str),
    words: &[(&str, T)],
) -> Result<Option<T>, HttpProblem> {
    let value = match given {
        None | Some(Value::Null) => return Ok(None),
        Some(value) => value,
    };
    if let Some((_, meaning)) = words.iter().find(|(word, _)| value.as_str() == Some(word)) {
        return Ok(Some(*meaning));
    }
    let mut found = twin_core::json::to_compact(value);
    if found.chars().count() > 40 {
        found = format!("{}...", found.chars().take(40).collect::<String>());
    }
    let known: Vec<String> = words.iter().map(|(word, _)| format!("{word:?}")).collect();
    Err(HttpProblem::rule(rule, format!("/{name}"), format!("{name} must be {}, not {found}", known.join(" or "))))
}
