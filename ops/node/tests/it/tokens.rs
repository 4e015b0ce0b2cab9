//! Admin tokens: creation, scopes, expiry and revocation, all without a restart.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, start_node};
use twin_testkit::blocking::until;

use crate::http::Client;
use crate::temp_node::TempNode;

fn made(client: &Client, name: &str, scope: &str) -> Client {
    let made = client.post("tokens", json!({"name": name, "scope": scope})).expect(201);
    assert_eq!(made.header("cache-control"), Some("no-store"));
    client.with_token(made.json()["token"].as_str().unwrap())
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn tokens_are_created_listed_and_revoked_without_a_restart() {
    let world = TempNode::start().await;
    let admin = world.client();
    let ci = made(&admin, "ci", "steer");
    assert!(ci.token.starts_with("twm.ci."), "{}", ci.token);
    ci.put("twins/t", json!({})).expect(201);
    assert_eq!(admin.post("tokens", json!({"name": "ci", "scope": "read"})).problem(409), "token-exists");
    let listed = admin.get("tokens").expect(200);
    let text = String::from_utf8(listed.body.clone()).unwrap();
    assert!(!text.contains(ci.token.rsplit('.').next().unwrap()), "the token is shown once: {text}");
    let tokens = listed.json()["tokens"].take();
    assert_eq!(tokens[0]["name"], "admin");
    assert_eq!(
        (&tokens[1]["name"], &tokens[1]["scope"], &tokens[1]["expiresAt"]),
        (&json!("ci"), &json!("steer"), &Value::Null)
    );
    admin.delete("tokens/ci").expect(204);
    assert_eq!(ci.get("twins/t").problem(401), "unauthorized");
    assert_eq!(admin.delete("tokens/ci").problem(404), "token-not-found");
    // Creating a new token with the same name does not make the revoked token valid again.
    let second = made(&admin, "ci", "read");
    assert_eq!(ci.get("twins/t").problem(401), "unauthorized");
    second.get("twins/t").expect(200);
    for (body, pointer) in [
        (json!({"scope": "read"}), "/name"),
        (json!({"name": "x"}), "/scope"),
        (json!({"name": "x", "scope": "all"}), "/scope"),
        (json!({"name": "x", "scope": "read", "expiresInSeconds": 0}), "/expiresInSeconds"),
        (json!({"name": "x", "scope": "read", "expiresInSeconds": 1.5}), "/expiresInSeconds"),
    ] {
        let refused = admin.post("tokens", body);
        refused.problem(422);
        assert_eq!(refused.json()["pointer"], pointer);
    }
    assert_eq!(admin.post("tokens", json!({"name": "a b", "scope": "read"})).problem(400), "bad-id");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_revoked_token_is_refused_by_the_next_request_however_often_it_was_used() {
    let world = TempNode::start().await;
    let admin = world.client();
    admin.put("twins/t", json!({})).expect(201);
    for _ in 0..8 {
        let ci = made(&admin, "ci", "read");
        for _ in 0..16 {
            ci.get("twins/t").expect(200);
        }
        admin.delete("tokens/ci").expect(204);
        assert_eq!(ci.get("twins/t").problem(401), "unauthorized");
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn malformed_unknown_and_wrong_tokens_get_the_same_response_and_are_counted() {
    let world = TempNode::start().await;
    let admin = world.client();
    let ci = made(&admin, "ci", "read");
    let answer = |token: &str| {
        let refused = admin.with_token(token).get("twins/t");
        refused.problem(401);
        String::from_utf8(refused.body).unwrap()
    };
    let unknown = answer("twm.nobody.AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA");
    let last = if ci.token.ends_with('A') { "B" } else { "A" };
    for wrong in
        ["x", "twm.ci.", "twm.ci.AAAA", "twm..x", "twm.a b.x", &format!("{}{last}", &ci.token[..ci.token.len() - 1])]
    {
        assert_eq!(answer(wrong), unknown, "{wrong}");
    }
    ci.get("twins/t").problem(404);
    let metrics = admin.metrics();
    assert!(metrics.contains("twinmesh_security_events_total{event=\"token-refused\"} 7\n"), "{metrics}");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn token_expires_and_only_its_holder_gets_token_expired() {
    let world = TempNode::start().await;
    let admin = world.client();
    let made =
        admin.post("tokens", json!({"name": "brief", "scope": "read", "expiresInSeconds": 1})).expect(201).json();
    let brief = admin.with_token(made["token"].as_str().unwrap());
    assert!(made["expiresAt"].is_string());
    let lasting = admin.post("tokens", json!({"name": "lasting", "scope": "read", "expiresInSeconds": 86_400}));
    assert_eq!(lasting.expect(201).json()["expired"], false);
    until("the token expires", || brief.get("sites").status != 200);
    assert_eq!(brief.get("sites").problem(401), "token-expired");
    // Only a client with the right secret learns that the token has expired.
    assert_eq!(admin.with_token("twm.brief.x").get("sites").problem(401), "unauthorized");
    let tokens = &admin.get("tokens").expect(200).json()["tokens"];
    assert_eq!([&tokens[1]["name"], &tokens[1]["expired"]], [&json!("brief"), &json!(true)]);
    assert_eq!([&tokens[2]["name"], &tokens[2]["expired"]], [&json!("lasting"), &json!(false)]);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn event_stream_ends_when_its_token_is_revoked() {
    let world = TempNode::start().await;
    let admin = world.client();
    let watcher = made(&admin, "watcher", "read");
    let mut events = watcher.observe("events");
    admin.put("twins/t", json!({})).expect(201);
    assert_eq!(events.next().0, "created");
    admin.delete("tokens/watcher").expect(204);
    until("the stream ends", || events.line().is_empty());
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn last_permanent_operate_token_cannot_be_revoked() {
    let world = TempNode::start().await;
    let admin = world.client();
    assert_eq!(admin.delete("tokens/admin").problem(409), "last-token");
    admin.post("tokens", json!({"name": "brief", "scope": "operate", "expiresInSeconds": 1000})).expect(201);
    assert_eq!(admin.delete("tokens/admin").problem(409), "last-token", "one that ends does not count");
    let policy = json!({"name": "office", "scope": "operate", "azureSite": "default"});
    let policy = admin.post("tokens", policy).expect(201).json();
    assert_eq!(admin.delete("tokens/admin").problem(409), "last-token", "nor does a policy, which makes no tokens");
    assert_eq!(admin.with_token(policy["token"].as_str().unwrap()).get("twins").problem(401), "unauthorized");
    let nowhere = json!({"name": "x", "scope": "read", "azureSite": "none"});
    assert_eq!(admin.post("tokens", nowhere).problem(404), "site-not-found");
    let other = made(&admin, "other", "operate");
    admin.delete("tokens/admin").expect(204);
    admin.get("tokens").problem(401);
    assert_eq!(other.delete("tokens/other").problem(409), "last-token");
    world.node.shutdown().await;
}

async fn started(dir: &std::path::Path) -> Node {
    start_node(NodeOptions::local(dir)).await
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn data_directory_holds_no_token_once_the_token_file_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let node = started(dir.path()).await;
    let first = node.admin_token().to_owned();
    let client = client_of(&node);
    let ci = made(&client, "ci", "operate");
    node.shutdown().await;
    let file = dir.path().join("admin.token");
    std::fs::remove_file(&file).unwrap();
    // No file contains either token's secret.
    let mut scanned = 0;
    let mut folders = vec![dir.path().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let content = std::fs::read(&path).unwrap();
            scanned += content.len();
            for secret in [first.as_str(), ci.token.rsplit('.').next().unwrap()] {
                let found = content.windows(secret.len()).any(|window| window == secret.as_bytes());
                assert!(!found, "{} holds a token", path.display());
            }
        }
    }
    assert!(scanned > 10_000, "only {scanned} bytes were looked at");
    // The node starts without the token file, still accepts the token, and does not create a new token.
    let node = started(dir.path()).await;
    assert!(!file.exists() && node.admin_token().is_empty());
    let mut client = client_of(&node);
    client.token = first;
    client.get("tokens").expect(200);
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn new_token_file_restores_access_but_a_revoked_one_stays_revoked() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let node = started(dir.path()).await;
    let client = client_of(&node);
    let other = made(&client, "other", "operate");
    // A revoked token stays revoked, although its file is still there.
    client.delete("tokens/admin").expect(204);
    node.shutdown().await;
    let node = started(dir.path()).await;
    client_of(&node).get("tokens").problem(401);
    node.shutdown().await;
    let file = dir.path().join("admin.token");
    std::fs::write(&file, "a-new-line-of-the-operators-own-making\n").unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let node = started(dir.path()).await;
    client_of(&node).get("tokens").expect(200);
    let mut with_other = client_of(&node);
    with_other.token = other.token;
    with_other.get("tokens").expect(200);
    node.shutdown().await;
}

/// Returns the scope that the operation with this id must require, so that the test catches accidental scope changes.
/// New operations must be added here.
fn expected(operation: &str) -> &'static str {
    let operate = [
        "putSite",
        "deleteSite",
        "addGateway",
        "patchGateway",
        "removeGateway",
        "rotateGateway",
        "endOldGatewayKey",
        "inviteGateways",
        "listWaitingGateways",
        "listAcceptedGateways",
        "testConfig",
        "acceptGateway",
        "openTunnel",
        "useTunnel",
        "changeSiteDevices",
        "patchEditPolicy",
        "putSiteContentRate",
        "addMqttDevice",
        "addAwsThing",
        "revokeAwsCertificate",
        "listTokens",
        "addToken",
        "revokeToken",
        "listAudit",
        "listCells",
        "addCell",
        "removeCell",
        "recoverCell",
        "listNodes",
        "listRoundTrips",
        "inviteNode",
        "removeNode",
        "drainNode",
        "resumeNode",
        "preferNode",
        "leaveNode",
        "cancelLeaveNode",
        "confirmBackup",
        "reloadCertificates",
        "rotateDeviceKeys",
        "listGroupCredentials",
        "putGroupCredential",
        "countGroupDevices",
        "deleteGroupCredential",
        "backup",
        "backUpContent",
        "deleteContent",
        "listSinks",
        "getSink",
        "getSinkHosts",
        "getBehaviourRunner",
        "testSink",
        "resumeSink",
        "rollBackBehaviour",
        "getBehaviourLog",
        "testBehaviour",
        "listPeople",
        "listRoles",
        "getRole",
        "listPolicies",
        "getPolicy",
        "getSignIn",
        "enableCoverage",
    ];
    if operation == "postMessages" {
        return "report";
    }
    let edited = operation.strip_prefix("put").or_else(|| operation.strip_prefix("delete"));
    if operate.contains(&operation)
        || matches!(
            edited,
            Some(
                "Template"
                    | "Rule"
                    | "Filter"
                    | "Series"
                    | "Sink"
                    | "Behaviour"
                    | "Role"
                    | "Policy"
                    | "SignIn"
                    | "Person"
            )
        )
        || operation.ends_with("Balance")
    {
        return "operate";
    }
    // A console code grants no more than the token that requested it, so `read` is enough.
    if [
        "get",
        "list",
        "observe",
        "watch",
        "read",
        "delta",
        "batchGet",
        "export",
        "query",
        "summarize",
        "describe",
        "inviteToConsole",
        "signInToConsole",
        "signOutOfConsole",
        "testRule",
        "previewChange",
    ]
    .iter()
    .any(|p| operation.starts_with(p))
    {
        return "read";
    }
    "steer"
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn every_operation_refuses_a_lesser_scope_and_names_the_one_it_needs() {
    let world = TempNode::start().await;
    let admin = world.client();
    let clients: BTreeMap<&str, Client> =
        ["report", "read", "steer", "operate"].into_iter().map(|scope| (scope, made(&admin, scope, scope))).collect();
    let lesser = |scope: &str| match scope {
        "report" => vec!["read", "steer"],
        "read" => vec!["report"],
        "steer" => vec!["report", "read"],
        _ => vec!["report", "read", "steer"],
    };
    let description = admin.get("/openapi.json").expect(200).json();
    let mut walked = BTreeMap::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        if !path.starts_with("/api/") {
            continue;
        }
        // The ids name no existing site or twin, so an authorized request changes no site or twin.
        let real =
            path.replace("{id}", "nowhere").replace("{person}", "x").replace("{name}", "x").replace("{pointer}", "x");
        for method in ["get", "put", "post", "patch", "delete"] {
            let Some(operation) = item.get(method) else { continue };
            let id = operation["operationId"].as_str().unwrap();
            let needed = operation["security"][0]["token"][0].as_str().unwrap_or_else(|| panic!("{id} names no scope"));
            assert_eq!(needed, expected(id), "{id}");
            assert!(operation["responses"]["403"].is_object(), "{id}");
            for scope in lesser(needed) {
                let refused = clients[scope].send(&method.to_uppercase(), &real, &[], None);
                assert_eq!(refused.problem(403), "insufficient-scope", "{id} by {scope}");
                assert_eq!(refused.json()["scope"], needed, "{id} by {scope}");
                let challenge = refused.header("www-authenticate").unwrap();
                assert!(challenge.contains(&format!("scope=\"{needed}\"")), "{challenge}");
            }
            // Skip event streams, which never end, and the behaviour runner, which cannot be started in a simulation.
            if !path.ends_with("/events") && !["reloadCertificates", "getBehaviourRunner"].contains(&id) {
                let let_through = clients[needed].send(&method.to_uppercase(), &real, &[], None);
                assert_ne!(let_through.status, 403, "{id} by {needed}");
                assert_ne!(let_through.status, 401, "{id} by {needed}");
            }
            *walked.entry(needed.to_owned()).or_insert(0) += 1;
        }
    }
    assert!(walked["read"] >= 10 && walked["steer"] >= 10 && walked["operate"] >= 10, "{walked:?}");
    world.node.shutdown().await;
}
