//! `/api/v1/audit`: the log of changes and refused requests. Each node has its own log, and any node can read the logs
//! of all nodes.

mod merge;

use std::collections::VecDeque;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use twin_cluster::membership::ClusterMember;
use utoipa::ToSchema;

use crate::RestState;
use crate::audit::{Kind, Line};
use crate::connections::forwarded::FromStandbyMarker;
use crate::declaration::routes;
use crate::limits::{AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX, CURSOR_BYTES_MAX, FORWARD_RETRY_AFTER};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::percent_encode;
use crate::routing::forward::ask;
use merge::{AuditCursors, NodeAuditPage, merge};

routes! {
    GET "/audit" => list {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        local_with: NODE,
        openapi(
            tag = "access", operation_id = "listAudit",
            summary = "Lists audit log entries, newest first: administrative changes, twin changes and security events. Each node has its own log",
            params(
                ("limit" = Option<u64>, Query, description = "Maximum number of entries per page (default: 100)", minimum = 1, maximum = 1000),
                ("before" = Option<u64>, Query, description = "Only entries before this number; use `next` from the previous page", minimum = 1, maximum = 9_007_199_254_740_991_u64),
                ("kind" = Option<Kind>, Query, description = "Only entries of this kind"),
                ("node" = Option<String>, Query, description = "The node whose log to read, or `all` to merge the logs of all nodes by time (default: the active node)"),
                ("cursor" = Option<String>, Query, description = "With `node=all`: `cursor` from the previous page", max_length = 512),
            ),
            responses(
                (status = 200, description = "One page of results", body = PageBody), (status = 404, description = "Node not found"),
                (status = 503, description = "The node is unreachable"),
            ),
        )
    }
}

/// The query parameter that selects the node whose log is read. With this parameter, any node handles the request
/// instead of forwarding it to the active node.
pub(crate) const NODE: &str = "node";
/// The parameter value that selects the logs of all nodes.
const ALL: &str = "all";

/// A page of the audit log.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(as = AuditPage)]
pub(crate) struct PageBody {
    /// The entries, newest first.
    entries: Vec<Line>,
    /// The `before` value for the next page; null on the last page, and when `cursor` is used for paging.
    next: Option<u64>,
    /// With `node=all`: the `cursor` value for the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// With `node=all`: the nodes that did not respond. Their entries appear on a later page if they respond by then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unreached: Option<Vec<String>>,
}

/// The kind and number of entries wanted from each log.
#[derive(Clone, Copy)]
struct AuditQuery {
    kind: Option<Kind>,
    limit: u64,
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let limit = query.number("limit", 1..=AUDIT_PAGE_MAX)?.unwrap_or(AUDIT_PAGE_DEFAULT);
    let before = query.number("before", 1..=(1 << 53) - 1)?;

    let kind = |text| {
        Kind::from_text(text).ok_or_else(|| {
            let known = Kind::ALL.map(Kind::as_str).join(", ");
            HttpProblem::bad_request("bad-kind", format!("kind must be one of {known}, not {text:?}"))
        })
    };
    let wanted = AuditQuery { kind: query.get("kind").map(kind).transpose()?, limit };

    let bad_parameter = |other: &str, why: &str| HttpProblem::bad_request("bad-parameter", format!("{other:?} {why}"));
    let page = match query.get(NODE) {
        Some(ALL) if before.is_some() => {
            return Err(bad_parameter(
                "before",
                "applies to a single node's log; with node=all, use `cursor` to get the next page",
            ));
        }
        Some(ALL) => merged_page(&request, &rest, wanted, query.get("cursor")).await?,
        _ if query.get("cursor").is_some() => {
            return Err(bad_parameter(
                "cursor",
                "requires node=all; for a single node's log, use `before` to get the next page",
            ));
        }
        Some(name) if name != rest.cluster.node()?.this_node().name => {
            page_of_named_node(&request, &rest, wanted, name, before).await?
        }
        _ => own(&rest, wanted, before).await?,
    };

    json(StatusCode::OK, &page)
}

/// Returns the other nodes whose logs may be fetched. The list is empty if the request came from another node, so a
/// request takes at most one hop.
fn others(request: &HttpRequest, rest: &RestState) -> Vec<ClusterMember> {
    if request.conn_data::<FromStandbyMarker>().is_some() { Vec::new() } else { rest.nodes.all() }
}

