//! A headless Chromium, driven by WebDriver as a person would use it: it clicks, types and reads.

use std::io::{self, BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::geteuid;
use serde_json::{Value, json};
use twin_visible_skip::skipped;
use ureq::Agent;

use crate::cluster::three::until;

/// WebDriver's name for the member that holds an element's id.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// Longer than Chromium takes to start on a machine that does much else.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Width of a phone's screen.
const PHONE_PIXELS: u64 = 390;

/// A browser with one window.
pub struct Browser {
    driver: Child,
    agent: Agent,
    /// Address of its session; before there is one, where sessions are opened.
    session: String,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// `None`: this machine has no browser, which is said.
    pub fn start() -> Option<Self> {
        let spawned = Command::new("chromedriver").arg("--port=0").stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let Ok(mut driver) = spawned else {
            skipped("the console in a browser: there is no chromedriver (Debian: chromium and chromium-driver)");
            return None;
        };
        let mut said = BufReader::new(driver.stdout.take().unwrap());
        let port = (&mut said).lines().map_while(Result::ok).find_map(|line| {
            let (_, port) = line.split_once("started successfully on port ")?;
            port.trim_end_matches('.').parse::<u16>().ok()
        });
        // It may say more, and must not wait for a reader.
        std::thread::spawn(move || io::copy(&mut said, &mut io::sink()));
        let profile = tempfile::tempdir().unwrap();
        let config = Agent::config_builder().http_status_as_error(false).timeout_global(Some(TIMEOUT)).build();
        let session = format!("http://127.0.0.1:{}/session", port.expect("chromedriver says its port"));
        let mut arguments =
            vec![format!("--user-data-dir={}", profile.path().display()), "--window-size=1280,900".to_owned()];
        let mut browser = Self { driver, agent: config.into(), session, _profile: profile };
        let quietly = "headless disable-gpu disable-quic no-first-run disable-background-networking disable-component-update disable-sync";
        arguments.extend(quietly.split(' ').map(|flag| format!("--{flag}")));
        if geteuid().is_root() {
            arguments.push("--no-sandbox".to_owned());
        }
        let options = json!({ "browserName": "chrome", "goog:chromeOptions": { "args": arguments } });
        let opened = browser.ask("", Some(json!({ "capabilities": { "alwaysMatch": options } }))).unwrap();
        browser.session = format!("{}/{}", browser.session, opened["sessionId"].as_str().unwrap());
        Some(browser)
    }

    /// Asks WebDriver. An error is its message.
    fn ask(&self, path: &str, body: Option<Value>) -> Result<Value, String> {
        let url = format!("{}{path}", self.session);
        let answer = match body {
            Some(body) => self.agent.post(url).send_json(body),
            None => self.agent.get(url).call(),
        };
        let mut answer = answer.map_err(|error| error.to_string())?;
        let mut said: Value = answer.body_mut().read_json().map_err(|error| error.to_string())?;
        if answer.status().is_success() { Ok(said["value"].take()) } else { Err(said["value"]["message"].to_string()) }
    }

    pub fn open(&self, address: &str) {
        self.ask("/url", Some(json!({ "url": address }))).unwrap();
    }

    /// Runs a script and gives what it returns.
    pub fn run(&self, script: &str) -> Value {
        self.ask("/execute/sync", Some(json!({ "script": script, "args": [] }))).unwrap()
    }

    /// Text that the page shows.
    pub fn text(&self) -> String {
        self.run("return document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the page shows this.
    pub fn shows(&self, text: &str) {
        until(&format!("the page shows {text:?}"), || self.text(), |shown| shown.contains(text));
    }

    /// Does something with an element, once there is one that lets it be done.
    fn with(&self, (strategy, wanted): (&str, &str), what: &str, body: &Value) {
        let act = || {
            let found = self.ask("/element", Some(json!({ "using": strategy, "value": wanted })))?;
            let element = found[ELEMENT].as_str().unwrap_or_default();
            self.ask(&format!("/element/{element}/{what}"), Some(body.clone()))
        };
        until(&format!("{wanted}: {what}"), act, Result::is_ok).unwrap();
    }

    /// Clicks a link by its text.
    pub fn follow(&self, text: &str) {
        self.with(("partial link text", text), "click", &json!({}));
    }

    /// Clicks the button that says this.
    pub fn press(&self, text: &str) {
        self.with(("xpath", &format!("//button[normalize-space()='{text}']")), "click", &json!({}));
    }

    /// Waits until nothing of the page is wider than a phone's screen, and goes back to a desk's.
    pub fn fits_a_phone(&self) {
        let emulate = |cmd: &str, params: Value| {
            self.ask("/goog/cdp/execute", Some(json!({ "cmd": cmd, "params": params }))).unwrap()
        };
        let phone = json!({ "width": PHONE_PIXELS, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        emulate("Emulation.setDeviceMetricsOverride", phone);
        let width = || self.run("return document.documentElement.scrollWidth");
        until("the page fits a phone", width, |width| width.as_u64().is_some_and(|width| width <= PHONE_PIXELS));
        emulate("Emulation.clearDeviceMetricsOverride", json!({}));
    }

    /// Types into the field with this id.
    pub fn write(&self, id: &str, text: &str) {
        self.with(("css selector", &format!("#{id}")), "value", &json!({ "text": text }));
    }
}

/// Chromium ends with its session, and then there is nothing left to drive.
impl Drop for Browser {
    fn drop(&mut self) {
        // Fails where there is no session, or no driver any more.
        let _ = self.agent.delete(&self.session).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
