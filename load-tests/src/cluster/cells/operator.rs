//! Operator actions on cells and site placement, over the REST API of a cluster in which elections may happen at any
//! time.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use http::Method;
use serde_json::{Value, json};

use crate::cluster::{AGREE_TIMEOUT, ClusterNodes, name};
use crate::node_process::NodeSpec;

/// Interval at which an awaited condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the name of the additional cell that the node at this index initially leads.
pub(super) fn cell_of(at: usize) -> String {
    format!("cell-{}", name(at))
}

/// Starts `nodes` nodes, each with a copy of the first cell.
pub(super) fn start(founder: NodeSpec, nodes: usize) -> anyhow::Result<ClusterNodes> {
    let mut members = ClusterNodes::start(founder, None)?;
    members.grow_to(nodes)?;
    Ok(members)
}

/// Adds a cell near each node except the first, and returns the cells' names.
pub(crate) fn add_cells(members: &ClusterNodes) -> anyhow::Result<Vec<String>> {
    add_cells_up_to(members, members.rests().len())
}

/// Adds a cell near each node, starting with the second node, until there are `cells` in total. Returns the new cells'
/// names.
pub(crate) fn add_cells_up_to(members: &ClusterNodes, cells: usize) -> anyhow::Result<Vec<String>> {
    let add = |at: usize| {
        let cell = json!({"name": cell_of(at), "near": name(at)});
        // 400 means that an earlier attempt added the cell, and its response was lost.
        ask_any_node(members, (Method::POST, "cells", Some(cell)), |status, _| matches!(status, 201 | 400))?;
        leader(members, &cell_of(at)).map(|_| cell_of(at))
    };
    let cells = (1..cells).map(add).collect::<anyhow::Result<_>>()?;
    members.wait_until_whole()?;
    Ok(cells)
}

/// Waits until a cell has a leader, and returns that node's index.
pub(crate) fn leader(members: &ClusterNodes, cell: &str) -> anyhow::Result<usize> {
    let position = |cells: &Value| {
        let cell = cells["cells"].as_array()?.iter().find(|known| known["name"] == cell)?;
        (0..members.rests().len()).find(|at| cell["leader"] == name(*at))
    };
    let cells = ask_any_node(members, (Method::GET, "cells", None), |_, cells| position(cells).is_some())?;
    position(&cells).context("a leader")
}

/// Creates a site or changes its `place`, and returns the placement from the response.
pub(crate) fn place(members: &ClusterNodes, site: &str, place: Value) -> anyhow::Result<Value> {
    let path = format!("sites/{site}");
    let body = json!({ "place": place });
    Ok(ask_any_node(members, (Method::PUT, &path, Some(body)), |status, _| status < 300)?["place"].take())
}

/// Waits until a site is not moving and its placement satisfies `is_good`, and returns the placement.
pub(crate) fn settled(members: &ClusterNodes, site: &str, is_good: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
    let is_settled =
        |status, site: &Value| status == 200 && site["place"]["moving"].is_null() && is_good(&site["place"]);
    Ok(ask_any_node(members, (Method::GET, &format!("sites/{site}"), None), is_settled)?["place"].take())
}

/// Sends a request to the nodes in turn until the response satisfies `is_good`.
fn ask_any_node(
    members: &ClusterNodes,
    (method, path, body): (Method, &str, Option<Value>),
    is_good: impl Fn(u16, &Value) -> bool,
) -> anyhow::Result<Value> {
    let begun = Instant::now();
    for rest in members.rests().iter().cycle() {
        let answer = rest.ask(method.clone(), &format!("/api/v1/{path}"), body.as_ref(), None);
        match answer {
            Ok((status, body)) if is_good(status, &body) => return Ok(body),
            other => ensure!(begun.elapsed() < AGREE_TIMEOUT, "{method} {path}: {other:?}"),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    anyhow::bail!("a cluster without a node")
}