async fn own(rest: &RestState, wanted: AuditQuery, before: Option<u64>) -> Result<PageBody, HttpProblem> {
    let audit = rest.audit.clone();
    let kinds = wanted.kind.map_or_else(|| Kind::ALL.to_vec(), |kind| vec![kind]);
    // Read on the node's runtime, because the REST server has few threads.
    let page = rest
        .runtime
        .spawn(async move { audit.read(kinds, before.unwrap_or(u64::MAX), wanted.limit as usize).await })
        .await
        .map_err(|error| HttpProblem::internal(error.to_string()))?
        .map_err(|error| HttpProblem::internal(format!("failed to read the audit log: {error}")))?;
    Ok(PageBody { entries: page.lines, next: page.next, cursor: None, unreached: None })
}

async fn page_of_named_node(
    request: &HttpRequest,
    rest: &RestState,
    wanted: AuditQuery,
    name: &str,
    before: Option<u64>,
) -> Result<PageBody, HttpProblem> {
    // Names are unique, except while a node is being replaced. The last match is the replacement.
    let node = others(request, rest).into_iter().rfind(|node| node.name == name).ok_or_else(|| {
        let detail = format!("node {name:?} not found; GET /nodes lists all nodes");
        HttpProblem::new(StatusCode::NOT_FOUND, "node-not-found", detail)
    })?;
    page_of(request, rest, wanted, &node, before).await.map_err(|error| {
        let detail = format!("failed to fetch the audit log from node {name}: {error}");
        HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "node-unreachable", detail).retry_after(FORWARD_RETRY_AFTER)
    })
}

async fn page_of(
    request: &HttpRequest,
    rest: &RestState,
    AuditQuery { kind, limit }: AuditQuery,
    node: &ClusterMember,
    before: Option<u64>,
) -> Result<PageBody, String> {
    let kind = kind.map_or_default(|kind| format!("&kind={}", kind.as_str()));
    let before = before.map_or_default(|before| format!("&before={before}"));
    let target = format!("/api/v1/audit?{NODE}={}&limit={limit}{kind}{before}", percent_encode(&node.name));
    let answer = ask(rest, request, node, &target).await?;
    serde_json::from_slice(&answer).map_err(|error| error.to_string())
}

async fn merged_page(
    request: &HttpRequest,
    rest: &RestState,
    wanted: AuditQuery,
    cursor: Option<&str>,
) -> Result<PageBody, HttpProblem> {
    let mut positions = cursor.map_or_else(
        || Ok(AuditCursors::default()),
        |cursor| {
            AuditCursors::read(cursor).ok_or_else(|| {
                let detail = "invalid cursor: send `cursor` from the previous page unchanged";
                HttpProblem::bad_request("bad-cursor", detail).with_limit(CURSOR_BYTES_MAX as u64)
            })
        },
    )?;

    let goes_on = |node: &ClusterMember| !positions.is_at_end(node.node);
    let this = rest.cluster.node()?.this_node();
    let others = others(request, rest);

    let here = async {
        if !goes_on(&this) {
            return None;
        }
        let page = own(rest, wanted, positions.before(this.node)).await;
        Some((&this, page.map_err(|problem| problem.to_string())))
    };
    let theirs = others
        .iter()
        .filter(|node| goes_on(node))
        .map(async |node| (node, page_of(request, rest, wanted, node, positions.before(node.node)).await));
    let (here, theirs) = join(here, join_all(theirs)).await;

    let mut parts = Vec::new();
    let mut unreached = Vec::new();
    for (node, page) in here.into_iter().chain(theirs) {
        match page {
            Ok(PageBody { entries, next, .. }) => {
                parts.push(NodeAuditPage {
                    node: node.node,
                    name: node.name.clone(),
                    entries: VecDeque::from(entries),
                    next,
                });
            }
            Err(error) => {
                tracing::debug!(node = node.name, error, "failed to fetch a node's audit log");
                unreached.push(node.name.clone());
            }
        }
    }

    let entries = merge(parts, wanted.limit as usize, &mut positions);
    let cursor = positions.has_next_page().then(|| positions.to_string());
    Ok(PageBody { entries, next: None, cursor, unreached: Some(unreached) })
}
