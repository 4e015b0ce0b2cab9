//! The console: its files, its sign-in codes, and the site summary that it shows.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use crate::http::{Client, Response};
use crate::temp_node::TempNode;

/// Limit on the total size of the console's page, modules and style sheet, as they are served.
const BYTES_MAX: usize = 175_000;

fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    Command::new("gzip").arg("-cd").arg(file.path()).output().unwrap().stdout
}

fn with_token(client: &Client, token: &Value) -> Client {
    client.with_token(token.as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn console_files_are_served_compressed_and_with_a_strict_content_security_policy() {
    let world = TempNode::start().await;
    let client = world.client();
    let (mut wanted, mut served, mut bytes) = (vec!["/".to_owned()], BTreeSet::new(), 0);
    while let Some(path) = wanted.pop() {
        if !served.insert(path.clone()) {
            continue;
        }
        let file = client.send_bare("GET", &path, &[], None).expect(200);
        let policy = file.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"), "{policy}");
        let known = [("If-None-Match", file.etag())];
        client.send_bare("GET", &path, &known, None).expect(304);

        let gzipped = client.send_bare("GET", &path, &[("Accept-Encoding", "br, gzip"), known[0]], None).expect(200);
        assert_eq!(
            [gzipped.header("content-encoding"), gzipped.header("vary")],
            [Some("gzip"), Some("Accept-Encoding")]
        );
        assert_eq!(gunzip(&gzipped.body), file.body, "{path}");
        client
            .send_bare("GET", &path, &[("Accept-Encoding", "gzip"), ("If-None-Match", gzipped.etag())], None)
            .expect(304);
        client.send_bare("GET", &path, &[("Accept-Encoding", "gzip;q=0"), known[0]], None).expect(304);
        bytes += gzipped.body.len();

        let text = String::from_utf8(file.body).unwrap();
        assert!(!text.contains("innerHTML"), "{path}: texts become markup");
        let names =
            text.split(['"', '\'']).filter_map(|text| text.strip_prefix("console/").or(text.strip_prefix("./")));
        let is_asset = |name: &&str| matches!(name.rsplit_once('.'), Some((_, "js" | "css")));
        wanted.extend(names.filter(is_asset).map(|name| format!("/console/{name}")));
    }
    assert!(served.contains("/console/style.css") && served.contains("/console/words.js"), "{served:?}");
    assert!(bytes < BYTES_MAX, "{bytes} bytes");
    assert_eq!(client.send_bare("GET", "/console/types.d.ts", &[], None).problem(404), "route-not-found");
    let docs = client.send_bare("GET", "/docs/", &[], None).expect(200);
    assert!(docs.header("content-security-policy").unwrap().contains("frame-ancestors 'none'"));
    world.node.shutdown().await;
}

fn exchange(client: &Client, code: &Value) -> Response {
    let json = [("Content-Type", "application/json")];
    client.send_bare("POST", "/console/token", &json, Some(json!({ "code": code }).to_string().as_bytes()))
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn console_code_is_single_use_and_its_token_shares_the_parents_scope_and_revocation() {
    let world = TempNode::start().await;
    let admin = world.client();
    let desk = admin.post("tokens", json!({ "name": "desk", "scope": "read" })).expect(201).json();
    let desk = with_token(&admin, &desk["token"]);
    let invite = |client: &Client| client.send("POST", "console:invite", &[], None);
    let code = invite(&desk).expect(201).json()["code"].take();

    let made = exchange(&admin, &code).expect(201);
    assert_eq!(made.header("cache-control"), Some("no-store"));
    let page = with_token(&admin, &made.json()["token"]);
    let shown = page.get("token").expect(200).json();
    assert_eq!((&shown["scope"], &shown["consoleOf"]), (&json!("read"), &json!("desk")), "{shown}");
    assert!(shown["expiresAt"].is_string(), "{shown}");
    assert_eq!(page.put("twins/t", json!({})).problem(403), "insufficient-scope");
    assert_eq!(invite(&page).problem(409), "token-of-console");

    assert_eq!(exchange(&admin, &code).problem(401), "code-over", "it was used");
    assert_eq!(exchange(&admin, &json!("guessed")).problem(401), "code-over");
    assert_eq!(exchange(&admin, &Value::Null).problem(401), "code-over");

    // When the number of pending sign-in codes exceeds the limit, the oldest code is invalidated.
    let codes: Vec<Value> = (0..5).map(|_| invite(&desk).expect(201).json()["code"].take()).collect();
    assert_eq!(exchange(&admin, &codes[0]).problem(401), "code-over");
    for code in &codes[1..] {
        exchange(&admin, code).expect(201);
    }

    let logged = admin.get("audit?kind=changes").expect(200).json();
    assert!(logged["entries"].to_string().contains(shown["name"].as_str().unwrap()), "{logged}");
    admin.delete("tokens/desk").expect(204);
    assert_eq!(page.get("token").problem(401), "unauthorized");
    // Creating a new token with the deleted token's name does not make the console token valid again.
    admin.post("tokens", json!({ "name": "desk", "scope": "operate" })).expect(201);
    assert_eq!(page.get("token").problem(401), "unauthorized");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_session_cookie_needs_the_console_header_and_ends_at_sign_out() {
    let world = TempNode::start().await;
    let admin = world.client();
    assert_eq!(admin.send("POST", "console:signIn", &[], None).problem(409), "not-a-console-token");
    let code = admin.send("POST", "console:invite", &[], None).expect(201).json()["code"].take();
    let page = with_token(&admin, &exchange(&admin, &code).expect(201).json()["token"]);
    let set_cookie = |path| page.send("POST", path, &[], None).expect(204).header("set-cookie").unwrap().to_owned();
    let cookie = format!("twinmesh-session={}", page.token);
    assert_eq!(set_cookie("console:signIn"), format!("{cookie}; HttpOnly; SameSite=Strict; Secure"));
    assert_eq!(set_cookie("console:signIn?plainHttp=true"), format!("{cookie}; HttpOnly; SameSite=Strict"));

    let cookies = format!("sso=café; {cookie}");
    let session = [("Cookie", cookies.as_str()), ("Twinmesh-Console", "session")];
    let beside_basic_auth = [session[0], session[1], ("Authorization", "Basic dTpw")];
    let own_token = |headers: &[(&str, &str)]| admin.send_bare("GET", "token", headers, None);
    assert_eq!(own_token(&beside_basic_auth).expect(200).json()["consoleOf"], "admin");
    let forged = admin.send_bare("POST", "console:signOut", &session[..1], None);
    assert_eq!(forged.problem(401), "unauthorized", "a form on another site can send no header");

    let signed_out = admin.send_bare("POST", "console:signOut", &session, None).expect(204);
    assert!(signed_out.header("set-cookie").unwrap().ends_with("; Max-Age=0"), "{signed_out:?}");
    assert_eq!(own_token(&session).problem(401), "unauthorized");
    assert_eq!(own_token(&beside_basic_auth).expect(403).json()["code"], "unauthorized");
    let logged = admin.get("audit?kind=changes").expect(200).json();
    assert!(logged["entries"].to_string().contains("POST /console:signOut"), "{logged}");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn search_text_has_the_id_and_all_tag_values_in_lower_case() {
    let world = TempNode::start().await;
    let client = world.client();
    let tags = json!({ "title": "KÜHLUNG", "sku": 4711, "place": { "aisles": ["Dairy"] } });
    client.put("twins/Fridge-1", json!({ "tags": tags, "desired": { "note": "secret" } })).expect(201);
    for (part, matches) in [("fridge", 1), ("kühl", 1), ("471", 1), ("dairy", 1), ("title", 0), ("secret", 0)] {
        let query = format!("SELECT deviceId FROM devices WHERE CONTAINS(searchText, '{part}')");
        let found = client.post("query", json!({ "query": query })).expect(200).json();
        assert_eq!(found["items"].as_array().unwrap().len(), matches, "{part}");
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn one_admin_token_is_signed_in_to_a_bounded_number_of_consoles() {
    let world = TempNode::start().await;
    let admin = world.client();
    let sign_in = || {
        let code = admin.send("POST", "console:invite", &[], None).expect(201).json()["code"].take();
        with_token(&admin, &exchange(&admin, &code).expect(201).json()["token"])
    };
    let pages: Vec<Client> = (0..9).map(|_| sign_in()).collect();
    assert_eq!(pages[0].get("token").problem(401), "unauthorized", "the oldest went");
    for page in &pages[1..] {
        page.get("token").expect(200);
    }
    assert_eq!(admin.get("tokens").expect(200).json()["tokens"].as_array().unwrap().len(), 1 + 8);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn summary_counts_gateways_and_twins_with_unapplied_properties() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/kassel", json!({})).expect(201);
    client.post("sites/kassel/gateways", json!({ "name": "gw-01" })).expect(201);
    client.put("twins/a", json!({ "site": "kassel", "desired": { "price": 1 } })).expect(201);
    // Creates more twins than the summary counts in one step.
    for number in 0..299 {
        client.put(&format!("twins/b{number}"), json!({ "site": "kassel" })).expect(201);
    }
    let kassel = || client.get("sites:summary?site=kassel").expect(200).json()["sites"][0].take();
    let counted = wait_for("the twins are counted", kassel, |site| !site["twins"].is_null());
    assert_eq!((&counted["gateways"], &counted["connected"]), (&json!(1), &json!(0)));
    let twins = &counted["twins"];
    assert_eq!((&twins["total"], &twins["unapplied"], &twins["late"]), (&json!(300), &json!(1), &json!(0)), "{twins}");
    let all = client.get("sites:summary").expect(200).json();
    assert_eq!(all["sites"].as_array().unwrap().len(), 2, "{all}");
    assert_eq!(client.get("sites:summary?site=none").problem(404), "site-not-found");
    world.node.shutdown().await;
}
