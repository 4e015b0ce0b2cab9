//! Divides a bulk request among the cells, and responds with the items that failed.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use actix_web::http::header::HeaderValue;
use actix_web::web::{Bytes, Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use twin_cluster::FIRST_CELL;
use twin_core::ids::TwinId;
use twin_core::numbers::CellId;

use super::apply::apply;
use super::item::{BulkItem, BulkOperation, read_items};
use crate::RestState;
use crate::azure::devices::policy;
use crate::azure::problem::{ERROR_CODE, code};
use crate::request::body::{AcceptedContentType, read_json};
use crate::request::document::json as answer;
use crate::request::problem::HttpProblem;
use crate::routing::forward::{CellFailure, CellRequest, PART_HEADER, ask_cell_once, unavailable, wanted_part};
use crate::routing::guard::audit_detail;

/// The failure of one item, in Azure IoT Hub's format.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ItemError {
    device_id: String,
    error_code: String,
    error_status: String,
}

impl ItemError {
    fn new(device: &TwinId, problem: &HttpProblem) -> Self {
        // The C# SDK throws on error names that it does not know, which include the name for a 504.
        let name = if problem.status() == StatusCode::GATEWAY_TIMEOUT { "ServiceUnavailable" } else { code(problem).1 };
        Self { device_id: device.to_string(), error_code: name.to_owned(), error_status: problem.detail().to_owned() }
    }
}

/// Creates, updates or deletes several devices. If any item fails, the answer is a 400 that lists the failures.
pub(in crate::azure) async fn post(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let items = read_items(read_json(&request, payload, AcceptedContentType::Json).await?.value)?;
    let count = items.len();
    let described = items.iter().map(describe).collect::<Vec<_>>().join(", ");

    let errors = if rest.is_for_all_cells {
        apply_in_all_cells(&request, &rest, items).await?
    } else {
        apply_here(&request, &rest, items).await
    };
    audit_detail(&request, format!("{} of {count} failed: {described}", errors.len()));

    if wanted_part(&request).is_some() {
        return answer(StatusCode::OK, &errors);
    }
    let result = json!({ "isSuccessful": errors.is_empty(), "errors": errors, "warnings": [] });
    if errors.is_empty() {
        return answer(StatusCode::OK, &result);
    }

    let mut response = answer(StatusCode::BAD_REQUEST, &result)?;
    // This error code makes the C# SDK return the result instead of throwing.
    response.headers_mut().insert(ERROR_CODE, HeaderValue::from_static("BulkRegistryOperationFailure"));
    Ok(response)
}

/// Describes an item for the audit log.
fn describe(item: &BulkItem) -> String {
    let verb = match item.operation {
        BulkOperation::Create(..) => "create",
        BulkOperation::Update(..) => "update",
        BulkOperation::UpdateTwin(..) => "update twin",
        BulkOperation::Delete(..) => "delete",
    };
    format!("{verb} {}", item.device)
}

async fn apply_here(request: &HttpRequest, rest: &RestState, items: Vec<BulkItem>) -> Vec<ItemError> {
    let outcomes = items.into_iter().map(|item| async move {
        let device = item.device.clone();
        apply(request, rest, item).await.err().map(|problem| ItemError::new(&device, &problem))
    });
    join_all(outcomes).await.into_iter().flatten().collect()
}

/// Partitions the items by cell, and sends each part to that cell's leader. New devices go to the cell of the access
/// policy's site.
async fn apply_in_all_cells(
    request: &HttpRequest,
    rest: &RestState,
    items: Vec<BulkItem>,
) -> Result<Vec<ItemError>, HttpProblem> {
    let registry = rest.cluster.registry()?;
    let site = policy(request)?.site;
    let mut parts: BTreeMap<CellId, Vec<BulkItem>> = BTreeMap::new();
    for item in items {
        let cell = match item.operation {
            BulkOperation::Create(..) => registry.cell_of_site(&site)?.unwrap_or(FIRST_CELL),
            _ => registry.cell_of_twin(&item.device)?,
        };
        parts.entry(cell).or_default().push(item);
    }
    let outcomes = parts.into_iter().map(|(cell, items)| async move {
        // If a cell fails, only its own items fail.
        apply_in_cell(request, rest, cell, &items)
            .await
            .unwrap_or_else(|problem| items.iter().map(|item| ItemError::new(&item.device, &problem)).collect())
    });
    Ok(join_all(outcomes).await.into_iter().flatten().collect())
}

/// Sends items to a cell without retries, since they have no idempotency keys.
async fn apply_in_cell(
    request: &HttpRequest,
    rest: &RestState,
    cell: CellId,
    items: &[BulkItem],
) -> Result<Vec<ItemError>, HttpProblem> {
    let texts: Vec<&str> = items.iter().map(|item| item.json.as_str()).collect();
    let asked = CellRequest {
        target: "/devices".to_owned(),
        body: Some(Bytes::from(format!("[{}]", texts.join(",")))),
        headers: vec![(PART_HEADER, "errors".to_owned())],
        is_stale: false,
        is_download: false,
    };
    let lost =
        |why: String| unavailable(rest, cell, &format!("the operation may or may not have been carried out ({why})"));
    let part = match ask_cell_once(rest, request, cell, &asked).await {
        Ok(part) => part.bytes().await.map_err(lost)?,
        Err(CellFailure::Unreached(why) | CellFailure::Lost(why)) => return Err(lost(why)),
        Err(CellFailure::Refused(problem)) => return Err(problem),
    };
    serde_json::from_slice(&part).map_err(|error| lost(error.to_string()))
}
