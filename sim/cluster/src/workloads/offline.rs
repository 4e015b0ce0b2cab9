//! A store's box with a label, a fridge and a sensor that dies.
//!
//! - **Box and cell converge**, and each edit that the box has taken is judged once.
//! - **A store rule agrees with the same rule in the cluster.**
//! - **A dead device never looks healthy.**

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::ensure;
use parking_lot::Mutex;
use serde_json::{Value, json};
use twin_sim_kernel::now;

use super::agent::Agent;
use crate::ledger::{check, event, note, retry, settle};
use crate::office::{items, number};
use crate::plan::pick;
use crate::world::World;

/// The fridge's temperature changes sides no more often, which keeps its rules from flapping.
const FRIDGE_PERIOD: Duration = Duration::from_secs(8);
const LEASE_SECONDS: u64 = 3;

pub(super) fn start(world: &'static World) {
    let store: &'static str = pick(&world.stores).leak();
    let office = &world.office;
    office.must("PATCH", &format!("sites/{store}/edit-policy"), json!({"editable": ["/price", "/store"]}));
    for place in ["store", "cluster"] {
        let rule = json!({"run": place, "where": "deviceId = 'fridge'", "when": "properties.reported.temperature > 8",
            "desired": {place: true}, "otherwise": {place: false}, "alarm": {}});
        office.put(&format!("rules/in-{place}"), rule);
    }
    let agent = Agent::start(world, store, "agent");
    for (twin, desired) in
        [("label", json!({"price": 0})), ("fridge", json!({"store": false, "cluster": false})), ("sensor", json!({}))]
    {
        office.put(&format!("twins/{twin}"), json!({"site": store, "desired": desired}));
        retry("serving a device", || agent.attempt("PUT", &format!("twins/{twin}"), Value::Null));
    }
    edit_prices(world, store, agent);
    run_fridge(world, agent);
    kill_sensor(world, store, agent);
}

/// Waits until the box has no pending edit of a twin and shows the cell's `desired`, and returns that.
fn converged(world: &World, agent: &Agent, twin: &str) -> anyhow::Result<Value> {
    let local = agent.attempt("GET", &format!("twins/{twin}"), Value::Null)?.json();
    let mut desired = world.office.get(&format!("twins/{twin}"))["properties"]["desired"].take();
    desired.as_object_mut().expect("desired is an object").retain(|name, _| !name.starts_with('$'));
    let is_judged = items(&local["edits"]).iter().all(|edit| edit["state"] != "pending");
    ensure!(is_judged && local["desired"] == desired, "the cell has {desired}, and the box {local}");
    Ok(desired)
}

fn edit_prices(world: &'static World, store: &'static str, agent: &'static Agent) {
    static PRICE: AtomicU64 = AtomicU64::new(1);
    /// Each price that the box has taken, and the status of its response.
    static TAKEN: Mutex<Vec<(u64, u16)>> = Mutex::new(Vec::new());
    world.repeat(1000, move || {
        let price = PRICE.fetch_add(1, Relaxed);
        if let Ok(response) = agent.send("PATCH", "twins/label/desired", json!({ "price": price }))
            && response.status < 300
        {
            TAKEN.lock().push((price, response.status));
        }
    });
    world.repeat(3000, move || {
        world.office.try_once("PATCH", "twins/label", json!({"desired": {"price": PRICE.fetch_add(1, Relaxed)}}));
    });
    world.at_end(move || {
        settle("box and cell converge", || converged(world, agent, "label"));
        let judged = world.office.get(&format!("sites/{store}/edits"));
        for (price, status) in std::mem::take(&mut *TAKEN.lock()) {
            let is_price = |edit: &&Value| items(&edit["changes"]).iter().any(|change| change["to"] == price);
            let verdicts: Vec<&Value> = items(&judged["items"]).iter().filter(is_price).collect();
            let is_right = matches!(verdicts[..], [verdict] if status != 200 || verdict["state"] == "accepted");
            check("an edit is judged once", is_right, || {
                format!("price {price}, status {status}: {}", json!(verdicts))
            });
            if verdicts[0]["state"] != "accepted" {
                event("edit overruled");
            }
        }
    });
}

fn run_fridge(world: &'static World, agent: &'static Agent) {
    let report =
        move |temperature: u64| agent.attempt("PATCH", "twins/fridge/reported", json!({ "temperature": temperature }));
    let temperature = || if (now().as_secs() / FRIDGE_PERIOD.as_secs()).is_multiple_of(2) { 4 } else { 12 };
    world.repeat(1000, move || drop(report(temperature())));
    world.at_end(move || {
        let last = temperature();
        settle("a store rule agrees with the cluster's", || {
            // A store rule reads only what the box has heard since its start.
            report(last)?;
            let desired = converged(world, agent, "fridge")?;
            let alarms = world.office.get("alarms?state=open");
            let is_open = |name: &str| items(&alarms["items"]).iter().any(|alarm| alarm["name"] == name);
            let states =
                [desired["store"] == true, desired["cluster"] == true, is_open("in-store"), is_open("in-cluster")];
            ensure!(states == [last > 8; 4], "at {last} degrees: {desired}, {alarms}");
            Ok(())
        });
    });
}

fn kill_sensor(world: &'static World, store: &'static str, agent: &'static Agent) {
    let poll = move || {
        agent.attempt("PUT", "twins/sensor/availability", json!({"state": "polled", "leaseSeconds": LEASE_SECONDS}))
    };
    retry("polling a device", poll);
    // The lease must outlive a power cut.
    std::thread::sleep(Duration::from_secs(1));
    let death = now() + Duration::from_secs(rand::random_range(0..=world.plan.seconds));
    let mut is_dead = false;
    world.repeat(500, move || {
        if now() < death {
            drop(poll());
        } else if !std::mem::replace(&mut is_dead, true) {
            note("the sensor dies");
        }
    });
    world.at_end(move || {
        settle("a dead device is noticed", || {
            let twin = world.office.get("twins/sensor");
            ensure!(twin["availability"]["state"] == "offline" && twin["connectionState"] != "Connected", "{twin}");
            let summary = world.office.get(&format!("sites:summary?site={store}"));
            let is_named = |problem: &Value| problem["kind"] == "devices-offline" && number(&problem["count"]) == 1;
            ensure!(items(&summary["sites"][0]["problems"]).iter().any(is_named), "{summary}");
            Ok(())
        });
    });
    let mut is_noticed = false;
    world.repeat(1000, move || {
        // An earlier outage is not final: the polls that ended it may still be queued on the box.
        let is_final = now() > death + Duration::from_secs(LEASE_SECONDS)
            && agent.attempt("GET", "twins/sensor?fresh", Value::Null).is_ok();
        let Some(twin) = world.office.try_once("GET", "twins/sensor", Value::Null) else { return };
        let looks_healthy = twin["connectionState"] == "Connected";
        check("a dead device never looks healthy again", !(is_noticed && looks_healthy), || twin.to_string());
        is_noticed |= is_final && twin["availability"]["state"] == "offline";
    });
}
