//! Tests the mistakes that no refusal can catch, and that ordinary work on a watched fridge is not refused.

use std::sync::Arc;

use serde_json::json;
use twin_core::clock::Clock;
use twin_core::numbers::WallTime;
use twin_node::NodeOptions;

use super::delivery::{MINUTE, mails};
use super::lapses::pass;
use super::limits::{Chain, template};
use crate::automation::report;
use crate::automation::series::FastClock;
use crate::cells::{answered, put};
use crate::gateway::LiveSite;
use crate::polling::until;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_refused_device_of_a_box_is_told_to_the_office_if_it_reports_a_limited_property() {
    let Chain { world, admin, clock, mailbox, .. } = Chain::watched().await;
    let store = LiveSite::open_in(world);
    put(&admin, "sites/store", &json!({"enrolment": "list"}));
    for reading in 0..8 {
        for (id, name) in [("a-door", "open"), ("frigde-2", "temperature")] {
            drop(store.gateway.report(&id.parse().unwrap(), &json!({ name: reading })).await);
        }
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        clock.0.advance(25 * MINUTE);
    }
    until(|| mailbox.take(), |mails| mails.iter().any(|mail| mail.text.contains("Devices: 1 (frigde-2)")));
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_fridge_that_slips_out_of_its_template_stays_unguarded_until_somebody_consents() {
    let Chain { world, clock, mailbox, .. } = Chain::watched().await;
    let sink_hosts = vec![mailbox.addr.to_string().parse().unwrap()];
    let unchecked = |options| NodeOptions { skips_loss_checks: true, clock: clock.clone(), sink_hosts, ..options };
    let world = world.restart_with(unchecked).await;
    let admin = world.client();
    let unguarded =
        || answered(|| admin.get("sites/kassel/coverage"), &[200]).to_string().contains("has lost its limit");

    answered(|| admin.post("twins/fridge-1/replace", json!({"by": "frigde-2"})), &[200]);
    pass(&clock, 6);
    assert!(unguarded() && mails(&mailbox)[0].contains("Devices are not monitored"));
    admin.patch("twins/frigde-2/tags", json!({"title": "Milk"})).expect(200);
    admin.post("twins/frigde-2/replace", json!({"by": "frigde-3"})).expect(200);
    assert!(unguarded());
    admin.patch("twins/frigde-3/tags?discard=coverage", json!({"title": "Spare"})).expect(200);
    assert!(!unguarded());

    put(&admin, "twins/fridge-3", &json!({"site": "kassel"}));
    admin.post("templates/fridge/messages", json!({"id": "fridge-3", "t": 4})).expect(200);
    admin.delete("templates/fridge").expect(204);
    assert!(unguarded());
    put(
        &admin,
        "roles/other?discard=coverage",
        &json!({"scope": "read", "sites": "all", "members": ["a@chain.example"]}),
    );
    assert!(!unguarded());
    world.node.shutdown().await;
}

/// A clock whose wall time stands still, like one that is set back again and again.
struct StuckWall(WallTime, Arc<FastClock>);

impl Clock for StuckWall {
    fn wall(&self) -> WallTime {
        self.0
    }

    fn monotonic(&self) -> std::time::Duration {
        self.1.monotonic()
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_value_grows_old_while_the_wall_clock_does_not_advance() {
    let mut chain = Chain::watched().await;
    let clock = Arc::new(StuckWall(chain.clock.wall(), chain.clock.clone()));
    chain.world = chain.world.restart_with(|options| NodeOptions { clock, ..options }).await;
    chain.admin = chain.world.client();

    for (minutes, is_silent) in [(110, false), (20, true)] {
        pass(&chain.clock, minutes);
        chain.post(json!({"id": "fridge-1", "b": 90}));
        assert_eq!(chain.causes().contains(&json!("silent")), is_silent);
    }
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn an_alarm_keeps_the_limit_that_it_broke() {
    let chain = Chain::watched().await;
    chain.post(json!({"id": "fridge-1", "t": 9.5}));
    let mut stricter = template(json!({"for": "0s"}));
    stricter["properties"]["temperature"]["max"] = 5.into();
    put(&chain.admin, "templates/fridge", &stricter);

    assert_eq!(chain.admin.get("alarms").json()["items"][0]["limits"]["temperature"], 8.0);
    until(|| chain.admin.get("templates/fridge").json(), |template| template["cells"]["first"]["watchedTwins"] == 1);
    chain.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn an_alarm_ends_as_edited_after_its_boxs_maps_have_changed() {
    let Chain { world, admin, clock, .. } = Chain::watched().await;
    let store = LiveSite::open_in(world);
    store.gateway.report(&"g1@store".parse().unwrap(), &json!({"up": true})).await.unwrap().acked().await.unwrap();
    for (edits, ending) in [(false, "recovered"), (true, "edited")] {
        report(&store.gateway, "fridge-a", 12.0).await;
        clock.0.advance(20 * MINUTE);
        if edits {
            admin.patch("twins/g1@store/desired", json!({"modbus": {"scale": 0.01}})).expect(200);
        }
        report(&store.gateway, "fridge-a", 4.0).await;
        let ended = admin.get("alarms?state=cleared&twin=fridge-a").json();
        let latest = ended["items"].as_array().unwrap().iter().max_by_key(|alarm| alarm["number"].as_u64()).unwrap();
        assert_eq!(latest["ending"], ending);
    }
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn ordinary_work_on_a_watched_fridge_meets_no_refusal() {
    let chain = Chain::watched().await;
    let admin = &chain.admin;
    let mut own = template(true.into());
    own["properties"]["temperature"]["maxTag"] = "limit".into();
    admin.put("templates/fridge", own.clone()).expect(200);

    for tags in [json!({"limit": 12}), json!({"limit": null}), json!({"limit": 5}), json!({"title": "Milk"})] {
        admin.patch("twins/fridge-1/tags", tags).expect(200);
    }
    assert_eq!(admin.patch("twins/fridge-1/tags", json!({"limit": 18.5})).problem(409), "loses-coverage");
    own["properties"]["temperature"]["max"] = 10.into();
    admin.put("templates/fridge", own).expect(200);

    admin.put("sites/bonn", json!({"tags": {"locale": "de"}})).expect(201);
    for (id, tags) in [("fridge-2", json!({})), ("fridge-3", json!({"limit": 3}))] {
        put(admin, &format!("twins/{id}"), &json!({"site": "kassel", "tags": tags}));
        chain.post(json!({"id": id, "t": 2.5}));
    }
    assert_eq!(admin.post("twins/fridge-1/replace", json!({"by": "fridge-3"})).problem(409), "device-in-use");
    admin.post("twins/fridge-1/replace", json!({"by": "fridge-2"})).expect(200);
    admin.post("twins/fridge-2/move", json!({"site": "bonn", "keepDesired": true})).expect(200);
    put(admin, "twins/label", &json!({"site": "bonn", "tags": {"sku": 1}}));
    admin.put("twins/label", json!({})).expect(200);
    assert_eq!(admin.post("twins/label/replace", json!({"by": "fridge-2"})).problem(409), "device-in-use");
    admin.delete("twins/fridge-2").expect(204);
    chain.world.node.shutdown().await;
}
