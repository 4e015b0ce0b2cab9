//! Tests the console's forms for users who do not write JSON.

use serde_json::json;
use twin_client::DefinitionKind;
use twin_testkit::blocking::wait_for;

use super::MARKUP;
use super::browser::{Browser, ENTER};
use crate::automation::WarmFridge;
use crate::process::Twind;

#[test]
fn fridge_shows_its_unit_and_the_limit_entered_in_rule_form() {
    let Some(browser) = Browser::start() else { return };
    let fridge = WarmFridge::start();
    let temperature = json!({"title": MARKUP, "unit": "°C", "decimals": 1, "max": 8, "list": true});
    let template = json!({"id": "fridge-*", "title": "Fridges", "properties": {"temperature": temperature}});
    fridge.node.client().put_definition(DefinitionKind::Template, "fridge", &template).unwrap();
    fridge.node.expect(200, "PATCH", "twins/fridge-3", Some(json!({"tags": {"kind": "fridge"}})));
    browser.open(&format!("{}/#/rules", fridge.node.ready["http"].as_str().unwrap()));
    browser.sign_in(&fridge.node.token);
    browser.press("New rule");
    browser.write("name", "warm");
    browser.replace("field-limit", "7.5");
    browser.replace("field-minutes", "0");
    browser.shows("The rule selects 1 device. Its condition is currently true for 1");
    browser.press_until("Save", "Saved rule warm");
    assert_eq!(fridge.node.request("GET", "rules/warm", None).1["when"], "properties.reported.temperature > 7.5");
    browser.follow("Audit log");
    browser.shows("Latest first");
    browser.shows("Saved rule warm");
    browser.is_accessible();

    browser.run("location.hash = '#/store/kassel'");
    for text in ["Fridges", "too high", "Last day"] {
        browser.shows(text);
    }
    browser.is_accessible();
    browser.follow("fridge-3");
    browser.shows("warm: 7.5");
    assert_eq!(browser.run("return document.querySelector('.tiles .outside').textContent"), "9.0\u{a0}°C");
    let hover = "const svg = document.querySelector('.plot > svg');
        svg.dispatchEvent(new PointerEvent('pointermove', { clientX: svg.getBoundingClientRect().right - 3 }));
        return document.querySelector('output').textContent";
    assert!(browser.run(hover).as_str().unwrap().ends_with("9.0\u{a0}°C"));
    browser.is_accessible();
    assert!(browser.run("return window.hit").is_null());
}

#[test]
fn a_price_jump_is_confirmed_a_lists_columns_are_remembered_and_a_firmware_is_rolled_out() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    browser.open(node.ready["http"].as_str().unwrap());
    browser.sign_in(&node.token);
    browser.shows("twinctl config apply");
    browser.is_accessible();

    let label = json!({"tags": {"model": "esl"}, "desired": {"price": 1.19}});
    node.expect(201, "PUT", "twins/milk", Some(label));
    let desired = |name: &str| node.request("GET", &format!("twins/milk/desired/{name}"), None).1;
    browser.run("location.hash = '#/device/milk'");
    browser.enter_value("price of milk", "129");
    browser.shows("from 1.19 to 129?");
    assert_eq!(desired("price"), 1.19);
    browser.press("Change price");
    wait_for("the confirmed price", || desired("price"), |price| *price == 129);

    let preview = |name: &str, price: &str| {
        let list = dir.path().join(format!("{name}.csv"));
        std::fs::write(&list, format!("Label;price\nmilk;{price}\n")).unwrap();
        browser.follow("Changes");
        browser.write("list", list.to_str().unwrap());
        browser.write("list-id", name);
    };
    preview("first", "1,29");
    browser.write("list-options", "column Label=id");
    browser.press_until("Preview list", "It will pause before its first write");
    browser.press("Start rollout");
    browser.shows("from 129 to 1.29");
    assert_eq!(desired("price"), 129);
    browser.press("Resume");
    browser.press("Resume change");
    wait_for("the list's price", || desired("price"), |price| *price == 1.29);
    browser.shows("first by admin");

    preview("second", "1,39");
    browser.run("document.getElementById('list-start').value = '2999-01-01T06:00'");
    browser.press_until("Preview list", "those of the last list with these columns");
    browser.press("Start rollout");
    let change = || node.request("GET", "changes/second", None).1;
    assert!(
        wait_for("the list", change, |change| change["state"] == "scheduled")["startAt"].as_str().unwrap() > "2998"
    );
    browser.shows("second by admin");

    std::fs::write(dir.path().join("esl 2.bin"), "an image").unwrap();
    browser.follow("Changes");
    browser.press("Upload and roll out");
    browser.write("firmware", dir.path().join("esl 2.bin").to_str().unwrap());
    browser.write("model", &format!("esl{ENTER}"));
    let name = || browser.run("return document.getElementById('change-id')?.value");
    wait_for("the change's form is filled in", name, |name| *name == "esl-2.bin");
    browser.press_until("Preview", "This change affects 1 device");
    browser.press("Start change");
    wait_for(
        "the firmware",
        || desired("firmware"),
        |firmware| firmware.as_str().is_some_and(|value| value.starts_with("content/")),
    );
}
