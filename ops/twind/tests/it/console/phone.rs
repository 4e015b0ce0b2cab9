//! Tests the console on a phone: acknowledging an alarm from an e-mail, the stores' readings, and their reports.

use serde_json::{Value, json};
use twin_gateway::{Credentials, Gateway, Options};
use twin_testkit::blocking::{until, wait_for};
use twin_wires::mailbox::Mailbox;
use twin_words::Language;

use super::MARKUP;
use super::browser::{Browser, ENTER};
use crate::process::Twind;

/// A script that imitates a mail scanner: it clicks every control and submits the form.
const SCAN: &str = "for (const control of document.querySelectorAll('main input, main button')) control.click();
    document.querySelector('main form').requestSubmit()";

/// A chain with one store per language. Each store is named after its language code, and has three freezers.
struct Chain {
    node: Twind,
    mailbox: Mailbox,
    gateways: Vec<Gateway>,
    runtime: tokio::runtime::Runtime,
    _dir: tempfile::TempDir,
}

impl Chain {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mailbox = Mailbox::start().unwrap();
        let node = Twind::start_with(&dir.path().join("data"), &["--sink-hosts", &mailbox.addr.to_string()]);
        let put = |path: &str, body| assert!(node.request("PUT", path, Some(body)).0 < 300, "{path}");
        put(
            "sinks/mail",
            json!({"format": "email", "url": format!("smtp://{}", mailbox.addr), "from": "twinmesh@chain.example"}),
        );
        put("sign-in", json!({"consoleUrl": node.ready["http"]}));
        put("roles/manager", json!({"scope": "steer", "members": ["{site}@chain.example"]}));
        put(
            "policies/all",
            json!({"steps": [{"to": {"role": "manager"}}], "fallback": {"address": "office@chain.example"}}),
        );
        let temperature =
            json!({"unit": "°C", "decimals": 1, "maxTag": "limit", "limitRange": [-25, -12], "list": true});
        let properties = json!({"temperature": temperature, "setpoint": {"unit": "°C", "absolute": true}});
        put("templates/freezer", json!({"id": "{site}-freezer-*", "tags": {"limit": -15}, "properties": properties}));
        put("series/temperature", json!({"path": "properties.reported.temperature", "keep": "P90D"}));
        let alarm = json!({"severity": "critical", "title": "{device} is too warm", "instruction": MARKUP});
        put("rules/warm", json!({"when": "properties.reported.temperature > tags.limit", "alarm": alarm}));
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let open = |site: &str| {
            put(&format!("sites/{site}"), json!({"enrolment": "open", "tags": {"locale": site}}));
            let credentials = Credentials::from_json(&node.client().add_gateway(site, "box").unwrap()).unwrap();
            let _context = runtime.enter();
            Gateway::open(Options::new(node.ready["quic"].as_str().unwrap(), credentials, dir.path().join(site)))
                .unwrap()
        };
        let gateways = Language::all().map(Language::code).map(open).collect();
        let chain = Self { node, mailbox, gateways, runtime, _dir: dir };
        for (language, freezer) in Language::all().flat_map(|language| (1..=3).map(move |freezer| (language, freezer)))
        {
            chain.report(&format!("{}-freezer-{freezer}", language.code()), &json!(freezer - 22));
        }
        chain
    }

    fn report(&self, twin: &str, celsius: &Value) {
        let gateway = &self.gateways[Language::all().position(|language| twin.starts_with(language.code())).unwrap()];
        let twin = twin.parse().unwrap();
        gateway.attach(&twin).unwrap();
        let report = async { gateway.report(&twin, &json!({"temperature": celsius})).await.unwrap().acked().await };
        self.runtime.block_on(report).unwrap();
    }

    fn alarm(&self, site: &str) -> Value {
        self.node.request("GET", &format!("alarms?site={site}"), None).1["items"][0].take()
    }
}

fn use_phone(browser: &Browser, language: &str) {
    browser.devtools(
        "Emulation.setDeviceMetricsOverride",
        &json!({"width": 390, "height": 720, "deviceScaleFactor": 1, "mobile": false}),
    );
    browser.devtools("Emulation.setUserAgentOverride", &json!({"userAgent": "phone", "acceptLanguage": language}));
}

