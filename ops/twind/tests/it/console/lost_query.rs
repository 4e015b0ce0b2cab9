//! Tests the console after a query has failed. A query that got no response is not repeated automatically, since it may
//! have crashed the node.

use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::browser::Browser;
use super::sign_in_by_link;
use crate::process::Twind;

#[test]
fn a_query_without_a_response_runs_again_only_after_a_reload() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    sign_in_by_link(&browser, &node, &node.token);
    browser.run(
        "const { fetch } = window;
        window.queries = 0;
        window.fetch = (address, options) => options.body?.includes('SELECT 7') ? Promise.reject(++window.queries) : fetch(address, options);",
    );
    for _ in 0..2 {
        browser.run("location.hash = '#/ask'");
        browser.shows("Query devices");
        browser.run("location.hash = '#/ask?q=SELECT 7'");
        browser.shows("may have stopped it");
    }
    assert_eq!(browser.run("return window.queries"), 1);
    browser.reload();
    browser.shows("Invalid query");
}

#[test]
fn stores_are_not_called_healthy_while_their_readings_are_unknown_and_scans_do_not_pile_up() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    let template = json!({"id": "meter-*", "properties": {"level": {"max": 8, "watch": false}}});
    node.expect(201, "PUT", "templates/meter", Some(template));
    node.expect(201, "PUT", "twins/lamp", Some(json!({})));
    sign_in_by_link(&browser, &node, &node.token);
    browser.shows("The store is healthy");

    browser.run(
        "const { fetch } = window;
        window.scans = [];
        window.fetch = (address, options) => options.body?.includes('AS reading') ? new Promise(end => scans.push(end)) : fetch(address, options);",
    );
    wait_for("a scan begins", || browser.run("return scans.length"), |scans| *scans == 1);
    browser.run("location.hash = '#/stores?why=fine'");
    browser.shows("Healthy stores");
    assert_eq!(browser.run("return scans.length"), 1);

    browser.run(r#"scans[0](new Response('{"code":"too-large","detail":"Too many devices."}', { status: 413 }))"#);
    browser.shows("Too many devices.");
    browser.shows("No store needs attention");
}
