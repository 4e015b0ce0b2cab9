//! `/api/v1/sites/{id}/content` and `/content-rate`: lists a site's content downloads, and limits their bandwidth.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::content as api;
use twin_content_delivery::limits::RATE_MIN;
use twin_content_delivery::{ContentDelivery, Transfer};
use twin_core::time_text::rfc3339;
use twin_transports::frames::content::{Denial, WantState};

use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::site_id;
use crate::request::typed::read_body;
use crate::routing::guard::audit_detail;

routes! {
    GET "/sites/{id}/content" => get {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "getSiteContent", summary = "Lists the downloads of content files by a site's gateways",
            responses((status = 200, description = "The transfers", body = api::SiteContent), (status = 404, description = "Site not found")),
        )
    }

    PUT "/sites/{id}/content-rate" => put_rate {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("setting a content rate (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "putSiteContentRate", summary = "Limits the bandwidth that a site uses to download content files",
            request_body(content = api::ContentRate, content_type = "application/json"),
            responses(
                (status = 200, description = "The limit", body = api::ContentRate),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The site is being deleted, or a node runs a release that does not support bandwidth limits for content"),
            ),
        )
    }
}

fn transfer_body(transfer: Transfer, is_paused: bool) -> api::ContentTransfer {
    let (state, from, free_bytes) = match transfer.want.state {
        WantState::Ready if transfer.is_fetching => ("fetching", None, None),
        WantState::Ready if is_paused => ("paused", None, None),
        WantState::Ready => ("waiting", None, None),
        WantState::Copying(neighbour) => ("copying", Some(neighbour.to_string()), None),
        WantState::NoRoom(free_bytes) => ("no-room", None, Some(free_bytes)),
        WantState::Denied(Denial::Missing) => ("missing", None, None),
        WantState::Denied(Denial::NotNamed) => ("not-named", None, None),
        WantState::DiskFailed => ("disk-failed", None, None),
    };
    api::ContentTransfer {
        sha256: transfer.want.content.to_string(),
        size_bytes: transfer.info.as_ref().map(|info| info.size_bytes),
        name: transfer.info.and_then(|info| info.name),
        gateway: transfer.gateway.to_string(),
        have_bytes: transfer.want.have_bytes,
        prefetch: transfer.want.is_prefetch,
        state: state.to_owned(),
        from,
        free_bytes,
    }
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = rest.cluster.content_transfers(&site_id(&request)?).await?;
    let is_paused = site.is_paused;
    let body = api::SiteContent {
        bytes_per_second: site.rate,
        gateways: site.gateways,
        since: rfc3339(site.since),
        line_bytes: site.line_bytes,
        copied_bytes: site.copied_bytes,
        items: site.transfers.into_iter().map(|transfer| transfer_body(transfer, is_paused)).collect(),
    };
    json(StatusCode::OK, &body)
}

async fn put_rate(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let site = site_id(&request)?;
    let api::ContentRate { bytes_per_second: rate } = read_body(&request, payload).await?;
    if rate.is_some_and(|rate| (1..RATE_MIN).contains(&rate)) {
        let detail = format!("bytesPerSecond must be null, 0, or an integer of at least {RATE_MIN}");
        return Err(HttpProblem::rule("out-of-range", "/bytesPerSecond", detail));
    }
    audit_detail(&request, rate.map_or_else(|| "no limit".to_owned(), |rate| format!("{rate} bytes a second")));
    rest.cluster.cell()?.feature::<ContentDelivery>().set_rate(&site, rate).await?;
    json(StatusCode::OK, &api::ContentRate { bytes_per_second: rate })
}
