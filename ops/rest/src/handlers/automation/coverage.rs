//! Routes that read the state of coverage, and that list which alarm rules and series currently work for each twin of a
//! site.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_automation::CoveragePair;
use twin_core::ids::TwinId;
use twin_health::TwinCoverage;

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::site_id;

routes! {
    GET "/coverage" => coverage {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getCoverage", summary = "Reads the state of coverage, which is always on",
            responses((status = 200, description = "The state of coverage", body = api::Coverage)),
        )
    }

    POST "/coverage/enable" => enable_coverage {
        scope: Operate, cell: First, site_tokens: Refused,
        idempotency: Refused("enabling coverage (the request is safe to retry)"),
        openapi(
            tag = "automation", operation_id = "enableCoverage", summary = "Reads the state of coverage, which is always on",
            responses((status = 200, description = "Coverage is on", body = api::Coverage)),
        )
    }

    GET "/sites/{id}/coverage" => of_site {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "sites", operation_id = "listSiteCoverage", summary = "Lists the alarm rules and series of a site's twins, and whether each works now",
            description = "A page covers up to 512 twins, and may be empty although others follow.",
            params(("cursor" = Option<String>, Query, description = "The `next` of the previous page")),
            responses((status = 200, description = "A page of pairs", body = api::CoveragePairs), (status = 404, description = "Site not found")),
        )
    }
}

async fn coverage(_: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    json(StatusCode::OK, &api::Coverage { enabled: true, explicit: true, limits: true })
}

async fn enable_coverage(
    request: HttpRequest,
    payload: Payload,
    _: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "enabling coverage").await?;
    coverage(request).await
}

/// Selects the coverage pairs (a twin with a rule, series or binding limit) to list. Pairs of rules and series are
/// always listed. A binding limit's pair is listed only if it has a lapse, and no earlier listed pair has the same
/// lapse cause for the same value.
fn listed(pairs: Vec<CoveragePair>) -> Vec<CoveragePair> {
    let mut listed: Vec<CoveragePair> = Vec::new();
    for pair in pairs {
        let repeats = |other: &CoveragePair| other.cause() == pair.cause() && other.values.contains(&pair.values[0]);
        if pair.limit.is_none() || pair.lapse.is_some() && !listed.iter().any(repeats) {
            listed.push(pair);
        }
    }
    listed
}

async fn of_site(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let after = QueryParameters::of(&request)?.get("cursor").map(TwinId::new).transpose();
    let after = after.map_err(|_| HttpProblem::bad_request("bad-cursor", "the cursor is not the `next` of a page"))?;
    let page = rest.cluster.automation().site_coverage(&site_id(&request)?, after).await?;
    let items = page.twins.into_iter().flat_map(|TwinCoverage { site, twin, pairs }| {
        listed(pairs).into_iter().map(move |pair| api::CoveragePair {
            site: site.to_string(),
            device_id: twin.to_string(),
            kind: pair.kind().to_owned(),
            name: pair.name.to_string(),
            severity: pair.severity.map(|severity| severity.name().to_owned()),
            cause: pair.cause().map(|cause| cause.name().to_owned()),
            reason: pair.lapse.map(|lapse| lapse.reason),
        })
    });
    json(StatusCode::OK, &api::CoveragePairs { items: items.collect(), next: page.next.map(|twin| twin.to_string()) })
}
