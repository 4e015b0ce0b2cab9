//! A twin is not denied by the cell that had its id before, and whose replica of the registry lags.

use std::time::Duration;

use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_sim_cluster::{Plan, scenario};
use twin_sim_kernel::Link;

#[twin_sim_kernel::test]
fn no_request_denies_a_twin_that_has_just_taken_over_its_id() {
    scenario(Plan { cells: 2, ..Plan::default() }, |world| {
        assert_eq!(world.leader(), 0);
        world.office.put("templates/probe", json!({"messages": {"twin": "{/id}", "reported": {"temperature": "/t"}}}));

        // n2 leads the cell of store-1. Returns whether its response acknowledges the twin.
        let n2 = world.office.at(1);
        let is_found = |entrance: &str, id: &str| {
            let response = match entrance {
                "transaction" => n2.call("POST", "twins:transact", json!({"twins": {id: {"desired": {"price": 2}}}})),
                "history" => n2.call("GET", &format!("twins/{id}/history"), Value::Null),
                "message" => n2.call("POST", "templates/probe/messages", json!({"id": id, "t": 4})),
                batch => {
                    let line =
                        if batch == "batchGet" { json!({"id": id}) } else { json!({"id": id, "tags": {"a": 1}}) };
                    let request = Request::new(Method::POST, ApiPath::new(&format!("twins:{batch}")));
                    n2.send(&request.body("application/x-ndjson", line.to_string())).unwrap().json()
                }
            };
            match response {
                Ok(body) => body["code"] != "twin-not-found" && body["unknown"] != 1,
                Err(error) if error.is("twin-not-found") => false,
                Err(error) => panic!("{entrance}: {error:?}"),
            }
        };

        let mut denied = Vec::new();
        for entrance in ["transaction", "history", "message", "batchGet", "batchUpdate"] {
            let id = format!("probe-{entrance}");
            let path = format!("twins/{id}");
            world.office.put(&path, json!({"site": "store-1"}));
            world.office.must("DELETE", &path, Value::Null);
            assert!(!is_found(entrance, &id), "{entrance} finds a deleted twin");

            let (from, to) = (world.node(0).host, world.node(1).host);
            from.set_link(to, Link { delay: Duration::from_millis(200), ..Link::default() });
            world.office.at(0).put(&path, json!({"site": "default"}));
            denied.extend((!is_found(entrance, &id)).then_some(entrance));
            from.set_link(to, Link::default());
        }
        assert_eq!(denied, [""; 0]);
    });
}
