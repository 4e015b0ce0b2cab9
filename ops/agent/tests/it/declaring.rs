//! Tests how programs declare availability and unknown values through the local API.

use std::io::Read as _;
use std::net::Shutdown;

use serde_json::{Value, json};
use twin_client::{ApiPath, Request};
use twin_testkit::blocking::wait_for;

use crate::store::{AgentSite, BOX};

/// Waits until the twin's `availability` on the node equals `expected`, ignoring `since`. Returns the twin's
/// `connectionState`.
#[track_caller]
fn until_node_shows(store: &AgentSite, id: &str, expected: &Value) -> Value {
    let request = Request::get(ApiPath::new("twins").segment(id).unwrap());
    let client = store.client();
    let read = || {
        let mut twin: Value = client.exchange(&request).unwrap().json().unwrap();
        if let Some(Value::Object(availability)) = twin.get_mut("availability") {
            availability.remove("since");
        }
        twin
    };
    wait_for(id, read, |twin| twin["availability"] == *expected)["connectionState"].take()
}

fn local(store: &AgentSite, id: &str) -> Value {
    store.ask(&format!("GET /v1/twins/{id}"), "").1["availability"].take()
}

fn declare(store: &AgentSite, id: &str, body: &Value) {
    assert_eq!(store.ask(&format!("PUT /v1/twins/{id}/availability"), &body.to_string()), (204, Value::Null));
}

fn lapsed() -> Value {
    json!({"state": "offline", "cause": "Polling", "reason": "the driver or program has stopped polling the device"})
}

