//! Tests imports, exports and site deletions on a node process that is killed midway.

use std::io::Write as _;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_node_harness::http::{Incoming, LAST_CHUNK, Request, tcp, write_chunk};
use twin_testkit::blocking::until;

use crate::process::{TIMEOUT, Twind};

fn item(site: &str, n: usize) -> String {
    format!("{}\n", json!({"id": format!("l-{n:05}"), "site": site, "tags": {"row": n % 9}, "desired": {"n": n}}))
}

/// Imports `items`, and kills the node after `kill_after` results, if given. Returns the node, unless it was killed,
/// and the results that arrived.
fn import(node: Twind, items: &[String], kill_after: Option<usize>) -> (Option<Twind>, Vec<Value>) {
    let request = Request::api("POST", "imports", &node.token).chunked("application/x-ndjson");
    let mut to = request.write(tcp(node.door.addr, TIMEOUT).unwrap()).unwrap();
    let reader = to.try_clone().unwrap();
    let mut parts: Vec<String> = items.chunks(100).map(<[String]>::concat).collect();
    // Holding back the last chunk ensures that the import is still running when the node is killed.
    let held_back = kill_after.and_then(|_| parts.pop());
    let sender = std::thread::spawn(move || {
        for part in parts {
            if write_chunk(&mut to, part).is_err() {
                return;
            }
        }
        if held_back.is_none() {
            let _ = to.write_all(LAST_CHUNK);
        }
    });
    let (mut node, mut results) = (Some(node), Vec::new());
    for result in Incoming::new(reader).unwrap().json_lines() {
        results.push(result);
        if kill_after.is_some_and(|after| results.len() >= after)
            && let Some(node) = node.take()
        {
            node.kill();
        }
    }
    sender.join().unwrap();
    (node, results)
}

fn exported(node: &Twind, query: &str) -> Vec<Value> {
    let mut lines = node.send(Request::api("GET", &format!("exports{query}"), &node.token)).json_lines();
    assert_eq!(lines.pop(), Some(json!({"end": true, "twins": lines.len()})));
    lines
}

#[test]
fn import_resumes_after_kill_from_first_unacknowledged_item() {
    const ITEMS: usize = 12_000;
    let dir = tempfile::tempdir().unwrap();
    let mut node = Twind::start(dir.path());
    node.expect(201, "PUT", "sites/store-1", Some(json!({})));
    let items: Vec<String> = (0..ITEMS).map(|n| item("store-1", n)).collect();
    let mut done = 0;
    for kill_after in [500, 1_000, 1_500] {
        let (_, results) = import(node, &items[done..], Some(kill_after));
        assert!(
            results.len() >= kill_after && done + results.len() < ITEMS,
            "the kill must interrupt the import: {}",
            results.len()
        );
        node = Twind::start(dir.path());
        let there = exported(&node, "?site=store-1");
        for (at, result) in results.iter().enumerate() {
            assert!([200, 201].contains(&result["status"].as_u64().unwrap()), "{result}");
            assert_eq!(there[done + at]["id"], result["id"], "an acknowledged item must be stored");
        }
        done += results.len();
    }
    let (left, results) = import(node, &items[done..], None);
    assert_eq!(results.len(), ITEMS - done);
    let node = left.unwrap();
    let twins = exported(&node, "?site=store-1");
    assert_eq!(twins.len(), ITEMS);
    for (n, twin) in twins.iter().enumerate() {
        // Each twin is still at version 1: retrying an item that was applied, but whose result was lost, changed
        // nothing.
        let wanted = json!({"id": format!("l-{n:05}"), "site": "store-1", "version": 1, "etag": "1-1-1",
                            "tags": {"row": n % 9}, "desired": {"n": n}, "reported": {}});
        assert_eq!(*twin, wanted);
    }
    node.kill();
}

#[test]
fn site_deletion_resumes_after_kill_and_versions_never_decrease() {
    assert!((0..5).any(|_| delete_site_with_kills()), "the deletion always finished before a kill");
}

