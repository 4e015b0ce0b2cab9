//! `/api/v1/sites/{id}/content` and `/content-rate`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_content_delivery::limits::RATE_MIN;
use twin_content_delivery::{ContentDelivery, Transfer};
use twin_core::time_text::rfc3339;
use twin_core::value::{Number, Value};
use twin_transports::frames::content::{Denial, WantState};
use utoipa::ToSchema;

use crate::RestState;
use crate::request::body::{AcceptedContentType, members, read_json};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;
use crate::route::routes;
use crate::routing::guard::audit_detail;

routes! {
    GET "/sites/{id}/content" => get {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "getSiteContent", summary = "Lists the downloads of content files by a site's gateways",
            responses((status = 200, description = "The transfers", body = SiteContentBody), (status = 404, description = "Site not found")),
        )
    }

    PUT "/sites/{id}/content-rate" => put_rate {
        scope: Operate, cell: Site, site_tokens: Refused,
        idempotency: Refused("setting a content rate (the request is safe to retry)"),
        openapi(
            tag = "sites", operation_id = "putSiteContentRate", summary = "Limits the bandwidth that a site uses to download content files",
            request_body(content = ContentRateBody, content_type = "application/json"),
            responses(
                (status = 200, description = "The limit", body = ContentRateBody),
                (status = 404, description = "Site not found"),
                (status = 409, description = "The site is being deleted, or a node runs a release that does not support bandwidth limits for content"),
            ),
        )
    }
}

/// The transfers of contents to a site's gateways.
#[derive(Serialize, ToSchema)]
#[schema(as = SiteContent)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SiteContentBody {
    /// The site's rate limit in bytes a second; null if it has none.
    bytes_per_second: Option<u64>,
    /// Number of connected gateways that have a content cache.
    gateways: usize,
    /// When the counters began. They restart with each new leader of the site's cell.
    #[schema(format = DateTime)]
    since: String,
    /// Bytes sent over the site's internet connection.
    line_bytes: u64,
    /// Bytes that gateways copied from their neighbours.
    copied_bytes: u64,
    /// The unfinished contents, at most 16 for each gateway.
    items: Vec<TransferBody>,
}

/// A gateway's unfinished download of a content file.
#[derive(Serialize, ToSchema)]
#[schema(as = ContentTransfer)]
#[serde(rename_all = "camelCase")]
struct TransferBody {
    /// The content's SHA-256.
    sha256: String,
    /// The content's file name, if known.
    name: Option<String>,
    /// The content's size, if known.
    size_bytes: Option<u64>,
    /// The gateway.
    gateway: String,
    /// The verified bytes that the gateway has.
    have_bytes: u64,
    /// True if the content is only being prefetched for a bulk change.
    prefetch: bool,
    /// `fetching`, `copying`, `waiting`, `paused`, `no-room`, `missing`, `not-named` or `disk-failed`.
    state: &'static str,
    /// With `copying`: the neighbour.
    from: Option<String>,
    /// With `no-room`: the bytes that the cache can free.
    free_bytes: Option<u64>,
}

impl TransferBody {
    fn new(transfer: Transfer, is_paused: bool) -> Self {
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
        Self {
            sha256: transfer.want.content.to_string(),
            size_bytes: transfer.info.as_ref().map(|info| info.size_bytes),
            name: transfer.info.and_then(|info| info.name),
            gateway: transfer.gateway.to_string(),
            have_bytes: transfer.want.have_bytes,
            prefetch: transfer.want.is_prefetch,
            state,
            from,
            free_bytes,
        }
    }
}

/// The limit of the rate at which a site receives contents.
#[derive(Serialize, ToSchema)]
#[schema(as = ContentRate)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ContentRateBody {
    /// Bytes a second: 0 to pause, at least 8000, or null to use the site's spare bandwidth.
    #[schema(required)]
    bytes_per_second: Option<u64>,
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let site = rest.cluster.content_transfers(&site_id(&request)?).await?;
    let is_paused = site.is_paused;
    let body = SiteContentBody {
        bytes_per_second: site.rate,
        gateways: site.gateways,
        since: rfc3339(site.since),
        line_bytes: site.line_bytes,
        copied_bytes: site.copied_bytes,
        items: site.transfers.into_iter().map(|transfer| TransferBody::new(transfer, is_paused)).collect(),
    };
    json(StatusCode::OK, &body)
}

async fn put_rate(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    QueryParameters::read(&request, &[])?;
    let site = site_id(&request)?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?.value;
    let given = members(body, &["bytesPerSecond"], "a content rate")?;
    let invalid = |code: &'static str| {
        let detail = format!("bytesPerSecond must be null, 0, or an integer of at least {RATE_MIN}");
        HttpProblem::rule(code, "/bytesPerSecond", detail)
    };
    let rate = match given.get("bytesPerSecond").ok_or_else(|| invalid("missing-member"))? {
        Value::Null => None,
        Value::Number(Number::Integer(rate)) if *rate == 0 || *rate >= RATE_MIN.cast_signed() => Some(*rate as u64),
        _ => return Err(invalid("out-of-range")),
    };
    audit_detail(&request, rate.map_or_else(|| "no limit".to_owned(), |rate| format!("{rate} bytes a second")));
    rest.cluster.cell()?.feature::<ContentDelivery>().set_rate(&site, rate).await?;
    json(StatusCode::OK, &ContentRateBody { bytes_per_second: rate })
}
