//! Imports and batches over several cells give the same results as with one cell, at any node.

use serde_json::{Value, json};
use twin_node_harness::shut_down;

use crate::cells::{answered, leader, put, three};
use crate::http::Client;
use crate::polling::until;

fn send(client: &Client, path: &str, lines: &[String]) -> Vec<Value> {
    let (ndjson, body) = ([("Content-Type", "application/x-ndjson")], lines.join("\n"));
    let answer = until(|| client.send("POST", path, &ndjson, Some(body.as_bytes())), |answer| answer.status == 200);
    String::from_utf8(answer.body).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn is_retryable(result: &Value) -> bool {
    matches!(result["status"].as_u64(), Some(429 | 503)) && result["retryAfterMs"].is_u64()
}

/// Resends the whole batch until no item gets a retryable refusal.
fn settled(client: &Client, path: &str, lines: &[String]) -> Vec<Value> {
    until(|| send(client, path, lines), |results| !results.iter().any(is_retryable))
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn batch_items_are_routed_to_their_cells_and_results_keep_request_order() {
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, clients) = three(folder.path()).await;
    let berlin = json!({"name": "berlin", "near": "n2"});
    answered(|| clients[0].post("cells", berlin.clone()), &[201, 400]);
    let sites = ["first", "berlin"];
    for site in sites {
        put(&clients[0], &format!("sites/{site}"), &json!({"place": {"cell": site}}));
    }

    let twin = |n: usize| json!({"id": format!("t{n}"), "site": sites[n % 2], "tags": {"line": n}}).to_string();
    let mut lines: Vec<String> = (0..200).map(twin).collect();
    lines.extend(
        [
            "",
            "nonsense",
            r#"{"id":"t1","site":"first"}"#,
            r#"{"id":"t1","desired":{"price":1}}"#,
            r#"{"id":"lost","site":"nowhere"}"#,
            r#"{"deviceId":"t2","modelId":"m"}"#,
            r#"{"deviceId":"t3","modelId":"m"}"#,
            r#"{"end":true}"#,
        ]
        .map(str::to_owned),
    );
    let import = || {
        let results = send(&clients[2], "imports", &lines);
        if results.iter().any(is_retryable) {
            // If the first line for one of these twins was refused, a later line may have created the twin in another
            // site.
            for id in ["t1", "t2", "t3"] {
                answered(|| clients[2].delete(&format!("twins/{id}")), &[204, 404]);
            }
        }
        results
    };
    let results = until(import, |results| !results.iter().any(is_retryable));
    for (n, result) in results[..200].iter().enumerate() {
        assert!(result["id"] == format!("t{n}") && result["status"].as_u64() < Some(300), "{n}: {result}");
    }
    let said = |result: &Value| json!([result["id"], result["line"], result["code"], result["ignored"]]);
    let expected = [
        json!([null, 202, "malformed-json", null]),
        json!(["t1", 203, "other-site", null]),
        json!(["t1", null, null, null]),
        json!(["lost", 205, "site-not-found", null]),
        json!(["t2", null, null, ["modelId"]]),
        json!(["t3", null, null, null]),
    ];
    assert_eq!(results[200..].iter().map(said).collect::<Vec<_>>(), expected);
    let of_berlin = answered(|| clients[0].get("twins?cell=berlin&limit=1000"), &[200]);
    assert_eq!(of_berlin["twins"].as_array().unwrap().len(), 100);

    // Items for the same twin take effect in order, and an item with an idempotency key takes effect only once.
    let step = |n: usize| json!({"id": format!("t{}", n % 4), "desired": {"step": n}}).to_string();
    let mut lines: Vec<String> = (0..100).map(step).collect();
    lines.push(json!({"id": "t5", "desired": {"step": 1}, "idempotencyKey": "k"}).to_string());
    let once = settled(&clients[0], "twins:batchUpdate", &lines).pop().unwrap();
    let again = settled(&clients[1], "twins:batchUpdate", &lines).pop().unwrap();
    assert_eq!((&again["replayed"], &again["version"]), (&json!(true), &once["version"]), "{again}");
    let ids = ["t3", "none", "t0", "t1", "t2"].map(|id| json!({ "id": id }).to_string());
    for client in &clients {
        let read = |result: &Value| json!([result["line"], result["twin"]["properties"]["desired"]["step"]]);
        let steps: Value = settled(client, "twins:batchGet", &ids).iter().map(read).collect();
        assert_eq!(steps, json!([[null, 99], [2, null], [null, 96], [null, 97], [null, 98]]));
    }
    let array = send(&clients[0], "imports", &["[".to_owned(), twin(0), "]".to_owned()]);
    assert_eq!(array.iter().map(|result| &result["code"]).collect::<Vec<_>>(), ["not-ndjson"]);

    // Items for cells without a majority get retryable refusals, and every line still gets a result.
    let leaders = sites.map(|cell| leader(&clients[0], cell));
    let stays = ["n1", "n2", "n3"].iter().position(|name| leaders.iter().all(|leader| leader != name)).unwrap();
    let last = nodes.remove(stays);
    shut_down(nodes).await;
    let results = send(&clients[stays], "twins:batchGet", &[ids[0].clone(), "{}".to_owned(), ids[2].clone()]);
    assert_eq!(results.iter().map(is_retryable).collect::<Vec<_>>(), [true, false, true], "{results:?}");
    assert_eq!((&results[2]["id"], &results[2]["line"]), (&json!("t0"), &json!(3)));
    last.shutdown().await;
}