/// Deletes a site while killing the node three times. Returns true if a kill happened while the site still had twins.
fn delete_site_with_kills() -> bool {
    const TWINS: usize = 4_000;
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    for site in ["store-1", "store-2"] {
        node.expect(201, "PUT", &format!("sites/{site}"), Some(json!({})));
    }
    node.expect(201, "PUT", "twins/other", Some(json!({"site": "store-2"})));
    node.expect(201, "POST", "sites/store-1/gateways", Some(json!({"name": "g"})));
    let items: Vec<String> = (0..TWINS).map(|n| item("store-1", n)).collect();
    let (node, results) = import(node, &items, None);
    let mut node = node.unwrap();
    assert_eq!(results.len(), TWINS);
    node.expect(200, "PATCH", "twins/l-03999", Some(json!({"desired": {"n": -1}})));
    let left = |node: &Twind| exported(node, "").iter().filter(|twin| twin["site"] == "store-1").count();

    let mut before = TWINS;
    let mut killed_in_between = false;
    let delete = Request::api("DELETE", "sites/store-1?cascade=true", &node.token);
    let _unanswered = delete.write(node.door.connect(TIMEOUT).unwrap()).unwrap();
    let marked = Instant::now();
    // A 404 also counts as begun, because the deletion may complete before this thread polls.
    let is_begun = |(status, site): (u16, Value)| status == 404 || site["deleting"] == true;
    while !is_begun(node.request("GET", "sites/store-1", None)) {
        assert!(marked.elapsed() < Duration::from_secs(60), "the site was not marked as deleting");
    }
    for _ in 0..3 {
        node.kill();
        node = Twind::start(dir.path());
        let (status, site) = node.request("GET", "sites/store-1", None);
        let now = left(&node);
        assert!(now <= before);
        killed_in_between |= now > 0;
        if status == 200 {
            assert_eq!(site["deleting"], true, "a restart must not cancel the deletion");
            assert!([404, 409].contains(&node.request("PUT", "twins/new", Some(json!({"site": "store-1"}))).0));
            assert!([404, 409].contains(&node.request("POST", "sites/store-1/gateways", Some(json!({"name": "h"}))).0));
        } else {
            assert_eq!((status, now), (404, 0), "the site's row is deleted after its twins");
        }
        before = now;
    }
    // The request is not repeated: a restarted node resumes the deletion by itself.
    until("the restarted node completes the deletion", || node.request("GET", "sites/store-1", None).0 == 404);
    assert_eq!((left(&node), exported(&node, "").len()), (0, 1), "the other site is unchanged");
    let (status, made) = node.request("PUT", "sites/store-1", Some(json!({})));
    assert_eq!((status, &made["gateways"]), (201, &json!([])));
    for (n, version) in [(0, 1), (3_999, 2)] {
        let twin = node.expect(201, "PUT", &format!("twins/l-{n:05}"), Some(json!({"site": "store-1"})));
        assert!(twin["incarnation"].as_u64() > Some(1), "{twin}");
        assert!(twin["properties"]["desired"]["$version"].as_u64() > Some(version), "{twin}");
    }
    node.kill();
    killed_in_between
}

/// Reads an export from `cursor`. Once the number of twins read reaches `after`, kills the node if `kill` is set, and
/// otherwise disconnects. Returns the node unless it was killed, the twins that arrived as complete lines, and whether
/// the export reached its end.
fn interrupted_export(
    node: Twind,
    cursor: Option<&str>,
    after: usize,
    kill: bool,
) -> (Option<Twind>, Vec<Value>, bool) {
    let path = cursor.map_or("exports".to_owned(), |cursor| format!("exports?cursor={cursor}"));
    let export = Request::api("GET", &path, &node.token).open(node.door.connect(TIMEOUT).unwrap()).unwrap();
    let mut lines = export.json_lines();
    let (mut node, mut twins) = (Some(node), Vec::new());
    loop {
        match lines.next() {
            // A kill resets the connection, or ends it in the middle of a line.
            None => return (node, twins, false),
            Some(line) if line["end"] == true => return (node, twins, true),
            Some(twin) => twins.push(twin),
        }
        if twins.len() == after {
            if !kill {
                return (node, twins, false);
            }
            node.take().into_iter().for_each(Twind::kill);
        }
    }
}

#[test]
fn interrupted_export_resumed_by_cursor_returns_each_twin_once() {
    const TWINS: usize = 6_000;
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(dir.path());
    for site in ["store-1", "store-2"] {
        node.expect(201, "PUT", &format!("sites/{site}"), Some(json!({})));
    }
    // The export must be far larger than the socket buffers, so that a kill interrupts it.
    let filler = "x".repeat(3_000);
    let items: Vec<String> = (0..TWINS)
        .map(|n| {
            let site = if n % 2 == 0 { "store-1" } else { "store-2" };
            format!("{}\n", json!({"id": format!("l-{n:05}"), "site": site, "desired": {"n": n, "filler": filler}}))
        })
        .collect();
    let (node, results) = import(node, &items, None);
    assert_eq!(results.len(), TWINS);
    let (mut node, mut twins): (_, Vec<Value>) = (node, Vec::new());
    let mut cut_in_the_middle = 0;
    for (after, kill) in [(300, true), (500, false), (400, true), (usize::MAX, false)] {
        let cursor =
            twins.last().map(|twin| format!("{}/{}", twin["site"].as_str().unwrap(), twin["id"].as_str().unwrap()));
        let running = node.take().unwrap_or_else(|| Twind::start(dir.path()));
        let (left, came, is_whole) = interrupted_export(running, cursor.as_deref(), after, kill);
        cut_in_the_middle += u32::from(!is_whole && kill);
        twins.extend(came);
        node = left;
        if is_whole {
            break;
        }
    }
    // Data in the socket buffers still arrives after a kill, so the second kill may come too late to interrupt the
    // export.
    assert!(cut_in_the_middle > 0, "no kill interrupted the export");
    let ids: Vec<&str> = twins.iter().map(|twin| twin["id"].as_str().unwrap()).collect();
    let wanted: Vec<String> =
        [0, 1].iter().flat_map(|odd| (0..TWINS).filter(move |n| n % 2 == *odd)).map(|n| format!("l-{n:05}")).collect();
    assert_eq!(ids, wanted, "each twin once, ordered by site and id");
    node.into_iter().for_each(Twind::kill);
}
