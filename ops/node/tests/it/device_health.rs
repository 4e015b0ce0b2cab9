//! Tests how device availability, as declared by a gateway, appears in twins, queries, events, the site summary,
//! metrics and system alarms.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::availability::WITHOUT_CONNECTION;
use twin_core::ids::TwinId;
use twin_gateway::{Availability, Path, UnknownValue};
use twin_node::NodeOptions;
use twin_testkit::AheadClock;
use twin_testkit::blocking::wait_for;

use crate::automation::report;
use crate::gateway::LiveSite;
use crate::temp_node::TempNode;
use crate::wills::Device;

const LEASE: Duration = Duration::from_secs(3600);

async fn store_with_clock() -> (LiveSite, Arc<AheadClock>) {
    let clock = Arc::new(AheadClock::default());
    (LiveSite::open_in(TempNode::start_with_clock(clock.clone()).await), clock)
}

fn id(name: &str) -> TwinId {
    TwinId::new(name).unwrap()
}

fn members(list: &Value, member: &str) -> Vec<String> {
    list.as_array().unwrap().iter().map(|item| item[member].as_str().unwrap().to_owned()).collect()
}

/// Waits until exactly these alarms are open, and returns them.
#[track_caller]
fn open_alarms(store: &LiveSite, names: &[&str]) -> Value {
    store.client.wait_for("alarms", |page| members(&page["items"], "name") == names)["items"].take()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn offline_device_and_sensor_fault_show_in_twins_events_queries_and_summary() {
    let (store, clock) = store_with_clock().await;
    let mut events = store.client.observe("events?site=store&prefix=dead");
    store.gateway.declare(&id("dead"), Availability::offline("no response")).unwrap();
    store.gateway.declare(&id("probe"), Availability::polled(LEASE)).unwrap();
    let unknown = UnknownValue::new(Path::from_keys(["temperature"]), "reads 0x8000", true);
    store.gateway.declare_unknown(&id("probe"), vec![unknown]).unwrap();

    let dead = store.client.wait_for("twins/dead", |twin| twin["availability"]["state"] == "offline");
    assert_eq!(
        json!([dead["connectionState"], dead["availability"]["reason"], dead["lastActivityTime"]]),
        json!(["Disconnected", "no response", null])
    );
    let probe =
        store.client.wait_for("twins/probe", |twin| twin["availability"]["unknown"]["/temperature"] == "reads 0x8000");
    assert_eq!(json!([probe["connectionState"], probe["availability"]["state"]]), json!(["Connected", "polled"]));
    let (_, event) = std::iter::repeat_with(|| events.next()).find(|(kind, _)| kind == "availability").unwrap();
    assert_eq!(event["availability"], dead["availability"]);
    let query = |query: &str| store.client.post("query", json!({ "query": query })).expect(200).json()["items"].take();
    assert_eq!(
        query(
            "SELECT deviceId, availability.reason FROM devices WHERE connectionState = 'Disconnected' AND availability.state = 'offline'"
        ),
        json!([{"deviceId": "dead", "reason": "no response"}])
    );
    assert_eq!(
        query("SELECT availability.unknown AS faults FROM devices WHERE IS_DEFINED(availability.unknown)"),
        json!([{"faults": {"/temperature": "reads 0x8000"}}])
    );

    let summary = store.client.wait_for("sites:summary?site=store", |summary| summary["countedAt"].is_string());
    assert_eq!(
        members(&summary["sites"][0]["problems"], "message"),
        [
            "1 device is offline, dead: no response",
            "1 device has a sensor fault, probe: temperature is unknown (reads 0x8000)"
        ]
    );
    let metrics = store.client.metrics();
    assert!(metrics.contains("twinmesh_sites_with_problem{kind=\"devices-offline\"} 1\n"), "{metrics}");

    store.gateway.declare(&id("dead"), Availability::polled(LEASE)).unwrap();
    store.gateway.declare_unknown(&id("probe"), Vec::new()).unwrap();
    store.client.wait_for("twins/dead", |twin| twin["connectionState"] == "Connected");
    store.client.wait_for("twins/probe", |twin| twin["availability"]["unknown"].is_null());
    clock.advance(Duration::from_secs(10));
    store.client.wait_for("sites:summary", |summary| {
        summary["countedAt"].is_string() && summary["sites"][1]["problems"] == json!([])
    });
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_dead_bus_is_one_alarm_that_names_its_devices_unless_the_site_has_switched_that_off() {
    let (store, clock) = store_with_clock().await;
    let fridges: Vec<_> = (10..40).map(|number| id(&format!("fridge-{number}"))).collect();
    store.client.put("sites/store", json!({"systemAlarms": "off"})).expect(200);
    for fridge in &fridges {
        store.gateway.declare(fridge, Availability::offline_behind("Modbus bus cold", "connection refused")).unwrap();
    }
    for fridge in &fridges {
        store.client.wait_for(&format!("twins/{fridge}"), |twin| twin["availability"]["cause"] == "Modbus bus cold");
    }
    clock.advance(Duration::from_secs(300));
    // The outage has now lasted long enough for an alarm. If the site's system alarms were on, any change in
    // availability, even one device coming back online, would open the alarm.
    store.gateway.declare(&fridges[0], Availability::online()).unwrap();
    store.client.wait_for("twins/fridge-10", |twin| twin["connectionState"] == "Connected");
    open_alarms(&store, &[]);

    assert_eq!(store.client.put("sites/store", json!({"systemAlarms": "on"})).expect(200).json()["systemAlarms"], "on");
    let alarm = open_alarms(&store, &["modbus-bus-cold-offline"])[0].take();
    assert_eq!(
        json!([alarm["deviceId"], alarm["details"]["offline"], alarm["details"]["reason"]]),
        json!([null, 29, "connection refused"])
    );
    assert!(alarm["details"]["devices"][5].as_str().unwrap().starts_with("fridge-"), "{alarm}");
    let mut summary = store.client.wait_for("sites:summary?site=store", |summary| summary["countedAt"].is_string());
    let problems = summary["sites"][0]["problems"].take();
    assert_eq!(
        members(&problems, "message")[1],
        "29 devices are offline because Modbus bus cold is down: connection refused"
    );

    // The alarm stays open until the last device is back online, even if the alarm's details do not list that device.
    let is_named = |fridge: &TwinId| alarm["details"]["devices"].to_string().contains(fridge.as_str());
    let last = fridges.iter().rfind(|fridge| !is_named(fridge)).unwrap();
    for fridge in fridges.iter().filter(|fridge| *fridge != last) {
        store.gateway.declare(fridge, Availability::polled(LEASE)).unwrap();
        store.client.wait_for(&format!("twins/{fridge}"), |twin| twin["availability"]["state"] == "polled");
    }
    assert_eq!(members(&store.client.get("alarms").json()["items"], "name"), ["modbus-bus-cold-offline"]);
    store.gateway.declare(last, Availability::polled(LEASE)).unwrap();
    open_alarms(&store, &[]);
    assert_eq!(members(&store.client.get("alarms?state=cleared").json()["items"], "name"), ["modbus-bus-cold-offline"]);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_faulty_box_and_an_offline_gateway_have_alarms_without_a_rule() {
    let (store, clock) = store_with_clock().await;
    store.client.post("sites/store/gateways", json!({"name": "not-installed"})).expect(201);
    let self_test = json!({"selfTest": {"ok": false, "boxFailures": ["disk: full"]}});
    store.gateway.report(&id("g1@store"), &self_test).await.unwrap().acked().await.unwrap();
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(store.client.get("alarms").json()["items"], json!([]), "the fault must last five minutes");
    clock.advance(Duration::from_secs(300));
    assert_eq!(open_alarms(&store, &["box-fault"])[0]["details"], json!({"gateways": ["g1"], "reason": "disk: full"}));
    let problems = store.client.get("sites:summary?site=store").json()["sites"][0]["problems"].take();
    assert_eq!(members(&problems, "kind"), ["alarms", "box-faults", "partly-offline"]);

    store.gateway.shutdown().await;
    store.client.wait_for("sites/store", |site| site["gateways"][0]["connected"] == false);
    clock.advance(Duration::from_secs(300));
    let alarms = open_alarms(&store, &["box-fault", "gateway-offline"]);
    assert_eq!(alarms[1]["details"]["gateways"], json!(["g1"]));
    store.client.delete("sites/store/gateways/g1").expect(204);
    wait_for(
        "the alarms of a removed gateway clear",
        || store.client.get("alarms").json(),
        |page| page["items"] == json!([]),
    );
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_renamed_device_is_a_problem_with_a_remedy_and_not_offline() {
    let (store, _) = store_with_clock().await;
    store.gateway.declare(&id("old"), Availability::offline("no response")).unwrap();
    store.gateway.declare(&id("old"), Availability::renamed(&id("new"))).unwrap();
    store.client.wait_for("twins/old", |twin| twin["availability"]["reason"] == "the device now reports as new");
    let summary = store.client.wait_for("sites:summary?site=store", |summary| summary["countedAt"].is_string());
    let problems = &summary["sites"][0]["problems"];
    assert_eq!(members(problems, "kind"), ["renamed-devices"]);
    assert!(members(problems, "remedy")[0].contains("device replace"), "{problems}");
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn direct_devices_that_stay_offline_after_a_restart_share_one_alarm() {
    const PASS: Duration = Duration::from_secs(61);
    let clock = Arc::new(AheadClock::default());
    let with_mqtt = |options| NodeOptions { clock: clock.clone(), mqtt: Some(([127, 0, 0, 1], 0).into()), ..options };
    let world = TempNode::start_with(with_mqtt).await;
    let [first, second, sleeper] = ["first", "second", "sleeper"].map(|id| {
        let registered = world.client().post("sites/default/mqtt-devices", json!({ "id": id })).expect(200).json();
        Device::online(&world.node, id, registered["key"].as_str().unwrap())
    });
    let state =
        |world: &TempNode, id: &str| world.client().get(&format!("twins/{id}")).json()["availability"]["state"].take();
    sleeper.leave();
    wait_for("the DISCONNECT", || state(&world, "sleeper"), Value::is_null);
    let world = world.restart_with(with_mqtt).await;
    drop((first, second));

    tokio::time::sleep(PASS).await;
    assert_eq!(state(&world, "first"), "online", "it has time to return");
    clock.advance(Duration::from_secs(300));
    tokio::time::sleep(PASS).await;
    assert_eq!(json!(["first", "second", "sleeper"].map(|id| state(&world, id))), json!(["offline", "offline", null]));
    clock.advance(Duration::from_secs(300));
    let alarms = || members(&world.client().get("alarms").json()["items"], "name");
    wait_for("the site's alarm", alarms, |names| *names == ["site-network-offline"]);
    // The twin `sleeper` disconnected before alarms were activated, and must still be detected as offline.
    clock.advance(Duration::from_hours(28));
    // The scheduler does not notice the clock jump, so patch the twin to make it check its deadline.
    world.client().patch("twins/sleeper", json!({"tags": {"floor": 1}})).expect(200);
    assert_eq!(state(&world, "sleeper"), "offline");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn devices_behind_an_offline_gateway_count_as_offline_and_one_that_posts_messages_does_not() {
    let (store, _) = store_with_clock().await;
    store.client.put("templates/probe", json!({"messages": {"twin": "{/id}", "reported": {"t": "/t"}}})).expect(201);
    for twin in ["twins/probe", "twins/not-installed"] {
        store.client.put(twin, json!({"site": "store"})).expect(201);
    }
    store.client.post("templates/probe/messages", json!({"id": "probe", "t": 4})).expect(200);
    assert_eq!(store.client.get("twins/probe").json()["availability"]["reason"], WITHOUT_CONNECTION);
    for fridge in ["fridge-1", "fridge-2"] {
        report(&store.gateway, fridge, 4.0).await;
    }
    store.gateway.shutdown().await;
    store.client.wait_for("sites/store", |site| site["gateways"][0]["connected"] == false);
    let summary = store.client.wait_for("sites:summary?site=store", |summary| summary["countedAt"].is_string());
    assert_eq!(summary["sites"][0]["twins"]["offline"], 2);
    store.world.node.shutdown().await;
}
