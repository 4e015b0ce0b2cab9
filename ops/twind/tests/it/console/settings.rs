//! Tests the console's Settings: definitions shown as sentences, the watch form, and the descriptions of audit log
//! entries.

use std::process::Command;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::browser::Browser;
use crate::process::Twind;
use crate::simulator::built;

fn open_settings(browser: &Browser, node: &Twind) {
    browser.open(&format!("{}/#/settings", node.ready["http"].as_str().unwrap()));
    browser.sign_in(&node.token);
}

/// Calls a function that one of the console's modules exports, and returns the result.
fn call(browser: &Browser, script: &str) -> Value {
    browser.run(&format!(
        "const load = async name => [name, await import(`./console/${{name}}.js`)];
        const names = ['audit-words', 'parts', 'sentences', 'ticks', 'words'];
        return Promise.all(names.map(load)).then(Object.fromEntries).then(modules => {script})"
    ))
}

#[test]
fn form_creates_a_watch_and_an_edit_keeps_the_rest_of_its_template() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    let stored = || node.request("GET", "templates/fridge", None).1;
    open_settings(&browser, &node);

    browser.press("New watch");
    browser.write("name", "fridge");
    browser.replace("field-max", "7.5");
    browser.press_until("Save", "Saved template fridge");
    browser.shows("Keep Temperature between 2\u{a0}°C and 7.5\u{a0}°C. Beyond that for 15 minutes, open a");
    browser.is_accessible();
    let temperature = stored()["properties"]["temperature"].take();
    assert_eq!((&temperature["max"], &temperature["watch"]), (&json!(7.5), &json!(true)));

    browser.open_definition("templates/fridge");
    browser.replace("field-property", "battery");
    browser.write("field-min", "20");
    browser.write("field-severity", "Critical");
    browser.press_until("Save", "Keep battery at or above 20");
    assert_eq!(stored()["properties"]["temperature"], temperature);
    assert_eq!(stored()["properties"]["battery"]["watch"], json!({"severity": "critical"}));

    // Switching to another property loses neither saved nor unsaved edits.
    browser.replace("field-property", "temperature");
    browser.replace("field-max", "6");
    browser.replace("field-property", "door");
    browser.write("field-label", "Door");
    browser.press_until("Save", "and 6\u{a0}°C");
    let properties = stored()["properties"].take();
    assert_eq!(json!([properties["battery"]["min"], properties["door"]["title"]]), json!([20, "Door"]));

    browser.press("New watch");
    assert_eq!(
        browser.run("return document.getElementById('field-kind').validity.valueMissing"),
        true,
        "fridges have one"
    );
}

#[test]
fn sentences_state_what_the_node_does() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    open_settings(&browser, &node);
    let templates = json!([
        {"id": "walk-in-*", "tags": {"kind": "fridge"}, "title": "Walk-ins", "properties": {"door": {"labels": {"1": "open"}}}},
    ]);
    let rule = |when: &str| json!({"where": "tags.kind = 'fridge'", "when": format!("properties.reported.door {when}"), "alarm": {}});
    let role = |members: &[&str]| json!({"scope": "read", "sites": "all", "members": members});

    for (collection, definition, expected) in [
        ("rules", rule("> 1"), "For devices whose kind is fridge: if door is above 1, open a Warning alarm."),
        ("rules", rule("= 1"), "if door is open,"),
        ("rules", rule("< 0.0000004"), "if door is below 0.0000004,"),
        ("roles", role(&["boss@c"]), "boss@c may read in all stores."),
        ("roles", role(&["{site}@c"]), "may read in their own stores."),
        ("roles", role(&["{site}@c", "boss@c"]), "may read in all stores; a pattern gives only"),
    ] {
        let sentence = format!("modules.sentences.sentence('{collection}', {definition}, {templates})");
        let text = call(&browser, &format!("modules.parts.h('p', {sentence}).textContent"));
        assert!(text.as_str().unwrap().contains(expected), "{text}");
    }
}

