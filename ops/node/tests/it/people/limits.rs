//! Tests watches and binding limits end to end, from the template to the e-mail notification.

use std::sync::Arc;

use serde_json::{Value, json};
use twin_gateway::Availability;
use twin_wires::mailbox::Mailbox;
use twin_wires::receiver::Receiver;

use super::delivery::{MINUTE, mails, put_policy, start};
use super::lapses::{open_alarms, pass};
use super::{person, set_up};
use crate::automation::report;
use crate::automation::series::FastClock;
use crate::cells::{answered, put};
use crate::gateway::LiveSite;
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

pub(super) struct Chain {
    pub(super) world: TempNode,
    pub(super) admin: Client,
    pub(super) clock: Arc<FastClock>,
    pub(super) mailbox: Mailbox,
    receiver: Receiver,
}

pub(super) fn template(watch: Value) -> Value {
    let mut temperature = json!({"title": "Temperature", "unit": "°C", "decimals": 1, "min": 2, "max": 8});
    if !watch.is_null() {
        temperature["watch"] = watch;
    }
    let messages = json!({"twin": "{/id}", "reported": {"temperature": "/t", "battery": "/b"}});
    json!({"id": "fridge-*", "messages": messages, "properties": {"temperature": temperature}})
}

impl Chain {
    /// Starts a node with the site `kassel`, whose local time is 09:00, and a cold `fridge-1`. The site's manager gets
    /// all alarms.
    async fn start(watch: Value) -> Self {
        let mailbox = Mailbox::start().unwrap();
        let receiver = Receiver::start().unwrap();
        let (world, admin, clock) = start(&[mailbox.addr, receiver.addr]).await;
        set_up(&admin, &mailbox);
        put_policy(&admin, json!({"role": "manager"}));
        put(&admin, "templates/fridge", &template(watch));
        put(&admin, "sites/kassel", &json!({"timeZone": "Europe/Berlin"}));
        put(&admin, "twins/fridge-1", &json!({"site": "kassel", "tags": {"title": "Dairy"}}));

        let chain = Self { world, admin, clock, mailbox, receiver };
        chain.post(json!({"id": "fridge-1", "t": 4}));
        chain
    }

    pub(super) async fn watched() -> Self {
        Self::start(json!({"for": "0s"})).await
    }

    pub(super) fn post(&self, message: Value) {
        answered(|| self.admin.post("templates/fridge/messages", message.clone()), &[200]);
    }

