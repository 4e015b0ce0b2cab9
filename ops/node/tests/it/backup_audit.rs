//! Tests backups of three cells, taken while devices move and twins send messages between the cells. Each backup must
//! contain every device exactly once, and every message. A restored backup may deliver no more duplicate messages than
//! the cluster did without a restore.
//!
//! `TWINMESH_AUDIT_BACKUPS` sets the number of backups to take and restore.

use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use twin_backup::BackupReader;
use twin_node::restore::{RestoreOptions, restore};
use twin_node::{NodeOptions, RunnerCommand};
use twin_node_harness::{client_of, shut_down, start_node};
use twin_testkit::test_size;

use crate::cells::{answered, put, three_with};
use crate::cells_moves::move_to;
use crate::http::Client;
use crate::polling::until;

/// Each site and its cell.
const SITES: [(&str, &str); 3] = [("store", "first"), ("east", "berlin"), ("west", "paris")];
const CARTS: usize = 4;
/// Number of 28 KB twins, enough to overflow the connections' buffers.
const BULKY_TWINS: usize = 300;

/// A behaviour that sends numbered messages to the other sites, and counts gaps and duplicates in the messages that it
/// receives.
const POST_OFFICE: &str = "function turn({ message, state }) {
    state ??= { sent: 0, missing: 0, doubled: 0, last: {}, closed: 0 };
    if (message.name === 'letter') {
        const last = state.last[message.from] ?? 0;
        if (message.payload.number <= last) return { state: { ...state, doubled: state.doubled + 1 } };
        state.missing += message.payload.number - last - 1;
        state.last[message.from] = message.payload.number;
        state.closed += message.payload.isLast ? 1 : 0;
        return { state };
    }
    const payload = { number: ++state.sent, isLast: message.name === 'close' };
    return { state, send: message.payload.map(site => ({ to: 'post-' + site, site, name: 'letter', payload })) };
}";

#[derive(Default)]
struct Traffic {
    is_over: AtomicBool,
    moves: AtomicU64,
    /// The number of move requests that failed and were repeated. Each may leave an unfinished move in a backup.
    interruptions: AtomicU64,
}

impl Traffic {
    /// Calls `visit` for each site in round-robin order, until the traffic is stopped.
    fn tour(&self, first: usize, visit: impl Fn(&str)) {
        for (site, _) in SITES.into_iter().cycle().skip(first).take_while(|_| !self.is_over.load(Relaxed)) {
            visit(site);
            std::thread::sleep(Duration::from_millis(test_size(50, 10)));
        }
    }

    fn move_cart(&self, client: &Client, cart: usize, site: &str) {
        let attempt = || {
            let answer = client.post(&format!("twins/cart-{cart}/move"), json!({"site": site, "keepDesired": true}));
            assert!([200, 429, 503, 504].contains(&answer.status), "{}", answer.json());
            self.interruptions.fetch_add(u64::from(answer.status != 200), Relaxed);
            answer
        };
        answered(attempt, &[200]);
        self.moves.fetch_add(1, Relaxed);
    }
}

fn tell_post_office(client: &Client, site: &str, name: &str) {
    let others: Vec<&str> = SITES.iter().map(|(other, _)| *other).filter(|other| *other != site).collect();
    answered(|| client.post(&format!("twins/post-{site}/messages/{name}"), json!({ "payload": others })), &[202]);
}

/// Makes each `POST_OFFICE` twin send its last message, waits for those messages, and checks that no message is
/// missing. Returns the number of messages sent and the number of duplicates.
fn close_post_offices(client: &Client) -> [u64; 2] {
    for (site, _) in SITES {
        tell_post_office(client, site, "close");
    }
    let states = SITES.map(|(site, _)| {
        let state = || answered(|| client.get(&format!("twins/post-{site}/behaviour")), &[200])["state"].clone();
        until(state, |state| state["closed"].as_u64() >= Some(2))
    });
    assert!(states.iter().all(|state| state["missing"] == 0), "{states:?}");
    ["sent", "doubled"].map(|name| states.iter().map(|state| state[name].as_u64().unwrap()).sum())
}

/// Takes a backup, and calls `meanwhile` before reading the response body.
fn back_up(client: &Client, path: &Path, meanwhile: impl Fn()) {
    let mut failures = Vec::new();
    loop {
        let response = until(|| client.open("POST", "backup"), |response| response.status == 200);
        meanwhile();
        let backup = response.finish().unwrap().body;
        let (mut reader, _) = BackupReader::begin(&backup[..]).unwrap();
        let Some(error) = std::iter::from_fn(|| reader.next_frame().transpose()).find_map(Result::err) else {
            return std::fs::write(path, &backup).unwrap();
        };
        // An election may abort a backup.
        println!("{error}");
        failures.push(error.to_string());
        assert!(failures.len() < 10, "{failures:?}");
    }
}

