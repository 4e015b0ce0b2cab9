//! Twins as virtual actors: created by their first call or message, and woken by their own reminders.

use serde_json::{Value, json};
use twin_node::{NodeOptions, RunnerCommand};
use twin_node_harness::shut_down;

use crate::cells::{answered, put, three_with};
use crate::gateway::LiveSite;
use crate::polling::until;
use crate::site_tokens::token_of;
use crate::temp_node::TempNode;

const CART: &str = "export const add = ({ state }) => ({ state: state + 1 });
export const pass = ({ call }) => ({ send: [1, 2].map(() => ({ name: 'add', ...call.payload })) });
export const turn = ({ state }) => ({ state: state + 100 });";

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn first_call_or_message_creates_its_twin_once_within_the_admit_limit_and_the_callers_rights() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |options| options.runner = RunnerCommand::on_thread()).await;
    let admin = &clients[0];
    answered(|| admin.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    for (site, cell) in [("a", "berlin"), ("b", "first")] {
        put(admin, &format!("sites/{site}"), &json!({"place": {"cell": cell}}));
    }
    admin.put("templates/cart", json!({"id": "{site}-cart-*", "create": true})).expect(422);
    put(
        admin,
        "templates/cart",
        &json!({"id": "{site}-cart-*", "create": true, "admit": 5, "tags": {"kind": "cart"}, "desired": {"limit": 9}}),
    );
    assert_eq!(
        admin.post("twins/a-cart-1/calls/add", json!({})).problem(404),
        "twin-not-found",
        "no behaviour takes the call"
    );
    put(
        admin,
        "behaviours/cart",
        &json!({"where": "tags.kind = 'cart'", "on": ["call", "message"], "fromSites": ["b"], "code": CART}),
    );
    let has_state = |twin: &str, state: u64| {
        until(|| admin.get(&format!("twins/{twin}/behaviour")).json(), |view| view["state"] == state)
    };
    let pass =
        |from: &str, to: Value| admin.post(&format!("twins/{from}/calls/pass"), json!({ "payload": to })).expect(200);

    std::thread::scope(|scope| {
        for client in clients.iter().cycle().take(6) {
            scope.spawn(|| client.post("twins/a-cart-1/calls/add", json!({})).expect(200));
        }
    });
    has_state("a-cart-1", 6);
    assert_eq!(admin.get("twins/a-cart-1/desired/limit").json(), 9);
    admin.post("twins/a-cart-2/messages/add", json!({})).expect(202);
    has_state("a-cart-2", 1);
    pass("a-cart-1", json!({"to": "a-cart-3"}));
    has_state("a-cart-3", 2);
    pass("b-cart-1", json!({"to": "a-cart-4", "site": "a"}));
    has_state("a-cart-4", 2);

    let token =
        admin.post("tokens", json!({"name": "group", "scope": "steer", "sites": "site IN ['a']"})).expect(201).json();
    let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
    let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
    let of_group =
        |twin: &str| admin.send_bare("POST", &format!("/api/v1/twins/{twin}/calls/add"), &headers, Some(b"{}"));
    of_group("b-cart-2").expect(404);
    put(admin, "sites/c", &json!({"place": {"cell": "first"}}));
    let of_site = token_of(admin, "c", "steer");
    of_site.post("twins/b-cart-2/calls/add", json!({})).expect(404);
    of_site.post("twins/c-cart-1/calls/add", json!({})).expect(200);
    // A message without `site` does not reach another site's twin, even in the same cell.
    pass("b-cart-1", json!({"to": "c-cart-1"}));
    has_state("b-cart-1", 200);
    has_state("c-cart-1", 1);
    of_group("a-cart-5").expect(200);

    // A message is returned to its sender if the receiver does not accept messages from the sender's site, or if the
    // receiver's site has reached the `admit` limit.
    pass("a-cart-1", json!({"to": "b-cart-2", "site": "b"}));
    pass("a-cart-1", json!({"to": "a-cart-6"}));
    has_state("a-cart-1", 406);
    assert!(of_group("a-cart-6").expect(404).json()["detail"].as_str().unwrap().contains("as many devices"));
    admin.post("twins/nowhere-cart-1/calls/add", json!({})).expect(404);
    assert_eq!(admin.get("twins").json()["twins"].as_array().unwrap().len(), 7);
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn reminders_set_by_a_call_invoke_turn_or_log_how_to_handle_them() {
    let store = LiveSite::open_in(
        TempNode::start_with(|options| NodeOptions { runner: RunnerCommand::on_thread(), ..options }).await,
    );
    let client = &store.client;
    client.put("twins/t", json!({"site": "store"})).expect(201);
    let hold = |name: &str| client.post("twins/t/calls/hold", json!({ "payload": name })).expect(200);
    let without_turn = "export const hold = ({ call }) => ({ remind: { name: call.payload, in: 'PT5S' } });";
    let code = format!(
        "{without_turn} export const turn = ({{ state, reminder }}) => ({{ state: [...state ?? [], reminder.name] }});"
    );
    client.put("behaviours/b", json!({"on": ["call"], "code": code})).expect(201);
    client.put("twins/t/reminders/for-sinks", json!({"in": "PT1S"})).expect(201);
    let names: Vec<String> = (10..50).map(|number| format!("r{number}")).collect();
    for name in &names {
        hold(name);
    }
    until(|| client.get("twins/t/behaviour").json(), |view| view["state"] == json!(names));

    for (on, remedy) in [(json!(["call"]), "export `turn`"), (json!(["call", "event"]), "to the behaviour's `on`")] {
        client.put("behaviours/b", json!({"on": on, "code": without_turn})).expect(200);
        hold("r");
        until(|| client.get("behaviours/b/logs").json(), |log| log.to_string().contains(remedy));
    }
    assert_eq!(client.get("alarms").json()["items"], json!([]));
    store.world.node.shutdown().await;
}
