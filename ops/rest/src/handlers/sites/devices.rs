//! `/api/v1/sites/{id}/devices`: the allowlist of device ids, for a site whose enrolment is `list`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::sites as api;
use twin_core::ids::TwinId;
use twin_core::value::Value;

use super::device_lines;
use crate::RestState;
use crate::declaration::routes;
use crate::limits::{BATCH_RETRY_AFTER, DEVICES_PAGE_DEFAULT, DEVICES_PAGE_MAX};
use crate::request::body::{AcceptedContentType, check_content_type, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;
use crate::request::stale::{CONSISTENCY, StaleReadSource};
use crate::request::typed::decode;
use crate::routing::guard::audit_detail;

routes! {
    GET "/sites/{id}/devices" => list {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "sites", operation_id = "listSiteDevices",
            summary = "Lists a site's allowlist: the device ids that may connect when its enrolment is `list`",
            params(
                ("limit" = Option<u64>, Query, description = "Maximum number of ids per page (default: 1,000)", minimum = 1, maximum = 4096),
                ("after" = Option<String>, Query, description = "`next` from the previous page", max_length = 128),
                ("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$"),
            ),
            responses((status = 200, description = "One page of results", body = api::DevicesPage), (status = 404, description = "Site not found")),
        )
    }

    POST "/sites/{id}/devices" => post {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("updating a site's device list (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "changeSiteDevices",
            summary = "Adds and removes device ids on a site's allowlist; safe to retry",
            description = "A list holds up to a million ids. Send an update larger than 1 MiB as NDJSON, with a part of the update on each line; \
                           error pointers then start with the line's index. Either way the whole update is validated first, and a refused update \
                           changes nothing. After a 504 the update may be partly applied: retry it.",
            request_body(content((api::DevicesPost = "application/json"), (api::DevicesPost = "application/x-ndjson"))),
            responses((status = 200, description = "Changed", body = api::DevicesChanged), (status = 404, description = "Site not found")),
        )
    }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let copy = StaleReadSource::asked(&query, &rest)?;
    let limit = query.number("limit", 1..=DEVICES_PAGE_MAX)?.unwrap_or(DEVICES_PAGE_DEFAULT) as usize;
    let after = query.get("after").map(parse).transpose()?;
    let site = site_id(&request)?;
    let (devices, next) = match &copy {
        Some(_) => rest.cluster.devices_stale(&site, after.as_ref(), limit)?,
        None => rest.cluster.devices(&site, after.as_ref(), limit).await?,
    };
    let devices = devices.iter().map(ToString::to_string).collect();
    let answer = json(StatusCode::OK, &api::DevicesPage { devices, next: next.map(|id| id.to_string()) })?;
    Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer })
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let permit =
        check_content_type(&request, AcceptedContentType::Ndjson).is_ok().then(|| rest.long_lists.try_acquire());
    let DeviceListChange { add, remove } = match &permit {
        Some(permit) => device_lines::read(payload, permit.is_err().then(busy)).await?,
        None => DeviceListChange::read(read_json(&request, payload, AcceptedContentType::Json).await?.value)?,
    };
    let changed = rest.cluster.sites()?.change_devices(&site, &add, &remove).await?;
    audit_detail(
        &request,
        format!("{} added, {} removed, {} on the list", changed.added, changed.removed, changed.total),
    );
    json(StatusCode::OK, &api::DevicesChanged { added: changed.added, removed: changed.removed, total: changed.total })
}

/// The ids to add to and remove from a site's device list.
#[derive(Default)]
pub(crate) struct DeviceListChange {
    pub(crate) add: Vec<TwinId>,
    pub(crate) remove: Vec<TwinId>,
}

impl DeviceListChange {
    /// Parses a JSON body, or one line of an NDJSON body.
    pub(crate) fn read(value: Value) -> Result<Self, HttpProblem> {
        let api::DevicesPost { add, remove } = decode(&value)?;
        Ok(Self { add: ids("add", add)?, remove: ids("remove", remove)? })
    }
}

fn busy() -> HttpProblem {
    let detail = "another NDJSON update of a device list is in progress; nothing was changed, try again later";
    HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail).retry_after(BATCH_RETRY_AFTER)
}

fn parse(text: &str) -> Result<TwinId, HttpProblem> {
    TwinId::new(text).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))
}

fn ids(name: &str, given: Option<Vec<String>>) -> Result<Vec<TwinId>, HttpProblem> {
    let id = |(at, text): (usize, String)| parse(&text).map_err(|problem| problem.at(format!("/{name}/{at}")));
    given.into_iter().flatten().enumerate().map(id).collect()
}