#[test]
fn sentence_hides_nothing_and_a_folders_definition_warns_of_the_next_apply() {
    let Some(browser) = Browser::start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let node = Twind::start(&dir.path().join("data"));
    let folder = dir.path().join("chain");
    std::fs::create_dir(&folder).unwrap();
    let rule =
        "[rule.warm]\nwhen = 'properties.reported.temperature > 8.25'\nrequired = true\nalarm.severity = 'major'";
    std::fs::write(folder.join("rules.toml"), rule).unwrap();
    let mut apply = Command::new(built("twinctl"));
    apply.args(["config", "apply", "--yes", "--url", node.ready["http"].as_str().unwrap(), "--token-file"]);
    let applied = apply.arg(dir.path().join("data/admin.token")).arg(&folder).output().unwrap();
    assert!(applied.status.success(), "{applied:?}");
    let either = "properties.reported.battery < 15 OR tags.recalled = true";
    node.expect(201, "PUT", "rules/zz", Some(json!({"when": either, "alarm": {}})));
    open_settings(&browser, &node);

    browser.shows("if temperature is above 8.25, open a");
    browser.shows("required: true");
    browser.shows(either);
    browser.open_definition("rules/warm");
    browser.shows("reverts an edit that you make here");
    browser.open_definition("rules/zz");
    wait_for("only the folder's rule warns", || browser.text(), |text| !text.contains("reverts an edit"));

    // Another user's new definition appears above the form, and the form keeps its input.
    browser.replace("definition", "half");
    node.expect(201, "PUT", "rules/added", Some(json!({"when": either, "alarm": {}})));
    browser.shows("3 definitions");
    assert_eq!(browser.run("return document.getElementById('definition').value"), "half");
}

#[test]
fn audit_log_has_words_for_every_route_that_writes() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    open_settings(&browser, &node);

    let entries = json!([
        {"what": "DELETE /sites/{id}/gateways/{name}", "target": "/api/v1/sites/kassel/gateways/gw-1", "status": 204},
        {"what": "POST /nodes/{name}/drain", "target": "/api/v1/nodes/n2/drain", "status": 409},
        {"what": "PUT /twins/{id}/desired/{pointer}", "target": "/api/v1/twins/a/desired/b/c", "status": 200},
    ]);
    let expected = [
        "Deleted gateway gw-1 of store kassel",
        "Tried to drain node n2",
        "Saved the desired properties b/c of device a",
    ];
    assert_eq!(call(&browser, &format!("{entries}.map(modules['audit-words'].auditWords)")), json!(expected));

    let wordless = "fetch('docs/openapi.json').then(response => response.json()).then(({ paths }) => Object.entries(paths)
        .flatMap(([route, methods]) => ['put', 'post', 'patch', 'delete'].filter(one => methods[one] && route.startsWith('/api/'))
            .map(method => ({ what: `${method.toUpperCase()} ${route}`, target: route.replace(/{.*?}/g, 'x'), status: 200 })))
        .map(modules['audit-words'].auditWords).filter(words => !/^[A-Z][a-z]+( [\\w-]+)+$/.test(words) || words.includes('undefined')))";
    assert_eq!(call(&browser, wordless), json!([]));
}

#[test]
fn charts_tick_at_round_values_and_whole_local_hours() {
    let Some(browser) = Browser::start() else { return };
    let node = Twind::temporary();
    open_settings(&browser, &node);

    let values =
        "[[2, 9.4], [-21.3, -15], [0.11, 0.38], [4, 4]].map(([low, high]) => modules.ticks.valueTicks(low, high, 4))";
    assert_eq!(
        call(&browser, values),
        json!([[2, 4, 6, 8, 10], [-22, -20, -18, -16, -14], [0.1, 0.2, 0.3, 0.4], [3, 4, 5]])
    );

    // The time zone has a half-hour UTC offset, and its daylight saving time ends on 4 April.
    let times = "{
        modules.words.conventions.set(modules.words.current.site = 'a', { timeZone: 'Australia/Adelaide' });
        const from = Date.parse('2027-04-03T08:12:30Z');
        return modules.ticks.timeTicks(from, from + 86_400_000).map(([, label]) => label);
    }";
    assert_eq!(call(&browser, times), json!(["4 Apr", "06:00", "12:00"]));
}
