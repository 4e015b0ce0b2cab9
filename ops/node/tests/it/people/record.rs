//! Tests a site's report. The test clock starts on 15 January 2027 at 08:00 UTC.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::automation::series::FastClock;
use crate::automation::{report, warm_rule};
use crate::cells::answered;
use crate::gateway::LiveSite;
use crate::polling::until;
use crate::temp_node::TempNode;

const HOUR: Duration = Duration::from_secs(3600);

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_report_has_local_days_gaps_alarms_and_notes_and_follows_a_replaced_device() {
    let clock = Arc::<FastClock>::default();
    let store = LiveSite::open_in(TempNode::start_with_clock(clock.clone()).await);
    let admin = &store.client;
    admin.put("sites/store", json!({"timeZone": "Asia/Tokyo"})).expect(200);
    admin.put("rules/warm", warm_rule()).expect(201);
    admin
        .put("series/t", json!({"path": "properties.reported.temperature", "step": "PT1H", "keep": "P365D"}))
        .expect(201);
    admin.put("twins/old", json!({"site": "store", "tags": {"title": "=1+1"}})).expect(201);
    // Report hourly from 17:00 to 01:00 Tokyo time. This opens more alarms than a twin's own alarm history retains.
    for hour in 0..9 {
        for temperature in [11.0 + f64::from(hour), 3.0] {
            report(&store.gateway, "old", temperature).await;
        }
        clock.0.advance(HOUR);
    }
    report(&store.gateway, "old", 9.0).await;
    answered(|| admin.post("twins/old/alarms/warm/acknowledge", json!({"note": "door closed"})), &[200]);
    answered(|| admin.put("twins/old/mute", json!({"for": "PT1H", "reason": "repair"})), &[200]);
    answered(|| admin.post("twins/old/replace", json!({"by": "new"})), &[200]);

    store.gateway.shutdown().await;
    until(|| answered(|| admin.get("sites/store"), &[200]), |site| site["gateways"][0]["connected"] == false);
    clock.0.advance(HOUR / 12);
    until(
        || answered(|| admin.get("alarms?site=store"), &[200]).to_string(),
        |alarms| alarms.contains("gateway-offline"),
    );
    clock.0.advance(10 * HOUR);

    let report = answered(|| admin.get("sites/store/reports/t?from=2027-01-15&to=2027-01-16"), &[200]);
    let [device] = &report["devices"].as_array().unwrap()[..] else { panic!("{report}") };
    assert_eq!(device["days"], json!([[3.0, 17.0], [3.0, 19.0]]), "{report}");
    assert_eq!(
        [&device["deviceId"], &device["swaps"][0]["deviceId"], &report["mutes"][0]["reason"]],
        ["new", "old", "repair"]
    );
    let gaps: Vec<[&Value; 2]> =
        device["gaps"].as_array().unwrap().iter().map(|gap| [&gap["from"], &gap["cause"]]).collect();
    assert_eq!(gaps, [["2027-01-16T03:00:00+09:00", "outage"]]);
    assert_eq!(device["installedAt"], "2027-01-15T17:00:00+09:00");
    let alarms = device["alarms"].as_array().unwrap();
    assert_eq!((alarms.len(), &alarms[9]["notes"][0]["text"]), (10, &json!("door closed")), "{report}");
    let series = answered(|| admin.get("twins/new/series/t?from=2027-01-01"), &[200]);
    assert_eq!(
        (series["points"].as_array().unwrap().len(), &series["swaps"][0]["deviceId"]),
        (10, &json!("old")),
        "{series}"
    );

    let csv = admin.get("sites/store/reports/t?from=2027-01-15&to=2027-01-16&format=csv").expect(200);
    assert!(
        csv.text().contains("\r\nday,new,'=1+1,2027-01-15,,3,17,,,\r\n")
            && csv.text().contains(",warm,admin,door closed\r\n"),
        "{}",
        csv.text()
    );
    admin.get("sites/store/reports/t?from=2001-01-01").expect(400);
    admin.get("sites/store/reports/none").expect(404);

    answered(|| admin.delete("twins/new"), &[204]);
    let report = answered(|| admin.get("sites/store/reports/t"), &[200]);
    assert!(
        report["devices"][0]["leftAt"].is_string() && report["devices"][0]["alarms"] == device["alarms"],
        "{report}"
    );
    answered(|| admin.delete("sites/store?cascade=true&discard=readings"), &[204, 404]);
    admin.put("sites/store", json!({})).expect(201);
    let report = admin.get("sites/store/reports/t").expect(200).json();
    assert_eq!([&report["devices"], &report["alarms"], &report["mutes"]], [&json!([]); 3]);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_past_day_stays_as_it_was_through_a_retag_a_rename_and_a_deletion() {
    let clock = Arc::<FastClock>::default();
    let store = LiveSite::open_in(TempNode::start_with_clock(clock.clone()).await);
    let admin = &store.client;
    admin.put("rules/warm", warm_rule()).expect(201);
    let mut series = json!({"where": "tags.kind = 'fridge'", "path": "properties.reported.temperature"});
    admin.put("series/t", series.clone()).expect(201);
    admin.put("twins/fridge", json!({"site": "store", "tags": {"kind": "fridge", "title": "Dairy"}})).expect(201);
    for temperature in [2.0, 14.0] {
        report(&store.gateway, "fridge", temperature).await;
        clock.0.advance(HOUR);
    }
    series["keep"] = "P30D".into();
    answered(|| admin.put("series/t", series.clone()), &[200]);
    clock.0.advance(48 * HOUR);
    let day = |day: &str| {
        let report = answered(|| admin.get(&format!("sites/store/reports/t?from={day}&to={day}")), &[200]);
        let device = &report["devices"][0];
        json!([device["title"], device["days"], device["gaps"].as_array().map(Vec::len), device["alarms"][0]["name"]])
    };
    let past = || json!(["2027-01-14", "2027-01-15", "2027-01-16"].map(day));
    let expected = json!([[null, null, null, null], ["Dairy", [[2.0, 14.0]], 2, "warm"], ["Dairy", [null], 1, "warm"]]);
    assert_eq!(past(), expected);
    for tags in [json!({"title": "Freezer"}), json!({"kind": "spare"})] {
        answered(|| admin.patch("twins/fridge", json!({ "tags": tags })), &[200]);
        assert_eq!(past(), expected, "{tags}");
    }
    answered(|| admin.delete("twins/fridge"), &[204]);
    assert_eq!(past(), expected);
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn config_preview_warns_of_lost_readings_and_of_series_steps_that_span_midnight() {
    let world = TempNode::start().await;
    let admin = world.client();
    let series = |keep| json!({"path": "properties.reported.temperature", "step": "PT1H", "keep": keep});
    admin.put("series/t", series("P30D")).expect(201);
    let edit = |keep| json!({"definitions": [{"kind": "series", "name": "t", "definition": series(keep)}]});
    for (draft, is_loss, warning) in [
        (edit("P60D"), false, "[]"),
        (edit("P3D"), true, "its readings older than P3D"),
        (json!({"effects": {"removedDefinitions": ["series/t"]}}), true, "all of its readings"),
        (json!({"sites": [{"site": "s", "timeZone": "Europe/Berlin"}]}), false, "[]"),
        (
            json!({"sites": [{"site": "s", "timeZone": "Asia/Kolkata"}]}),
            false,
            "span midnight in time zone Asia/Kolkata",
        ),
    ] {
        let tested = admin.post("config:test", draft).expect(200).json();
        assert!(tested["losesReadings"] == is_loss && tested["warnings"].to_string().contains(warning), "{tested}");
    }

    admin.put("sites/s", json!({"timeZone": "Asia/Kolkata"})).expect(201);
    assert!(admin.put("series/t", series("P60D")).expect(200).text().contains("span midnight"));
    world.node.shutdown().await;
}
