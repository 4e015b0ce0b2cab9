//! Merges the cells' lists of twins and of sites. Items are passed through as the raw JSON that their cell produced.

use std::io;

use actix_web::http::{StatusCode, header};
use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::stream::{self, Stream};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use twin_api::MissingCell;

use super::pages::{CellPage, merge};
use super::{OldestCopyAge, ask_each, query, unparsable_response};
use crate::RestState;
use crate::declaration::API;
use crate::limits::SITES_PART;
use crate::request::body::JSON;
use crate::request::document::{json, render};
use crate::request::problem::HttpProblem;
use crate::response_memory::counted_response;
use crate::routing::forward::CellRequest;

/// A cell's page of twins.
#[derive(Deserialize)]
struct CellTwinPage {
    twins: Vec<Box<RawValue>>,
    next: Option<String>,
}

/// A twin's sort key in the list.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TwinKey {
    site: String,
    device_id: String,
}

#[derive(Serialize)]
struct TwinsBody {
    twins: Vec<Box<RawValue>>,
    next: Option<String>,
    #[serde(rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    missing: Vec<MissingCell>,
}

/// A cell's page of sites.
#[derive(Deserialize)]
struct CellSitePage {
    sites: Vec<Box<RawValue>>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct SiteKey {
    id: String,
}

#[derive(Serialize)]
struct SitesBody {
    sites: Vec<Box<RawValue>>,
    next: Option<String>,
    #[serde(rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    missing: Vec<MissingCell>,
}

/// A cell's summary of its sites.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CellSiteSummary {
    at: Option<String>,
    counted_at: Option<String>,
    sites: Vec<Box<RawValue>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SummaryBody {
    at: Option<String>,
    counted_at: Option<String>,
    sites: Vec<Box<RawValue>>,
    #[serde(rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    missing: Vec<MissingCell>,
}

fn get(path: &str, parameters: &[(&str, Option<&str>)], is_stale: bool) -> CellRequest {
    let query = query(&[parameters, &[("consistency", is_stale.then_some("stale"))]].concat());
    let target = if query.is_empty() { format!("{API}{path}") } else { format!("{API}{path}?{query}") };
    CellRequest { target, body: None, headers: Vec::new(), is_stale, is_download: false }
}

/// `GET /api/v1/twins` without a condition.
pub(crate) async fn list_twins(
    request: &HttpRequest,
    rest: &RestState,
    (limit, after): (u64, Option<&str>),
    is_stale: bool,
) -> Result<HttpResponse, HttpProblem> {
    let asked = get("/twins", &[("limit", Some(&limit.to_string())), ("cursor", after)], is_stale);
    let (answers, staleness, missing) = ask_each(rest, request, &asked).await?;

    let mut pages = Vec::with_capacity(answers.len());
    for (cell, answer) in answers {
        let read = || {
            let CellTwinPage { twins, next } = serde_json::from_slice(&answer)?;
            let key = |twin: Box<RawValue>| {
                let TwinKey { site, device_id } = serde_json::from_str(twin.get())?;
                Ok(((site, device_id), twin))
            };
            let next = next.map(|next| next.split_once('/').map(|(site, id)| (site.to_owned(), id.to_owned())));
            Ok::<_, serde_json::Error>(CellPage {
                items: twins.into_iter().map(key).collect::<Result<_, serde_json::Error>>()?,
                next: next.flatten(),
            })
        };
        pages.push(read().map_err(|error| unparsable_response(rest, cell, error))?);
    }

    let CellPage { items, next } = merge(pages, limit as usize);
    let twins = items.into_iter().map(|(_, twin)| twin).collect();
    let next = next.map(|(site, id)| format!("{site}/{id}"));
    Ok(staleness.tell(counted_response(rest, render(&TwinsBody { twins, next, missing })?)?))
}

/// Handles `GET /api/v1/sites`. If `limit` is `None`, returns all sites.
pub(crate) async fn list_sites(
    request: &HttpRequest,
    rest: &Data<RestState>,
    (limit, after): (Option<usize>, Option<&str>),
    is_stale: bool,
) -> Result<HttpResponse, HttpProblem> {
    let (page, staleness, missing) = site_page(request, rest, (limit.unwrap_or(SITES_PART), after), is_stale).await?;
    let answer = if limit.is_some() || page.next.is_none() {
        let sites = page.items.into_iter().map(|(_, site)| site).collect();
        json(StatusCode::OK, &SitesBody { sites, next: page.next, missing })?
    } else {
        let parts = all_sites(request.clone(), rest.clone(), is_stale, page);
        HttpResponse::Ok().content_type(JSON).insert_header((header::CACHE_CONTROL, "no-store")).streaming(parts)
    };
    Ok(staleness.tell(answer))
}

type SitePage = CellPage<String, Box<RawValue>>;

async fn site_page(
    request: &HttpRequest,
    rest: &RestState,
    (limit, after): (usize, Option<&str>),
    is_stale: bool,
) -> Result<(SitePage, OldestCopyAge, Vec<MissingCell>), HttpProblem> {
    let asked = get("/sites", &[("limit", Some(&limit.to_string())), ("cursor", after)], is_stale);
    let (answers, staleness, missing) = ask_each(rest, request, &asked).await?;
    let mut pages = Vec::with_capacity(answers.len());
    for (cell, answer) in answers {
        let read = || {
            let CellSitePage { sites, next } = serde_json::from_slice(&answer)?;
            Ok(CellPage { items: by_id(sites)?, next })
        };
        pages.push(read().map_err(|error: serde_json::Error| unparsable_response(rest, cell, error))?);
    }
    Ok((merge(pages, limit), staleness, missing))
}

fn by_id(sites: Vec<Box<RawValue>>) -> Result<Vec<(String, Box<RawValue>)>, serde_json::Error> {
    let key = |site: Box<RawValue>| Ok((serde_json::from_str::<SiteKey>(site.get())?.id, site));
    sites.into_iter().map(key).collect()
}

/// The progress of a streamed response with all sites.
struct SiteListProgress {
    /// The first page; `None` once it has been written.
    first: Option<SitePage>,
    /// The cursor for the next page, or `None` after the last page.
    after: Option<String>,
    has_sites: bool,
}

/// Streams the list of all sites as a response body, keeping one page per cell in memory at a time. An error aborts the
/// connection, so that the client cannot mistake a partial list for a complete one.
fn all_sites(
    request: HttpRequest,
    rest: Data<RestState>,
    is_stale: bool,
    first: SitePage,
) -> impl Stream<Item = io::Result<Bytes>> {
    let begun = SiteListProgress { first: Some(first), after: None, has_sites: false };
    stream::try_unfold(begun, move |SiteListProgress { first, after, mut has_sites }| {
        let request = request.clone();
        let rest = rest.clone();
        async move {
            let mut out = if first.is_some() { br#"{"sites":["#.to_vec() } else { Vec::new() };
            let page = match (first, &after) {
                (Some(page), _) => page,
                (None, None) => return Ok(None),
                (None, Some(after)) => {
                    let page = site_page(&request, &rest, (SITES_PART, Some(after)), is_stale).await;
                    page.map_err(|problem| io::Error::other(problem.detail().to_owned()))?.0
                }
            };

            for (_, site) in &page.items {
                if std::mem::replace(&mut has_sites, true) {
                    out.push(b',');
                }
                out.extend_from_slice(site.get().as_bytes());
            }
            if page.next.is_none() {
                out.extend_from_slice(br#"],"next":null}"#);
            }
            Ok(Some((out.into(), SiteListProgress { first: None, after: page.next, has_sites })))
        }
    })
}

/// `GET /api/v1/sites:summary`.
pub(crate) async fn summarize_sites(
    request: &HttpRequest,
    rest: &RestState,
    gateway_title: Option<&str>,
) -> Result<HttpResponse, HttpProblem> {
    let (answers, _, missing) =
        ask_each(rest, request, &get("/sites:summary", &[("gatewayTitle", gateway_title)], false)).await?;

    let mut at = Vec::new();
    let mut counted_at = Vec::new();
    let mut pages = Vec::with_capacity(answers.len());
    for (cell, answer) in answers {
        let read = || {
            let summary: CellSiteSummary = serde_json::from_slice(&answer)?;
            let items = by_id(summary.sites)?;
            Ok((summary.at, summary.counted_at, CellPage { items, next: None }))
        };
        let (checked, counted, page) =
            read().map_err(|error: serde_json::Error| unparsable_response(rest, cell, error))?;
        at.push(checked);
        counted_at.push(counted);
        pages.push(page);
    }

    let sites = merge(pages, usize::MAX).items.into_iter().map(|(_, site)| site).collect();
    // Use the oldest of the cells' timestamps. All have the same format and time zone, so they can be compared as
    // strings. `None`, from a cell that has not counted its twins yet, sorts first.
    let at = at.into_iter().min().flatten();
    let counted_at = counted_at.into_iter().min().flatten();

    json(StatusCode::OK, &SummaryBody { at, counted_at, sites, missing })
}
