//! Automation of twins on a single node.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::Severity;
use twin_wires::receiver::Receiver;

use super::{messages, report, store_sending_to, summary, warm_rule, webhook};
use crate::gateway::LiveSite;
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_warm_fridge_starts_its_fan_and_its_alarm_reaches_a_signed_webhook() {
    let receiver = Receiver::start().unwrap();
    let store = store_sending_to(receiver.addr).await;
    let LiveSite { client, gateway, .. } = &store;
    let secret = client.put("sinks/ops", webhook(&receiver)).expect(201).json()["secret"].as_str().unwrap().to_owned();
    client.put("series/temperature", json!({"path": "properties.reported.temperature", "step": "P1D"})).expect(201);
    report(gateway, "fridge", 4.5).await;
    report(gateway, "fridge", 9.1).await;
    assert_eq!(gateway.desired().recv().await.unwrap().twin.as_str(), "fridge");
    assert_eq!(client.get("twins/fridge/desired/fan").expect(200).json(), true);
    assert_eq!(client.get("twins/fridge/history").json()["history"][0]["by"], json!({"rule": "warm"}));
    let test = client.post("rules/other/test", warm_rule()).expect(200).json();
    assert_eq!(test, json!({"matches": 1, "holdsNow": 1, "unknown": 0, "examples": ["fridge"], "conflicts": ["warm"]}));

    let open = client.get("alarms?state=open&site=store").expect(200).json()["items"][0].clone();
    assert_eq!(
        json!([open["deviceId"], open["severity"], open["details"]]),
        json!(["fridge", "critical", {"temperature": 9.1}])
    );
    let acknowledged = client.send("POST", "twins/fridge/alarms/warm/acknowledge", &[], None).expect(200).json();
    assert_eq!(acknowledged["acknowledged"]["by"], "admin");
    assert_eq!(client.get("alarms?acknowledged=false").json()["items"], json!([]));

    report(gateway, "fridge", 5.0).await;
    assert_eq!(client.get("twins/fridge/desired/fan").json(), false);
    assert_eq!(client.get("alarms").json(), json!({"items": [], "next": null}));
    assert_eq!(client.get("alarms?state=cleared&twin=fridge").json()["items"][0]["number"], open["number"]);
    assert_eq!(client.send("POST", "twins/fridge/alarms/warm/clear", &[], None).problem(404), "alarm-not-found");
    let points = client.get("twins/fridge/series/temperature").expect(200).json()["points"].clone();
    let extremes = |at: usize| points.as_array().unwrap().iter().map(move |point| point[at].as_f64().unwrap());
    assert_eq!((extremes(1).fold(f64::MAX, f64::min), extremes(2).fold(f64::MIN, f64::max)), (4.5, 9.1));

    let sent: Vec<String> = messages(&receiver, 3).iter().map(summary).collect();
    assert_eq!(sent, ["fridge alarm warm opened", "fridge alarm warm acknowledged", "fridge alarm warm cleared"]);
    let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(secret.strip_prefix("whsec_").unwrap()).unwrap());
    for request in receiver.received() {
        let [id, timestamp, signature] =
            ["id", "timestamp", "signature"].map(|name| request.header(&format!("webhook-{name}")).unwrap());
        let signature = STANDARD.decode(signature.strip_prefix("v1,").unwrap()).unwrap();
        hmac::verify(&key, format!("{id}.{timestamp}.{}", request.body).as_bytes(), &signature).unwrap();
    }
    assert_eq!(client.metric::<u64>("twinmesh_rule_transitions_total"), 2);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn new_rule_applies_to_idle_twins_and_a_site_token_sees_only_its_sites_alarms() {
    let store = LiveSite::open().await;
    let client = &store.client;
    report(&store.gateway, "fridge", 9.0).await;
    let door =
        store.gateway.alarm(&TwinId::new("fridge").unwrap(), "door", Severity::Major, &json!(null)).await.unwrap();
    door.acked().await.unwrap();
    assert_eq!(client.get("alarms").json()["items"][0]["name"], "door", "before automation is in use");
    client.put("sites/lyon", json!({})).expect(201);
    for number in 0..5 {
        client.put(&format!("twins/lyon-{number}"), json!({"site": "lyon", "tags": {"broken": true}})).expect(201);
    }
    client.put("rules/warm", warm_rule()).expect(201);
    client.put("rules/broken", json!({"when": "tags.broken = true", "alarm": {}})).expect(201);
    let names = |client: &Client| {
        let (mut names, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(at) = cursor {
            let page = client.get(&format!("alarms?limit=2&cursor={at}")).expect(200).json();
            names.extend(
                page["items"].as_array().unwrap().iter().map(|alarm| alarm["name"].as_str().unwrap().to_owned()),
            );
            cursor = page["next"].as_str().map(str::to_owned);
        }
        names.join(" ")
    };
    until(|| names(client), |names| names == "broken broken broken broken broken door warm");

    let manager = client.add_token(json!({"name": "manager", "scope": "steer", "site": "store"}));
    assert_eq!(names(&manager), "door warm");
    assert_eq!(manager.get("alarms?twin=lyon-1").json()["items"], json!([]));
    assert_eq!(manager.get("alarms?site=lyon").problem(403), "outside-site");
    assert_eq!(manager.send("POST", "twins/lyon-1/alarms/broken/clear", &[], None).problem(404), "twin-not-found");
    manager.send("POST", "twins/fridge/alarms/door/clear", &[], None).expect(200);

    client.delete("rules/broken").expect(204);
    until(|| names(client), |names| names == "warm");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn filter_refuses_single_and_bulk_writes_and_the_error_names_filter_and_path() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("twins/label", json!({"desired": {"price": 2}})).expect(201);
    client
        .put("filters/price", json!({"desired": {"properties": {"price": {"type": "number", "minimum": 0}}}}))
        .expect(201);
    let bad = json!({"desired": {"price": -1}});
    let line = json!({"id": "label", "desired": {"price": -1}}).to_string();
    let stream =
        |path| client.send("POST", path, &[("Content-Type", "application/x-ndjson")], Some(line.as_bytes())).json();
    for problem in [
        client.patch("twins/label", bad.clone()).expect(422).json(),
        client.put("twins/new", bad.clone()).expect(422).json(),
        client.put("twins/label/desired/price", json!(-1)).expect(422).json(),
        client.json("PATCH", "twins/label", &[("Idempotency-Key", "k")], bad).expect(422).json(),
        stream("twins:batchUpdate"),
        stream("imports"),
    ] {
        assert_eq!(
            json!([problem["code"], problem["filter"], problem["pointer"]]),
            json!(["filter", "price", "/desired/price"]),
            "{problem}"
        );
    }
    client.post("changes", json!({"id": "sale", "where": "deviceId = 'label'", "desired": {"price": -1}})).expect(201);
    let change = until(|| client.get("changes/sale").json(), |change| change["counts"]["rejected"] == 1);
    assert!(change["late"][0]["reason"].as_str().unwrap().contains("filter price"), "{change}");
    assert_eq!((client.get("twins/label/desired/price").json(), client.get("twins/new").status), (json!(2), 404));

    // Writing back the response of a GET changes nothing.
    let shown: Value = client.get("filters/price").expect(200).json();
    assert_eq!(client.put("filters/price", shown.clone()).expect(200).json()["revision"], shown["revision"]);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_preview_counts_the_twins_that_a_filter_would_refuse_and_changes_nothing() {
    let world = TempNode::start().await;
    let client = world.client();
    client.put("sites/lyon", json!({})).expect(201);
    for (id, site, lowest, price) in [("a", "default", 1, 5), ("b", "lyon", 3, 5), ("c", "lyon", 1, 2)] {
        client
            .put(&format!("twins/{id}"), json!({"site": site, "tags": {"lowest": lowest}, "desired": {"price": price}}))
            .expect(201);
    }
    client.put("filters/floor", json!({"require": "properties.desired.price >= tags.lowest"})).expect(201);
    let plan = json!({"id": "sale", "where": "tags.lowest > 0", "desired": {"price": 2}, "waves": [{"sites": ["lyon"]}, {"percent": 100}]});
    let preview = client.post("changes:preview", plan).expect(200).json();
    assert_eq!(
        json!([preview["twins"], preview["sites"], preview["unchanged"], preview["refused"]]),
        json!([3, 2, 1, 1])
    );
    assert_eq!(preview["waves"], json!([{"sites": 1, "twins": 2}, {"sites": 1, "twins": 1}]));
    assert_eq!(
        json!([preview["refusals"][0]["deviceId"], preview["examples"][0]["desired"]["before"]]),
        json!(["b", {"price": 5}])
    );
    assert_eq!((client.get("twins/a/desired/price").json(), client.get("changes/sale").status), (json!(5), 404));
    assert_eq!(client.post("changes:preview", json!({"id": "sale", "list": true})).problem(400), "invalid");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_reminder_survives_a_restart() {
    let world = TempNode::start().await;
    let client = world.client();
    assert_eq!(client.put("twins/fridge/reminders/defrost", json!({"in": "PT2S"})).problem(404), "twin-not-found");
    client.put("twins/fridge", json!({})).expect(201);
    client.put("twins/fridge/reminders/clean", json!({"every": "P7D"})).expect(201);
    client.put("twins/fridge/reminders/defrost", json!({"in": "PT2S"})).expect(201);
    let world = world.restart().await;
    let client = world.client();
    until(|| client.get("twins/fridge/reminders/defrost").status, |status| *status == 404);
    assert_eq!(client.get("twins/fridge/reminders").json()["items"][0]["every"], "P7D");
    client.delete("twins/fridge/reminders/clean").expect(204);
    assert_eq!(client.delete("twins/fridge/reminders/clean").problem(404), "reminder-not-found");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn silent_devices_of_an_offline_store_share_one_site_alarm() {
    let store = LiveSite::open().await;
    for number in 0..20 {
        report(&store.gateway, &format!("fridge-{number}"), 4.0).await;
    }
    store.gateway.shutdown().await;
    store.client.put("rules/silent", json!({"silentFor": "PT10S", "alarm": {"severity": "major"}})).expect(201);
    let alarms = store.client.wait_for("alarms", |page| page["items"] != json!([]))["items"].clone();
    assert_eq!(
        json!([alarms[0]["site"], alarms[0]["deviceId"], alarms[0]["name"], alarms[1]]),
        json!(["store", null, "silent", null])
    );
    store.client.send("POST", "sites/store/alarms/silent/acknowledge", &[], None).expect(200);
    store.client.delete("rules/silent").expect(204);
    store.client.wait_for("alarms", |page| page["items"] == json!([]));
    store.world.node.shutdown().await;
}
