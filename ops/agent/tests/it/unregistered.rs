//! Tests that unregistered devices cannot exceed their resource budget on the box.

use serde_json::{Value, json};
use twin_client::{Enrolment, SiteSettings, Update};
use twin_testkit::blocking::wait_for;

use crate::store::AgentSite;

#[test]
fn unknown_devices_are_bounded_and_block_no_registered_one() {
    let mut store = AgentSite::start(&[]);
    let mut registered = SiteSettings::default();
    registered.enrolment = Some(Enrolment::Registered);
    store.client().put_site("s1", &registered).unwrap();
    // The agent must reconnect, because a session keeps the enrolment mode with which it was opened.
    store.restart_agent();
    let status = || store.ask("GET /v1/status", "").1;
    assert_eq!(store.ask("PUT /v1/twins/label", "").0, 204);
    let reports: Value = (0..1500).map(|n| json!({"twin": format!("radio-{n}"), "reported": {"n": n}})).collect();
    assert_eq!(store.ask("POST /v1/reports", &reports.to_string()).0, 202);
    let bounded = wait_for("the budget", status, |status| status["twins"] == 257 && status["backlog"] == 256);
    assert_eq!(bounded["deadLetters"], 1500 - 256);
    assert!(bounded["unreadable"]["count"].as_u64() >= Some(1500 - 256), "{bounded}");

    let twins = store.ask("GET /v1/twins", "").1["twins"].take();
    assert_eq!(twins["label"], "not-registered");
    let is_followed = |n: &u32| twins.get(format!("radio-{n}")).is_some();
    let followed = (0..1500).find(is_followed).unwrap();
    assert_eq!(store.ask(&format!("DELETE /v1/twins/radio-{followed}"), "").0, 204);
    assert_eq!(status()["deadLetters"], 1500 - 255);

    let released = format!("radio-{}", (0..1500).find(|n| !is_followed(n)).unwrap());
    store.client().put_twin(&released, Some("s1"), &Update::desired(json!({}))).unwrap();
    assert_eq!(store.ask(&format!("PATCH /v1/twins/{released}/reported"), r#"{"n": -1}"#).0, 202);
    store.until_reported(&released, |reported| reported["n"] == -1);
}
