//! Tests edits, handhelds, store rules and store behaviours across network outages and agent crashes.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};
use twin_client::{AlarmFilter, ApiPath, Client, Method, Options, Request, SiteSettings};
use twin_node_harness::http;
use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_local;

use crate::store::{AGENT, AgentSite, BOX, TIMEOUT};

/// Sends a REST request to the node. If `body` is null, the request has no body.
fn rest(store: &AgentSite, method: Method, path: &str, body: Value) -> Value {
    let (first, others) = path.split_once('/').unwrap_or((path, ""));
    let segments = others.split('/').filter(|segment| !segment.is_empty());
    let request =
        Request::new(method, segments.fold(ApiPath::new(first), |path, segment| path.segment(segment).unwrap()));
    store.client().send(&if body.is_null() { request } else { request.json(body) }).unwrap().json().unwrap()
}

/// Sends a request as a handheld that trusts the box's certificate.
fn handheld(store: &AgentSite, (address, token): (SocketAddr, &str), request: &str, body: &str) -> (u16, Value) {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(store.dir.path().join("state/handhelds.pem")).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(twin_tls_client::crypto_provider());
    let config =
        config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    let tls = ClientConnection::new(Arc::new(config), ServerName::try_from("twin-agent").unwrap()).unwrap();
    let stream = StreamOwned::new(tls, http::tcp(address, TIMEOUT).unwrap());
    let request = http::Request::http_1_0(request).header("Authorization", format!("bearer {token}"));
    request.body(body).send(stream).unwrap().status_and_json()
}

fn until_local(store: &AgentSite, id: &str, accept: impl FnMut(&Value) -> bool) -> Value {
    wait_for(id, || store.ask(&format!("GET /v1/twins/{id}"), "").1, accept)
}

fn until_judged(store: &AgentSite) {
    wait_for("all edits are judged", || store.ask("GET /v1/status", "").1, |status| status["pendingEdits"] == 0);
}

fn alarms(store: &AgentSite) -> Vec<String> {
    store.client().alarms(&AlarmFilter::default()).map(|alarm| alarm.unwrap().name).collect()
}