/// Restores a backup, and checks its devices. Returns the numbers of duplicate messages and of unfinished moves.
async fn check_restored(from: PathBuf) -> (u64, u64) {
    let folder = tempfile::tempdir().unwrap();
    let data_dir = folder.path().join("restored");
    let options = RestoreOptions::new(from, &data_dir);
    let mut warnings = tokio::task::block_in_place(|| restore(&options, |_, _| {})).unwrap().warnings;
    let pins: Vec<String> = warnings.extract_if(.., |warning| warning.contains("were pinned")).collect();
    assert!(pins.len() == 3 && pins[0].contains("pinned to cell berlin (east)"), "{pins:?}");
    assert!(warnings.iter().all(|warning| warning.contains("is unfinished")), "{warnings:?}");
    let options = NodeOptions { runner: RunnerCommand::on_thread(), ..NodeOptions::local(data_dir) };
    let node = start_node(options).await;
    let client = client_of(&node);
    let carts = || {
        let query = "SELECT deviceId, site, tags.cart AS cart FROM devices WHERE properties.desired.price = 2";
        answered(|| client.post("query", json!({ "query": query })), &[200])["items"].as_array().unwrap().clone()
    };
    for placeholder in carts().iter().filter(|twin| twin["deviceId"].as_str().unwrap().starts_with("moving:")) {
        let to = json!({"site": placeholder["site"], "keepDesired": true});
        client.post(&format!("twins/cart-{}/move", placeholder["cart"]), to).expect(200);
    }
    let found: Vec<Value> = carts().iter().map(|twin| json!([twin["deviceId"], twin["cart"]])).collect();
    assert_eq!(found, (0..CARTS).map(|cart| json!([format!("cart-{cart}"), cart])).collect::<Vec<_>>());
    let nomad = answered(|| client.get("twins/nomad"), &[200, 404]);
    assert_eq!(nomad["site"], nomad["properties"]["desired"]["site"], "{nomad}");
    let [_, doubled] = close_post_offices(&client);
    node.shutdown().await;
    (doubled, warnings.len() as u64)
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn backups_of_three_cells_have_each_moving_device_and_each_crossing_message_exactly_once() {
    let count: usize = std::env::var("TWINMESH_AUDIT_BACKUPS").map_or(3, |count| count.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |options| options.runner = RunnerCommand::on_thread()).await;
    let client = &clients[0];
    for (cell, near) in [("berlin", "n2"), ("paris", "n3")] {
        // 400 means that an earlier attempt added the cell, but its response was lost.
        answered(|| client.post("cells", json!({"name": cell, "near": near})), &[201, 400]);
    }
    put(
        client,
        "behaviours/post",
        &json!({"where": "tags.post = true", "on": ["message"], "fromSites": ["*"], "code": POST_OFFICE}),
    );
    for (site, cell) in SITES {
        put(client, &format!("sites/{site}"), &json!({"place": {"cell": cell}}));
        put(client, &format!("twins/post-{site}"), &json!({"site": site, "tags": {"post": true}}));
        until(|| client.get(&format!("twins/post-{site}/behaviour")).status, |status| *status == 200);
    }
    for cart in 0..CARTS {
        put(
            client,
            &format!("twins/cart-{cart}"),
            &json!({"site": "store", "tags": {"cart": cart}, "desired": {"price": 2}}),
        );
    }
    let texts: serde_json::Map<String, Value> = (0..7).map(|at| (format!("t{at}"), json!("x".repeat(4000)))).collect();

    let traffic = Traffic::default();
    let backups: Vec<PathBuf> = (0..count).map(|number| folder.path().join(format!("{number}.twinbackup"))).collect();
    std::thread::scope(|scope| {
        let traffic = &traffic;
        let _stop = DropGuard::new((), |()| traffic.is_over.store(true, Relaxed));
        for (cart, client) in (0..CARTS).zip(clients.iter().cycle()) {
            scope.spawn(move || traffic.tour(cart, |site| traffic.move_cart(client, cart, site)));
        }
        scope.spawn(|| traffic.tour(0, |site| tell_post_office(client, site, "write")));
        // A twin id can also reach another cell without a move: delete the twin, and create it in another site.
        scope.spawn(|| {
            traffic.tour(0, |site| {
                answered(|| client.delete("twins/nomad"), &[204, 404]);
                let create = || client.put("twins/nomad", json!({"site": site, "desired": {"site": site}}));
                answered(create, &[200, 201, 409]);
            });
        });
        let await_moves = |more: usize| {
            let goal = traffic.moves.load(Relaxed) + more as u64;
            until(|| traffic.moves.load(Relaxed), |moves| *moves >= goal);
        };
        for path in &backups[1..] {
            await_moves(1);
            back_up(client, path, || ());
        }
        // This backup stalls in its last cell, while the carts keep moving.
        for number in 0..BULKY_TWINS {
            put(client, &format!("twins/bulky-{number}"), &json!({ "desired": texts }));
        }
        back_up(client, &backups[0], || await_moves(4 * CARTS));
    });
    // A delivery that times out is retried, so duplicates occur even without a restore.
    let [letters, doubled_without_restore] = close_post_offices(client);

    // Repeat a device replacement after its site has moved out of the first cell, where the replaced twin's id remains.
    put(client, "twins/old", &json!({"site": "store"}));
    let replace = || client.post("twins/old/replace", json!({"by": "new"}));
    answered(replace, &[200]);
    move_to(client, "berlin");
    assert_eq!(answered(replace, &[200, 404]), json!({"omitted": []}));
    shut_down(nodes).await;

    let interruptions = traffic.interruptions.load(Relaxed);
    let mut unfinished_in_all = 0;
    for backup in backups {
        let (doubled, unfinished) = check_restored(backup.clone()).await;
        assert!(doubled <= doubled_without_restore, "{doubled} doubled letters in {}", backup.display());
        assert!(unfinished <= interruptions, "{unfinished} unfinished moves in {}", backup.display());
        unfinished_in_all += unfinished;
    }
    println!(
        "{count} backups; {} moves, {interruptions} interrupted, {unfinished_in_all} restored unfinished; {} letters, \
         {doubled_without_restore} doubled without a restore",
        traffic.moves.load(Relaxed),
        2 * letters,
    );
}
