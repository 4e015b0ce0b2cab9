//! Tests the console in a browser, against running nodes.

mod accessible;
mod automation;
mod browser;
mod languages;
mod live;
mod lost_query;
mod people;
mod phone;
mod price_list;
mod proxy;
mod settings;
mod shop_floor;
mod store_manager;

use std::assert_matches;
use std::process::Command;

use serde_json::json;

use self::browser::Browser;
use crate::cluster::three::{Three, answer};
use crate::process::Twind;
use crate::simulator::built;
use twin_testkit::blocking::wait_for;

/// Text that would run a script if the console rendered it as HTML.
const MARKUP: &str = "<img src=x onerror=window.hit=1>";

/// A script that fakes three late devices in `lyon` in the site summary. Real devices would take 15 minutes to become
/// late.
const LYON_IS_LATE: &str = "
    const { fetch } = window;
    window.fetch = async (address, options) => {
        const answer = await fetch(address, options);
        if (!answer.ok || !address.endsWith('/sites:summary?partial=true')) return answer;
        const summary = await answer.json(), lyon = summary.sites.find(site => site.id === 'lyon');
        lyon.twins = { ...lyon.twins, total: 3, unapplied: 3, late: 3 };
        lyon.problems = [{ kind: 'late', count: 3, message: '3 devices have been out of sync for more than 15 minutes.' }];
        return Response.json(summary);
    }";

