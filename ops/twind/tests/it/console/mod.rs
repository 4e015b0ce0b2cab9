//! The console, in a browser, against a running cluster.

mod browser;
mod price_list;

use std::process::Command;

use serde_json::json;

use self::browser::Browser;
use crate::cluster::three::{Three, answer, until};
use crate::process::Twind;
use crate::simulator::built;

/// Text that would do something if it were taken for markup.
const MARKUP: &str = "<img src=x onerror=window.hit=1>";

/// Makes a store whose only gateway is away, with a device, and one without any gateway.
fn furnish(three: &Three) {
    let put = |method: &str, path: &str, body| {
        let (status, said) = answer(three.any(), method, path, Some(body));
        assert!(matches!(status, 200 | 201), "{path}: {said}");
    };
    put("PUT", "sites/kassel", json!({ "enrolment": "open" }));
    put("PUT", "sites/lyon", json!({ "enrolment": "open" }));
    put("POST", "sites/kassel/gateways", json!({ "name": "gw-01", "title": "above aisle 6" }));
    let tags = json!({ "title": MARKUP, "aisle": MARKUP });
    put(
        "PUT",
        "twins/label-1",
        json!({ "site": "kassel", "tags": tags, "desired": { "price": 1.99, "text": MARKUP } }),
    );
}

/// The link that `twinctl console` prints for a token.
fn link_of(node: &Twind, token: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), token).unwrap();
    let mut twinctl = Command::new(built("twinctl"));
    twinctl.args(["console", "--url", node.ready["http"].as_str().unwrap(), "--token-file"]).arg(file.path());
    String::from_utf8(twinctl.output().unwrap().stdout).unwrap().trim().to_owned()
}

/// Opens links until one signs in: on a busy machine a code may be over before the page has loaded.
fn sign_in_by_link(browser: &Browser, node: &Twind, token: &str) {
    let sign_in = || {
        browser.open("about:blank");
        browser.open(&link_of(node, token));
        until("the page is there", || browser.text(), |text| text.contains("Sign "))
    };
    until("a link signs in", sign_in, |text| text.contains("Sign out"));
}

