//! Sites, gateways and nodes.

use serde_json::{Value, json};
use twin_transports::auth::Credentials;

use crate::temp_node::TempNode;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn sites_are_created_changed_and_shown() {
    let world = TempNode::start().await;
    let client = world.client();
    let sites = client.get("sites").expect(200).json();
    assert_eq!(sites["sites"][0]["id"], "default");
    client.get("sites/store-1").problem(404);
    let made = client.put("sites/store-1", json!({"enrolment": "open"})).expect(201).json();
    assert_eq!(made["id"], "store-1");
    assert_eq!(made["enrolment"], "open");
    assert_eq!(made["gateways"], json!([]));
    assert_eq!(
        client.put("sites/store-1", json!({"enrolment": "registered"})).expect(200).json()["enrolment"],
        "registered"
    );
    assert_eq!(client.get("sites/store-1").expect(200).json()["enrolment"], "registered");
    let called =
        |title: Value| client.put("sites/store-1", json!({ "title": title })).expect(200).json()["title"].clone();
    assert_eq!(called(json!(" Kassel Harbour ")), "Kassel Harbour");
    assert_eq!(client.put("sites/store-1", json!({})).expect(200).json()["title"], "Kassel Harbour");
    assert_eq!(client.get("sites:summary").expect(200).json()["sites"][1]["title"], "Kassel Harbour");
    for title in [json!("x".repeat(101)), json!("two\nlines"), json!(7)] {
        client.put("sites/store-1", json!({ "title": title })).problem(422);
    }
    assert_eq!((called(json!(null)), called(json!(""))), (Value::Null, Value::Null));
    client.put("sites/store-1", json!({"enrolment": "closed"})).problem(422);
    client.put("sites/store-1", json!({"name": "x"})).problem(422);
    client.put("sites/a%2Fb", json!({})).problem(400);
    for header in [("If-None-Match", "*"), ("If-Match", "*"), ("If-Match", "\"x\"")] {
        let refused = client.json("PUT", "sites/store-1", &[header], json!({"enrolment": "open"}));
        assert_eq!(refused.problem(400), "bad-condition", "{header:?}");
    }
    assert_eq!(client.get("sites/store-1").expect(200).json()["enrolment"], "registered");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn sites_come_in_pages_or_all_at_once() {
    let world = TempNode::start().await;
    let client = world.client();
    // Create more sites than the node reads in one batch.
    for number in 0..150 {
        client.put(&format!("sites/s-{number:03}"), json!({})).expect(201);
    }
    let ids = |answer: &Value| -> Vec<String> {
        let sites = answer["sites"].as_array().unwrap();
        sites.iter().map(|site| site["id"].as_str().unwrap().to_owned()).collect()
    };
    let all = client.get("sites").expect(200).json();
    assert_eq!((ids(&all).len(), &all["next"]), (151, &Value::Null));
    assert_eq!(ids(&client.get("sites?consistency=stale").expect(200).json()), ids(&all));

    let (mut paged, mut cursor) = (Vec::new(), String::new());
    for expected in [60, 60, 31] {
        let page = client.get(&format!("sites?limit=60&cursor={cursor}")).expect(200).json();
        assert_eq!(ids(&page).len(), expected);
        paged.extend(ids(&page));
        cursor = page["next"].as_str().unwrap_or_default().to_owned();
    }
    assert_eq!((paged, cursor.as_str()), (ids(&all), ""));
    assert_eq!(ids(&client.get("sites?cursor=s-147").expect(200).json()), ["s-148", "s-149"]);
    assert_eq!(client.get("sites?cursor=a%2Fb").problem(400), "bad-cursor");
    assert_eq!(client.get("sites?limit=1001").problem(400), "bad-number");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_gateways_credentials_are_shown_once_and_revoked() {
    let world = TempNode::start().await;
    let client = world.client();
    assert_eq!(client.post("sites/nowhere/gateways", json!({"name": "g1"})).problem(404), "site-not-found");
    let made = client.post("sites/default/gateways", json!({"name": "g1"})).expect(201);
    assert_eq!(made.header("cache-control"), Some("no-store"));
    let credentials = Credentials::from_json(std::str::from_utf8(&made.body).unwrap()).unwrap();
    assert_eq!(credentials.site.as_str(), "default");
    assert_eq!(credentials.name.as_str(), "g1");
    assert_eq!(credentials.ca, world.node.ca_pem());
    assert_eq!(client.post("sites/default/gateways", json!({"name": "g1"})).problem(409), "gateway-exists");
    client.post("sites/default/gateways", json!({})).problem(422);
    client.post("sites/default/gateways", json!({"name": "a b"})).problem(400);
    let gateways = client.get("sites/default").expect(200).json()["gateways"].take();
    assert_eq!(gateways[0]["name"], "g1");
    assert_eq!(gateways[0]["connected"], false);
    assert!(!gateways.to_string().contains("secret"));
    client.delete("sites/default/gateways/g1").expect(204);
    assert_eq!(client.delete("sites/default/gateways/g1").problem(404), "gateway-not-found");
    assert_eq!(client.get("sites/default").expect(200).json()["gateways"], json!([]));
    client.post("sites/default/gateways", json!({"name": "g1"})).expect(201);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_gateway_keeps_its_title_and_is_found_by_it() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/kassel", json!({})).expect(201);
    client.post("sites/kassel/gateways", json!({"name": "g1", "title": "at the till"})).expect(201);
    client.post("sites/kassel/gateways", json!({"name": "g2"})).expect(201);
    let set = |name: &str, body| client.patch(&format!("sites/kassel/gateways/{name}"), body);
    assert_eq!(set("g2", json!({"title": " Über Aisle 6 "})).expect(200).json()["title"], "Über Aisle 6");
    assert_eq!(set("g3", json!({"title": "x"})).problem(404), "gateway-not-found");
    for bad in [json!({}), json!({"title": 1}), json!({"title": "a\nb"}), json!({"title": "x".repeat(101)})] {
        set("g2", bad).problem(422);
    }
    client.post("sites/kassel/gateways/g2/keys", json!({})).expect(201);

    let world = world.restart().await;
    let client = world.client();
    let found = client.get("sites:summary?gatewayTitle=%C3%BCber+aisle").expect(200).json()["sites"].take();
    assert_eq!(found.as_array().unwrap().len(), 1, "{found}");
    assert_eq!(found[0]["gatewaysFound"], json!([{"name": "g2", "title": "Über Aisle 6"}]));
    assert_eq!(client.get("sites:summary?gatewayTitle=till&site=default").expect(200).json()["sites"], json!([]));
    let title = |at: usize| client.get("sites/kassel").expect(200).json()["gateways"][at]["title"].take();
    assert_eq!(title(0), "at the till");
    client.patch("sites/kassel/gateways/g1", json!({"title": null})).expect(200);
    client.delete("sites/kassel/gateways/g2").expect(204);
    client.post("sites/kassel/gateways", json!({"name": "g2"})).expect(201);
    assert!(title(0).is_null() && title(1).is_null(), "a later gateway of that name may hang elsewhere");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn node_list_shows_a_single_node_and_its_raft_group() {
    let world = TempNode::start().await;
    let nodes = world.client().get("nodes").expect(200).json();
    let node = &nodes["nodes"][0];
    assert_eq!(node["http"], world.node.http_url());
    assert_eq!(node["quic"], world.node.quic_addr().to_string());
    assert_eq!(node["groups"].as_array().unwrap().len(), 1);
    assert_eq!(node["groups"][0]["leader"], true);
    assert_eq!((&node["state"], &node["voter"], &node["lagEntries"]), (&json!("active"), &json!(true), &json!(0)));
    assert_eq!((&nodes["active"], &nodes["lossesSurvived"]), (&node["name"], &json!(0)));
    world.node.shutdown().await;
}
