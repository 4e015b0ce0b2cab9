//! Site tokens, which give access to one site's twins and nothing else.

use std::cell::{Cell, RefCell};
use std::time::Instant;

use serde_json::{Value, json};
use twin_changes::{AzureJobFields, ChangePlan, Changes};
use twin_cluster::limits::TOKENS_MAX;
use twin_cluster_harness::changes::{id, plan};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options, Severity};
use twin_node_harness::shut_down;

use crate::cells::{add_gateway, answered, leader, put, refused, report, three};
use crate::cells_events::press;
use crate::http::{Client, Response};
use crate::polling::{WAIT_TIMEOUT, until};
use crate::temp_node::TempNode;

/// Creates a site token. Each retry uses a new name, since an attempt whose response was lost may have registered the
/// previous name.
pub(super) fn token_of(admin: &Client, site: &str, scope: &str) -> Client {
    let tries = Cell::new(0);
    let add = || {
        let name = format!("{site}-{scope}-{}", tries.replace(tries.get() + 1));
        admin.post("tokens", json!({ "name": name, "scope": scope, "site": site }))
    };
    admin.with_token(answered(add, &[201])["token"].as_str().unwrap())
}

/// Signs in to the console with a sign-in code issued for the client's token.
fn console_of(client: &Client) -> Client {
    let exchange = || {
        let code = answered(|| client.send("POST", "console:invite", &[], None), &[201]);
        let (json, body) = ([("Content-Type", "application/json")], json!({ "code": code["code"] }).to_string());
        client.send_bare("POST", "/console/token", &json, Some(body.as_bytes()))
    };
    client.with_token(answered(exchange, &[201])["token"].as_str().unwrap())
}

/// Creates two sites with one twin each. Returns an admin client, and a client with a `steer` token for the first site.
async fn two_stores() -> (TempNode, Client, Client) {
    let world = TempNode::start().await;
    let admin = world.client();
    for (site, twin) in [("kassel", "ours"), ("lyon", "theirs")] {
        admin.put(&format!("sites/{site}"), json!({})).expect(201);
        admin.put(&format!("twins/{twin}"), json!({ "site": site, "desired": { "price": 1 } })).expect(201);
    }
    let manager = token_of(&admin, "kassel", "steer");
    (world, admin, manager)
}

fn text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

/// The operations that accept a site token, in addition to the operations on a twin's sections, `postMessages`, and the
/// console's sign-in and sign-out. All other operations must refuse site tokens. Add a new operation here only after
/// confining it to the token's site.
const LIMITED: [&str; 51] = [
    "testTwinAlarms",
    "getVocabulary",
    "describeAlarm",
    "listSiteCoverage",
    "getTwinDescription",
    "getTwinMapping",
    "listDeviceKinds",
    "listUnknownDevices",
    "listMutes",
    "muteTwin",
    "unmuteTwin",
    "muteSite",
    "unmuteSite",
    "listReports",
    "getReport",
    "getSiteContent",
    "replaceDevice",
    "transact",
    "listEdits",
    "listAlarms",
    "acknowledgeTwinAlarm",
    "clearTwinAlarm",
    "acknowledgeSiteAlarm",
    "clearSiteAlarm",
    "listReminders",
    "getReminder",
    "putReminder",
    "deleteReminder",
    "getTwinBehaviour",
    "sendMessage",
    "callBehaviour",
    "listTwinSeries",
    "getTwinSeries",
    "listTwins",
    "query",
    "export",
    "observe",
    "getTwin",
    "putTwin",
    "patchTwin",
    "deleteTwin",
    "getDelta",
    "getAlarms",
    "getHistory",
    "callMethod",
    "observeTwin",
    "summarizeSites",
    "getSite",
    "listSiteDevices",
    "getOwnToken",
    "inviteToConsole",
];

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn every_operation_refuses_a_site_token_or_confines_it_to_its_site() {
    let (world, admin, manager) = two_stores().await;
    walk_operations(&admin, &[&manager, &console_of(&manager)]);
    for path in ["console:signIn", "console:signOut"] {
        assert_eq!(manager.send("POST", path, &[], None).problem(409), "not-a-console-token", "{path}");
    }
    world.node.shutdown().await;
}

