//! Tests calls through the local API to behaviours that run on the box or in the cluster.

use std::io::BufRead as _;

use serde_json::{Value, json};
use twin_node_harness::http;
use twin_testkit::blocking::wait_for;

use crate::store::{AgentSite, TIMEOUT};

const CODE: &str =
    "export const add = ({ call, state }) => ({ state: state + 1, reply: [state + 1, call.caller.name] });
export const refuse = () => ({ error: { code: 'sold-out' } });
export const beep = () => ({ invoke: { name: 'beep', payload: 2 } });
export const turn = ({ method }) => ({ state: method.error ?? method.payload });";

fn call(store: &AgentSite, twin: &str, name: &str, key: &str) -> (u16, Value) {
    let request = http::Request::new(format!("POST /v1/twins/{twin}/calls/{name}")).header("Idempotency-Key", key);
    request.body("{}").send(http::unix(store.socket(), TIMEOUT).unwrap()).unwrap().status_and_json()
}

fn local_state(store: &AgentSite) -> Value {
    store.ask("GET /v1/twins/scale", "").1["behaviour"]["state"].take()
}

#[test]
fn a_store_behaviour_answers_offline_and_once_and_other_calls_need_the_line() {
    let mut store = AgentSite::start(&[]);
    let rest = store.rest();
    rest.put("twins/stock", json!({"site": "s1"})).expect(201);
    rest.put(
        "behaviours/a",
        json!({"where": "deviceId = 'stock'", "on": ["call"], "fromGateways": true, "code": CODE}),
    )
    .expect(201);
    rest.put(
        "behaviours/b",
        json!({"where": "deviceId = 'scale'", "run": "store", "on": ["call", "method"], "code": CODE}),
    )
    .expect(201);
    assert_eq!(store.ask("PUT /v1/twins/scale", "").0, 204);
    wait_for(
        "the box has the behaviour",
        || store.ask("GET /v1/twins/scale", "").1,
        |twin| twin["behaviour"]["name"] == "b",
    );
    for twin in ["stock", "stock", "scale", "scale"] {
        assert_eq!(call(&store, twin, "add", "first"), (200, json!({"reply": [1, "bs-1"]})));
        let (status, refused) = call(&store, twin, "refuse", "second");
        assert_eq!((status, &refused["code"], &refused["rule"]), (422, &json!("call-refused"), &json!("sold-out")));
    }
    assert_eq!(rest.post("twins/scale/calls/add", json!({})).problem(409), "not-callable");

    store.stop_node();
    store.restart_agent();
    assert_eq!(call(&store, "stock", "add", "third").1["code"], "not-connected");
    for _ in 0..2 {
        assert_eq!(call(&store, "scale", "add", "third").1["reply"][0], 2);
        store.restart_agent();
        assert_eq!(local_state(&store), 2, "the reply waited for the disk");
    }

    assert_eq!(call(&store, "scale", "beep", "unheard").0, 200);
    wait_for("the outcome", || local_state(&store), |state| state == "method-not-found");
    let mut events = store.send("GET /v1/events?twins=scale&calls=true", "").lines().map(Result::unwrap);
    let mut next = || events.find_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok()).unwrap();
    next();
    assert_eq!(call(&store, "scale", "beep", "heard").0, 200);
    let method = std::iter::repeat_with(next).find(|event| event["method"] == "beep").unwrap();
    store.ask(
        &format!("POST /v1/calls/{}", method["id"]),
        &json!({"payload": method["payload"].to_string()}).to_string(),
    );
    wait_for("the outcome", || local_state(&store), |state| state == "2");
}
