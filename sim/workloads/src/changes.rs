//! Changes that update the shelves of all stores, in waves. **Each target is patched once, no wave starts after a
//! change has halted, and a revert restores all targets.**

use anyhow::ensure;
use rand::random_bool;
use serde_json::{Value, json};

use crate::json::number;
use crate::ledger::{check, event, retry};
use crate::office::Office;
use crate::testbed::Testbed;

const SHELVES_PER_STORE: usize = 3;

/// Creates the shelves, and starts the client that changes them.
pub fn start(testbed: &'static Testbed) {
    let office = &testbed.office;
    for store in &testbed.stores {
        for shelf in 0..SHELVES_PER_STORE {
            office.put(
                &format!("twins/shelf-{store}-{shelf}"),
                json!({"site": store, "tags": {"kind": "shelf"}, "desired": {"price": 1000}}),
            );
        }
    }

    let mut price = 1000;
    testbed.repeat(2000, move || {
        price += 1;
        let before = shelves(office);
        let id = format!("price-{price}");

        // No device applies the change, so by default it halts after its first wave.
        let halts = testbed.stores.len() > 1 && random_bool(0.3);
        let mut plan = json!({"id": id, "where": "tags.kind = 'shelf'", "desired": {"price": price}, "settle": "PT1S"});
        plan["waves"] = json!([{"sites": [testbed.stores[0]]}, {"percent": 100}]);
        if !halts {
            plan["next"] = json!({"appliedPercent": 0});
        }

        begin(office, plan);
        let change = await_rest(office, &id);
        check("a change ends as its rule says", change["state"] == if halts { "paused" } else { "completed" }, || {
            change.to_string()
        });

        for (old, new) in before.iter().zip(shelves(office)) {
            if halts && old["site"] != testbed.stores[0] {
                check("no wave follows a halt", new["price"] == old["price"], || format!("{id}: {old} became {new}"));
            } else {
                let is_patched_once = new["price"] == price && number(&new["version"]) == number(&old["version"]) + 1;
                check("a change patches each target once", is_patched_once, || format!("{id}: {old} became {new}"));
            }
        }

        if halts || random_bool(0.5) {
            revert(office, &id, &before);
        }
    });
}

fn shelves(office: &Office) -> Vec<Value> {
    let mut shelves = office.query("SELECT * FROM devices WHERE tags.kind = 'shelf'");
    shelves.sort_by_key(|twin| twin["deviceId"].to_string());
    let summary = |twin: &Value| {
        let desired = &twin["properties"]["desired"];
        json!({"id": twin["deviceId"], "site": twin["site"], "price": desired["price"], "version": desired["$version"]})
    };
    shelves.iter().map(summary).collect()
}

/// Starts a change. The plan must have an id, so that retrying the request is safe.
pub(crate) fn begin(office: &Office, plan: Value) {
    let started = office.call("POST", "changes", plan);
    assert!(started.as_ref().err().is_none_or(|error| error.is("change-exists")), "a change was refused: {started:?}");
    event("change started");
}

/// Waits until a change has completed or paused, and returns it.
pub(crate) fn await_rest(office: &Office, id: &str) -> Value {
    retry("finishing a change", || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        let change = office.get(&format!("changes/{id}"));
        ensure!(change["state"] == "completed" || change["state"] == "paused", "{change}");
        Ok(change)
    })
}

fn revert(office: &Office, id: &str, before: &[Value]) {
    let started = office.call("POST", &format!("changes/{id}/revert"), Value::Null);
    assert!(started.as_ref().err().is_none_or(|error| error.is("change-exists")), "a revert was refused: {started:?}");
    await_rest(office, &format!("{id}-revert"));
    for (old, new) in before.iter().zip(shelves(office)) {
        check("a revert restores each value", new["price"] == old["price"], || format!("{id}: {old} became {new}"));
    }
}
