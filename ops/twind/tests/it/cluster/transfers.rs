//! Tests transactions while the leader is killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;
use twin_client::{Client, Key, Options, Update};
use twin_testkit::blocking::wait_for;

use super::three::Three;

const CLIENTS: usize = 4;
const TWINS: usize = 6;

/// Returns a twin's desired `units`, and an update that increases the value by `added` if the twin is still unchanged.
fn add(client: &Client, id: &str, added: i64) -> (i64, Update) {
    let twin = client.twin(id).unwrap().unwrap();
    let units = twin.properties.desired["units"].as_i64().unwrap();
    (units, Update { if_match: Some(twin.etag), ..Update::desired(json!({ "units": units + added })) })
}

#[twin_sim_kernel::test]
fn transfers_among_twins_keep_their_sum_when_the_leader_is_killed() {
    let mut three = Three::start();
    let urls: Vec<_> = three.members.iter().map(|member| member.process().ready["http"].as_str().unwrap()).collect();
    let mut options = Options::new(urls.join(",").parse().unwrap(), &three.token);
    options.retry_for = Duration::from_secs(200);
    let client = Client::new(options).unwrap();
    let id = |number: usize| format!("t{}", number % TWINS);
    for number in 0..TWINS {
        client.put_twin(&id(number), None, &Update::desired(json!({"units": 100}))).unwrap();
    }

    let (committed, stops) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let mut threads = Vec::new();
    for number in 0..CLIENTS {
        let (client, committed, stops) = (client.clone(), committed.clone(), stops.clone());
        threads.push(std::thread::spawn(move || {
            for round in (0..usize::MAX).take_while(|_| !stops.load(Ordering::Relaxed)) {
                let (from, to) = (id(round + number), id(round + 2 * number + 1));
                let updates = [(from.as_str(), add(&client, &from, -1).1), (to.as_str(), add(&client, &to, 1).1)];
                // An error means a conflict or an unknown outcome. In both cases the sum of all `units` must stay the
                // same.
                if client.transact(&updates, &Key::None).is_ok() {
                    committed.fetch_add(1, Ordering::Relaxed);
                }
            }
        }));
    }
    let commit_more = || {
        let before = committed.load(Ordering::Relaxed);
        wait_for("transactions commit", || committed.load(Ordering::Relaxed), |count| *count >= before + 40);
    };
    commit_more();
    let active = three.active();
    three.members[active].kill();
    commit_more();
    stops.store(true, Ordering::Relaxed);
    for thread in threads {
        thread.join().unwrap();
    }

    // A transaction whose outcome was unknown may still commit, so the twins are read until two passes agree.
    let read = || (0..TWINS).map(|number| add(&client, &id(number), 0)).collect::<Vec<_>>();
    let (twins, _) = wait_for("two reads of the twins agree", || (read(), read()), |(one, other)| one == other);
    assert_eq!(twins.iter().map(|(units, _)| units).sum::<i64>(), 600, "{twins:?}");
}
