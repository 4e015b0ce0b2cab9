//! Roles over groups of sites.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use twin_node_harness::shut_down;
use twin_wires::mailbox::Mailbox;

use super::{code_for, person, post_without_token, set_up};
use crate::automation::allowing;
use crate::automation::series::FastClock;
use crate::cells::{answered, put, refused, three_with};
use crate::cells_moves::move_site;
use crate::http::Client;
use crate::polling::until;
use crate::site_tokens::walk_operations;
use crate::temp_node::TempNode;

const NORTH: &str = "site.tags.region = 'north'";
const CELLS: [&str; 3] = ["first", "berlin", "paris"];

/// Runs several lists, queries, counts and an export as `client`, and returns the set of sites that appear in each
/// result.
fn sites_seen(client: &Client) -> Vec<BTreeSet<String>> {
    let names = |items: &[Value], member: &str| {
        items.iter().filter_map(|item| Some(item[member].as_str()?.to_owned())).collect()
    };
    let listed = |page: Value, list: &str, member: &str| names(page[list].as_array().unwrap(), member);
    let get = |path: &str| answered(|| client.get(path), &[200]);
    let query = |text: &str| answered(|| client.post("query", json!({ "query": text })), &[200]);
    let mut paged = BTreeSet::new();
    let mut cursor = Some(String::new());
    while let Some(after) = cursor {
        let page = get(&format!("twins?limit=5&cursor={after}"));
        cursor = page["next"].as_str().map(str::to_owned);
        paged.extend(listed(page, "twins", "site"));
    }
    let exported = until(|| client.get("exports"), |answer| answer.text().contains(r#""end":true"#));
    vec![
        paged,
        listed(get("twins?where=tags.warm%3Dtrue"), "twins", "site"),
        listed(get("sites:summary"), "sites", "id"),
        listed(get("alarms"), "items", "site"),
        listed(query("SELECT site FROM devices"), "items", "site"),
        listed(query("SELECT site, COUNT() AS n FROM devices WHERE tags.warm = true GROUP BY site"), "items", "site"),
        names(&exported.json_lines(), "site"),
    ]
}

#[track_caller]
fn sees_only(nodes: &[Client], caller: &Client, sites: &BTreeSet<String>) {
    for node in nodes {
        let client = Client { addr: node.addr, token: caller.token.clone() };
        until(|| sites_seen(&client), |seen| seen.iter().all(|seen| seen == sites));
        let count = |condition: &str| {
            let query = json!({ "query": format!("SELECT COUNT() AS n FROM devices {condition}") });
            answered(|| client.post("query", query.clone()), &[200])["items"][0]["n"].clone()
        };
        assert_eq!([count(""), count("WHERE site = 'lyon'"), count("WHERE deviceId = 'theirs'")], [sites.len(), 0, 0]);
        assert!(!client.get("twins?consistency=stale").text().contains("theirs"));
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn roles_confine_people_to_their_sites_across_cells_moves_and_retags() {
    let folder = tempfile::tempdir().unwrap();
    let mailbox = Mailbox::start().unwrap();
    let (nodes, clients) =
        three_with(folder.path(), |options| options.sink_hosts = vec![mailbox.addr.to_string().parse().unwrap()]).await;
    let admin = &clients[1];
    for (cell, near) in [("berlin", "n2"), ("paris", "n3")] {
        answered(|| admin.post("cells", json!({"name": cell, "near": near})), &[201, 400]);
    }
    let add = |site: &str, twin: &str, region: &str, cell: &str| {
        put(admin, &format!("sites/{site}"), &json!({"tags": {"region": region}, "place": {"cell": cell}}));
        put(admin, &format!("twins/{twin}"), &json!({"site": site, "tags": {"warm": true}, "desired": {"price": 1}}));
    };
    put(admin, "rules/warm", &json!({"when": "tags.warm = true", "alarm": {}}));
    let mut north: BTreeSet<String> = (1..12).map(|number| format!("s{number}")).collect();
    for (site, cell) in north.iter().zip(CELLS.into_iter().cycle()) {
        add(site, &format!("in-{site}"), "north", cell);
    }
    add("kassel", "ours", "north", "berlin");
    add("lyon", "theirs", "south", "berlin");
    add("nice", "in-nice", "south", "paris");
    north.insert("kassel".to_owned());
    set_up(admin, &mailbox);
    put(admin, "roles/store", &json!({"scope": "steer", "members": ["{site}@chain.example"]}));
    put(admin, "roles/area", &json!({"scope": "steer", "sites": NORTH, "members": ["area@chain.example"]}));
    let manager = person(&clients[2], &mailbox, "kassel@chain.example");
    let area = person(&clients[0], &mailbox, "area@chain.example");
    let token = answered(|| admin.post("tokens", json!({"name": "north", "scope": "steer", "sites": NORTH})), &[201]);
    let token = admin.with_token(token["token"].as_str().unwrap());
    sees_only(&clients, &manager, &["kassel".to_owned()].into());
    sees_only(&clients, &area, &north);
    walk_operations(admin, &[&manager, &area, &token]);
    for path in ["twins", "exports", "events", "sites:summary", "alarms"] {
        assert_eq!(refused(|| area.get(&format!("{path}?site=lyon")), 403), "outside-site", "{path}");
    }
    assert_eq!(refused(|| area.put("twins/new", json!({})), 422), "document-rule");
    assert_eq!(refused(|| area.put("twins/theirs", json!({})), 422), "document-rule");
    assert_eq!(answered(|| token.put("twins/ours", json!({"tags": {"warm": true}})), &[200])["site"], "kassel");
    assert_eq!(refused(|| area.put("twins/new", json!({"site": "lyon"})), 403), "outside-site");
    assert_eq!(
        refused(|| area.post("twins:transact", json!({"twins": {"ours": {}, "theirs": {}}})), 404),
        "twin-not-found"
    );
    assert_eq!(refused(|| area.post("query", json!({"query": "SELECT * FROM devices.jobs"})), 403), "outside-site");
    assert_eq!(answered(|| area.get("alarms?twin=theirs"), &[200])["items"], json!([]));
    answered(|| area.post("twins/in-s1/replace", json!({"by": "spare"})), &[200]);

    let events = RefCell::new(area.observe("events"));
    move_site(admin, "sites/kassel", "paris");
    move_site(admin, "sites/lyon", "first");
    for (client, twin) in [(admin, "theirs"), (admin, "in-nice"), (&area, "ours")] {
        answered(|| client.patch(&format!("twins/{twin}"), json!({"desired": {"price": 2}})), &[200]);
    }
    let (_, first) = until(|| events.borrow_mut().next(), |(kind, _)| kind == "desired");
    assert_eq!(first["deviceId"], "ours");
    let history = answered(|| manager.get("twins/ours/history"), &[200]);
    assert_eq!(history["history"].as_array().unwrap().last().unwrap()["by"], json!({"person": "area@chain.example"}));

    put(admin, "sites/s2", &json!({"tags": {"region": "south"}}));
    put(admin, "sites/nice", &json!({"tags": {"region": "north"}}));
    until(|| events.borrow_mut().line(), String::is_empty);
    north.remove("s2");
    north.insert("nice".to_owned());
    sees_only(&clients, &area, &north);
    sees_only(&clients[..1], &token, &north);

    put(admin, "roles/area", &json!({"scope": "steer", "sites": NORTH, "members": ["successor@chain.example"]}));
    for node in &clients {
        // Retry only on 5xx: an edit of a role takes effect on every node before the edit's response is sent.
        let client = Client { addr: node.addr, token: area.token.clone() };
        assert_eq!(until(|| client.get("twins/ours"), |answer| answer.status < 500).problem(401), "no-role");
    }
    shut_down(nodes).await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn roles_combine_per_site_and_links_and_sessions_expire() {
    let mailbox = Mailbox::start().unwrap();
    let clock = Arc::<FastClock>::default();
    let world = TempNode::start_with(|options| twin_node::NodeOptions {
        clock: clock.clone(),
        ..allowing(mailbox.addr, options)
    })
    .await;
    let admin = world.client();
    for site in ["kassel", "lyon"] {
        admin.put(&format!("sites/{site}"), json!({})).expect(201);
        admin.put(&format!("twins/in-{site}"), json!({ "site": site })).expect(201);
    }
    admin.put("sites/kassel", json!({"timeZone": "Europe/Kassel"})).expect(422);
    admin.put("roles/x", json!({"scope": "operate", "sites": NORTH, "members": ["a@chain.example"]})).expect(422);
    let idle = admin
        .put("roles/idle", json!({"scope": "read", "sites": NORTH, "members": ["idle@chain.example"]}))
        .expect(201)
        .json();
    assert_eq!(idle["warnings"], json!(["`sites` matches no site, so the role gives no rights"]));
    set_up(&admin, &mailbox);
    admin
        .put("roles/reader", json!({"scope": "read", "sites": "all", "members": ["kassel@chain.example"]}))
        .expect(201);
    admin.put("roles/store", json!({"scope": "steer", "members": ["{site}@chain.example"]})).expect(201);

    for without_role in ["visitor@chain.example", "idle@chain.example"] {
        post_without_token(&admin, "/sign-in/link", &json!({ "address": without_role })).expect(204);
    }
    let code = code_for(&admin, &mailbox, "Kassel@Chain.example");
    let token = post_without_token(&admin, "/console/token", &code).expect(201).json();
    assert_eq!(post_without_token(&admin, "/console/token", &code).problem(401), "code-over");
    assert_eq!(token["steerSites"], json!(["kassel"]));
    let manager = admin.with_token(token["token"].as_str().unwrap());
    let price = json!({"desired": {"price": 2}});
    manager.get("twins/in-lyon").expect(200);
    manager.patch("twins/in-lyon", price.clone()).expect(404);
    manager.patch("twins/in-kassel", price).expect(200);
    assert_eq!(manager.post("changes", json!({})).problem(403), "outside-site");
    assert_eq!(manager.send("POST", "console:invite", &[], None).problem(409), "token-of-console");
    let audit = admin.get("audit?kind=steering&limit=100").json();
    assert!(
        audit["entries"]
            .as_array()
            .unwrap()
            .iter()
            .any(|line| line["who"] == "kassel@chain.example" && line["status"] == 200),
        "{audit}"
    );

    let id = admin.get("people").expect(200).json()["items"][0]["id"].clone();
    admin.delete(&format!("people/{}", id.as_str().unwrap())).expect(204);
    manager.get("token").expect(401);
    let manager = person(&admin, &mailbox, "lyon@chain.example");
    let late = code_for(&admin, &mailbox, "lyon@chain.example");
    clock.0.advance(Duration::from_mins(16));
    assert_eq!(refused(|| post_without_token(&admin, "/console/token", &late), 401), "code-over");
    answered(|| manager.get("token"), &[200]);
    clock.0.advance(Duration::from_hours(12));
    assert_eq!(refused(|| manager.get("token"), 401), "unauthorized");
    world.node.shutdown().await;
}
