//! Tests changes (bulk updates of twins) that span several cells, through any node.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_changes::Changes;
use twin_changes::{AzureJobFields, ChangeMethod, ChangePlan, ChangeTargets, WaveAdvanceRule};
use twin_core::ids::ChangeId;
use twin_node::NodeOptions;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::{client_of, shut_down, start_node};

use crate::all_cells::populate;
use crate::cells::{WAIT_TIMEOUT, answered, three};
use crate::http::Client;
use crate::polling::until;

/// Waits until the change is completed and no twin is waiting. Returns the change with its per-site counts.
fn completed(client: &Client, id: &str) -> Value {
    let change = || answered(|| client.get(&format!("changes/{id}?by=site")), &[200]);
    until(change, |change| {
        change["state"] == "completed" && change["counts"]["waiting"] == 0 && change["sites"] != json!([])
    })
}

fn steer(client: &Client, what: &str, statuses: &[u16]) {
    answered(|| client.send("POST", &format!("changes/{what}"), &[("Content-Length", "0")], None), statuses);
}

/// Returns the desired price of one label in each site.
fn prices(client: &Client) -> Value {
    let twin = |at| answered(|| client.get(&format!("twins/1-{at}")), &[200]);
    (0..4).map(|at| twin(at)["properties"]["desired"]["price"].clone()).collect()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn change_from_a_list_covers_all_cells_and_can_be_reverted_after_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    populate(&clients[0]);
    let change = json!({"id": "list", "list": true, "settle": "PT0S"});
    answered(|| clients[1].post("changes", change.clone()), &[200, 201]);
    let list = |lines: &[(&str, u32)]| {
        let line = |(id, price): &(&str, u32)| format!("{}\n", json!({"id": id, "desired": {"price": price}}));
        let (body, kind) = (lines.iter().map(line).collect::<Vec<_>>().concat(), "application/x-ndjson");
        let put = || {
            clients[2].send("PUT", "changes/list/twins?begin=false", &[("Content-Type", kind)], Some(body.as_bytes()))
        };
        answered(put, &[200])
    };
    let wrong = list(&[("1-3", 9), ("1-0", 9), ("none", 9), ("1-3", 8)]);
    let faults: Value = wrong["faults"].as_array().unwrap().iter().map(|fault| fault["code"].clone()).collect();
    assert_eq!((faults, &wrong["change"]["twins"]), (json!(["twin-not-found", "listed-twice"]), &json!(2)));
    assert_eq!(list(&[("1-0", 1), ("1-1", 2), ("1-2", 3)])["refused"], 0);
    steer(&clients[0], "list/resume", &[200, 409]);
    for client in &clients {
        let change = completed(client, "list");
        let late: Value = change["late"].as_array().unwrap().iter().map(|late| late["site"].clone()).collect();
        assert_eq!((&change["counts"]["pending"], late), (&json!(3), json!(["a", "b", "c"])), "{change}");
    }
    assert_eq!(prices(&clients[1]), json!([1, 2, 3, null]));

    let (from, data_dir) = (folder.path().join("all.twinbackup"), folder.path().join("restored"));
    let backup = until(|| clients[2].send("POST", "backup", &[], None), |answer| answer.status == 200).body;
    std::fs::write(&from, backup).unwrap();
    shut_down(nodes).await;
    let options = RestoreOptions::new(from, &data_dir);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
    let alone = start_node(NodeOptions::local(data_dir)).await;
    let client = client_of(&alone);
    steer(&client, "list/revert", &[200, 201]);
    assert_eq!(completed(&client, "list-revert")["twins"], 3);
    assert_eq!(prices(&client), json!([null, null, null, null]));
    alone.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn devices_of_an_azure_job_are_listed_from_all_cells_at_any_node() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    populate(&clients[0]);
    let plan = |execution_max_ms| ChangePlan {
        targets: ChangeTargets::Where("tags.n < 2".to_owned()),
        tags: None,
        desired: None,
        start_at: None,
        waves: Vec::new(),
        rule: WaveAdvanceRule { next_applied: None, halt_rejected: None, at_least: 1, settle_ms: 0 },
        method: Some(ChangeMethod { name: "reboot".to_owned(), payload: None, timeout_ms: 1000 }),
        job: Some(AzureJobFields { condition: "tags.n < 2".to_owned(), execution_max_ms, ..AzureJobFields::default() }),
        options: twin_changes::RolloutOptions::default(),
    };
    for (id, plan) in [("calls", plan(None)), ("overdue", plan(Some(0)))] {
        let (id, begun) = (ChangeId::new(id).unwrap(), Instant::now());
        for node in nodes.iter().cycle() {
            match node.cluster().feature::<Changes>().start(&id, plan.clone(), "test").await {
                Ok(_) => break,
                Err(error) => assert!(begun.elapsed() < WAIT_TIMEOUT, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
    assert_eq!(completed(&clients[1], "calls")["counts"]["failed"], 8);
    until(|| answered(|| clients[1].get("changes/overdue"), &[200]), |job| job["state"] == "cancelled");
    for client in &clients {
        let rows = |query: &str| {
            let (mut rows, mut body) = (Vec::new(), json!({"query": query, "limit": 3}));
            while rows.is_empty() || !body["cursor"].is_null() {
                let page = answered(|| client.post("query", body.clone()), &[200]);
                let row = |row: &Value| ["deviceId", "status"].map(|name| row[name].as_str().unwrap()).join(" ");
                rows.extend(page["items"].as_array().unwrap().iter().map(row));
                body["cursor"] = page["next"].clone();
                assert!(!rows.is_empty(), "{query}");
            }
            rows
        };
        let all: Vec<_> = (0..4).flat_map(|at| (0..2).map(move |n| format!("{n}-{at} failed"))).collect();
        assert_eq!(rows("SELECT * FROM devices.jobs WHERE jobId = 'calls'"), all);
        assert_eq!(rows("SELECT TOP 4 * FROM devices.jobs"), all[..4]);
        assert_eq!(rows("SELECT * FROM devices.jobs WHERE deviceId = '1-3'"), ["1-3 failed", "1-3 cancelled"]);
    }
    shut_down(nodes).await;
}
