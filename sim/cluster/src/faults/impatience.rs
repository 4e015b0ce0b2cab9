//! Simulates an impatient operator, who runs commands concurrently, abandons them, and ignores refusals. Extra nodes
//! join and leave.
//!
//! **Law:** when the faults end, either every site is served, or `doctor` fails and following its advice restores
//! service.
//!
//! **Law:** unless a node was lost permanently, no cell needs to be recovered. Until a recovery, no acknowledged price
//! is lost.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{scope, sleep};

use parking_lot::Mutex;
use rand::{random_bool, random_range};
use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_node::JoinOptions;
use twin_sim_kernel::now;
use twin_workloads::json::{items, number, text};
use twin_workloads::ledger::{check, event, note, retry};
use twin_workloads::pick;

use super::schedule::{Injection, inject_randomly};
use crate::limits::{ADVICE_ROUNDS_MAX, FURTHER_NODES_MAX, NOTICE_TIME, RETRY_PAUSE, SELF_HEALING_TIME};
use crate::run::expect_progress;
use crate::world::{Machine, World, doctor};

/// The names of the cells that the operator adds. The cluster's controller may delete cells whose names begin with
/// `auto-`.
const CELLS: [&str; 4] = ["east", "west", "auto-8", "auto-9"];

/// Whether this run loses nodes permanently.
static LOSES_NODES: AtomicBool = AtomicBool::new(false);
/// The nodes that were lost. They are restarted only if `doctor` offers no other remedy.
static LOST: Mutex<Vec<&'static Machine>> = Mutex::new(Vec::new());

/// Adds nodes and cells, injects the plan's faults, checks the laws, and shrinks the cluster again.
pub(crate) fn run_impatiently(world: &'static World) {
    LOSES_NODES.store(random_bool(0.6), Relaxed);
    for name in ["n4", "n5", "n6"] {
        world.add_node(name).make_disposable();
    }
    world.await_health();
    for (cell, near) in CELLS.iter().zip(["n1", "n4"]) {
        retry("adding a cell", || match world.office.attempt("POST", "cells", json!({"name": cell, "near": near})) {
            // An earlier attempt added the cell, but returned an error because the controller moved the leader while
            // the request was pending.
            Err(error) if error.to_string().contains("already exists") => Ok(Value::Null),
            result => result,
        });
    }
    for store in &world.testbed.stores {
        world.office.put(&format!("sites/{store}"), json!({"place": {"cell": pick(&CELLS[..2])}}));
        world.office.put(&format!("twins/{store}-label"), json!({"site": store, "desired": {"price": 0}}));
    }

    let has_ended = AtomicBool::new(false);
    scope(|scope| {
        for store in &world.testbed.stores {
            scope.spawn(|| raise_prices(world, store, &has_ended));
        }
        inject_randomly(world);
        has_ended.store(true, Relaxed);
    });

    follow_advice(world);
    shrink(world);
}

fn raise_prices(world: &World, store: &str, has_ended: &AtomicBool) {
    let mut acknowledged = 0;
    while !has_ended.load(Relaxed) {
        acknowledged = raise_price(world, store, acknowledged).unwrap_or(acknowledged);
        sleep(5 * RETRY_PAUSE);
    }
}

/// Increments the store's price, and returns the new price if the write was acknowledged. The write is conditional, so
/// a delayed write cannot lower the price.
fn raise_price(world: &World, store: &str, acknowledged: u64) -> Option<u64> {
    let id = format!("{store}-label");
    let twin = world.office.attempt("GET", &format!("twins/{id}"), Value::Null).ok()?;
    let price = number(&twin["properties"]["desired"]["price"]);
    check("an acknowledged price is kept", price >= acknowledged, || format!("{twin} after {acknowledged}"));

    let request = Request::new(Method::PATCH, ApiPath::new("twins").segment(&id).ok()?)
        .header("if-match", format!("\"{}\"", text(&twin["etag"])))
        .json(json!({"desired": {"price": price + 1}}));
    world.office.send(&request).ok().map(|_| price + 1)
}

/// Runs one random operator command. A command that removes or loses nodes acts on one or two of the added nodes
/// concurrently.
pub(super) fn impatience(injection: &Injection) {
    let world = injection.world;
    let attempt = |method, path: &str, body| drop(world.office.attempt(method, path, body));
    let nodes = world.added_nodes();
    let cell = pick(&CELLS);

    match random_range(0..9) {
        0 | 1 => each_of_some(injection, "removal", &nodes, remove_at_once),
        2 => each_of_some(injection, "leaving", &nodes, leave),
        3 if LOSES_NODES.load(Relaxed) => each_of_some(injection, "loss", &nodes, lose_and_replace),
        4 => {
            injection.begin("new node");
            join(injection, None);
        }
        5 | 6 => {
            injection.begin(format_args!("new cell {cell}"));
            let near = pick(&world.machines()).name();
            attempt("POST", "cells", json!({"name": cell, "near": near}));
            attempt("PUT", &format!("sites/{}", pick(&world.testbed.stores)), json!({"place": {"cell": cell}}));
        }
        7 => {
            injection.begin(format_args!("deletion of cell {cell}"));
            attempt("DELETE", &format!("cells/{cell}"), Value::Null);
        }
        _ => {
            injection.begin("balancing");
            attempt("PUT", &format!("sites/{}", pick(&world.testbed.stores)), json!({"place": {"auto": true}}));
            attempt("PUT", "cells:balance", json!({"enabled": random_bool(0.5)}));
        }
    }
}

