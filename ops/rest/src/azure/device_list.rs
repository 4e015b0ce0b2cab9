//! `GET /devices`: lists up to one page of the registry's devices. As in Azure IoT Hub there is no pagination; clients
//! use queries to list a whole fleet.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde_json::Value;
use twin_cluster::TwinQuery;

use super::devices::{audit_keys, identity, uncached};
use crate::RestState;
use crate::all_cells::ask_each;
use crate::limits::PAGE_LIMIT_MAX;
use crate::request::document::render;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::response_memory::{answer_slot, counted_response};
use crate::routing::forward::{CellRequest, unavailable};

/// Lists up to `top` devices. Includes their keys if the caller's access policy may register devices.
pub(super) async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    // Azure IoT Hub treats an out-of-range `top` as the maximum.
    let top = QueryParameters::of(&request)?.number("top", 0..=u64::MAX)?;
    let top = top.filter(|top| (1..=PAGE_LIMIT_MAX).contains(top)).unwrap_or(PAGE_LIMIT_MAX) as usize;
    let _slot = answer_slot(&rest, (!rest.is_for_all_cells).then(|| rest.cluster.id()), false).await?;
    let devices = if rest.is_for_all_cells {
        Box::pin(list_all_cells(&request, &rest, top)).await?
    } else {
        list_cell(&request, &rest, top).await?
    };
    counted_response(&rest, render(&devices)?).map(uncached)
}

async fn list_cell(request: &HttpRequest, rest: &RestState, top: usize) -> Result<Vec<Value>, HttpProblem> {
    let shows_keys = audit_keys(request, rest, "GET /devices").await?;
    let mut devices = Vec::new();
    let mut after = None;
    // Several pages may be needed, since a page of large twins ends early.
    loop {
        let page = rest.cluster.list_twins(TwinQuery { site: None, after, limit: top - devices.len() }).await?;
        for twin in &page.twins {
            devices.push(identity(rest, twin, shows_keys)?);
        }
        after = page.next;
        if after.is_none() || devices.len() >= top {
            return Ok(devices);
        }
    }
}

async fn list_all_cells(request: &HttpRequest, rest: &RestState, top: usize) -> Result<Vec<Value>, HttpProblem> {
    let target = format!("/devices?top={top}");
    let asked = CellRequest { target, body: None, headers: Vec::new(), is_stale: false, is_download: false };
    let (parts, ..) = ask_each(rest, request, &asked).await?;
    let mut devices = Vec::new();
    for (cell, part) in parts {
        let part: Vec<Value> =
            serde_json::from_slice(&part).map_err(|error| unavailable(rest, cell, &error.to_string()))?;
        devices.extend(part);
        devices.truncate(top);
    }
    Ok(devices)
}
