//! Tests of the local API.

use std::io::BufRead;

use serde_json::{Value, json};
use twin_client::{AlarmFilter, ConvergenceState, SiteSettings, Update};
use twin_testkit::blocking::{until, wait_for};

use crate::store::{AGENT, AgentSite, BOX, TIMEOUT};

/// Returns the data of the next event that satisfies `accept`.
fn event(stream: &mut impl BufRead, accept: impl Fn(&Value) -> bool) -> Value {
    let data = |line: std::io::Result<String>| serde_json::from_str(line.unwrap().strip_prefix("data: ")?).ok();
    stream.lines().filter_map(data).find(accept).unwrap()
}

#[test]
fn a_program_reports_follows_desired_and_answers_calls() {
    let store = AgentSite::start(&[]);
    let own = store.until_reported(BOX, |reported| reported["selfTest"]["ok"] == true);
    assert_eq!((&own["starts"], &own["selfTest"]["failures"]), (&json!(1), &json!([])));
    assert_eq!(store.ask("PATCH /v1/twins/label%237/reported", r#"{"price": 1.99}"#).0, 202);
    store.until_reported("label#7", |reported| reported["price"] == 1.99);
    let (client, blink) = (store.client(), json!({"times": 3}));
    assert!(client.call_method("label#7", "blink", &blink, TIMEOUT).unwrap_err().is("method-not-found"));

    let mut stream = store.send("GET /v1/events?twins=label*&calls=true", "");
    store.desire("label#7", json!({"price": 1.49, "font": "none"}));
    let revision = event(&mut stream, |data| data["desired"]["price"] == 1.49)["revision"].as_u64().unwrap();
    assert_eq!(store.ask("POST /v1/twins/label%237/applied", &json!({"revision": revision + 1}).to_string()).0, 409);
    let rejection = json!({"revision": revision, "path": "/font", "reason": "unknown font"});
    assert_eq!(store.ask("POST /v1/twins/label%237/rejected", &rejection.to_string()).0, 202);
    assert_eq!(store.ask("POST /v1/twins/label%237/applied", &json!({"revision": revision}).to_string()).0, 202);
    store.until_state("label#7", "/price", ConvergenceState::Applied);
    assert_eq!(store.until_state("label#7", "/font", ConvergenceState::Rejected), "unknown font");

    let caller = std::thread::spawn(move || client.call_method("label#7", "blink", &blink, TIMEOUT).unwrap());
    let call = event(&mut stream, |data| data["method"] == "blink");
    let (route, answer) = (format!("POST /v1/calls/{}", call["id"]), json!({"payload": call["payload"]}).to_string());
    assert_eq!([store.ask(&route, &answer).0, store.ask(&route, &answer).0], [204, 404]);
    assert_eq!(caller.join().unwrap().payload, json!({"times": 3}));

    assert_eq!(store.ask("POST /v1/twins/label%237/alarms/battery", r#"{"severity": "critical"}"#).0, 202);
    let alarm = until("the alarm", || store.client().alarms(&AlarmFilter::default()).next()).unwrap();
    assert_eq!((&*alarm.name, &*alarm.severity), ("battery", "critical"));
}

#[test]
fn prices_and_reports_survive_a_kill_while_the_line_is_down() {
    let mut store = AgentSite::start(&[]);
    assert_eq!(store.ask("PUT /v1/twins/label-7", "").0, 204);
    let mut stream = store.send("GET /v1/events", "");
    store.desire("label-7", json!({"price": 1.49}));
    event(&mut stream, |data| data["desired"]["price"] == 1.49);
    store.stop_node();
    let report = "PATCH /v1/twins/label-7/reported?source=till&position=7";
    assert_eq!(store.ask(report, r#"{"battery": 80}"#).0, 202);

    store.restart_agent();
    let twin = store.ask("GET /v1/twins/label-7", "").1;
    assert_eq!(
        [&twin["desired"], &twin["connected"], &twin["stale"]],
        [&json!({"price": 1.49}), &json!(false), &json!(true)]
    );
    assert_eq!(event(&mut store.send("GET /v1/events", ""), |_| true)["desired"], json!({"price": 1.49}));
    assert_eq!(store.ask("GET /v1/twins/label-7?fresh", "").0, 503);
    assert_eq!(store.ask("GET /v1/sources/till", "").1, json!({"position": 7}));
    assert_eq!(store.ask(report, r#"{"battery": 1}"#).1["code"], "position-taken");

    store.start_node();
    store.desire("label-7", json!({"price": 2.49}));
    store.until_reported("label-7", |reported| reported["battery"] == 80);
    store.until_reported(BOX, |reported| reported["starts"] == 2);
    wait_for("the new price", || store.ask("GET /v1/twins/label-7", "").1, |twin| twin["desired"]["price"] == 2.49);
}

#[test]
fn a_silent_label_loses_the_price_of_a_deleted_twin_and_gets_that_of_the_recreated_one() {
    let mut store = AgentSite::start(&[]);
    let client = store.client();
    let until_price = |store: &AgentSite, id: &str, price: Value| {
        wait_for(id, || store.ask(&format!("GET /v1/twins/{id}"), "").1, |twin| twin["desired"]["price"] == price);
    };
    let create = |id: &str, site: &str, price: f64| {
        client.put_twin(id, Some(site), &Update::desired(json!({"price": price}))).unwrap();
    };
    for id in ["deleted", "recreated", "moved"] {
        create(id, "s1", 1.49);
        assert_eq!(store.ask(&format!("PUT /v1/twins/{id}"), "").0, 204);
        until_price(&store, id, json!(1.49));
    }
    client.delete_twin("deleted", None).unwrap();
    client.delete_twin("recreated", None).unwrap();
    create("recreated", "s1", 2.49);
    until_price(&store, "deleted", Value::Null);
    until_price(&store, "recreated", json!(2.49));

    // A `PUT` saves all changed twins before it is answered, so the deletion survives the kill.
    assert_eq!(store.ask("PUT /v1/twins/recreated", "").0, 204);
    store.stop_agent();
    client.put_site("s2", &SiteSettings::default()).unwrap();
    client.delete_twin("moved", None).unwrap();
    create("moved", "s2", 9.99);
    store.restart_agent();
    until_price(&store, "moved", Value::Null);
    assert!(client.twin("deleted").unwrap().is_none(), "the restart must not recreate the twin");
    assert_eq!(store.ask("GET /v1/twins/deleted", "").1["desired"], Value::Null);

    create("deleted", "s1", 0.99);
    until_price(&store, "deleted", json!(0.99));
}

#[test]
fn bad_requests_are_refused_and_every_described_route_exists() {
    let store = AgentSite::start(&[]);
    for (request, body, status) in [
        ("PATCH /v1/twins/a/reported", "price=1", 400),
        ("PATCH /v1/twins/a/reported", "[1]", 400),
        ("PATCH /v1/twins/a/reported", r#"{"a.b": 1}"#, 422),
        ("PATCH /v1/twins/a/reported?source=s", "{}", 400),
        ("PATCH /v1/twins/a%20b/reported", "{}", 400),
        ("PATCH /v1/twins/bs-1@s1/reported", r#"{"selfTest": 1}"#, 403),
        ("POST /v1/reports", r#"[{"twin": "a", "reported": {"n": 1}}, {"twin": "b", "reported": {"$n": 1}}]"#, 422),
        ("POST /v1/twins/a/alarms/hot", r#"{"severity": "very"}"#, 400),
        ("GET /v1/events?twin=a", "", 400),
        ("GET /v1/twins/a", "", 404),
    ] {
        assert_eq!(store.ask(request, body).0, status, "{request} {body}");
    }
    assert_eq!(store.ask("GET /v1/twins", "").1, json!({"twins": {}}));
    let description = store.ask("GET /openapi.json", "").1;
    let paths = description["paths"].as_object().unwrap();
    assert!(paths.len() > 10);
    for (path, methods) in paths {
        for method in methods.as_object().unwrap().keys().filter(|key| *key != "parameters") {
            // The unknown parameter ends the event stream at once.
            let query = if path.ends_with("/events") { "?x" } else { "" };
            let request = format!("{} {}{query}", method.to_uppercase(), path.replace(['{', '}'], ""));
            assert_ne!(store.ask(&request, "").1["code"], "no-route", "{request}");
        }
    }
}

#[test]
fn corrected_maps_count_as_applied_and_a_refused_report_is_named() {
    let mut store = AgentSite::start(&["--broker", "mqtt://127.0.0.1:1"]);
    let map = json!({"topic": "doors/{name}", "twin": "{name}", "reported": {"open": "contact"}});
    store.desire(BOX, json!({"mqtt": {"doors": map}}));
    store.until_state(BOX, "/mqtt/doors/topic", ConvergenceState::Rejected);
    store.desire(BOX, json!({"mqtt": {"doors": {"reported": {"open": "/contact"}}}}));
    store.until_state(BOX, "/mqtt/doors/topic", ConvergenceState::Applied);

    for part in 0..5 {
        let patch = json!({format!("part-{part}"): "x".repeat(8000)});
        assert_eq!(store.ask("PATCH /v1/twins/fat/reported", &patch.to_string()).0, 202);
    }
    store.until_reported(BOX, |reported| reported["unreadable"].to_string().contains("fat: refused"));

    store.add_gateway("bs-2");
    let mut second = std::process::Command::new(AGENT);
    second.args(["--nodes", &store.quic.to_string(), "--credentials", "bs-1.json", "--state-dir", "state"]);
    let second = second.current_dir(store.dir.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&second.stderr).contains("another agent is using state"), "{second:?}");
    store.stop_agent();
    for (flags, error) in
        [(["--nodes", "127.0.0.1"], "HOST:PORT"), (["--nodes", "127.0.0.1:1"], "belongs to gateway s1/bs-1")]
    {
        let mut agent = std::process::Command::new(AGENT);
        let ran = agent.args(flags).args(["--credentials", "bs-2.json", "--state-dir", "state"]);
        let ran = ran.current_dir(store.dir.path()).output().unwrap();
        assert!(ran.status.code() == Some(2) && String::from_utf8_lossy(&ran.stderr).contains(error), "{ran:?}");
    }
}