fn each_of_some(injection: &Injection, what: &str, nodes: &[&'static Machine], act: fn(&Injection, &'static Machine)) {
    let first = random_range(0..nodes.len().max(1));
    scope(|scope| {
        for node in nodes.iter().skip(first).take(pick(&[1, 2, 2])) {
            injection.begin(format_args!("{what} of {}", node.name()));
            scope.spawn(move || act(injection, node));
        }
    });
}

fn remove_at_once(injection: &Injection, node: &'static Machine) {
    let world = injection.world;
    if world.office.attempt("DELETE", &format!("nodes/{}", node.name()), Value::Null).is_ok() {
        world.discard_node(node);
    }
}

fn leave(injection: &Injection, node: &'static Machine) {
    let world = injection.world;
    let path = format!("nodes/{}/leave", node.name());
    let until = now() + injection.duration;
    while now() < until {
        if world.office.attempt("POST", &path, json!({})).is_ok_and(|leaving| leaving.is_null()) {
            return world.discard_node(node);
        }
        sleep(RETRY_PAUSE);
    }

    if random_bool(0.5) {
        drop(world.office.attempt("DELETE", &path, Value::Null));
    }
}

fn lose_and_replace(injection: &Injection, node: &'static Machine) {
    if injection.may_kill(1) {
        node.cut_power();
        LOST.lock().push(node);
        sleep(NOTICE_TIME);
        join(injection, Some(node.name()));
    }
}

fn join(injection: &Injection, replaced: Option<&str>) {
    let world = injection.world;
    let body = replaced.map_or(json!({}), |name| json!({ "replace": name }));
    if world.added_nodes().len() < FURTHER_NODES_MAX
        && let Ok(invitation) = world.office.attempt("POST", "nodes:invite", body)
    {
        let token = text(&invitation["token"]).to_owned();
        let invitation = JoinOptions { at: pick(&world.nodes).peer_address(), token };
        world.start_node(&injection.new_name(), invitation).make_disposable();
    }
}

/// Creates a store's label anew if it is missing and the store is in one of the `recovered` cells. A recovery may lose
/// the twins of a site that had just moved in.
fn recreate_lost_label(world: &World, store: &str, recovered: &[String]) {
    let get = |path: &str| world.office.attempt("GET", path, Value::Null);
    let is_in_recovered = |site: Value| recovered.iter().any(|cell| site["place"]["cell"] == *cell);
    let label = format!("twins/{store}-label");

    if !recovered.is_empty()
        && get(&format!("sites/{store}")).is_ok_and(is_in_recovered)
        && get(&label).is_err_and(|error| error.is("twin-not-found"))
    {
        drop(world.office.attempt("PUT", &label, json!({"site": store, "desired": {"price": 0}})));
    }
}

/// Whether all cells have leaders, and all sites accept writes, within `SELF_HEALING_TIME`.
fn heals(world: &World, recovered: &[String]) -> bool {
    let has_leaders = || {
        let cells = world.office.attempt("GET", "cells", Value::Null);
        cells.is_ok_and(|cells| items(&cells["cells"]).iter().all(|cell| cell["leaderlessSeconds"].is_null()))
    };
    let is_served = || {
        world.testbed.stores.iter().all(|store| {
            recreate_lost_label(world, store, recovered);
            raise_price(world, store, 0).is_some()
        })
    };

    let until = now() + SELF_HEALING_TIME;
    while now() < until {
        expect_progress();
        if has_leaders() && is_served() {
            return true;
        }
        sleep(5 * RETRY_PAUSE);
    }
    false
}

fn follow_advice(world: &World) {
    let mut recovered = Vec::new();
    for _ in 0..ADVICE_ROUNDS_MAX {
        if heals(world, &recovered) {
            return;
        }

        expect_progress();
        let remedies = doctor::remedies(world);
        check("doctor fails while a site is not served", !remedies.is_empty(), || {
            world.office.get("cells").to_string()
        });
        let commands: Vec<Vec<&str>> = remedies.iter().flat_map(|remedy| doctor::commands_in(remedy)).collect();
        for command in commands.iter().filter(|command| command[0] == "cell") {
            let is_excused = LOSES_NODES.load(Relaxed) || command[1] != "recover";
            check("commands alone never end a cell", is_excused, || command.join(" "));
            note(format_args!("following the advice: {}", command.join(" ")));
            event("advice followed");
            expect_progress();
            world.twinctl(command);
            recovered.extend((command[1] == "recover").then(|| command[2].to_owned()));
        }
        if commands.iter().all(|command| command[0] != "cell") && remedies.iter().any(|text| text.contains("start")) {
            note("following the advice to start the lost nodes");
            std::mem::take(&mut *LOST.lock()).into_iter().for_each(Machine::restart);
        }
    }
    check("doctor's advice serves the sites", heals(world, &recovered), || doctor::remedies(world).join("; "));
}

/// Removes all added nodes concurrently.
fn shrink(world: &World) {
    expect_progress();
    retry("turning balancing off", || world.office.attempt("PUT", "cells:balance", json!({"enabled": false})));

    // Kills the added nodes that have not joined yet, which could otherwise join after their removal.
    let listed = world.office.get("nodes");
    let is_member = |node: &Machine| items(&listed["nodes"]).iter().any(|listed| listed["name"] == node.name());
    world.added_nodes().into_iter().filter(|node| !is_member(node)).for_each(Machine::kill);

    expect_progress();
    scope(|scope| {
        for node in world.added_nodes() {
            scope.spawn(|| world.remove_node(node));
        }
    });
}
