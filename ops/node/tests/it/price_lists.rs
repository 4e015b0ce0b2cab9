//! Price lists as files, and changes that conflict with later writes.

use serde_json::{Value, json};
use twin_core::clock::{Clock as _, SystemClock};
use twin_core::time_text::rfc3339;
use twin_testkit::blocking::wait_for;

use crate::http::Client;
use crate::temp_node::TempNode;

/// Creates three sites, each with a label of article 111 and price 1.
fn populate(client: &Client) {
    for site in ["s1", "s2", "s3"] {
        client.put(&format!("sites/{site}"), json!({})).expect(201);
        let label = json!({"site": site, "tags": {"sku": "111"}, "desired": {"price": 1, "sale": 0.5}});
        client.put(&format!("twins/in-{site}"), label).expect(201);
    }
}

fn send(client: &Client, method: &str, path: &str, file: &str) -> Value {
    client.send(method, path, &[("Content-Type", "text/csv")], Some(file.as_bytes())).expect(200).json()
}

fn prices(client: &Client) -> Value {
    ["s1", "s2", "s3"].map(|site| client.get(&format!("twins/in-{site}/desired/price")).json()).into()
}

#[track_caller]
fn in_state(client: &Client, id: &str, state: &str) -> Value {
    wait_for(state, || client.get(&format!("changes/{id}")).json(), |change| change["state"] == state)
}