#[test]
fn three_taps_acknowledge_an_alarm_in_each_language_and_a_mail_scanner_does_not() {
    let Some(browser) = Browser::start() else { return };
    let chain = Chain::start();
    let mut link = String::new();
    for language in Language::all() {
        let site = language.code();
        chain.report(&format!("{site}-freezer-1"), &json!(-9.25));
        let mail = until("the e-mail", || chain.mailbox.take().pop());
        assert!(mail.subject.starts_with(&language.say("Critical", &[])), "{mail:?}");
        browser.open("about:blank");
        use_phone(&browser, site);
        mail.link().unwrap().clone_into(&mut link);
        browser.open(&link);
        // The browser's `Intl` formats numbers and plurals in the same way as the translation catalogue.
        browser.shows(&format!("{}\u{a0}°C", language.number(-9.25, Some(1))));
        for count in ["0", "1", "2", "1000000"] {
            let script = format!(
                "return import('./console/words.js').then(words => words.t('{{count}} devices', {{ count: '{count}' }}))"
            );
            assert_eq!(browser.run(&script), language.say("{count} devices", &[("count", count)]));
        }
        browser.shows(MARKUP);
        browser.run(SCAN);
        browser.is_accessible();
        assert!(chain.alarm(site)["acknowledged"].is_null());

        use_phone(&browser, site);
        browser.tap(".response label:nth-of-type(2)");
        browser.tap(".response .main");
        browser.shows(&language.say("{name} (by link)", &[("name", &mail.to)]));
        assert_eq!(chain.alarm(site)["notes"][0]["text"], language.say("Cause fixed", &[]));
    }
    assert_eq!(browser.devtools("Network.getCookies", &json!({}))["cookies"], json!([]));

    browser.open("about:blank");
    use_phone(&browser, "en");
    browser.open(&link.replace("code=", "code=x"));
    browser.shows("This link has expired");
    assert_eq!(browser.run("return location.hash.includes('code')"), false);
    browser.sign_in(&chain.node.token);
    browser.shows("zh-freezer-1 is too warm");
}

#[test]
fn area_manager_sees_worst_first_in_stable_rows_and_sets_limit_in_fahrenheit() {
    let Some(browser) = Browser::start() else { return };
    let chain = Chain::start();
    chain.report("zh-freezer-2", &json!(-3.5));
    chain.report("es-freezer-1", &Value::Null);
    let token = json!({"name": "area", "scope": "steer", "sites": "site != 'de'"});
    let token = chain.node.request("POST", "tokens", Some(token)).1["token"].take();
    let go = |screen: &str, text: &str| {
        browser.run(&format!("location.hash = '#/{screen}'"));
        browser.shows(text);
        browser.is_accessible();
    };
    browser.open(chain.node.ready["http"].as_str().unwrap());
    browser.sign_in(token.as_str().unwrap());
    browser.shows("2 of 9 need attention");
    let titles =
        || browser.run("return [...document.querySelectorAll('.lines div > :first-child')].map(one => one.innerText)");
    assert_eq!(titles(), json!(["zh", "zh-freezer-2", "es", "es-freezer-1", "en"]));
    browser.is_accessible();
    go("now/en", "All 3 within limits");
    assert_eq!(titles(), json!(["en-freezer-3", "en-freezer-2", "en-freezer-1"]));
    go("ask?search=freezer", "-3.5\u{a0}°C");

    chain.report("en-freezer-1", &json!(-10));
    go("alarms", "2 open alarms");
    use_phone(&browser, "en");
    browser.run("setInterval(() => dispatchEvent(new Event('pointermove')), 1000)");
    let places =
        || browser.run("return [...document.querySelectorAll('.lines a')].map(one => [one.hash, one.offsetTop])");
    let before = places();
    chain.node.expect(200, "POST", "twins/en-freezer-1/alarms/warm/acknowledge", Some(json!({})));
    browser.shows("Acknowledged by admin");
    assert_eq!(places(), before);
    chain.report("en-freezer-1", &json!(-20));
    browser.shows("No longer in this list");
    assert_eq!(places(), before);

    go("report/en", "Limit: at most -15.0\u{a0}°C");
    browser.devtools("Emulation.setEmulatedMedia", &json!({"media": "print"}));
    browser.shows("No action recorded");
    browser.devtools("Emulation.setEmulatedMedia", &json!({"media": ""}));
    go("report/es", "Límite: máximo -15,0\u{a0}°C");

    go("device/en-freezer-1", "Technical details");
    browser.press_in_menu("Language");
    browser.shows("machine-translated, not reviewed");
    browser.run("document.getElementById('unit').value = 'F'");
    browser.press("Save");
    browser.shows("Upper limit: 5.0\u{a0}°F");
    browser.press("Change");
    browser.run("document.querySelector('dialog input').value = ''");
    browser.keys(("css selector", "dialog input"), "0");
    browser.shows("Stored as -17.78\u{a0}°C");
    browser.keys(("css selector", "dialog input"), ENTER);
    wait_for(
        "the limit",
        || chain.node.request("GET", "twins/en-freezer-1/tags/limit", None).1,
        |limit| *limit == -17.78,
    );

    chain.node.expect(200, "PATCH", "twins/en-freezer-1", Some(json!({"desired": {"setpoint": -20}})));
    go("store/en?kind=*", "Columns");
    browser.run("document.getElementById('column/desired.setpoint').click()");
    browser.shows("-4.0\u{a0}°F Change");
    assert_eq!(browser.run("return document.querySelectorAll('.devices td input').length"), 0);
}
