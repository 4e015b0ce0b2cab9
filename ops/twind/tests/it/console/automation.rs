//! Tests the console's screens for rules, alarms, charts and sinks.

use serde_json::json;
use twin_client::{AlarmFilter, ApiPath, DefinitionKind, Method, Request};
use twin_testkit::blocking::wait_for;

use super::MARKUP;
use super::browser::{Browser, ENTER};
use crate::automation::WarmFridge;

#[test]
fn an_operator_saves_a_rule_acknowledges_its_alarm_and_sees_the_chart() {
    let Some(browser) = Browser::start() else { return };
    let fridge = WarmFridge::start();
    browser.open(&format!("{}/#/rules", fridge.node.ready["http"].as_str().unwrap()));
    browser.sign_in(&fridge.node.token);
    browser.press("New rule");
    let rule = json!({"when": format!("properties.reported.temperature > 8 OR tags.a = '{MARKUP}'"), "alarm": {"severity": "critical"}});
    browser.run(&format!("document.getElementById('definition').value = {}", json!(rule.to_string())));
    browser.write("name", "warm");
    browser.press_until("Test", "Its condition is currently true for 1: fridge-3");
    browser.press_until("Save", "Saved rule warm");
    browser.shows(MARKUP);
    browser.is_accessible();

    browser.follow("Alarms");
    browser.shows("1 open alarm");
    browser.shows("temperature: 9");
    browser.is_accessible();
    browser.press_until("Acknowledge", "Acknowledged by admin");
    browser.keys(("link text", "fridge-3"), ENTER);
    browser.shows("Open alarms");
    let headline = || browser.run("return document.querySelector('h1').textContent");
    assert_eq!(headline(), "fridge-3 Critical alarm: warm");
    let chart = browser.run("return document.querySelector('.plot > svg').getAttribute('aria-label')");
    assert!(chart.as_str().unwrap().starts_with("temperature was between 4 and 9 from "), "{chart}");
    let kept = json!({"path": "properties.reported.temperature", "keep": "P365D"});
    fridge.node.client().put_definition(DefinitionKind::Series, "temperature", &kept).unwrap();
    browser.reload();
    browser.shows("Latest");
    browser.press_until("Year", "Highest: 9, in the step from");
    let band_begins_at = browser.run("return document.querySelector('.band').getBBox().x");
    assert!(band_begins_at.as_f64() > Some(990.0), "today is at the end of the year's 1000 units: {band_begins_at}");
    browser.is_accessible();

    browser.follow("kassel");
    let problem = || browser.run("return document.querySelector('.problem h2')?.textContent");
    wait_for("the store begins with the alarm", problem, |text| *text == "Critical warm on fridge-3");
    browser.is_accessible();
    browser.follow("Stores");
    browser.shows("Acknowledged by admin");

    let sink = json!({"format": "chat", "url": format!("http://{}/", fridge.receiver.addr)});
    fridge.node.client().put_definition(DefinitionKind::Sink, "team", &sink).unwrap();
    browser.follow("Settings");
    browser.open_definition("sinks/team");
    browser.press_until("Test", "The receiver accepted the test message");
    fridge.receiver.reject_bodies_with("closed by hand");
    let client = fridge.node.client();
    client.clear_alarm(&client.alarms(&AlarmFilter::default()).next().unwrap().unwrap()).unwrap();
    browser.press_until("Test", "Dropped 1 item");
    browser.is_accessible();
    assert!(browser.run("return window.hit").is_null());
}

#[test]
fn critical_alarm_is_listed_before_many_warnings() {
    let Some(browser) = Browser::start() else { return };
    let fridge = WarmFridge::start();
    let client = fridge.node.client();
    // Opens 501 warnings in the site `default`, which is listed before the fridge's site. If alarms were ordered by
    // site, these warnings would push the critical alarm off the first page.
    let labels = (0..501).map(|number| json!({"id": format!("label-{number}")}).to_string());
    let import = Request::new(Method::POST, ApiPath::new("imports"));
    client.send(&import.body("application/x-ndjson", labels.collect::<Vec<_>>().join("\n"))).unwrap();
    for (name, site, severity) in [("battery-low", "default", "warning"), ("thawing", "kassel", "critical")] {
        let rule = json!({"when": format!("site = '{site}'"), "alarm": {"severity": severity}});
        client.put_definition(DefinitionKind::Rule, name, &rule).unwrap();
    }
    let count = || fridge.node.request("GET", "alarms?limit=1000", None).1["items"].as_array().map(Vec::len);
    wait_for("all alarms are open", count, |count| *count == Some(502));
    browser.open(&format!("{}/#/alarms", fridge.node.ready["http"].as_str().unwrap()));
    browser.sign_in(&fridge.node.token);
    browser.shows("battery-low");
    let first = browser.run("return document.querySelector('tbody tr').textContent");
    assert!(first.as_str().unwrap().contains("thawing"), "{first}");
}

#[test]
fn rule_edit_that_leaves_fridge_unwatched_needs_confirmation_and_is_shown() {
    let Some(browser) = Browser::start() else { return };
    let fridge = WarmFridge::start();
    let rule = |limit| json!({"when": format!("properties.reported.temperature > {limit}"), "alarm": {}});
    let client = fridge.node.client();
    let stored = client.put_definition(DefinitionKind::Rule, "warm", &rule("20")).unwrap();
    let url = fridge.node.ready["http"].as_str().unwrap();
    browser.open(&format!("{url}/#/rules?kind=rules&name=warm"));
    browser.sign_in(&fridge.node.token);
    browser.shows("Edit as JSON");
    browser.run(&format!("document.getElementById('definition').value = {}", json!(rule("tags.limit").to_string())));
    browser.press("Save");
    browser.shows("1 twin would lose rule warm");
    assert_eq!(client.definition(DefinitionKind::Rule, "warm").unwrap().unwrap().revision, stored.revision);
    browser.press("Continue anyway");
    browser.shows("Saved rule warm");

    // The form must not overwrite an edit that somebody else has made since.
    let mut other = rule("tags.limit");
    other["for"] = "1s".into();
    client.put_definition(DefinitionKind::Rule, "warm", &other).unwrap();
    browser.press("Save");
    browser.shows("Somebody has changed this rule");

    browser.open(&format!("{url}/#/store/kassel"));
    browser.follow("Unwatched: 1");
    browser.shows("that are unwatched");
    assert_eq!(browser.run("return document.querySelector('.devices .badge').textContent"), "Unwatched");
    browser.is_accessible();
}