/// Adds a first wave with the site `s1` to a plan. The change pauses after that wave, since no device responds.
fn with_pilot(mut plan: Value) -> Value {
    plan["waves"] = json!([{"sites": ["s1"]}, {"percent": 100}]);
    plan["next"] = json!({"appliedPercent": 100});
    plan["settle"] = json!("PT0S");
    plan
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn resume_does_not_start_an_ambiguous_list_but_skips_faulty_lines() {
    let world = TempNode::start().await;
    let client = &world.client();
    populate(client);
    client.post("changes", json!({"id": "list", "list": true, "settle": "PT0S"})).expect(201);
    let faulty = "id;price;sale\nin-s1;2,49;END\nin-s2;False\nnobody;3\n";
    assert_eq!(send(client, "PUT", "changes/list/list", faulty)["refused"], 3);

    let held = send(client, "PUT", "changes/list/list", "id;price\nin-s1;1,799\n");
    let options = json!([{"name": "decimal", "value": "point"}, {"name": "decimal", "value": "comma"}]);
    let problem = &held["problems"][0];
    assert_eq!((&problem["line"], &problem["column"], &problem["options"]), (&json!(2), &json!("price"), &options));
    assert_eq!(client.send("POST", "changes/list/resume", &[], None).expect(200).json()["state"], "listing");

    let shouted = "TAGS.SKU;price\n111;2\n";
    let held = send(client, "PUT", "changes/list/list", shouted);
    let (problem, options) = (&held["problems"][0], json!([{"name": "column", "value": "TAGS.SKU=tags.sku"}]));
    assert_eq!((&problem["code"], &problem["line"], &problem["options"]), (&json!("header-case"), &json!(1), &options));
    let renamed = send(client, "PUT", "changes/list/list?begin=false&column=TAGS.SKU%3Dtags.sku", shouted);
    assert_eq!(renamed["change"]["twins"], 3);
    assert_eq!(
        send(client, "PUT", "changes/list/list", "tags.sku;price\n9;2\n")["faults"][0]["code"],
        "twin-not-found"
    );

    let sent = send(client, "PUT", "changes/list/list?removeMarker=END", faulty);
    assert!(!sent.to_string().contains("price=text"), "text is no advice for a numeric price: {sent}");
    let faults: Vec<_> = sent["faults"]
        .as_array()
        .unwrap()
        .iter()
        .map(|fault| json!([fault["line"], fault["code"], fault["deviceId"]]))
        .collect();
    assert_eq!(faults, [json!([3, "text-for-number", "in-s2"]), json!([4, "twin-not-found", "nobody"])]);
    assert_eq!(prices(client), json!([1, 1, 1]));
    client.send("POST", "changes/list/resume", &[], None).expect(200);
    in_state(client, "list", "completed");
    assert_eq!(prices(client), json!([2.49, 1, 1]));
    client.get("twins/in-s1/desired/sale").expect(404);
    assert_eq!(
        client.get("changes").json()["changes"][0]["counts"]["pending"],
        1,
        "the list of changes shows progress"
    );
    client.send("PUT", "changes/list/list", &[("Content-Type", "application/json")], Some(b"{}")).expect(415);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_preview_shows_columns_waves_and_the_largest_changes_and_changes_nothing() {
    let world = TempNode::start().await;
    let client = &world.client();
    populate(client);
    let waves = "%5B%7B%22percent%22:1%7D,%7B%22percent%22:100%7D%5D";
    let list = "Store,tags.sku,price,Notes\ns1,111,1.1,a\ns2,111,0.01,b\ns3,111,1,c\n";
    let shown =
        send(client, "POST", &format!("lists:preview?column=Store%3Dsite&column=Notes%3Dignore&waves={waves}"), list);
    assert_eq!(
        shown["columns"][2],
        json!({"header": "price", "role": "value", "property": "desired.price", "type": "decimal-point", "typeFrom": "twins"})
    );
    let preview = &shown["preview"];
    assert_eq!(
        (&preview["waves"], &preview["unchanged"]),
        (&json!([{"sites": 1, "twins": 1}, {"sites": 2, "twins": 2}]), &json!(1))
    );
    assert_eq!(
        (&preview["largest"][0]["deviceId"], &preview["largest"][0]["desired"]["patch"]),
        (&json!("in-s2"), &json!({"price": 0.01}))
    );
    assert_eq!(prices(client), json!([1, 1, 1]));

    let no_site =
        json!({"id": "x", "where": "true", "desired": {"price": 2}, "waves": [{"sites": ["s9"]}, {"percent": 100}]});
    assert_eq!(client.post("changes:preview", no_site).problem(404), "site-not-found");
    let no_site = "lists:preview?waves=%5B%7B%22sites%22:%5B%22s9%22%5D%7D,%7B%22percent%22:100%7D%5D";
    client.send("POST", no_site, &[("Content-Type", "text/csv")], Some(list.as_bytes())).expect(404);

    let mistyped =
        json!({"id": "x", "where": "tags.sku = 111 AND properties.desired.price = 1", "desired": {"price": 2}});
    let suggestion = client.post("changes:preview?values=false", mistyped).expect(200).json()["suggestion"].clone();
    assert_eq!(suggestion, json!({"where": "tags.sku = '111' AND properties.desired.price = 1", "twins": 3}));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_list_finds_its_twins_at_the_start_and_skips_those_that_are_reassigned_before_their_wave() {
    let world = TempNode::start().await;
    let client = &world.client();
    populate(client);
    let assign =
        |twin: &str, sku: &str| drop(client.patch(&format!("twins/{twin}"), json!({"tags": {"sku": sku}})).expect(200));
    client.put("twins/late", json!({"site": "s1", "tags": {"sku": "999"}})).expect(201);
    client.post("changes", with_pilot(json!({"id": "list", "list": true}))).expect(201);
    assert_eq!(send(client, "PUT", "changes/list/list?begin=false", "tags.sku,price\n111,2\n")["change"]["twins"], 3);
    assign("in-s1", "222");
    assign("late", "111");
    let world = world.restart().await;
    let client = &world.client();
    client.send("POST", "changes/list/resume", &[], None).expect(200);
    assert_eq!(in_state(client, "list", "paused")["nextWave"], json!({"wave": 2, "twins": 2, "sites": 2}));
    client.patch("twins/in-s2", json!({"tags": {"sku": "222"}})).expect(200);
    client.send("POST", "changes/list/resume", &[], None).expect(200);
    let counts = in_state(client, "list", "completed")["counts"].clone();
    assert_eq!((prices(client), client.get("twins/late/desired/price").json()), (json!([1, 1, 2]), json!(2)));
    assert_eq!((&counts["pending"], &counts["superseded"]), (&json!(2), &json!(1)));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn later_wave_skips_properties_written_since_the_start_even_with_the_same_value() {
    let world = TempNode::start().await;
    let client = &world.client();
    populate(client);
    let start_at = rfc3339(SystemClock::new().wall().minus_ms(3_600_000));
    let older = json!({"id": "older", "where": "tags.sku = '111'", "desired": {"price": 2, "name": "Tea"}, "startAt": start_at});
    client.post("changes", with_pilot(older)).expect(201);
    in_state(client, "older", "paused");
    let before = client.get("twins/in-s2").json();
    assert_eq!(
        client.patch("twins/in-s2", json!({"desired": {"price": 1}})).expect(200).json(),
        before,
        "no version changes"
    );
    client
        .post(
            "changes",
            json!({"id": "newer", "where": "site = 's3'", "desired": {"price": 1, "name": "Milk"}, "settle": "PT0S"}),
        )
        .expect(201);
    in_state(client, "newer", "completed");

    let world = world.restart().await;
    let client = &world.client();
    client.send("POST", "changes/older/resume", &[], None).expect(200);
    assert_eq!(in_state(client, "older", "completed")["counts"]["superseded"], 1);
    assert_eq!((prices(client), client.get("twins/in-s2/desired/name").json()), (json!([2, 1, 1]), json!("Tea")));
    client
        .post("changes", json!({"id": "last", "where": "tags.sku = '111'", "desired": {"price": 3}, "settle": "PT0S"}))
        .expect(201);
    in_state(client, "last", "completed");
    assert_eq!(prices(client), json!([3, 3, 3]), "writes before a start do not count");
}