    pub(super) fn causes(&self) -> Vec<Value> {
        let pairs = answered(|| self.admin.get("sites/kassel/coverage"), &[200]);
        let mut causes: Vec<_> = pairs["items"].as_array().unwrap().iter().map(|pair| pair["cause"].clone()).collect();
        causes.retain(Value::is_string);
        causes.dedup();
        causes
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_watch_tells_the_manager_in_her_language_and_takes_her_note_after_the_end() {
    let chain = Chain::watched().await;
    chain.post(json!({"id": "fridge-1", "t": 9.5}));
    let mail = until(|| chain.mailbox.take(), |mails| !mails.is_empty()).remove(0);
    assert_eq!(mail.subject, "Major: Dairy is too warm (kassel)");
    assert!(mail.text.contains("Temperature was 9.5 °C; the limit is 8.0 °C"), "{mail:?}");

    chain.post(json!({"id": "fridge-1", "t": 4}));
    chain.clock.0.advance(MINUTE);
    assert_eq!(mails(&chain.mailbox), ["kassel@chain.example Cleared: Dairy is too warm (kassel)"]);

    let manager = person(&chain.admin, &chain.mailbox, "kassel@chain.example");
    let path = "twins/fridge-1/alarms/fridge.temperature.high/acknowledge";
    manager.post(path, json!({})).expect(404);
    manager.post(path, json!({"note": "Milk discarded"})).expect(200);
    let ended = chain.admin.get("alarms?state=cleared").json()["items"][0].take();
    assert_eq!(json!([ended["notes"][0]["text"], ended["acknowledged"]]), json!(["Milk discarded", null]));
    assert!(chain.admin.get("sites/kassel/reports/temperature?format=csv").text().contains("Milk discarded"));

    put(&chain.admin, "sites/kassel", &json!({"timeZone": "Europe/Berlin", "tags": {"locale": "de"}}));
    chain.clock.0.advance(20 * MINUTE);
    chain.post(json!({"id": "fridge-1", "t": 1}));
    assert!(mails(&chain.mailbox)[0].contains("Dairy ist zu kalt"));
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_warm_fridges_alarms_cannot_be_cleared_and_share_an_acknowledgement_that_lapses() {
    let chain = Chain::start(json!({"critical": 4})).await;
    let listed = |query: &str| {
        let page = chain.admin.get(&format!("alarms?twin=fridge-1&{query}")).expect(200).json();
        let describe = |alarm: &Value| json!([alarm["acknowledged"]["by"], alarm["notes"][0]["text"]]);
        page["items"].as_array().unwrap().iter().map(describe).collect::<Vec<_>>()
    };
    let path = "twins/fridge-1/alarms/fridge.temperature.very-high";
    chain.post(json!({"id": "fridge-1", "t": 13}));
    assert_eq!(chain.admin.post(&format!("{path}/clear"), json!({})).problem(409), "still-outside");

    chain.admin.post(&format!("{path}/acknowledge"), json!({"note": "Called"})).expect(200);
    chain.clock.0.advance(16 * MINUTE);
    chain.post(json!({"id": "fridge-1", "t": 12.5}));
    assert_eq!(listed("acknowledged=true"), vec![json!(["admin", "Called"]); 2]);

    chain.clock.0.advance(4 * 60 * MINUTE);
    chain.post(json!({"id": "fridge-1", "t": 12}));
    assert_eq!(listed("acknowledged=false"), vec![json!([null, "Called"]); 2]);
    assert_eq!(listed("acknowledged=true").len(), 0);
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn an_alarm_that_only_the_record_shows_takes_a_note() {
    let chain = Chain::watched().await;
    chain.post(json!({"id": "fridge-1", "t": 1}));
    for temperature in [9, 4].repeat(9) {
        chain.clock.0.advance(10 * MINUTE);
        chain.post(json!({"id": "fridge-1", "t": temperature}));
    }
    assert!(!chain.admin.get("alarms?state=cleared").text().contains("temperature.low"));

    let path = "twins/fridge-1/alarms/fridge.temperature.low/acknowledge";
    chain.admin.post(path, json!({})).expect(404);
    chain.admin.post(&format!("{path}?number=99"), json!({"note": "Other"})).expect(404);
    assert_eq!(chain.admin.post(path, json!({"note": "Frozen"})).expect(200).json()["notes"][0]["text"], "Frozen");
    assert!(chain.admin.get("sites/kassel/reports/temperature?format=csv").text().contains("Frozen"));
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_limit_without_a_rule_is_unhealthy_and_goes_to_the_fallback() {
    let chain = Chain::start(Value::Null).await;
    pass(&chain.clock, 5);
    let mut told = mails(&chain.mailbox);
    told.sort();
    assert_eq!(
        told,
        [
            "kassel@chain.example Major: Devices are not monitored: a limit has no alarm (kassel)",
            "office@chain.example Major: Devices are not monitored: a limit has no alarm (kassel)"
        ]
    );
    assert!(chain.admin.get("sites:summary").text().contains("no rule would tell a person"));
    assert!(chain.admin.get("templates/fridge").json()["warnings"].to_string().contains("add `watch = true`"));

    // Adding a watch ends the lapse, but the e-mail must not suggest a recovery while the fridge is still too warm.
    chain.post(json!({"id": "fridge-1", "t": 12}));
    put(&chain.admin, "templates/fridge", &template(true.into()));
    chain.post(json!({"id": "fridge-1", "t": 12}));
    pass(&chain.clock, 1);
    assert!(mails(&chain.mailbox)[0].contains("Still outside its limit: Devices are not monitored"));
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_fridge_that_only_pings_is_told_of_within_four_hours_and_the_reason_is_translated() {
    let chain = Chain::watched().await;
    put(&chain.admin, "sites/kassel", &json!({"timeZone": "Europe/Berlin", "tags": {"locale": "de"}}));
    for (minutes, causes) in [(120, json!([])), (6, json!(["silent"])), (70, json!(["silent"]))] {
        pass(&chain.clock, minutes);
        chain.post(json!({"id": "fridge-1", "b": 90}));
        assert_eq!((json!(chain.causes()), chain.mailbox.take().len()), (causes, 0));
    }

    pass(&chain.clock, 6);
    let mail = until(|| chain.mailbox.take(), |mails| !mails.is_empty()).remove(0);
    assert!(mail.text.contains("name=unwatched-silent") && !mail.text.contains("older than"), "{mail:?}");
    assert!(mail.text.contains("Grund: "), "{mail:?}");
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn rest_refuses_to_lose_a_watch_or_its_series_unasked() {
    let chain = Chain::watched().await;
    let admin = &chain.admin;
    let mut mistyped = template(true.into());
    mistyped["id"] = "frigde-*".into();

    for edit in [template(Value::Null), template(false.into()), mistyped] {
        assert_eq!(admin.put("templates/fridge", edit).problem(409), "loses-coverage");
    }
    let for_all = json!({"properties": {"temperature": {"watch": false}}});
    assert_eq!(admin.put("templates/all", for_all).problem(409), "loses-coverage");
    assert_eq!(admin.delete("templates/fridge").problem(409), "loses-coverage");
    assert!(admin.delete("series/temperature").text().contains("remove the watch first"));
    admin.delete("templates/fridge?discard=readings").expect(409);
    admin.delete("templates/fridge?discard=all").expect(400);
    let rooms = json!({"properties": {"temperature": {"unit": "°C", "max": 25, "watch": true}}});
    assert!(admin.put("templates/any-room", rooms).expect(409).text().contains("from 8 to 25"));
    let bare = json!({"id": "oven-*", "properties": {"heat": {"max": 8}}});
    assert!(admin.put("templates/oven", bare).expect(422).text().contains("watch = false"));

    // Removing the watch is refused even if its alarms reach nobody and its series would be kept.
    admin.delete("policies/all?discard=coverage").expect(204);
    put(
        admin,
        "series/temperature?discard=readings",
        &json!({"path": "properties.reported.temperature", "keep": "400d", "decimals": 1}),
    );
    assert_eq!(admin.put("templates/fridge", template(false.into())).problem(409), "loses-coverage");

    admin.put("templates/fridge", template(json!({"for": "10m", "critical": 4}))).expect(200);
    admin.delete("templates/fridge?discard=coverage").expect(204);
    admin.delete("series/temperature?discard=readings").expect(204);
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_sink_is_a_route_only_if_it_pages() {
    let chain = Chain::watched().await;
    let mut sink = json!({"format": "webhook", "url": format!("http://{}/", chain.receiver.addr)});
    put(&chain.admin, "sinks/archive", &sink);
    chain.admin.delete("policies/all?discard=coverage").expect(204);
    assert_eq!(chain.causes(), ["unrouted"]);

    sink["pages"] = true.into();
    put(&chain.admin, "sinks/archive", &sink);
    assert_eq!(chain.causes(), [""; 0]);
    chain.world.node.shutdown().await;
}

fn put_shifts(admin: &Client) {
    let shift = |name: &str, from: &str, to: &str| json!({"to": {"address": format!("{name}@chain.example")}, "during": {"from": from, "to": to}});
    let steps = [shift("day", "08:00", "20:00"), shift("night", "21:00", "08:00")];
    put(admin, "policies/all", &json!({"steps": steps, "fallback": {"address": "office@chain.example"}}));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_step_waits_for_its_hours_and_the_fallback_fills_a_gap() {
    let chain = Chain::watched().await;
    put_shifts(&chain.admin);
    put(&chain.admin, "templates/fridge", &{
        let mut template = template(json!({"for": "0s"}));
        template["properties"]["temperature"]["maxAge"] = "none".into();
        template
    });
    let told =
        || mails(&chain.mailbox).iter().map(|mail| mail[..mail.find('@').unwrap()].to_owned()).collect::<Vec<_>>();

    chain.post(json!({"id": "fridge-1", "t": 12}));
    assert_eq!(told(), ["day"]);
    pass(&chain.clock, 11 * 60 + 30);
    assert_eq!(told(), ["office"]);
    pass(&chain.clock, 60);
    assert_eq!(told(), ["night"]);
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn an_alarm_test_lists_who_is_on_duty_and_writes_to_them_once_a_minute() {
    let chain = Chain::watched().await;
    put_shifts(&chain.admin);
    put(&chain.admin, "twins/fridge-1/mute", &json!({"for": "1h", "reason": "cleaning"}));
    let test =
        |client: &Client, query: &str| client.send("POST", &format!("twins/fridge-1/alarm-test{query}"), &[], None);

    let listed = test(&chain.admin, "").expect(200).json();
    let steps = listed["alarms"][0]["steps"].as_array().unwrap().iter();
    let steps: Vec<_> = steps.map(|step| json!([step["addresses"][0], step["inForce"]])).collect();
    assert_eq!(
        json!([listed["alarms"][0]["name"], listed["mute"]["reason"], steps]),
        json!([
            "fridge.temperature.high",
            "cleaning",
            [["day@chain.example", true], ["night@chain.example", false], ["office@chain.example", true]]
        ])
    );

    let manager = person(&chain.admin, &chain.mailbox, "kassel@chain.example");
    assert_eq!(
        test(&manager, "?send=true").expect(200).json()["sent"],
        json!([{"to": "day@chain.example", "error": null}])
    );
    assert_eq!(mails(&chain.mailbox), ["day@chain.example Test: you would be told of alarms of Dairy (kassel)"]);
    let refused = test(&manager, "?send=true").expect(429).json();
    assert!((1..=60_001).contains(&refused["retryAfterMs"].as_u64().unwrap()), "{refused}");

    chain.clock.0.advance(MINUTE);
    chain.mailbox.answer("RCPT", Some("550 no such user"));
    assert!(test(&manager, "?send=true").json()["sent"][0]["error"].to_string().contains("no such user"));
    assert_eq!(open_alarms(&chain.admin), [""; 0]);
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_probe_that_posts_under_an_unknown_id_for_two_hours_is_told_to_the_office() {
    let chain = Chain::watched().await;
    for _ in 0..3 {
        assert_eq!(open_alarms(&chain.admin), [""; 0]);
        for (id, name) in [("fridge-1", "t"), ("fridge-01", "t"), ("fridge-door", "b")] {
            chain.post(json!({"id": id, name: 4}));
        }
        chain.clock.0.advance(61 * MINUTE);
    }
    let mail = until(|| chain.mailbox.take(), |mails| !mails.is_empty()).remove(0);
    assert!(mail.to.starts_with("office") && mail.text.contains("Devices: 1 (fridge-01)"), "{mail:?}");

    chain.admin.post("sites/default/alarms/unknown-devices/acknowledge", json!({})).expect(200);
    for _ in 0..3 {
        for id in ["fridge-1", "fridge-01", "fridge-02"] {
            chain.post(json!({"id": id, "t": 4}));
        }
        chain.clock.0.advance(61 * MINUTE);
    }
    until(|| chain.mailbox.take(), |mails| mails.iter().any(|mail| mail.text.contains("2 (fridge-01, fridge-02)")));

    chain.clock.0.advance(61 * MINUTE);
    until(|| open_alarms(&chain.admin), Vec::is_empty);
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_replacement_that_never_reports_is_told_of_after_two_hours() {
    let chain = Chain::watched().await;
    answered(|| chain.admin.post("twins/fridge-1/replace", json!({"by": "fridge-2"})), &[200]);
    put(&chain.admin, "twins/fridge-spare", &json!({"site": "kassel"}));
    pass(&chain.clock, 115);
    assert_eq!(open_alarms(&chain.admin), [""; 0]);

    pass(&chain.clock, 6);
    let alarm = chain.admin.get("alarms").json()["items"][0].take();
    assert_eq!(json!([alarm["name"], alarm["details"]["devices"]]), json!(["unwatched-pending", ["fridge-2"]]));
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_store_that_has_opened_without_a_box_is_told_of() {
    let chain = Chain::watched().await;
    chain.admin.delete("twins/fridge-1").expect(204);
    for (site, calendar) in [("opened", json!({"opens": "2027-01-16"})), ("unplanned", json!({}))] {
        put(&chain.admin, &format!("sites/{site}"), &json!({ "calendar": calendar }));
        put(
            &chain.admin,
            &format!("twins/fridge-{site}"),
            &json!({"site": site, "tags": {"lastApplied": {"row": "x"}}}),
        );
    }
    pass(&chain.clock, 24 * 60);
    pass(&chain.clock, 26 * 60);
    assert_eq!(
        mails(&chain.mailbox),
        ["opened@chain.example Major: Devices are not monitored: no reading yet (opened)"]
    );
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn an_outage_is_muted_only_while_all_its_devices_are() {
    let Chain { world, admin, clock, mailbox, .. } = Chain::watched().await;
    let store = LiveSite::open_in(world);
    for fridge in ["fridge-a", "fridge-b"] {
        report(&store.gateway, fridge, 4.0).await;
        put(&admin, &format!("twins/{fridge}/mute"), &json!({"for": "1h", "reason": "repair"}));
        store.gateway.declare(&fridge.parse().unwrap(), Availability::offline_behind("bus", "no response")).unwrap();
    }
    pass(&clock, 6);
    pass(&clock, 6);
    assert_eq!((open_alarms(&admin), mailbox.take().len()), (vec!["bus-offline".to_owned()], 0));

    admin.delete("twins/fridge-b/mute").expect(204);
    assert!(mails(&mailbox)[0].starts_with("store@chain.example Major"));
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_failed_template_skips_the_manager_and_a_box_fault_waits_five_minutes() {
    let Chain { world, admin, clock, mailbox, .. } = Chain::watched().await;
    let store = LiveSite::open_in(world);
    put(&admin, "templates/oven", &json!({"id": "oven-*", "tags": {"kind": "oven"}, "desired": {"heat": 1}}));
    put(&admin, "filters/oven", &json!({"where": "tags.kind = 'oven'", "desired": {"required": ["mode"]}}));
    report(&store.gateway, "oven-1", 180.0).await;
    assert_eq!(mails(&mailbox), ["office@chain.example Major: oven-1 could not be set up (store)"]);

    let self_test = json!({"selfTest": {"ok": false, "boxFailures": ["disk: full"]}});
    store.gateway.report(&"g1@store".parse().unwrap(), &self_test).await.unwrap().acked().await.unwrap();
    pass(&clock, 4);
    assert_eq!(open_alarms(&admin), ["template-failed"]);
    pass(&clock, 1);
    assert_eq!(mails(&mailbox), ["store@chain.example Major: A box in the store has a fault (store)"]);
    store.world.node.shutdown().await;
}
