//! Lists, queries and exports over several cells give the same results as with one cell, at any node.

use serde_json::{Value, json};
use twin_node::NodeOptions;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::{client_of, shut_down, start_node};

use crate::cells::{answered, put, three};
use crate::http::Client;
use crate::polling::until;

/// Sites that alternate between two cells in list order.
const STORES: [(&str, &str); 4] = [("a", "first"), ("b", "berlin"), ("c", "first"), ("d", "berlin")];

/// Creates the cell `berlin` and the sites, with four twins each. In id order, the twins cycle through the sites.
pub(super) fn populate(client: &Client) {
    let berlin = json!({"name": "berlin", "near": "n2"});
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| client.post("cells", berlin.clone()), &[201, 400]);
    for (at, (site, cell)) in STORES.into_iter().enumerate() {
        put(client, &format!("sites/{site}"), &json!({"enrolment": "open", "place": {"cell": cell}}));
        for n in 0..4 {
            let tags = json!({"n": n, "half": f64::from(n) / 2.0, "kind": if n == 0 { "screen" } else { "label" }});
            put(client, &format!("twins/{n}-{at}"), &json!({"site": site, "tags": tags}));
        }
    }
}

fn ids(answer: &Value, list: &str) -> Vec<String> {
    let id = |item: &Value| item.get("deviceId").or(item.get("id")).unwrap().as_str().unwrap().to_owned();
    answer[list].as_array().unwrap().iter().map(id).collect()
}

/// Returns the ids on all pages of a list.
fn pages(client: &Client, path: &str, list: &str) -> Vec<String> {
    let (mut all, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = answered(|| client.get(&format!("{path}&cursor={cursor}")), &[200]);
        all.extend(ids(&page, list));
        match page["next"].as_str() {
            Some(next) => next.clone_into(&mut cursor),
            None => return all,
        }
    }
}

fn ask(client: &Client, query: &str) -> Value {
    let query = json!({ "query": query });
    answered(|| client.post("query", query.clone()), &[200])["items"].clone()
}