#[test]
fn declarations_and_unknown_values_show_on_the_box_and_on_the_node() {
    let store = AgentSite::start(&[]);
    declare(&store, "fridge", &json!({"state": "polled", "leaseSeconds": 3600}));
    assert_eq!(until_node_shows(&store, "fridge", &json!({"state": "polled"})), "Connected");
    for (declared, connection) in [
        (json!({"state": "offline", "reason": "no answer"}), "Disconnected"),
        (json!({"state": "offline", "reason": "unplugged", "cause": "Base station 2"}), "Disconnected"),
        (json!({"state": "online"}), "Connected"),
    ] {
        declare(&store, "fridge", &declared);
        assert_eq!(local(&store, "fridge"), declared);
        assert_eq!(until_node_shows(&store, "fridge", &declared), connection);
    }
    assert_eq!(store.ask("DELETE /v1/twins/fridge/availability", "").0, 204);
    assert_eq!(local(&store, "fridge"), Value::Null);
    assert_eq!(until_node_shows(&store, "fridge", &Value::Null), "Connected");

    assert_eq!(store.ask("PATCH /v1/twins/fridge/reported", r#"{"air": 4, "coil": -8, "door": false}"#).0, 202);
    for path in ["/air", "/coil"] {
        let body = json!({"path": path, "reason": "open circuit"});
        assert_eq!(store.ask("POST /v1/twins/fridge/unknown", &body.to_string()).0, 202);
    }
    let unknown = json!({"state": null, "unknown": {"/air": "open circuit", "/coil": "open circuit"}});
    assert_eq!(local(&store, "fridge"), unknown);
    until_node_shows(&store, "fridge", &unknown);
    store.until_reported("fridge", |reported| reported["door"] == false && reported.get("coil").is_none());
    assert_eq!(store.ask("PATCH /v1/twins/fridge/reported", r#"{"air": 5}"#).0, 202);
    until_node_shows(&store, "fridge", &json!({"state": null, "unknown": {"/coil": "open circuit"}}));
    assert_eq!(store.ask("DELETE /v1/twins/fridge/unknown", "").0, 204);
    until_node_shows(&store, "fridge", &Value::Null);
}

#[test]
fn a_lapsed_lease_makes_a_device_offline_and_a_restart_makes_none_healthy() {
    let mut store = AgentSite::start(&[]);
    declare(&store, "lapsed", &json!({"state": "polled", "leaseSeconds": 1}));
    assert_eq!(until_node_shows(&store, "lapsed", &lapsed()), "Disconnected");
    assert_eq!(local(&store, "lapsed"), lapsed());

    store.stop_node();
    let dead = json!({"state": "offline", "reason": "no answer"});
    declare(&store, "dead", &dead);
    assert_eq!(store.ask("POST /v1/twins/probe/unknown", r#"{"path": "/air", "reason": "shorted"}"#).0, 202);
    declare(&store, "alive", &json!({"state": "polled", "leaseSeconds": 3600}));
    declare(&store, "hung", &json!({"state": "polled", "leaseSeconds": 2}));
    store.restart_agent();
    assert_eq!([local(&store, "dead"), local(&store, "alive")], [dead.clone(), Value::Null]);
    store.start_node();
    for (id, expected) in [("dead", dead), ("lapsed", lapsed()), ("hung", lapsed())] {
        assert_eq!(until_node_shows(&store, id, &expected), "Disconnected", "{id}");
    }
    until_node_shows(&store, "probe", &json!({"state": null, "unknown": {"/air": "shorted"}}));
}

#[test]
fn bad_declarations_change_nothing() {
    let store = AgentSite::start(&[]);
    let long = "x".repeat(201);
    for body in [
        json!({}),
        json!({"state": "asleep"}),
        json!({"state": "polled"}),
        json!({"state": "polled", "leaseSeconds": 0}),
        json!({"state": "polled", "leaseSeconds": 3601}),
        json!({"state": "polled", "leaseSeconds": 1.5}),
        json!({"state": "online", "leaseSeconds": 5}),
        json!({"state": "offline"}),
        json!({"state": "offline", "reason": " "}),
        json!({"state": "offline", "reason": "a\nb"}),
        json!({"state": "offline", "reason": long}),
        json!({"state": "offline", "reason": "a", "cause": ""}),
        json!({"state": "offline", "reason": "a", "cause": long[..97]}),
    ] {
        assert_eq!(store.ask("PUT /v1/twins/a/availability", &body.to_string()).1["code"], "bad-request", "{body}");
    }
    assert_eq!(store.ask("PUT /v1/twins/a/availability", r#"{"state": "online", "state": "online"}"#).0, 400);
    let mark = |path: &str, reason: &str| {
        let (status, problem) =
            store.ask("POST /v1/twins/a/unknown", &json!({"path": path, "reason": reason}).to_string());
        problem["code"].as_str().map_or_else(|| status.to_string(), str::to_owned)
    };
    for (path, reason) in
        [("", "a"), ("air", "a"), ("/a b", "a"), (&format!("/{long}"), "a"), ("/air", ""), ("/air", &long)]
    {
        assert_eq!(mark(path, reason), "bad-request", "{path} {reason}");
    }
    for request in ["GET /v1/twins/a", "DELETE /v1/twins/a/availability", "DELETE /v1/twins/a/unknown"] {
        assert_eq!(store.ask(request, "").1["code"], "not-served", "{request}");
    }
    for request in [format!("PUT /v1/twins/{BOX}/availability"), format!("POST /v1/twins/{BOX}/unknown")] {
        assert_eq!(store.ask(&request, "").1["code"], "own-twin", "{request}");
    }

    assert_eq!(store.ask("PATCH /v1/twins/a/reported", r#"{"air": 4}"#).0, 202);
    assert_eq!(mark("/air/low", "a"), "wrong-type");
    for number in 0..32 {
        assert_eq!(mark(&format!("/probe-{number}"), "a"), "202");
    }
    assert_eq!([mark("/air", "a"), mark("/probe-0", "a")], ["too-large", "202"]);
    assert_eq!(store.ask("GET /v1/twins/a", "").1["reported"], json!({"air": 4}));
}

#[test]
fn a_half_closed_request_is_answered_and_a_closed_stream_frees_its_slot() {
    let store = AgentSite::start(&[]);
    let half_closed = |request: &str, body: &str| {
        let mut stream = store.send(request, body);
        stream.get_ref().shutdown(Shutdown::Write).unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        (String::from_utf8_lossy(&status[9..]).into_owned(), stream)
    };
    assert_eq!(half_closed("PATCH /v1/twins/label/reported", r#"{"price": 1}"#).0, "202");
    let (_, stream) = half_closed("GET /v1/events", "");
    store.desire("label", json!({"price": 2}));
    assert!(std::io::BufRead::lines(stream).any(|line| line.unwrap().contains(r#""price":2"#)));
    // Open more streams than the limit allows, none of which gets an event.
    for _ in 0..100 {
        assert_eq!(half_closed("GET /v1/events?twins=none", "").0, "200");
    }
}
