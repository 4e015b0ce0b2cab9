//! `GET /api/v1/sites`: a page of sites, or all of them.
//!
//! **Invariant:** a response with all sites holds only one page of them in memory, however many there are and however
//! slowly the client reads.

use std::io;

use actix_web::http::{StatusCode, header};
use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::stream::{self, Stream};
use twin_api::sites as api;
use twin_cluster::{SitePage, Sites};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use super::bodies::{site_body, site_copy_body};
use crate::RestState;
use crate::all_cells::{PARTIAL, list_sites};
use crate::declaration::routes;
use crate::limits::{PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX, SITES_PART};
use crate::request::body::JSON;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::stale::{CONSISTENCY, StaleReadSource};

routes! {
    GET "/sites" => list {
        scope: Read, cell: List, site_tokens: Refused, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "sites", operation_id = "listSites", summary = "Lists sites with their gateways, ordered by id",
            description = "Returns all sites, or one page if `limit` or `cursor` is given. A page may have fewer than `limit` sites if they have \
                           many gateways, so use `next` to detect the last page.",
            params(
                ("limit" = Option<u64>, Query, description = "Maximum number of sites per page (default: 100 if only `cursor` is given)", minimum = 1, maximum = 1000),
                ("cursor" = Option<String>, Query, description = "`next` from the previous page", max_length = 64, pattern = "^[A-Za-z0-9._-]*$"),
                ("partial" = Option<bool>, Query, description = "`true`: return partial results if cells (Raft groups) are unavailable, and list those in `missingCells`. The response is then paginated"),
                ("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$"),
            ),
            responses((status = 200, description = "The sites", body = api::Sites)),
        )
    }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let copy = StaleReadSource::asked(&query, &rest)?;
    let after = query.get("cursor").map(cursor).transpose()?;
    let is_paged = query.flag(PARTIAL)? == Some(true) || after.is_some();
    let limit = query.number("limit", 1..=PAGE_LIMIT_MAX)?.or(is_paged.then_some(PAGE_LIMIT_DEFAULT));

    if rest.is_for_all_cells {
        let after = after.as_ref().map(SiteId::as_str);
        return list_sites(&request, &rest, (limit.map(|limit| limit as usize), after), copy.is_some()).await;
    }

    let sites_max = limit.map_or(SITES_PART, |limit| limit as usize);
    let page = match &copy {
        Some(_) => rest.cluster.sites()?.sites_stale(after, sites_max).await?,
        None => rest.cluster.sites()?.sites(after, sites_max).await?,
    };

    let answer = if limit.is_some() || page.next.is_none() {
        let next = page.next.as_ref().map(ToString::to_string);
        json(
            StatusCode::OK,
            &api::Sites {
                sites: bodies(&rest, copy.is_some(), page).collect::<Result<_, _>>()?,
                next,
                missing: Vec::new(),
            },
        )?
    } else {
        let parts = parts(rest.clone(), rest.cluster.sites()?, copy.is_some(), page);
        HttpResponse::Ok().content_type(JSON).insert_header((header::CACHE_CONTROL, "no-store")).streaming(parts)
    };
    Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer })
}

fn cursor(text: &str) -> Result<SiteId, HttpProblem> {
    SiteId::new(text).map_err(|_| {
        let detail = format!("invalid cursor {text:?}: use `next` from the previous page");
        HttpProblem::bad_request("bad-cursor", detail).shortened()
    })
}

fn bodies(rest: &RestState, is_copy: bool, page: SitePage) -> impl Iterator<Item = Result<api::Site, Refusal>> {
    page.sites.into_iter().map(move |site| if is_copy { site_copy_body(rest, site) } else { site_body(rest, site) })
}

/// The next page to stream in a response with all sites.
enum NextSitePage {
    /// The first page, which is already read.
    First(SitePage),
    /// The page that starts after this site.
    After(SiteId),
    Nothing,
}

/// Streams the body of a response with all sites. An error aborts the connection, so that the client cannot mistake a
/// partial list for a complete one.
fn parts(rest: Data<RestState>, sites: Sites, is_copy: bool, first: SitePage) -> impl Stream<Item = io::Result<Bytes>> {
    stream::try_unfold(NextSitePage::First(first), move |next| {
        let rest = rest.clone();
        let sites = sites.clone();
        async move {
            let (mut out, page) = match next {
                NextSitePage::First(page) => (br#"{"sites":["#.to_vec(), page),
                NextSitePage::After(site) => {
                    (Vec::new(), sites.sites_stale(Some(site), SITES_PART).await.map_err(io::Error::other)?)
                }
                NextSitePage::Nothing => return Ok(None),
            };

            let next = page.next.clone();
            for site in bodies(&rest, is_copy, page) {
                if !out.ends_with(b"[") {
                    out.push(b',');
                }
                serde_json::to_writer(&mut out, &site.map_err(io::Error::other)?)?;
            }

            let next = next.map_or(NextSitePage::Nothing, NextSitePage::After);
            if matches!(next, NextSitePage::Nothing) {
                out.extend_from_slice(br#"],"next":null}"#);
            }
            Ok(Some((out.into(), next)))
        }
    })
}
