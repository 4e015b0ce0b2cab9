//! `/healthz` and `/readyz`, for process supervisors. They need no token, because they reveal only the node's health.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use tokio::sync::watch;
use tokio::time::timeout;
use twin_api::monitoring as api;
use twin_cluster::AddressConflict;
use twin_storage::{StorageBudgets, StorageFailure};

use crate::RestState;
use crate::declaration::routes;
use crate::limits::READY_TIMEOUT;
use crate::request::document::json;
use crate::request::problem::HttpProblem;

routes! {
    GET "/healthz" => healthz {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "health", operation_id = "health", summary = "Liveness check: whether the process responds",
            responses((status = 200, description = "The process is alive", body = api::Health)), security(()),
        )
    }

    GET "/readyz" => readyz {
        scope: Public, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "health", operation_id = "ready", summary = "Readiness check: whether this node can serve requests, itself or through the active node",
            responses((status = 200, description = "The node is ready", body = api::Health), (status = 503, description = "The node is not ready. `disk-full`: the disk is full, and only reads are served; `storage-failed`: the node is stopping after a storage failure; `address-conflict`: this node is empty, and another cluster lists it as a member")), security(()),
        )
    }
}

/// The `Retry-After` of a response that says that the node is not ready.
const READY_RETRY_AFTER: Duration = Duration::from_secs(1);

fn conflict_body(conflict: AddressConflict) -> api::AddressConflict {
    let detail = conflict.to_string();
    let remedy = conflict.remedy();
    let nodes = match conflict {
        AddressConflict::InPlaceOf(nodes) => nodes,
        AddressConflict::Callers { .. } => Vec::new(),
    };
    api::AddressConflict { nodes, detail, remedy }
}

async fn healthz(_: HttpRequest) -> Result<HttpResponse, HttpProblem> {
    alive()
}

pub(crate) fn alive() -> Result<HttpResponse, HttpProblem> {
    json(StatusCode::OK, &api::Health { status: "alive".to_owned(), address_conflict: None, stalled_cells: None })
}

async fn readyz(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    if let Some(failed) = storage_failed(&rest.failure, StatusCode::SERVICE_UNAVAILABLE) {
        return Err(failed);
    }

    let first = rest.cluster.cell()?;
    if let Some(time) = first.node().standstill().filter(|_| first.is_ready()) {
        let why = format!(
            "this node is active but has committed nothing for {} s, and no other node has taken over",
            time.as_secs()
        );
        return Err(not_ready(&rest.budgets, &why));
    }

    // Run the check on the node's runtime. This handler runs on a separate thread, so the fact that it runs does not
    // prove that the node is responsive.
    let cluster = rest.cluster.cell()?.clone();
    let answers = timeout(READY_TIMEOUT, rest.runtime.spawn(async move { cluster.answers().await })).await;
    let answers = matches!(answers, Ok(Ok(true))) && !rest.closing.is_cancelled();

    let conflict = rest.cluster.node()?.address_conflict();
    if let Some(AddressConflict::Callers { is_empty: true, .. }) = &conflict {
        let detail = conflict.map_or_default(|conflict| format!("{conflict}: {}", conflict.remedy()));
        let problem = HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "address-conflict", detail);
        return Err(problem.retry_after(READY_RETRY_AFTER));
    }

    // The node stays ready if a cell other than the first is stalled, because it still serves the remaining cells.
    let stalled_cells = describe_stalls(&rest.cluster.node()?.stalled_cells());
    // Disk pressure makes only the active node unready: a standby forwards writes, so it needs no disk space to serve
    // them.
    if answers && (!rest.cluster.cell()?.is_ready() || rest.budgets.disk_pressure().is_none()) {
        let body =
            api::Health { status: "ready".to_owned(), address_conflict: conflict.map(conflict_body), stalled_cells };
        return json(StatusCode::OK, &body);
    }

    let why = stalled_cells.as_deref().unwrap_or("the node is starting or stopping, or there is no active node");
    Err(not_ready(&rest.budgets, why))
}

/// Returns a sentence that names each stalled cell and how long it has gone without a commit; `None` if `cells` is
/// empty.
fn describe_stalls(cells: &[(String, Duration)]) -> Option<String> {
    let stalls: Vec<String> = cells
        .iter()
        .map(|(name, time)| format!("cell {name} has committed nothing for {} s", time.as_secs()))
        .collect();
    (!stalls.is_empty())
        .then(|| format!("{}: this node is the leader, and no other node has taken over", stalls.join(", ")))
}

/// Returns the problem that describes the node's permanent storage failure; `None` if the storage has not failed.
pub(crate) fn storage_failed(
    failure: &watch::Receiver<Option<StorageFailure>>,
    status: StatusCode,
) -> Option<HttpProblem> {
    let detail = failure.borrow().as_ref()?.to_string();
    Some(HttpProblem::new(status, "storage-failed", detail))
}

/// Builds the 503 problem of a node that is not ready: `disk-full` under disk pressure, and otherwise `not-ready` with
/// the detail `or_else`.
pub(crate) fn not_ready(budgets: &StorageBudgets, or_else: &str) -> HttpProblem {
    let (code, detail, after) = match budgets.disk_pressure() {
        Some(pressure) => ("disk-full", pressure.to_string(), pressure.retry_after()),
        None => ("not-ready", or_else.to_owned(), READY_RETRY_AFTER),
    };
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, code, detail).retry_after(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_node_names_its_stalled_cells_only_if_it_has_any() {
        let body = |cells: &[(String, Duration)]| {
            let body = api::Health {
                status: "ready".to_owned(),
                address_conflict: None,
                stalled_cells: describe_stalls(cells),
            };
            serde_json::to_string(&body).unwrap()
        };
        assert_eq!(body(&[]), r#"{"status":"ready"}"#);
        let stalled = body(&[("berlin".to_owned(), Duration::from_secs(14))]);
        assert!(stalled.contains(r#""stalledCells":"cell berlin has committed nothing for 14 s"#), "{stalled}");
    }
}
