//! The checks of the cluster itself.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde_json::{Value, json};
use twin_client::{ApiPath, Request};
use twin_workloads::json::{items, number, text};
use twin_workloads::ledger::{check, report, settle};

use super::World;

/// Checks throughout the run that at most one node claims to lead each Raft group in each term.
pub(super) fn watch_leaders(world: &'static World) {
    let mut leaders = BTreeMap::new();
    world.testbed.repeat(1000, move || {
        let Ok(listed) = world.office.attempt("GET", "nodes?consistency=stale", Value::Null) else { return };
        for node in items(&listed["nodes"]) {
            for group in items(&node["groups"]).iter().filter(|group| group["leader"] == true) {
                let known =
                    leaders.entry((number(&group["group"]), number(&group["term"]))).or_insert(node["name"].clone());
                check("a group has one leader in each term", *known == node["name"], || format!("{known}, and {node}"));
            }
        }
    });
}

pub(super) fn await_health(world: &World) {
    settle("the cluster becomes healthy", || {
        let listed = world.office.attempt("GET", "nodes", Value::Null)?;
        let nodes = items(&listed["nodes"]);
        let voters = nodes.iter().filter(|node| node["voter"] == true).count();
        let lags = nodes.iter().any(|node| node["lagMs"].as_u64().is_none_or(|lag_ms| lag_ms > 1000));
        let survives_a_loss = nodes.len() < 3 || nodes.iter().all(|node| node["needed"] == false);
        ensure!(
            survives_a_loss
                && nodes.len() == world.nodes.len() + world.added_nodes.lock().len()
                && voters == nodes.len().min(3)
                && !lags,
            "{listed}"
        );

        for node in 0..world.nodes.len() {
            world.office.at(node).send(&Request::get(ApiPath::root("readyz")))?;
        }

        for cell in items(&world.office.attempt("GET", "cells", Value::Null)?["cells"]) {
            ensure!(
                cell["leader"].is_string() && items(&cell["away"]).is_empty() && items(&cell["nodes"]).len() >= voters,
                "{cell}"
            );
        }

        let sites = world.office.attempt("GET", "sites", Value::Null)?;
        for store in items(&sites["sites"]).iter().map(|site| text(&site["id"])).filter(|id| *id != "default") {
            let site = world.office.attempt("GET", &format!("sites/{store}"), Value::Null)?;
            // In a single-cell cluster, a site may have no placement.
            let is_placed = site["place"]["cell"].is_string() || world.cells.len() == 1;
            ensure!(is_placed && site["place"]["moving"].is_null(), "{site}");
        }

        Ok(())
    });
}

/// Checks that all replicas of each cell hold the same twins.
pub(super) fn compare_replicas(world: &World) {
    for cell in items(&world.office.get("cells")["cells"]) {
        settle("replicas end with equal twins", || {
            // Read again, since the controller may still be moving replicas.
            let cells = world.office.attempt("GET", "cells", Value::Null)?;
            let cell = items(&cells["cells"]).iter().find(|other| other["name"] == cell["name"]).unwrap_or(cell);
            let holders =
                (0..world.nodes.len()).filter(|node| items(&cell["nodes"]).contains(&json!(world.node(*node).name())));
            let mut replicas = Vec::new();
            for node in holders {
                let path = format!("twins?consistency=stale&limit=1000&cell={}", text(&cell["name"]));
                let listed = world.office.at(node).attempt("GET", &path, Value::Null)?;
                let rows = |twin: &Value| json!([twin["deviceId"], twin["etag"], twin["tags"], twin["properties"]]);
                replicas.push(items(&listed["twins"]).iter().map(rows).collect::<Vec<_>>());
            }
            ensure!(replicas.iter().all(|replica| *replica == replicas[0]), "{}: {}", cell["name"], json!(replicas));
            Ok(())
        });
    }
    count_duplicates(world);
}

/// Checks that `twinctl doctor` eventually passes. Its findings go to the log.
pub(super) fn ask_doctor(world: &World) {
    settle("the doctor finds nothing wrong", || {
        ensure!(world.twinctl(&["doctor"]), "its findings are in the log");
        Ok(())
    });
}

/// Adds the nodes' duplicate message counts to the report. Each count covers only the time since the node's last start.
fn count_duplicates(world: &World) {
    for node in 0..world.nodes.len() {
        let Ok(metrics) = world.office.at(node).send(&Request::get(ApiPath::root("metrics"))) else { continue };
        let metrics = String::from_utf8_lossy(&metrics.body);
        let count =
            metrics.lines().find_map(|line| line.strip_prefix("twinmesh_messages_duplicate_total ")?.parse().ok());
        report().events.add("duplicate report", count.unwrap_or(0));
    }
}