/// Creates the store `kassel`, with one device and an offline gateway, and the store `lyon`, without a gateway.
fn populate(three: &Three) {
    let put = |method: &str, path: &str, body| {
        let (status, said) = answer(three.any(), method, path, Some(body));
        assert_matches!(status, 200 | 201, "{path}: {said}");
    };
    put("PUT", "sites/kassel", json!({ "enrolment": "open" }));
    put("PUT", "sites/lyon", json!({ "enrolment": "open" }));
    let gateway = json!({ "name": "gw-01", "title": "above aisle 6" });
    let (status, said) = answer(three.any(), "POST", "sites/kassel/gateways", Some(gateway));
    // 409 means that an earlier attempt added the gateway, and its response was lost.
    assert_matches!(status, 201 | 409, "{said}");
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

/// Opens new sign-in links until one works, and returns it. On a busy machine a link's code may expire before the page
/// has loaded.
fn sign_in_by_link(browser: &Browser, node: &Twind, token: &str) -> String {
    let sign_in = || {
        let link = link_of(node, token);
        browser.open("about:blank");
        browser.open(&link);
        let is_drawn = || browser.run("return document.getElementById('user')?.firstChild != null");
        wait_for("the page is rendered", is_drawn, |is_drawn| *is_drawn == true);
        (link, browser.is_signed_in())
    };
    wait_for("a link signs in", sign_in, |(_, is_signed_in)| *is_signed_in).0
}

#[test]
fn operator_finds_unhealthy_store_and_patches_device_across_failover() {
    let Some(browser) = Browser::start() else { return };
    let mut three = Three::start();
    populate(&three);
    let active = three.active();
    let standby = (active + 1) % 3;
    let address = format!("http://{}/", three.members[standby].http);

    browser.open(&address);
    browser.write("token", "not-a-token-of-this-cluster");
    browser.press_until("Sign in", "This token is invalid");
    browser.is_accessible();
    browser.run("document.getElementById('token').value = ''");
    browser.sign_in(&three.token);

    browser.shows("1 of 2 stores needs attention");
    browser.is_accessible();
    browser.shows("Cell first");
    let statuses = browser.run("return [...document.querySelectorAll('.stores a')].map(one => one.textContent)");
    assert_eq!(statuses, json!(["kasseloffline", "lyonhealthy"]));
    browser.follow("kassel");
    browser.shows("its router, internet connection or power is probably down");
    browser.run(LYON_IS_LATE);
    browser.run("location.hash = '#/stores'");
    browser.shows("2 of 2 stores need attention");
    browser.run("location.hash = '#/stores?why=late'");
    browser.shows("Stores with late devices");
    browser.shows("3 devices have been out of sync for more than 15 minutes");
    browser.write("field", "Aisle 6");
    browser.shows("above aisle 6, gw-01 in kassel");
    browser.write("field", "\n");
    browser.shows("Disconnected");
    browser.shows("above aisle 6 · offline");
    browser.is_accessible();
    browser.follow("label-1");
    browser.shows("2 of 2 desired properties not applied");
    browser.is_accessible();
    let text = browser.text();
    // The markup may appear more than six times, because a retried request may be recorded twice in the history.
    assert!(
        text.matches(MARKUP).count() >= 3 + 3,
        "title and tags are shown as they are, and with the value in the history: {text}"
    );
    assert_eq!(browser.run("return [document.images.length, window.hit ?? null]"), json!([0, null]));

    browser.unfold("actions");
    browser.write("patch", r#"{"a.b": 1}"#);
    browser.shows("must not contain a dot, a $ or a space");
    browser.run("document.getElementById('patch').value = ''");
    browser.write("patch", r#"{"price": 2.49}"#);
    browser.press_until("Apply patch", "Saved as desired version");
    let price = || answer(three.any(), "GET", "twins/label-1/desired/price", None).1;
    assert_eq!(price(), 2.49);

    three.members[active].kill();
    browser.run("document.getElementById('patch').value = ''");
    browser.write("patch", r#"{"price": 3.49}"#);
    browser.press_until("Apply patch", "to 3.49");
    assert_eq!(answer(three.members[standby].process(), "GET", "twins/label-1/desired/price", None).1, 3.49);

    let kept = browser.run("return [localStorage.length, sessionStorage.length, document.cookie, location.href]");
    assert_eq!(kept, json!([0, 0, "", format!("{address}#/device/label-1")]), "scripts can read no token");

    // Cookies ignore the port, so the browser also sends the session cookie to the third node.
    browser.open(&format!("http://{}/#/device/label-1", three.members[(active + 2) % 3].http));
    browser.shows("to 3.49");
    browser.open(&format!("{address}#/device/label-1"));
    browser.unfold("actions");
    browser.write("patch", r#"{"half": "#);
    three.members[standby].kill();
    browser.shows("No response from this node since");
    let typed = browser.run("return document.getElementById('patch').value");
    assert_eq!(typed, r#"{"half": "#, "typed text is kept");
}

#[test]
fn cells_are_shown_with_their_stores_and_restart_impact() {
    let Some(browser) = Browser::start() else { return };
    let mut three = Three::start();
    let ask = |method: &str, path: &str, body| answer(three.any(), method, path, Some(body)).0;
    // 400 means that an earlier attempt added the cell, and its response was lost.
    let added = || ask("POST", "cells", json!({ "name": "berlin" }));
    wait_for("a cell is added", added, |status| matches!(status, 201 | 400));
    let placed = || ask("PUT", "sites/kassel", json!({ "place": { "cell": "berlin" } }));
    wait_for("a store is in the cell", placed, |status| matches!(status, 200 | 201));

    let gateway = || ask("POST", "sites/kassel/gateways", json!({ "name": "gw-01" }));
    wait_for("the store has a gateway", gateway, |status| matches!(status, 201 | 409));

    let manager = json!({ "name": "manager", "scope": "read", "site": "kassel" });
    let manager = answer(three.any(), "POST", "tokens", Some(manager)).1;
    browser.open(&format!("http://{}/#/store/kassel", three.members[0].http));
    browser.sign_in(manager["token"].as_str().unwrap());
    browser.unfold("technical");
    browser.shows("gw-01");
    assert!(!browser.text().contains("berlin"), "a store's token sees no cells");
    browser.sign_out();
    browser.sign_in(&three.token);
    browser.shows("Pinned");
    browser.is_accessible();
    browser.follow("Cell berlin");
    browser.shows("All 3 nodes are online");
    browser.shows("Writes pause for about 2 s in cell");
    browser.shows("No backup is known");
    let replicas = || {
        browser.run(
            r"const roles = [...document.querySelectorAll('.seat')].map(one => one.innerText.replace(/.*\sms/, 'ms'));
            return ['leader', 'ms', 'offline'].map(role => roles.filter(one => one === role).length)",
        )
    };
    wait_for("each cell has a leader and two followers", replicas, |roles| *roles == json!([2, 4, 0]));
    browser.is_accessible();
    three.members[2].kill();
    browser.shows("Do not restart");
    wait_for("the lost node's replicas are offline", replicas, |roles| *roles == json!([2, 2, 2]));
    browser.is_accessible();
    three.members[1].kill();
    browser.shows("The cluster has no active node");
    browser.is_accessible();
}

#[test]
fn sign_in_link_works_once_and_read_only_user_sees_no_forms() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    node.expect(201, "PUT", "twins/lamp", Some(json!({ "desired": { "price": 1 } })));
    let (_, desk) = node.request("POST", "tokens", Some(json!({ "name": "desk", "scope": "read" })));

    let link = sign_in_by_link(&browser, &node, desk["token"].as_str().unwrap());
    browser.shows("The store is healthy");
    assert_eq!(browser.run("return location.hash"), "#/stores", "the code is removed from the URL");
    assert!(!browser.text().contains("Cluster"), "{}", browser.text());
    browser.run("document.querySelector('.skip').focus(); document.activeElement.click()");
    assert_eq!(browser.run("return [document.activeElement.id, location.hash]"), json!(["page", "#/stores"]));
    browser.run("location.hash = '#/device/lamp'");
    browser.shows("1 of 1 desired property not applied");
    browser.shows("desired/price from none to 1");
    assert_eq!(browser.run("return document.querySelectorAll('main form').length"), 0);

    browser.open("about:blank");
    browser.open(&link);
    browser.shows("This sign-in link has expired or was already used");
}

#[test]
fn site_token_link_shows_only_its_store_with_live_updates() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    for site in ["kassel", "lyon"] {
        node.expect(201, "PUT", &format!("sites/{site}"), Some(json!({})));
        let label = json!({ "site": site, "tags": { "kind": "label" } });
        node.expect(201, "PUT", &format!("twins/label-{site}"), Some(label));
    }
    let manager = json!({ "name": "manager", "scope": "steer", "site": "kassel" });
    let token = node.request("POST", "tokens", Some(manager)).1["token"].take();

    sign_in_by_link(&browser, &node, token.as_str().unwrap());
    browser.follow("label-kassel");
    browser.unfold("actions");
    browser.write("patch", r#"{"price": 2.49}"#);
    browser.press_until("Apply patch", "1 of 1 desired property not applied");
    browser.write("field", "tags.kind = 'label'\n");
    browser.shows("1 device in 1 store");
    let text = browser.text();
    assert!(!text.contains("Change") && !text.contains("lyon"), "{text}");
    browser.run("location.hash = '#/store/lyon'");
    browser.shows("You only have access to store kassel");
    browser.run("location.hash = '#/device/label-lyon'");
    browser.shows("Device label-lyon not found");
    browser.follow("My store");
    browser.shows("Not applied yet: price");
    assert_eq!(browser.run("return location.hash"), "#/store/kassel");

    browser.run("location.hash = '#/ask'");
    browser.shows("Query devices");
    live::screens_follow_their_events(&browser, &node);
}

#[test]
fn fleet_change_is_started_watched_and_reverted() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    let lamp = json!({ "tags": { "kind": "lamp" }, "desired": { "level": 1 } });
    node.expect(201, "PUT", "twins/lamp", Some(lamp));
    let level = || node.request("GET", "twins/lamp/desired/level", None).1;

    browser.open(node.ready["http"].as_str().unwrap());
    browser.sign_in(&node.token);
    browser.write("field", "tags.kind = 'lamp'\n");
    browser.shows("1 device in 1 store");
    browser.follow("Change 1 device");
    browser.write("set", r#"{"level": 7}"#);
    browser.write("change-id", "brighter");
    browser.press_until("Preview", "This change affects 1 device in 1 store");
    assert_eq!(level(), 1, "the preview changes nothing");
    browser.press("Start change");
    browser.shows("Applied on 0.0 % of 1 device; 1 store remaining");
    wait_for("the lamp has its new level", level, |level| *level == 7);
    browser.shows("In progress");
    let picture = browser.run("return document.querySelector('.timeline svg').ariaLabel");
    assert!(picture.as_str().unwrap().starts_with("Applied: from 0.0 %"), "{picture}");
    browser.is_accessible();
    browser.press("Revert");
    browser.press("Revert change");
    browser.shows("brighter-revert by admin · reverts brighter");
    wait_for("the lamp has its level back", level, |level| *level == 1);
}
