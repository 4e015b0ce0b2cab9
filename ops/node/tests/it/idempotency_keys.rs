//! Tests write requests with an idempotency key.

use serde_json::{Value, json};

use crate::batch_stream::Batch;
use crate::http::{Client, Response};
use crate::temp_node::TempNode;

fn keyed(client: &Client, method: &str, path: &str, key: &str, body: Value) -> Response {
    client.json(method, path, &[("Idempotency-Key", key)], body)
}

fn is_replayed(response: &Response) -> bool {
    response.header("idempotency-replayed") == Some("true")
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn retried_write_replays_its_outcome_and_has_no_second_effect() {
    let world = TempNode::start().await;
    let client = world.client();
    let body = json!({"desired": {"n": 1}, "tags": {"a": 1}});
    let first = keyed(&client, "PUT", "twins/t", "\"k-1\"", body.clone()).expect(201);
    assert!(!is_replayed(&first));
    assert_eq!(first.header("idempotency-outcome"), Some("version=1, desired-version=1, etag=\"1-1-1\""));
    client.patch("twins/t", json!({"desired": {"n": 2}})).expect(200);
    // The retry sends the key without quotes, and the body's members in a different order.
    let again = client.send(
        "PUT",
        "twins/t",
        &[("Idempotency-Key", "k-1"), ("Content-Type", "application/json")],
        Some(br#"{ "tags": {"a":1}, "desired": {"n":1} }"#),
    );
    let again = again.expect(201);
    assert!(is_replayed(&again));
    assert_eq!(again.header("idempotency-outcome"), first.header("idempotency-outcome"));
    assert_eq!(again.json(), client.get("twins/t").expect(200).json(), "the twin as it is now");
    assert_eq!(again.json()["properties"]["desired"]["n"], 2);

    // A retry gets the replayed response, although the first attempt made its `If-Match` stale.
    let headers = [("Idempotency-Key", "k-2"), ("If-Match", "1-1-2")];
    let patch = || client.json("PATCH", "twins/t", &headers, json!({"desired": {"n": 3}}));
    assert!(!is_replayed(&patch().expect(200)));
    assert!(is_replayed(&patch().expect(200)));
    let headers = [("Idempotency-Key", "k-3"), ("If-Match", "1-1-2")];
    client.json("PATCH", "twins/t", &headers, json!({"desired": {"n": 4}})).problem(412);

    // Keys also work for setting and deleting a single property.
    for (method, body) in [("PUT", Some(&b"7"[..])), ("DELETE", None)] {
        let headers = [("Idempotency-Key", method), ("Content-Type", "application/json")];
        let send = || client.send(method, "twins/t/desired/price", &headers, body).expect(200);
        assert!(!is_replayed(&send()) && is_replayed(&send()));
    }
    assert_eq!(client.get("twins/t/desired").expect(200).json()["$version"], 5);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn reused_malformed_unsupported_and_excess_idempotency_keys_are_refused() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/t", json!({})).expect(201);
    keyed(&client, "PATCH", "twins/t", "k", json!({"desired": {"n": 1}})).expect(200);
    let reused = keyed(&client, "PATCH", "twins/t", "k", json!({"desired": {"n": 2}}));
    assert_eq!(reused.problem(422), "idempotency-key-reused");
    let detail = reused.json()["detail"].as_str().unwrap().to_owned();
    for said in ["the change that created version 2 of twin t", "at least 5 minutes", "a new key"] {
        assert!(detail.contains(said), "{detail}");
    }
    let elsewhere = keyed(&client, "PATCH", "twins/t/desired", "k", json!({"m": 1}));
    assert_eq!(elsewhere.problem(422), "idempotency-key-reused");
    client.put("twins/u", json!({})).expect(201);
    keyed(&client, "PATCH", "twins/u", "k", json!({"desired": {"n": 2}})).expect(200);
    for bad in ["", "a b", &"x".repeat(65), "\"a"] {
        assert_eq!(keyed(&client, "PATCH", "twins/t", bad, json!({})).problem(400), "bad-idempotency-key", "{bad:?}");
    }
    for (method, path) in [
        ("DELETE", "twins/t"),
        ("POST", "twins:batchUpdate"),
        ("DELETE", "sites/s"),
        ("POST", "sites/default/devices"),
        ("DELETE", "sites/default/gateways/g"),
        ("DELETE", "sites/default/gateways/g/keys/old"),
        ("DELETE", "tokens/t"),
        ("POST", "nodes:invite"),
        ("DELETE", "nodes/n"),
        ("POST", "nodes/node-1/drain"),
        ("POST", "nodes/node-1/resume"),
        ("POST", "nodes/n/prefer"),
        ("POST", "nodes/n/leave"),
        ("DELETE", "nodes/n/leave"),
        ("POST", "certificates:reload"),
        ("POST", "backup"),
    ] {
        assert_eq!(keyed(&client, method, path, "k", json!({})).problem(400), "idempotency-key-not-taken", "{path}");
    }
    // The twin already stores one key, so seven more reach the limit of eight.
    for n in 1..8 {
        keyed(&client, "PATCH", "twins/t", &format!("k-{n}"), json!({"desired": {"n": n}})).expect(200);
    }
    let refused = keyed(&client, "PATCH", "twins/t", "k-8", json!({"desired": {"n": 8}}));
    assert_eq!(refused.problem(429), "idempotency-keys-used-up");
    let after: u64 = refused.header("retry-after").unwrap().parse().unwrap();
    assert!((200..=300).contains(&after), "{after}");
    assert_eq!(refused.json()["limit"], 8);
    let detail = refused.json()["detail"].as_str().unwrap().to_owned();
    for said in ["8 idempotency keys for changes of twin t", "at least 5 minutes", "without a key"] {
        assert!(detail.contains(said), "{detail}");
    }
    assert_eq!(client.get("twins/t/desired/n").expect(200).json(), 7, "nothing was changed");
    assert!(is_replayed(&keyed(&client, "PATCH", "twins/t", "k", json!({"desired": {"n": 1}})).expect(200)));
    client.patch("twins/t", json!({"desired": {"n": 9}})).expect(200);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn idempotency_key_is_deleted_with_its_twin_and_openapi_says_so() {
    let world = TempNode::start().await;
    let client = world.client();
    let put = || keyed(&client, "PUT", "twins/t", "k", json!({"desired": {"n": 1}}));
    assert!(!is_replayed(&put().expect(201)) && is_replayed(&put().expect(201)));
    client.delete("twins/t").expect(204);
    let anew = put().expect(201);
    assert!(!is_replayed(&anew) && anew.json()["incarnation"].as_u64() > Some(1), "another life");
    let described = twin_node::openapi_json();
    assert!(described.contains("a PUT that is retried after a DELETE recreates the twin"), "of the header");
    assert!(described.contains("item that is retried after a DELETE recreates the twin"), "of an import's items");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn each_batch_item_has_its_own_idempotency_key() {
    let world = TempNode::start().await;
    let client = world.client();
    for id in ["t", "u"] {
        client.put(&format!("twins/{id}"), json!({})).expect(201);
    }
    let item =
        |id: &str, n: u64, key: &str| format!("{}\n", json!({"id": id, "desired": {"n": n}, "idempotencyKey": key}));
    // The second item repeats the first. The fourth item reuses the first item's key with a different body.
    let body = [item("t", 1, "k"), item("t", 1, "k"), item("u", 1, "k"), item("t", 2, "k")].concat();
    let results = Batch::open(&client).exchange(body.clone());
    let done = |id: &str| json!({"id": id, "status": 200, "version": 2, "desiredVersion": 2, "etag": "1-1-2"});
    let again = |id: &str| {
        let mut done = done(id);
        done["replayed"] = json!(true);
        done
    };
    assert_eq!(results[..3], [done("t"), again("t"), done("u")]);
    assert_eq!((&results[3]["status"], &results[3]["code"]), (&json!(422), &json!("idempotency-key-reused")));
    client.patch("twins/t", json!({"desired": {"n": 5}})).expect(200);
    let results = Batch::open(&client).exchange(body);
    assert_eq!(results[..3], [again("t"), again("t"), again("u")]);
    assert_eq!(client.get("twins/t/desired/n").expect(200).json(), 5);
    // A single PATCH with the same key and patch counts as a retry of the batch item.
    assert!(is_replayed(&keyed(&client, "PATCH", "twins/t", "k", json!({"desired": {"n": 1}})).expect(200)));
    // When a twin has reached its key limit, only the items for that twin are refused.
    let many: String = (0..9).map(|n| item("t", n, &format!("k-{n}"))).chain([item("u", 7, "k-7")]).collect();
    let results = Batch::open(&client).exchange(many);
    let statuses: Vec<u64> = results.iter().map(|result| result["status"].as_u64().unwrap()).collect();
    assert_eq!(statuses, [200, 200, 200, 200, 200, 200, 200, 429, 429, 200]);
    assert!(results[7]["retryAfterMs"].as_u64().is_some_and(|ms| ms > 200_000), "{}", results[7]);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn retried_site_update_takes_effect_once_despite_intervening_writes() {
    let world = TempNode::start().await;
    let client = world.client();
    let open = || keyed(&client, "PUT", "sites/s", "k", json!({"enrolment": "open"}));
    let first = open().expect(201);
    assert_eq!((is_replayed(&first), first.header("idempotency-outcome")), (false, Some("created=?1")));
    client.put("sites/s", json!({"enrolment": "list"})).expect(200);
    let again = open().expect(201);
    assert!(is_replayed(&again));
    assert_eq!(again.json()["enrolment"], "list", "the site as it is now");
    let reused = keyed(&client, "PUT", "sites/s", "k", json!({"enrolment": "list"}));
    assert_eq!(reused.problem(422), "idempotency-key-reused");
    // A request that changes nothing also uses up an idempotency key, and the number of keys per site is limited.
    for n in 1..8 {
        keyed(&client, "PUT", "sites/s", &format!("k-{n}"), json!({})).expect(200);
    }
    let refused = keyed(&client, "PUT", "sites/s", "one-more", json!({"enrolment": "open"}));
    assert_eq!(
        (refused.problem(429), client.get("sites/s").json()["enrolment"].as_str()),
        ("idempotency-keys-used-up".into(), Some("list"))
    );
    let world = world.restart().await;
    let client = world.client();
    assert!(is_replayed(&keyed(&client, "PUT", "sites/s", "k", json!({"enrolment": "open"})).expect(201)));
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn retried_credential_request_with_an_idempotency_key_gets_409_with_advice() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/s", json!({})).expect(201);
    let add = |client: &Client| keyed(client, "POST", "sites/s/gateways", "k", json!({"name": "g"}));
    add(&client).expect(201);
    let spent = |response: Response, instead: &str| {
        assert_eq!(response.problem(409), "idempotency-key-spent");
        let detail = response.json()["detail"].as_str().unwrap().to_owned();
        assert!(detail.contains(instead), "{detail}");
    };
    spent(add(&client), "/api/v1/sites/s/gateways/g/keys");
    let rotate = |client: &Client, key: &str| {
        keyed(client, "POST", "sites/s/gateways/g/keys", key, json!({"overlapSeconds": 3600}))
    };
    let until = || client.get("sites/s").expect(200).json()["gateways"][0]["oldKeyUntil"].clone();
    rotate(&client, "r").expect(201);
    let before = until();
    spent(rotate(&client, "r"), "/keys");
    assert_eq!(until(), before, "nothing was rotated");
    assert_eq!(rotate(&client, "k").problem(422), "idempotency-key-reused");
    // The key stays spent after the gateway is removed: a late retry must not recreate the gateway.
    client.delete("sites/s/gateways/g").expect(204);
    spent(add(&client), "/api/v1/sites/s/gateways");
    keyed(&client, "POST", "sites/s/gateways", "other", json!({"name": "g"})).expect(201);
    // Idempotency keys are scoped to the site: reusing the key for another gateway name is refused in the same site,
    // but works in another site.
    let other = keyed(&client, "POST", "sites/s/gateways", "k", json!({"name": "h"}));
    assert_eq!(other.problem(422), "idempotency-key-reused");
    assert!(
        other.json()["detail"]
            .as_str()
            .unwrap()
            .contains("already used for a credential request for gateway g of site s")
    );
    client.put("sites/r", json!({})).expect(201);
    keyed(&client, "POST", "sites/r/gateways", "k", json!({"name": "h"})).expect(201);

    let token = |client: &Client, key: &str, scope: &str| {
        keyed(client, "POST", "tokens", key, json!({"name": "ci", "scope": scope}))
    };
    token(&client, "k", "read").expect(201);
    spent(token(&client, "k", "read"), "DELETE /api/v1/tokens/ci");
    assert_eq!(token(&client, "k", "steer").problem(422), "idempotency-key-reused");
    assert_eq!(token(&client, "k2", "read").problem(409), "token-exists");
    client.delete("tokens/ci").expect(204);
    let world = world.restart().await;
    let client = world.client();
    spent(token(&client, "k", "read"), "DELETE /api/v1/tokens/ci");
    spent(add(&client), "/api/v1/sites/s/gateways");
    token(&client, "k2", "read").expect(201);
    world.node.shutdown().await;
}