/// Calls every API operation with each of `callers`, which have scope `steer` in `kassel` and no rights in `lyon`, and
/// checks that the sites are isolated. The twin `ours` is in `kassel`, and `theirs` in `lyon`.
pub(super) fn walk_operations(admin: &Client, callers: &[&Client]) {
    let before = answered(|| admin.get("twins/theirs"), &[200]);
    let description = admin.get("/openapi.json").expect(200).json();
    let mut walked = 0;
    for (path, item) in description["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/api/")) {
        for (method, operation) in item.as_object().unwrap() {
            let id = operation["operationId"].as_str().unwrap();
            let body = match id {
                "query" => json!({ "query": "SELECT * FROM devices" }),
                "replaceDevice" => json!({ "by": "spare" }),
                "putReminder" => json!({ "in": "PT1H" }),
                "putTwin" => json!({ "site": "kassel" }),
                "muteTwin" | "muteSite" => json!({ "for": "PT1H", "reason": "cleaning" }),
                _ => json!({}),
            };
            let body = operation.get("requestBody").map(|_| body.to_string());
            let ask = |client: &Client, name: &str| {
                let real = path.replace("{id}", name).replace("{name}", "x").replace("{pointer}", "price");
                let real = if id == "getDelta" { format!("{real}?since=0") } else { real };
                let real = if id == "describeAlarm" {
                    format!("{real}?site={name}&twin=theirs&name=warm&number=1")
                } else {
                    real
                };
                let json = [("Content-Type", "application/json")];
                let send = || client.send(&method.to_uppercase(), &real, &json, body.as_ref().map(String::as_bytes));
                until(send, |answer| ![429, 502, 503, 504].contains(&answer.status))
            };
            for client in callers.iter().filter(|_| !["signInToConsole", "signOutOfConsole"].contains(&id)) {
                if id == "postMessages" {
                    assert_eq!(ask(client, "").problem(403), "insufficient-scope");
                } else if !LIMITED.contains(&id) && operation["tags"][0] != "sections" {
                    let own = if path.contains("/twins/{id}") { "ours" } else { "kassel" };
                    assert_eq!(ask(client, own).problem(403), "outside-site", "{id}");
                } else if id == "describeAlarm" {
                    assert_eq!(ask(client, "kassel").problem(404), "alarm-not-found");
                    assert_eq!(ask(client, "lyon").problem(403), "outside-site");
                } else if id == "putTwin" {
                    let taken = ask(client, "theirs");
                    assert!(taken.problem(409) == "other-site" && !text(&taken).contains("lyon"), "{}", text(&taken));
                } else if path.contains("/twins/{id}") {
                    let (theirs, none) = (ask(client, "theirs"), ask(client, "nobody"));
                    assert_eq!(theirs.problem(404), "twin-not-found", "{id}");
                    assert_eq!(text(&theirs).replace("theirs", "nobody"), text(&none), "{id}");
                } else if path.contains("/sites/{id}") {
                    let own = ask(client, "kassel");
                    let may_lack = path.contains("{name}") || id == "unmuteSite";
                    assert!(
                        own.status < 300 || may_lack && own.problem(404) != "site-not-found",
                        "{id}: {}",
                        text(&own)
                    );
                    assert_eq!(ask(client, "lyon").problem(403), "outside-site", "{id}");
                    assert_eq!(text(&ask(client, "lyon")), text(&ask(client, "nowhere")), "{id}");
                } else if !["observe", "inviteToConsole", "listAlarms", "transact"].contains(&id) {
                    let shown = text(&ask(client, "").expect(200));
                    assert!(shown.contains("kassel") && !shown.contains("lyon"), "{id}: {shown}");
                }
            }
            walked += 1;
        }
    }
    assert!(walked > 60, "{walked}");
    assert_eq!(answered(|| admin.get("twins/theirs"), &[200]), before);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_token_changes_its_own_twins_and_cannot_reach_other_sites() {
    let (world, admin, manager) = two_stores().await;
    let key = [("Idempotency-Key", "k")];
    manager.json("PATCH", "twins/ours", &key, json!({ "desired": { "price": 2 } })).expect(200);
    assert_eq!(manager.get("twins/ours/desired/price?consistency=stale").expect(200).json(), 2);
    assert_eq!(manager.post("twins/ours/methods/blink", json!({})).problem(409), "not-connected");
    assert_eq!(manager.put("twins/new", json!({})).expect(201).json()["site"], "kassel");
    manager.delete("twins/new").expect(204);
    for twin in ["new", "ours", "theirs"] {
        assert_eq!(manager.put(&format!("twins/{twin}"), json!({ "site": "lyon" })).problem(403), "outside-site");
    }
    assert_eq!(token_of(&admin, "kassel", "read").put("twins/ours", json!({})).problem(403), "insufficient-scope");

    // Neither a stored idempotency key nor a precondition reveals that another site's twin exists.
    let patch = json!({ "desired": { "price": 3 } });
    admin.json("PATCH", "twins/theirs", &key, patch.clone()).expect(200);
    for headers in [key, [("If-Match", "\"1\"")]] {
        manager.json("PATCH", "twins/theirs", &headers, patch.clone()).problem(404);
    }
    manager.json("POST", "twins/theirs/methods/blink", &key, json!({})).problem(404);
    manager.put("twins/theirs?again=true", json!({})).problem(404);
    manager.get("twins/theirs?consistency=stale").problem(404);

    for path in ["twins", "exports", "events", "sites:summary"] {
        for query in ["site=lyon", "site=kassel&site=lyon", "s%69te=lyon", "site=nowhere"] {
            assert_eq!(manager.get(&format!("{path}?{query}")).problem(403), "outside-site", "{path}?{query}");
        }
    }
    for query in ["site=", "site", "cursor=lyon/a", "cell=first", "consistency=stale", "where=site%3D'lyon'"] {
        for path in ["twins", "exports"] {
            let shown = text(&manager.get(&format!("{path}?{query}")));
            assert!(!shown.contains("theirs"), "{path}?{query}: {shown}");
        }
    }
    for (condition, twins) in [("IS_DEFINED(site)", 1), ("site = 'lyon'", 0), ("deviceId IN ['theirs', 'ours']", 1)] {
        let query = json!({ "query": format!("SELECT COUNT() AS n FROM devices WHERE {condition}") });
        for path in ["query", "query?consistency=stale"] {
            assert_eq!(manager.post(path, query.clone()).expect(200).json()["items"][0]["n"], twins, "{condition}");
        }
    }
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_token_streams_omit_other_sites_events_even_for_a_reused_twin_id() {
    let (world, admin, manager) = two_stores().await;
    let streams = [manager.observe("events"), manager.observe("twins/ours/events")];
    admin.patch("twins/theirs", json!({ "tags": { "a": 1 } })).expect(200);
    for site in ["lyon", "kassel"] {
        admin.delete("twins/ours").expect(204);
        admin.put("twins/ours", json!({ "site": site })).expect(201);
    }
    for mut events in streams {
        for kind in ["deleted", "created"] {
            let (told, event) = events.next();
            assert_eq!((told.as_str(), &event["site"]), (kind, &json!("kassel")), "{event}");
        }
    }
    let _open: Vec<_> = (0..twin_node::limits::OBSERVERS_MAX / 2).map(|_| admin.observe("events")).collect();
    assert_eq!(manager.get("events").problem(429), "busy", "the rest is the back office's");
    admin.observe("events");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn event_stream_limit_is_per_site_and_does_not_block_other_sites() {
    let (world, admin, manager) = two_stores().await;
    let open: Vec<_> = (0..twin_node::limits::SITE_OBSERVERS_MAX).map(|_| manager.observe("events")).collect();
    let colleague = token_of(&admin, "kassel", "read");
    for path in ["events", "twins/ours/events"] {
        assert_eq!(colleague.open("GET", path).status, 429, "{path}");
    }
    colleague.get("exports").expect(200);
    token_of(&admin, "lyon", "read").observe("events");
    drop(open);
    until(|| colleague.open("GET", "events").status, |status| *status == 200);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_tokens_are_deleted_with_their_site_and_do_not_count_against_the_token_limit() {
    let (world, admin, manager) = two_stores().await;
    let add = |body: Value| admin.post("tokens", body);
    assert_eq!(add(json!({ "name": "x", "scope": "read", "site": "none" })).problem(404), "site-not-found");
    add(json!({ "name": "x", "scope": "operate", "site": "lyon" })).problem(422);
    add(json!({ "name": "x", "scope": "read", "site": "lyon", "azureSite": "lyon" })).problem(422);
    for n in 0..TOKENS_MAX {
        add(json!({ "name": format!("a-{n}"), "scope": "read", "site": "lyon" })).expect(201);
    }
    assert_eq!(admin.delete("tokens/admin").problem(409), "last-token");
    add(json!({ "name": "ci", "scope": "read" })).expect(201);

    let page = console_of(&manager);
    assert_eq!(page.get("token").expect(200).json()["site"], "kassel");
    let events = manager.observe("events");
    for site in ["kassel", "lyon"] {
        answered(|| admin.delete(&format!("sites/{site}?cascade=true")), &[204, 404]);
    }
    admin.put("sites/kassel", json!({})).expect(201);
    for client in [&manager, &page] {
        assert_eq!(client.get("twins").problem(401), "unauthorized", "a later site of that id is another one");
    }
    assert_eq!(admin.get("tokens").json()["tokens"].as_array().unwrap().len(), 2);
    let events = RefCell::new(events);
    until(|| events.borrow_mut().line(), String::is_empty);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_recreated_site_shows_no_events_alarms_or_counts_of_the_deleted_one() {
    let world = TempNode::start().await;
    let (admin, label) = (world.client(), TwinId::new("label").unwrap());
    let (folder, node) = (tempfile::tempdir().unwrap(), world.node.quic_addr().to_string());
    let open =
        |name: &str| Gateway::open(Options::new(node.clone(), add_gateway(&admin), folder.path().join(name))).unwrap();
    let summary = |client: &Client| client.get("sites:summary?site=store").expect(200).json()["sites"][0].clone();
    // This observer stays connected, so that the in-memory ring keeps all events.
    let mut of_all_sites = admin.observe("events");
    let before = of_all_sites.next_id();

    admin.put("sites/store", json!({ "enrolment": "open", "title": "Old" })).expect(201);
    let gateway = open("old");
    report(&gateway, &label, 1).await;
    press(&gateway, 1..=1).await;
    gateway.alarm(&label, "warm", Severity::Major, &json!({})).await.unwrap().acked().await.unwrap();
    gateway.shutdown().await;
    until(|| summary(&admin), |site| site["twins"]["alarms"] == 1);
    answered(|| admin.delete("sites/store?cascade=true"), &[204, 404]);

    admin.put("sites/store", json!({ "enrolment": "open" })).expect(201);
    let manager = token_of(&admin, "store", "read");
    let site = summary(&manager);
    assert!(site["title"].is_null() && site["twins"]["total"] == 0 && site["twins"]["alarms"] == 0, "{site}");
    let gateway = open("new");
    report(&gateway, &label, 2).await;
    press(&gateway, 2..=2).await;
    for (client, path) in [(&manager, "events"), (&manager, "twins/label/events"), (&admin, "events?site=store")] {
        // Resuming from `before` replays from the in-memory ring. Resuming from an invalid id replays from stored rows.
        for id in [before.as_str(), "nonsense"] {
            let mut events = client.observe_after(path, id);
            let (kind, reset) = events.next();
            assert!(kind == "reset" && reset["eventsFollow"] == false, "{path} after {id}: {kind} {reset}");
            assert_eq!(events.next().1["payload"], 2, "{path} after {id}");
        }
    }
    let mut events = admin.observe_after("events", "nonsense");
    assert_eq!(events.next().0, "reset");
    assert_eq!(events.next().1["payload"], 1, "an observer of all sites loses nothing");
    gateway.shutdown().await;
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_token_sees_only_its_site_at_any_node_with_several_cells() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let admin = &clients[0];
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| admin.post("cells", json!({ "name": "berlin", "near": "n2" })), &[201, 400]);
    leader(admin, "berlin");
    let sites = [("kassel", "berlin"), ("potsdam", "berlin"), ("lyon", "first")];
    for (site, cell) in sites {
        put(admin, &format!("sites/{site}"), &json!({ "place": { "cell": cell } }));
        put(admin, &format!("twins/of-{site}"), &json!({ "site": site }));
    }
    for site in ["kassel", "lyon"] {
        let page = console_of(&token_of(admin, site, "steer"));
        for node in &clients {
            let manager = Client { addr: node.addr, token: page.token.clone() };
            assert_eq!(answered(|| manager.get("token"), &[200])["site"], site);
            answered(|| manager.patch(&format!("twins/of-{site}"), json!({ "tags": { "a": 1 } })), &[200]);
            assert_eq!(put(&manager, &format!("twins/new-{site}"), &json!({}))["site"], site);
            let query = json!({ "query": "SELECT site, COUNT() AS n FROM devices GROUP BY site" });
            let asked = answered(|| manager.post("query", query.clone()), &[200]);
            assert_eq!(asked["items"], json!([{ "site": site, "n": 2 }]));
            assert_eq!(answered(|| manager.get("twins"), &[200])["twins"].as_array().unwrap().len(), 2);
            assert_eq!(answered(|| manager.get("sites:summary"), &[200])["sites"].as_array().unwrap().len(), 1);
            until(|| manager.open("GET", "events").status, |status| *status == 200);
            for path in ["sites", "cells", "sites/potsdam"] {
                assert_eq!(refused(|| manager.get(path), 403), "outside-site", "{path}");
            }
            for (other, _) in sites.iter().filter(|(other, _)| *other != site) {
                let path = format!("twins/of-{other}");
                assert_eq!(refused(|| manager.get(&path), 404), "twin-not-found");
                assert_eq!(refused(|| manager.delete(&path), 404), "twin-not-found");
                let taken = answered(|| manager.put(&path, json!({})), &[409]);
                assert!(!taken.to_string().contains(other), "{taken}");
            }
        }
    }

    let manager = token_of(admin, "kassel", "read");
    let opened = || Some(manager.open("GET", "events")).filter(|response| response.status == 200);
    let mut events = until(opened, Option::is_some).unwrap();
    let moved = || put(admin, "sites/kassel", &json!({ "place": { "cell": "first" } }))["place"].take();
    until(moved, |place| place["cell"] == "first");
    let begun = Instant::now();
    while events.chunk().is_some() {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "the stream goes on in a cell where nothing happens to the site");
    }
    answered(|| manager.get("twins/of-kassel"), &[200]);
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn devices_jobs_shows_a_sites_token_only_its_own_devices() {
    let (world, admin, manager) = two_stores().await;
    let job = Some(AzureJobFields { condition: "*".to_owned(), ..AzureJobFields::default() });
    let plan = ChangePlan { job, ..plan("deviceId != ''", r#"{"price": 2}"#) };
    world.node.cluster().feature::<Changes>().start(&id("job"), plan, "admin").await.unwrap();
    let devices = |client: &Client, condition: &str| {
        let answer = client.post("query", json!({ "query": format!("SELECT * FROM devices.jobs {condition}") }));
        let rows = answer.expect(200).json()["items"].clone();
        rows.as_array().unwrap().iter().map(|row| row["deviceId"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    twin_testkit::until("the job has both devices", || devices(&admin, "") == ["ours", "theirs"]).await;
    assert_eq!(devices(&manager, ""), ["ours"]);
    assert_eq!(devices(&manager, "WHERE devices.jobs.deviceId = 'ours'"), ["ours"]);
    assert!(devices(&manager, "WHERE devices.jobs.deviceId = 'theirs'").is_empty());
    world.node.shutdown().await;
}