/// Returns `site/id` for each line of an export, retrying until the export is complete.
fn export(client: &Client, query: &str) -> Vec<String> {
    let whole = || {
        let answer = client.get(&format!("exports?{query}"));
        let text = String::from_utf8(answer.body.clone()).unwrap();
        let mut lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let end = lines.pop().unwrap_or_default();
        (answer.status == 200 && end["end"] == true && end["twins"] == lines.len()).then_some(lines)
    };
    let lines = until(whole, Option::is_some).unwrap();
    lines.iter().map(|line| format!("{}/{}", line["site"].as_str().unwrap(), line["id"].as_str().unwrap())).collect()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn lists_queries_and_exports_cover_all_cells_at_any_node() {
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, mut clients) = three(folder.path()).await;
    populate(&clients[0]);
    let by_site: Vec<String> = (0..4).flat_map(|at| (0..4).map(move |n| format!("{n}-{at}"))).collect();
    let by_id: Vec<String> = (0..4).flat_map(|n| (0..4).map(move |at| format!("{n}-{at}"))).collect();
    for client in &clients {
        // This node's replica may still lag behind.
        until(|| answered(|| client.get("sites"), &[200])["sites"].as_array().unwrap().len(), |sites| *sites == 5);
        for limit in [1, 3, 100] {
            assert_eq!(pages(client, &format!("twins?limit={limit}"), "twins"), by_site, "{limit}");
            let labels = pages(client, &format!("twins?where=tags.kind='label'&limit={limit}"), "twins");
            assert_eq!(labels, by_id[4..], "{limit}");
            assert_eq!(pages(client, &format!("sites?limit={limit}"), "sites"), ["a", "b", "c", "d", "default"]);
        }
        let groups = "SELECT tags.kind, COUNT() AS n, SUM(tags.half) AS sum, AVG(tags.n) AS avg, MAX(deviceId) AS last \
                      FROM devices GROUP BY tags.kind";
        let expected = json!([
            {"kind": "label", "n": 12, "sum": 12.0, "avg": 2.0, "last": "3-3"},
            {"kind": "screen", "n": 4, "sum": 0.0, "avg": 0.0, "last": "0-3"},
        ]);
        assert_eq!(ask(client, groups), expected);
        let first = "SELECT TOP 5 deviceId, cell FROM devices ORDER BY tags.n DESC";
        let expected = [("3-0", "first"), ("3-1", "berlin"), ("3-2", "first"), ("3-3", "berlin"), ("2-0", "first")];
        let expected: Vec<Value> = expected.iter().map(|(id, cell)| json!({"deviceId": id, "cell": cell})).collect();
        assert_eq!(ask(client, first), Value::from(expected));
        assert_eq!(ask(client, "SELECT COUNT() AS n FROM devices WHERE site = 'b'"), json!([{"n": 4}]));

        let all: Vec<String> =
            (0..4).flat_map(|at| (0..4).map(move |n| format!("{}/{n}-{at}", STORES[at].0))).collect();
        assert_eq!(export(client, ""), all);
        assert_eq!(export(client, "cursor=b/1-1"), all[6..]);
        assert_eq!(export(client, "prefix=2-&where=tags.n%20%3E%201"), ["a/2-0", "b/2-1", "c/2-2", "d/2-3"]);
        let counted = || {
            let summary = answered(|| client.get("sites:summary"), &[200]);
            let sites = summary["sites"].as_array().unwrap().clone();
            sites.iter().map(|site| (site["id"].clone(), site["twins"]["total"].clone())).collect::<Vec<_>>()
        };
        let expected =
            ["a", "b", "c", "d", "default"].map(|id| (json!(id), json!(if id == "default" { 0 } else { 4 })));
        until(counted, |counted| *counted == expected);

        for (path, code) in [
            ("twins?cursor=x", "bad-cursor"),
            ("twins?where=1", "bad-question"),
            ("sites?cursor=%20", "bad-cursor"),
            ("exports?cursor=x", "bad-cursor"),
            ("twins?limit=0", "bad-number"),
        ] {
            assert_eq!(answered(|| client.get(path), &[400])["code"], code, "{path}");
        }
    }

    // A node exports cell metrics separately for each cell.
    let metrics = || String::from_utf8(clients[0].send_bare("GET", "/metrics", &[], None).body).unwrap();
    for cell in ["first", "berlin"] {
        until(metrics, |metrics| metrics.contains(&format!("twinmesh_commands_total{{cell=\"{cell}\"}}")));
    }

    // One backup holds all cells, and restores into a single node.
    let restored = folder.path().join("restored");
    let (file, before) = (folder.path().join("all.twinbackup"), answered(|| clients[1].get("twins/2-1"), &[200]));
    let history = answered(|| clients[0].get("twins/2-1/history"), &[200])["history"].clone();
    assert_eq!(history[0]["tags"]["patch"], before["tags"]);
    let exported = || String::from_utf8(clients[2].get("exports?history=true").body).unwrap();
    until(exported, |lines| lines.matches(r#""by":{"token":"admin"}"#).count() == 16);
    let backup = until(|| clients[2].send("POST", "backup", &[], None), |answer| answer.status == 200).body;
    std::fs::write(&file, backup).unwrap();
    let options = RestoreOptions::new(file, &restored);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
    let alone = start_node(NodeOptions::local(restored)).await;
    let client = client_of(&alone);
    assert_eq!(pages(&client, "twins?limit=100", "twins"), by_site);
    assert_eq!(pages(&client, "sites?limit=100", "sites"), ["a", "b", "c", "d", "default"]);
    let after = answered(|| client.get("twins/2-1"), &[200]);
    assert_eq!((&after["site"], &after["tags"]), (&before["site"], &before["tags"]));
    assert_eq!(answered(|| client.get("twins/2-1/history"), &[200])["history"], history);
    assert!(after["version"].as_u64() > before["version"].as_u64(), "{after} follows {before}");
    put(&client, "twins/2-1", &json!({"desired": {"on": true}}));
    put(&client, "twins/new", &json!({"site": "b"}));
    assert_eq!(answered(|| client.get("cells"), &[200])["cells"].as_array().unwrap().len(), 1);
    alone.shutdown().await;

    // Without a majority, consistent reads fail and name the cell. Stale reads of the local replica still work.
    until(|| pages(&clients[0], "twins?limit=100&consistency=stale", "twins"), |copied| *copied == by_site);
    for _ in 0..2 {
        nodes.pop().unwrap().shutdown().await;
        clients.pop();
    }
    let client = &clients[0];
    for path in ["twins", "exports", "sites"] {
        let refused = answered(|| client.get(path), &[503]);
        assert_eq!(refused["code"], "unavailable", "{refused}");
        assert!(refused["detail"].as_str().unwrap().starts_with("failed to read from cell "), "{refused}");
    }
    assert_eq!(pages(client, "twins?limit=7&consistency=stale", "twins"), by_site);
    assert_eq!(export(client, "consistency=stale").len(), 16);
    shut_down(nodes).await;
}
