//! Every mutating operation in the OpenAPI description is audited, except those that carry devices' messages or a
//! tunnel's data.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::{Value, json};
use twin_wires::receiver::Receiver;

use crate::automation::allowing;
use crate::polling::until;
use crate::temp_node::TempNode;

/// Non-GET operations that change nothing. `inviteToConsole` qualifies because its sign-in code has no effect until it
/// is used, and its use is audited.
const READS: [&str; 7] =
    ["testConfig", "batchGetTwins", "previewChange", "previewList", "testRule", "query", "inviteToConsole"];
/// Operations that refuse an admin token. Signing in only sets a cookie, and `console.rs` checks the audit line of a
/// sign-out.
const SESSIONS: [&str; 2] = ["signInToConsole", "signOutOfConsole"];
/// Operations that carry a tunnel's bytes or devices' messages. That traffic is not audited; only the opening of a
/// tunnel is.
const DEVICE_DATA: [&str; 2] = ["useTunnel", "postMessages"];
/// The SHA-256 of the default body, `{}` and a line feed.
const EMPTY_OBJECT_SHA256: &str = "ca3d163bab055381827226140568f3bef7eaac187cebd76878e0b63e9e442356";

/// Returns the request body for an operation. An operation gets its own body only if it refuses `{}` and a valid body
/// is easy to construct.
fn body_of(operation: &str, receiver: SocketAddr) -> Value {
    match operation {
        "addGateway" => json!({"name": "x"}),
        "acceptGateway" => json!({"serial": "x", "site": "x", "name": "y"}),
        "patchGateway" => json!({"title": "x"}),
        "addToken" => json!({"name": "x", "scope": "read"}),
        "import" | "batchUpdateTwins" => json!({"id": "x", "desired": {"n": 1}}),
        "putRule" => json!({"silentFor": "PT1H", "alarm": {}}),
        "putFilter" => json!({"desired": {"type": "object"}}),
        "putSeries" => json!({"path": "properties.reported.n"}),
        "putSink" => json!({"format": "chat", "url": format!("http://{receiver}/")}),
        "transact" => json!({"twins": {"x": {}}}),
        "moveDevice" => json!({"site": "default", "keepDesired": true}),
        "putBehaviour" | "testBehaviour" => json!({"code": "function turn() {}"}),
        "putReminder" => json!({"in": "PT1H"}),
        "putRole" => json!({"scope": "read", "sites": "all", "members": ["a@chain.example"]}),
        "putSignIn" => json!({"consoleUrl": "https://chain.example"}),
        _ => json!({}),
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn every_mutating_openapi_operation_is_audited_whatever_its_outcome() {
    let receiver = Receiver::start().unwrap().addr;
    let world = TempNode::start_with(|options| allowing(receiver, options)).await;
    let client = world.client();
    let description = client.get("/openapi.json").expect(200).json();
    let mut asked = BTreeMap::new();
    // Create resources first, then change them, and delete them last.
    for method in ["put", "post", "patch", "delete"] {
        for (path, item) in description["paths"].as_object().unwrap() {
            let Some(operation) = item.get(method) else { continue };
            let id = operation["operationId"].as_str().unwrap();
            if READS.contains(&id) || SESSIONS.contains(&id) || DEVICE_DATA.contains(&id) {
                continue;
            }
            let name = if path.starts_with("/api/v1/content/") { EMPTY_OBJECT_SHA256 } else { "x" };
            let real =
                path.replace("{id}", name).replace("{name}", "x").replace("{pointer}", "n").replace("{person}", "x");
            let kind = operation["requestBody"]["content"].as_object().and_then(|content| content.keys().next());
            let body = format!("{}\n", body_of(id, receiver));
            let answer = match kind {
                Some(kind) => {
                    client.send(&method.to_uppercase(), &real, &[("Content-Type", kind)], Some(body.as_bytes()))
                }
                None => client.send(&method.to_uppercase(), &real, &[("Content-Length", "0")], None),
            };
            assert!(answer.status < 500, "{method} {real}: {}", String::from_utf8_lossy(&answer.body));
            let what = format!("{} {}", method.to_uppercase(), path.strip_prefix("/api/v1").unwrap());
            asked.insert(what, (id.to_owned(), real, answer.status));
        }
    }
    let entries = || -> Vec<Value> {
        let page = |kind| client.get(&format!("audit?limit=1000&kind={kind}")).expect(200).json();
        let pages = ["changes", "steering"].map(page);
        pages.iter().flat_map(|page| page["entries"].as_array().unwrap().clone()).collect()
    };
    // An operation that streams its response logs its outcome a moment later.
    let lines = until(entries, |lines| lines.iter().all(|line| line["status"].is_u64()));
    assert_eq!(lines.len(), asked.len(), "one entry each: {lines:#?}");
    for (what, (id, real, status)) in &asked {
        let line = lines.iter().find(|line| line["what"].as_str().unwrap().replace(":.*}", "}") == *what);
        let line = line.unwrap_or_else(|| panic!("{id} ({what}) is not in the audit log: {lines:#?}"));
        let said = json!([line["who"], line["target"], line["status"]]);
        assert_eq!(said, json!(["admin", real, status]), "{id}");
        assert!(line["from"].as_str().unwrap().starts_with("127.0.0.1:"), "{id}: {line}");
    }
    let done = asked.values().filter(|(.., status)| *status < 300).count();
    println!("{} operations, {done} of them done", asked.len());
    assert!(2 * done > asked.len(), "most of them are done, not refused: {asked:#?}");
    world.node.shutdown().await;
}