#[test]
fn an_operator_finds_the_store_in_trouble_and_steers_a_device_while_the_active_node_is_killed() {
    let Some(browser) = Browser::start() else { return };
    let mut three = Three::start();
    furnish(&three);
    let active = three.active();
    let standby = (active + 1) % 3;
    let address = format!("http://{}/", three.members[standby].http);

    browser.open(&address);
    browser.write("token", "not-a-token-of-this-cluster");
    browser.press("Sign in");
    browser.shows("No token of this cluster");
    browser.run("document.getElementById('token').value = ''");
    browser.write("token", &three.token);
    browser.press("Sign in");

    browser.shows("1 of 2 stores needs somebody");
    browser.fits_a_phone();
    browser.follow("kassel");
    browser.shows("Its only gateway is away");
    browser.follow("Stores");
    browser.write("field", "Aisle 6");
    browser.shows("above aisle 6, gw-01 in kassel");
    browser.write("field", "\n");
    browser.shows("What waits where");
    browser.shows("above aisle 6");
    browser.fits_a_phone();
    browser.follow("label-1");
    browser.shows("2 properties of 2 not there yet");
    browser.fits_a_phone();
    let text = browser.text();
    assert_eq!(
        text.matches(MARKUP).count(),
        4 + 3,
        "title, tags and value are shown as they are, and in the history: {text}"
    );
    assert_eq!(browser.run("return [document.images.length, window.hit ?? null]"), json!([0, null]));

    browser.write("patch", r#"{"a.b": 1}"#);
    browser.shows("has a dot, a $ or a space");
    browser.run("document.getElementById('patch').value = ''");
    browser.write("patch", r#"{"price": 2.49}"#);
    browser.press("Set it");
    browser.shows("Set: desired has version");
    let price = || answer(three.any(), "GET", "twins/label-1/desired/price", None).1;
    assert_eq!(price(), 2.49);

    three.members[active].kill();
    browser.write("patch", r#"{"price": 3.49}"#);
    until(
        "a price is set with another node",
        || {
            browser.press("Set it");
            browser.text()
        },
        |text| text.contains("3.49") && text.contains("pending"),
    );
    assert_eq!(answer(three.members[standby].process(), "GET", "twins/label-1/desired/price", None).1, 3.49);

    let kept = browser.run("return [localStorage.length, sessionStorage.length, document.cookie, location.href]");
    assert_eq!(kept, json!([0, 0, "", format!("{address}#/device/label-1")]), "the token is in memory alone");

    browser.run("document.getElementById('patch').value = ''");
    browser.write("patch", r#"{"half": "#);
    three.members[standby].kill();
    browser.shows("This node does not answer since");
    let typed = browser.run("return document.getElementById('patch').value");
    assert_eq!(typed, r#"{"half": "#, "what somebody types stays");
}

#[test]
fn cells_are_shown_with_their_stores_and_with_what_a_restart_would_stop() {
    let Some(browser) = Browser::start() else { return };
    let mut three = Three::start();
    let ask = |method: &str, path: &str, body| answer(three.any(), method, path, Some(body)).0;
    // 400: it was added, and the answer was lost.
    let added = || ask("POST", "cells", json!({ "name": "berlin", "preview": true }));
    until("a cell is added", added, |status| matches!(status, 201 | 400));
    let placed = || ask("PUT", "sites/kassel", json!({ "place": { "cell": "berlin" } }));
    until("a store is in it", placed, |status| matches!(status, 200 | 201));

    browser.open(&format!("http://{}/#/store/kassel", three.members[0].http));
    browser.write("token", &three.token);
    browser.press("Sign in");
    browser.shows("berlin, led by");
    browser.follow("berlin");
    browser.shows("cell berlin (1 store). Drain it first");
    browser.shows("The audit log has none");
    browser.fits_a_phone();
    three.members[2].kill();
    browser.shows("is away. Do not restart");
}

#[test]
fn a_link_signs_in_once_and_who_may_only_look_is_offered_no_change() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    assert_eq!(node.request("PUT", "twins/lamp", Some(json!({ "desired": { "price": 1 } }))).0, 201);
    let (_, desk) = node.request("POST", "tokens", Some(json!({ "name": "desk", "scope": "read" })));
    let link = link_of(&node, desk["token"].as_str().unwrap());

    browser.open(&link);
    browser.shows("The store is well");
    assert_eq!(browser.run("return location.hash"), "#/stores", "the address forgets the code");
    assert!(!browser.text().contains("Cluster"), "{}", browser.text());
    browser.run("document.querySelector('.skip').click()");
    assert_eq!(browser.run("return location.hash"), "#page");
    browser.shows("The store is well");
    browser.run("location.hash = '#/device/lamp'");
    browser.shows("1 property of 1 not there yet");
    browser.shows("desired/price from none to 1");
    assert_eq!(browser.run("return document.querySelectorAll('main form').length"), 0);

    browser.open("about:blank");
    browser.open(&link);
    browser.shows("This link was used before");
}

#[test]
fn the_link_of_a_stores_token_opens_that_store_and_offers_nothing_of_others() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    for site in ["kassel", "lyon"] {
        assert_eq!(node.request("PUT", &format!("sites/{site}"), Some(json!({}))).0, 201);
        let label = json!({ "site": site, "tags": { "kind": "label" } });
        assert_eq!(node.request("PUT", &format!("twins/label-{site}"), Some(label)).0, 201);
    }
    let manager = json!({ "name": "manager", "scope": "steer", "site": "kassel" });
    let token = node.request("POST", "tokens", Some(manager)).1["token"].take();

    sign_in_by_link(&browser, &node, token.as_str().unwrap());
    browser.follow("label-kassel");
    browser.write("patch", r#"{"price": 2.49}"#);
    browser.press("Set it");
    browser.shows("1 property of 1 not there yet");
    browser.write("field", "tags.kind = 'label'\n");
    browser.shows("1 device in 1 store");
    let text = browser.text();
    assert!(!text.contains("Change") && !text.contains("lyon"), "{text}");
    browser.run("location.hash = '#/store/lyon'");
    browser.shows("This sign-in is for kassel alone");
    browser.run("location.hash = '#/device/label-lyon'");
    browser.shows("No device is called label-lyon");
    browser.follow("My store");
    browser.shows("Its devices");
    assert_eq!(browser.run("return location.hash"), "#/store/kassel");
}

#[test]
fn a_change_of_many_devices_is_begun_watched_and_reverted() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    let lamp = json!({ "tags": { "kind": "lamp" }, "desired": { "level": 1 } });
    assert_eq!(node.request("PUT", "twins/lamp", Some(lamp)).0, 201);
    let level = || node.request("GET", "twins/lamp/desired/level", None).1;

    browser.open(node.ready["http"].as_str().unwrap());
    browser.write("token", std::fs::read_to_string(dir.path().join("data/admin.token")).unwrap().trim());
    browser.press("Sign in");
    browser.write("field", "tags.kind = 'lamp'\n");
    browser.shows("1 device in 1 store");
    browser.follow("Change this device");
    browser.write("set", r#"{"level": 7}"#);
    browser.write("change-id", "brighter");
    browser.press("See whom it reaches");
    browser.shows("1 device in 1 store would get it");
    assert_eq!(level(), 1, "so far nothing was changed");
    browser.press("Begin");
    browser.shows("0.0 % of 1 device has it; 1 store not done");
    assert_eq!(level(), 7);
    browser.press("Revert");
    browser.press("Revert it");
    browser.shows("sets back brighter");
    until("the lamp has its level back", level, |level| *level == 1);
}
