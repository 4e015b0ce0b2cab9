//! Tests the limits on the JSON size of a single response, and of all unsent responses together.

use std::net::TcpStream;

use serde_json::{Value, json};
use twin_node::limits::ANSWERS_UNSENT_BYTES_MAX;
use twin_node_harness::shut_down;
use twin_query::limits::ANSWER_BYTES_MAX;

use crate::cells::{answered, leader, put, three};
use crate::http::{Client, Incoming};
use crate::polling::until;
use crate::temp_node::{NO_TIMEOUT, TempNode};

/// Enough [`inflating`] twins to exceed the size limit of one response.
const TWINS: usize = 20;

/// Returns a twin that is small when stored, but a megabyte as JSON, where `convergence` repeats the long key for each
/// property.
fn inflating(site: &str) -> Value {
    let properties: serde_json::Map<String, Value> = (0..1000).map(|n| (n.to_string(), json!(1))).collect();
    json!({"site": site, "desired": {"k".repeat(1000): properties}})
}

fn aliases(item: &str, count: usize) -> String {
    (0..count).map(|n| format!("{item} AS a{n}")).collect::<Vec<_>>().join(",")
}

fn query(client: &Client, text: &str) -> Value {
    answered(|| client.post("query", json!({"query": text})), &[200, 422])
}

/// Checks that the twins are split over several pages, and that each appears once.
#[track_caller]
fn assert_paged(member: &str, twins: usize, page: impl Fn(Option<&str>) -> Value) {
    let (mut ids, mut cursor, mut pages) = (Vec::new(), None::<String>, 0);
    while pages == 0 || cursor.is_some() {
        let page = page(cursor.as_deref());
        let rows = page[member].as_array().unwrap();
        ids.extend(rows.iter().map(|row| row["deviceId"].as_str().unwrap().to_owned()));
        (cursor, pages) = (page["next"].as_str().map(str::to_owned), pages + 1);
    }
    ids.sort();
    assert_eq!(ids, (0..twins).map(|n| format!("t{n:02}")).collect::<Vec<_>>());
    assert!(pages > 1, "one page has all {twins} twins");
}

fn assert_whole_twins_are_bounded(client: &Client, twins: usize) {
    let ordered = query(client, "SELECT TOP 100 * FROM devices ORDER BY deviceId");
    assert_eq!((&ordered["code"], &ordered["limit"]), (&json!("answer-too-large"), &json!(ANSWER_BYTES_MAX)));
    let top = query(client, "SELECT TOP 2 * FROM devices ORDER BY deviceId DESC");
    assert_eq!(top["items"][1]["deviceId"], format!("t{:02}", twins - 2));
    assert_paged("items", twins, |cursor| {
        answered(|| client.post("query", json!({"query": "SELECT * FROM devices", "cursor": cursor})), &[200])
    });
    assert_paged("twins", twins, |cursor| {
        let cursor = cursor.map_or_default(|cursor| format!("?cursor={cursor}"));
        answered(|| client.get(&format!("twins{cursor}")), &[200])
    });
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn grouped_ordered_and_plain_queries_that_repeat_a_large_field_hit_the_size_limit() {
    let world = TempNode::start().await;
    let client = world.client();
    for n in 0..10 {
        let body =
            json!({"tags": {"note": format!("{n}{}", "x".repeat(8000))}, "desired": {"a": vec![json!({"b": 1}); 400]}});
        client.put(&format!("twins/t{n}"), body).expect(201);
    }
    let (notes, trees) = (aliases("tags.note", 400), aliases("properties.desired", 200));
    for text in [
        format!("SELECT {notes} FROM devices GROUP BY tags.note"),
        format!("SELECT TOP 10 {notes} FROM devices ORDER BY deviceId"),
        format!("SELECT {trees} FROM devices"),
    ] {
        assert_eq!(query(&client, &text)["code"], "answer-too-large", "{}", &text[text.len() - 40..]);
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn size_limit_counts_whole_twins_by_their_json_length() {
    let world = TempNode::start().await;
    let client = world.client();
    for n in 0..TWINS {
        client.put(&format!("twins/t{n:02}"), inflating("default")).expect(201);
    }
    assert_whole_twins_are_bounded(&client, TWINS);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn size_limit_applies_to_the_merged_result_of_all_cells() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let client = &clients[0];
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| client.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    leader(client, "berlin");
    put(client, "sites/store", &json!({"place": {"cell": "berlin"}}));
    for n in 0..TWINS {
        put(client, &format!("twins/t{n:02}"), &inflating(["default", "store"][n % 2]));
    }
    assert_whole_twins_are_bounded(client, TWINS);
    shut_down(nodes).await;
}

/// Sends a query, and reads only the response's status and headers.
fn unread(client: &Client, text: &str) -> Incoming<TcpStream> {
    client.request("POST", "query").json(&json!({"query": text})).keep_alive().open(client.connect()).unwrap()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_token_gets_only_a_share_of_the_memory_for_unsent_responses() {
    let world = TempNode::start_with_unread_timeout(NO_TIMEOUT).await;
    let admin = world.client();
    let store = admin.add_token(json!({"name": "store", "scope": "read", "site": "default"}));
    for n in 0..5 {
        admin.put(&format!("twins/t{n}"), json!({"tags": {"note": "x".repeat(8000)}})).expect(201);
    }
    // A response of about 15 MiB, more than any socket buffer holds.
    let text = format!("SELECT TOP 5 {} FROM devices ORDER BY deviceId", aliases("tags.note", 390));
    let held: Vec<_> = (0..ANSWERS_UNSENT_BYTES_MAX / 2 / ANSWER_BYTES_MAX).map(|_| unread(&store, &text)).collect();
    assert!(held.iter().all(|response| response.status == 200));
    assert_eq!(unread(&store, &text).status, 429);
    assert_eq!(unread(&admin, &text).status, 200);
    store.post("query", json!({"query": "SELECT COUNT() FROM devices"})).expect(200);
    drop(held);
    until(|| unread(&store, &text).status, |status| *status == 200);
    world.node.shutdown().await;
}