#[test]
fn a_handheld_edits_prices_offline_and_the_cluster_judges_them_on_return() {
    let address = free_local();
    let mut store = AgentSite::start(&["--handhelds", &address.to_string()]);
    store.until_reported(BOX, |reported| reported["handhelds"]["pin"].is_string());
    let token = rest(&store, Method::POST, "tokens", json!({"name": "manager", "scope": "edit", "site": "s1"}));
    let manager = (address, token["token"].as_str().unwrap());
    for (text, why) in [(manager.1, "has the scope edit"), ("twm.manager.guessed", "unknown to this cluster")] {
        let at_node = Client::new(Options::new(store.client().current_url().parse().unwrap(), text)).unwrap();
        let refused = at_node.exchange(&Request::get(ApiPath::new("token"))).unwrap();
        assert_eq!(refused.status.as_u16(), 401);
        let problem: Value = refused.json().unwrap();
        assert!(problem["detail"].as_str().unwrap().contains(why), "{problem}");
    }
    for label in ["label-7", "label-8"] {
        assert_eq!(store.ask(&format!("PUT /v1/twins/{label}"), "").0, 204);
        store.desire(label, json!({"price": 1.99, "sku": "A"}));
        until_local(&store, label, |twin| twin["desired"]["price"] == 1.99);
    }
    assert_eq!(store.ask("PATCH /v1/twins/label-7/desired", r#"{"price": 1.89}"#).1["code"], "not-editable");
    rest(&store, Method::PATCH, "sites/s1/edit-policy", json!({"editable": ["/price"]}));
    for label in ["label-7", "label-8"] {
        let edit = || store.ask(&format!("PATCH /v1/twins/{label}/desired"), r#"{"price": 1.89}"#);
        wait_for("the box has the policy", edit, |(status, _)| *status < 300);
    }
    until_judged(&store);

    store.stop_node();
    store.restart_agent();
    let edit = |store: &AgentSite, who: (SocketAddr, &str), label: &str| {
        handheld(store, who, &format!("PATCH /v1/twins/{label}/desired"), r#"{"price": 1.49}"#).0
    };
    assert_eq!([edit(&store, manager, "label-7"), edit(&store, manager, "label-8")], [202, 202]);
    assert_eq!(handheld(&store, (address, "wrong"), "GET /v1/twins/label-7", "").0, 401);
    assert_eq!(handheld(&store, manager, &format!("GET /v1/twins/{BOX}"), "").0, 404);
    assert_eq!(handheld(&store, (address, ""), "GET /", "").0, 200);
    for request in ["PUT /v1/twins/label-7/availability", "POST /v1/twins/label-7/unknown"] {
        assert_eq!(handheld(&store, manager, request, "{}").1["code"], "no-route");
    }
    assert_eq!(store.ask("DELETE /v1/twins/label-7", "").1["code"], "edits-pending");
    assert_eq!(store.ask("GET /v1/status", "").1["pendingEdits"], 2);
    store.restart_agent();
    assert_eq!(store.ask("GET /v1/status", "").1["pendingEdits"], 2);
    assert_eq!(handheld(&store, manager, "GET /v1/twins/label-8", "").1["desired"]["price"], 1.49);
    let blocked =
        Command::new(AGENT).args(["token", "block", "manager", "--socket"]).arg(store.socket()).output().unwrap();
    assert!(blocked.status.success(), "{blocked:?}");
    assert_eq!(handheld(&store, manager, "GET /v1/twins/label-8", "").0, 401);

    store.stop_agent();
    store.start_node();
    store.desire("label-8", json!({"price": 2.49}));
    store.restart_agent();
    until_judged(&store);
    until_local(&store, "label-8", |twin| twin["desired"]["price"] == 2.49);
    let last = store.client().history("label-7").unwrap().pop().unwrap();
    assert_eq!((last.by.token.as_deref(), last.by.gateway.as_deref()), (Some("manager"), Some("bs-1")));
    assert_eq!(last.desired.unwrap().patch, json!({"price": 1.49}));
    assert_eq!(alarms(&store), ["edit-overruled"]);
    let edits = rest(&store, Method::GET, "sites/s1/edits", Value::Null);
    let overruled: Vec<&Value> =
        edits["items"].as_array().unwrap().iter().filter(|edit| edit["state"] == "overruled").collect();
    assert_eq!(overruled.len(), 1, "{edits}");
    assert_eq!(overruled[0]["changes"], json!([{"path": "/price", "from": 1.89, "to": 1.49, "cluster": 2.49}]));
}

#[test]
fn a_handheld_at_the_wrong_box_is_told_which_box_serves_the_device() {
    let address = free_local();
    let mut store = AgentSite::start(&["--handhelds", &address.to_string()]);
    let token = rest(&store, Method::POST, "tokens", json!({"name": "manager", "scope": "edit", "site": "s1"}));
    let manager = (address, token["token"].as_str().unwrap());
    rest(&store, Method::PATCH, "sites/s1/edit-policy", json!({"editable": ["/price"]}));
    let _other = store.add_box("bs-2", "127.0.0.1:0");
    let socket = http::unix(store.dir.path().join("bs-2/agent.sock"), TIMEOUT).unwrap();
    http::Request::http_1_0("PUT /v1/twins/label-9").send(socket).unwrap().expect(204);

    for (request, body) in [("GET /v1/twins/label-9", ""), ("PATCH /v1/twins/label-9/desired", r#"{"price": 1.49}"#)] {
        let ask = || handheld(&store, manager, request, body);
        let (status, problem) = wait_for(request, ask, |(_, problem)| problem["code"] == "other-box");
        assert!(status == 404 && problem["detail"].as_str().unwrap().contains("box bs-2"), "{problem}");
    }
    assert_eq!(handheld(&store, manager, "GET /v1/twins/unknown", "").1["code"], "not-served");
    store.stop_node();
    assert_eq!(handheld(&store, manager, "GET /v1/twins/label-9", "").1["code"], "not-served");
}

#[test]
fn the_fan_rule_runs_offline_after_a_restart_and_fires_once() {
    let mut store = AgentSite::start(&[]);
    assert_eq!(store.ask("PUT /v1/twins/fridge", "").0, 204);
    store.desire("fridge", json!({"fan": false}));
    let rule = json!({"run": "store", "when": "properties.reported.temperature > 8", "for": "PT1S", "desired": {"fan": true}, "alarm": {}});
    rest(&store, Method::PUT, "twins/unserved", json!({"site": "s1"}));
    let test = store.client().test_rule("warm", &rule).unwrap();
    assert_eq!([test.not_editable, test.without_agent], [["/fan in s1"], ["unserved"]]);
    rest(&store, Method::PATCH, "sites/s1/edit-policy", json!({"editable": ["/fan"]}));
    rest(&store, Method::PUT, "rules/warm", rule);
    // Restart the agent, since a new session syncs with the cell immediately.
    store.restart_agent();
    until_local(&store, "fridge", |twin| twin["rules"][0]["name"] == "warm" && twin["desired"]["fan"] == false);
    // Force a save: the agent responds to this request only after the twins are saved.
    assert_eq!(store.ask("PUT /v1/twins/fridge", "").0, 204);

    store.stop_node();
    for _ in 0..2 {
        store.restart_agent();
        assert_eq!(store.ask("PATCH /v1/twins/fridge/reported", r#"{"temperature": 9}"#).0, 202);
        until_local(&store, "fridge", |twin| twin["desired"]["fan"] == true && twin["connected"] == false);
    }
    store.start_node();
    store.restart_agent();
    until_judged(&store);
    let edits = rest(&store, Method::GET, "sites/s1/edits", Value::Null);
    let items = edits["items"].as_array().unwrap();
    assert!(items.len() == 1 && items[0]["by"] == "rule warm" && items[0]["state"] == "accepted", "{edits}");
    assert_eq!(alarms(&store), ["warm"]);
}

#[test]
fn an_online_box_follows_new_rules_at_once_and_their_deletion_stops_the_fan() {
    let begun = tokio::time::Instant::now();
    let store = AgentSite::start(&[]);
    assert_eq!(store.ask("PATCH /v1/twins/fridge/reported", r#"{"temperature": 9}"#).0, 202);
    rest(&store, Method::PATCH, "sites/s1/edit-policy", json!({"editable": ["/fan"]}));
    for (limit, is_on) in [(8, true), (10, false), (7, true)] {
        let when = format!("properties.reported.temperature > {limit}");
        let rule =
            json!({"run": "store", "when": when, "desired": {"fan": true}, "otherwise": {"fan": false}, "alarm": {}});
        rest(&store, Method::PUT, "rules/warm", rule);
        until_local(&store, "fridge", |twin| twin["desired"]["fan"] == is_on);
        until("the alarm follows", || alarms(&store).is_empty() != is_on);
    }
    store.client().send(&Request::new(Method::DELETE, ApiPath::new("rules").segment("warm").unwrap())).unwrap();
    until_local(&store, "fridge", |twin| twin["desired"]["fan"] == false && twin["rules"] == json!([]));
    assert!(alarms(&store).is_empty());
    assert!(begun.elapsed().as_secs() < 60, "the box waited for its periodic sync");
}

#[test]
fn the_scale_decides_offline_and_its_doubts_and_failure_reach_the_cluster_once() {
    const SCALE: &str = include_str!("../../../../docs/behaviours/scale.js");
    let mut store = AgentSite::start(&[]);
    store.client().put_site("hq", &SiteSettings::default()).unwrap();
    rest(&store, Method::PUT, "twins/classifier", json!({"site": "hq"}));
    let collect =
        "function turn({ message, state }) { return { state: [...(state ?? []), message.payload.product] }; }";
    let classifier = json!({"where": "site = 'hq'", "on": ["message"], "fromSites": ["s1"], "code": collect});
    rest(&store, Method::PUT, "behaviours/classifier", classifier);
    assert_eq!(store.ask("PUT /v1/twins/scale", "").0, 204);
    store.desire("scale", json!({"product": "none"}));
    rest(&store, Method::PATCH, "sites/s1/edit-policy", json!({"editable": ["/product"]}));
    // Pads the script so that it does not fit in one response.
    let code = format!("{SCALE}//{}", "x".repeat(70_000));
    rest(
        &store,
        Method::PUT,
        "behaviours/scale",
        json!({"where": "site = 's1'", "run": "store", "script": "scale.js", "code": code}),
    );
    // Restart the agent, since a new session syncs with the cell immediately.
    store.restart_agent();
    until_local(&store, "scale", |twin| twin["behaviour"]["name"] == "scale" && twin["desired"]["product"] == "none");
    // Force a save: the agent responds to this request only after the twins are saved.
    let flush = |store: &AgentSite| assert_eq!(store.ask("PUT /v1/twins/scale", "").0, 204);
    flush(&store);

    let weigh = |store: &AgentSite, product: Value, confidence: f64| {
        let report = json!({"guess": {"product": product, "confidence": confidence}});
        assert_eq!(store.ask("PATCH /v1/twins/scale/reported", &report.to_string()).0, 202);
    };
    store.stop_node();
    for (doubts, product) in [(1, "apple"), (2, "pear")] {
        store.restart_agent();
        weigh(&store, json!(product), 0.3);
        weigh(&store, json!(product), 0.9);
        let twin = until_local(&store, "scale", |twin| twin["desired"]["product"] == product);
        assert_eq!(twin["behaviour"]["state"]["doubts"], doubts);
    }
    weigh(&store, json!(7), 0.9);
    until_local(&store, "scale", |twin| twin["behaviour"]["lastError"].is_string());
    flush(&store);

    store.start_node();
    store.restart_agent();
    until_judged(&store);
    let view = |id: &str| rest(&store, Method::GET, &format!("twins/{id}/behaviour"), Value::Null);
    assert!(view("scale")["lastError"].as_str().unwrap().starts_with("scale.js:7: TypeError"), "{}", view("scale"));
    assert_eq!(alarms(&store), ["behaviour-failed"]);
    let last = store.client().history("scale").unwrap().pop().unwrap();
    assert_eq!(last.desired.unwrap().patch, json!({"product": "pear"}));

    weigh(&store, json!("plum"), 0.3);
    let has_plum = |view: &Value| view["state"].as_array().is_some_and(|all| all.contains(&json!("plum")));
    let collected = wait_for("the last sample", || view("classifier"), has_plum);
    assert_eq!(collected["state"], json!(["apple", "pear", "plum"]));
    assert!(alarms(&store).is_empty());
}

#[test]
fn a_revoked_box_refuses_edits_across_restarts_until_it_connects_again() {
    let mut store = AgentSite::start(&[]);
    assert_eq!(store.ask("PUT /v1/twins/label-7", "").0, 204);
    let is_refused =
        |store: &AgentSite| store.ask("PATCH /v1/twins/label-7/desired", r#"{"price": 1.49}"#).1["code"] == "revoked";
    assert!(!is_refused(&store));
    store.client().remove_gateway("s1", "bs-1").unwrap();
    until("the revocation", || is_refused(&store));
    store.restart_agent();
    assert!(is_refused(&store));

    std::fs::write(store.dir.path().join("bs-1.json"), store.client().add_gateway("s1", "bs-1").unwrap()).unwrap();
    store.restart_agent();
    until("a session with the new credentials", || !is_refused(&store));
    // Force a save: the agent responds to this request only after the twins are saved.
    assert_eq!(store.ask("PUT /v1/twins/label-7", "").0, 204);
    store.stop_node();
    store.restart_agent();
    assert!(!is_refused(&store));
}

#[test]
fn the_first_report_of_a_device_triggers_its_rule_and_its_behaviour() {
    let mut store = AgentSite::start(&[]);
    rest(&store, Method::PATCH, "sites/s1/edit-policy", json!({"editable": ["/fan"]}));
    let rule = json!({"run": "store", "when": "properties.reported.temperature > 8", "desired": {"fan": true}});
    rest(&store, Method::PUT, "rules/warm", rule);
    let code = "function turn({ change }) { return { state: change.temperature }; }";
    rest(&store, Method::PUT, "behaviours/last", json!({"run": "store", "code": code}));
    // Restart the agent, since a new session syncs with the cell immediately.
    store.restart_agent();
    assert_eq!(store.ask("PATCH /v1/twins/fridge/reported", r#"{"temperature": 9}"#).0, 202);
    until_local(&store, "fridge", |twin| twin["desired"]["fan"] == true && twin["behaviour"]["state"] == 9);
}
