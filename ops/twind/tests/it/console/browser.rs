//! A headless Chromium, driven through WebDriver by typing and reading, as a person would use it.
//!
//! Except in `tap`, links and buttons are activated with Enter, not with a click: if the layout shifts, a click misses
//! them without any error.

use std::io::{self, BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::geteuid;
use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;
use twin_visible_skip::skipped;
use ureq::Agent;

/// The JSON key under which WebDriver returns an element's id.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// A timeout longer than Chromium's startup on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
/// WebDriver's code for the Enter key.
pub const ENTER: &str = "\u{e007}";
/// WebDriver's characters for Ctrl-A.
const SELECT_ALL: &str = "\u{e009}a\u{e000}";
/// A host name for the loopback address that the browser does not treat as a secure context.
pub const PLAIN_HOST: &str = "twins.test";

/// A browser with one window.
pub struct Browser {
    driver: Child,
    agent: Agent,
    /// The URL of the WebDriver session, or, until a session exists, the URL for creating a session.
    session: String,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Starts a browser. If chromedriver is not installed, reports the test as skipped and returns `None`.
    pub fn start() -> Option<Self> {
        twin_testkit::acquire_cluster_slot();
        // Passes an explicit port. With port 0, chromedriver takes a free IPv6 port, and exits if another test uses
        // that port on IPv4.
        let port = format!("--port={}", twin_testkit::ports::free_port());
        let spawned = Command::new("chromedriver").arg(port).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let Ok(mut driver) = spawned else {
            skipped("the console in a browser: there is no chromedriver (Debian: chromium and chromium-driver)");
            return None;
        };
        let mut said = BufReader::new(driver.stdout.take().unwrap());
        let port = (&mut said).lines().map_while(Result::ok).find_map(|line| {
            let (_, port) = line.split_once("started successfully on port ")?;
            port.trim_end_matches('.').parse::<u16>().ok()
        });
        // Keeps draining chromedriver's output, so that it never blocks on a full pipe.
        std::thread::spawn(move || io::copy(&mut said, &mut io::sink()));
        let profile = tempfile::tempdir().unwrap();
        let config = Agent::config_builder().http_status_as_error(false).timeout_global(Some(TIMEOUT)).build();
        let session = format!("http://127.0.0.1:{}/session", port.expect("chromedriver prints its port"));
        let mut arguments =
            vec![format!("--user-data-dir={}", profile.path().display()), "--window-size=1280,900".to_owned()];
        let mut browser = Self { driver, agent: config.into(), session, _profile: profile };
        let quietly = "headless disable-gpu disable-quic no-first-run disable-background-networking disable-component-update disable-sync";
        arguments.extend(quietly.split(' ').map(|flag| format!("--{flag}")));
        arguments.extend(["--no-proxy-server".to_owned(), format!("--host-resolver-rules=MAP {PLAIN_HOST} 127.0.0.1")]);
        if geteuid().is_root() {
            arguments.push("--no-sandbox".to_owned());
        }
        let ms = TIMEOUT.as_millis() as u64;
        let chrome = json!({ "args": arguments, "browserStartupTimeout": ms });
        let options = json!({ "browserName": "chrome", "goog:chromeOptions": chrome, "timeouts": { "script": ms } });
        let opened = browser.ask("", Some(json!({ "capabilities": { "alwaysMatch": options } }))).unwrap();
        browser.session = format!("{}/{}", browser.session, opened["sessionId"].as_str().unwrap());
        Some(browser)
    }

    /// Sends a WebDriver command: a POST with `body`, or else a GET. Returns the command's value, or its error message.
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

    pub fn reload(&self) {
        self.ask("/refresh", Some(json!({}))).unwrap();
    }

    /// Runs a script in the page, and returns its result.
    pub fn run(&self, script: &str) -> Value {
        self.ask("/execute/sync", Some(json!({ "script": script, "args": [] }))).unwrap()
    }

    /// The page's visible text.
    pub fn text(&self) -> String {
        self.run("return document.body.innerText").as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the page shows `text`.
    pub fn shows(&self, text: &str) {
        wait_for(&format!("the page shows {text:?}"), || self.text(), |shown| shown.contains(text));
    }

    /// Types into an element. Fails if the element is missing, hidden or disabled.
    fn try_keys(&self, (strategy, wanted): (&str, &str), keys: &str) -> Result<Value, String> {
        let found = self.ask("/element", Some(json!({ "using": strategy, "value": wanted })))?;
        let element = found[ELEMENT].as_str().unwrap_or_default();
        self.ask(&format!("/element/{element}/value"), Some(json!({ "text": keys })))
    }

    /// Types into an element, retrying until it accepts the keys.
    pub fn keys(&self, element: (&str, &str), keys: &str) {
        wait_for(&format!("{} accepts keys", element.1), || self.try_keys(element, keys), Result::is_ok).unwrap();
    }

    /// Taps an element, without scrolling. It must be in view, uncovered, and at least 44 px high.
    pub fn tap(&self, selector: &str) {
        let centre = format!(
            "const element = document.querySelector({}), box = element?.getBoundingClientRect();
            const point = box && {{ x: box.x + box.width / 2, y: box.y + box.height / 2 }};
            return box?.height >= 44 && !element.disabled && element.contains(document.elementFromPoint(point.x, point.y)) && point",
            json!(selector)
        );
        let mut press = wait_for(&format!("{selector} can be tapped"), || self.run(&centre), Value::is_object);
        press["button"] = json!("left");
        press["clickCount"] = json!(1);
        for phase in ["mousePressed", "mouseReleased"] {
            press["type"] = json!(phase);
            self.devtools("Input.dispatchMouseEvent", &press);
        }
    }

    /// Follows a link by its text.
    pub fn follow(&self, text: &str) {
        self.keys(("partial link text", text), ENTER);
    }

    /// Presses the button labelled `text`.
    pub fn press(&self, text: &str) {
        self.keys(("xpath", &button(text)), ENTER);
    }

    /// Expands the `details` element with this id.
    pub fn unfold(&self, id: &str) {
        self.keys(("css selector", &format!("#{id}:not([open]) > summary")), ENTER);
    }

    /// Presses the button `text` until the page shows `shown`, since a busy cluster may refuse a request or time out.
    pub fn press_until(&self, text: &str, shown: &str) {
        let poll = || {
            let page = self.text();
            if !page.contains(shown) {
                // Errors are ignored, because the button is disabled while its request is pending.
                let _ = self.try_keys(("xpath", &button(text)), ENTER);
            }
            page
        };
        wait_for(&format!("{text:?} shows {shown:?}"), poll, |page| page.contains(shown));
    }

    /// Types into the field with this id.
    pub fn write(&self, id: &str, text: &str) {
        self.keys(("css selector", &format!("#{id}")), text);
    }

    /// Replaces the text in the field with this id.
    pub fn replace(&self, id: &str, text: &str) {
        self.write(id, &format!("{SELECT_ALL}{text}"));
    }

    /// Replaces the text in the field of a desired property, such as `price of label-1`, and presses Enter.
    pub fn enter_value(&self, name: &str, text: &str) {
        self.keys(("css selector", &format!("[aria-label='Desired {name}']")), &format!("{SELECT_ALL}{text}{ENTER}"));
    }

    /// Waits until the page's event stream is open.
    pub fn is_live(&self) {
        let script = "return import(new URL('console/live.js', location)).then(live => live.isLive())";
        wait_for("the event stream is open", || self.run(script), |is_live| *is_live == true);
    }

    /// Signs in on the form that the page shows.
    pub fn sign_in(&self, token: &str) {
        self.write("token", token);
        let try_once = || {
            // Errors are ignored, because the button is disabled while its request is pending.
            let _ = self.try_keys(("xpath", &button("Sign in")), ENTER);
            self.is_signed_in()
        };
        wait_for("the token signs in", try_once, |is_signed_in| *is_signed_in);
    }

    /// Whether the page has the menu of a signed-in account.
    pub fn is_signed_in(&self) -> bool {
        self.run("return document.getElementById('account') !== null") == true
    }

    /// Presses a button in the account's menu.
    pub fn press_in_menu(&self, text: &str) {
        self.unfold("account");
        self.press(text);
    }

    /// Signs out, and retries if a busy cluster refuses the request.
    pub fn sign_out(&self) {
        let try_once = || {
            // Errors are ignored, because the menu may already be open, or may have disappeared.
            let _ = self.try_keys(("css selector", "#account:not([open]) > summary"), ENTER);
            let _ = self.try_keys(("xpath", &button("Sign out")), ENTER);
            self.is_signed_in()
        };
        wait_for("the session ends", try_once, |is_signed_in| !is_signed_in);
    }

    /// Opens the form of a definition under Settings, such as `rules/warm`.
    pub fn open_definition(&self, id: &str) {
        self.keys(("css selector", &format!("[id='{id}']:not([open]) > summary")), ENTER);
    }

    /// Sends a command of Chromium's DevTools protocol.
    pub fn devtools(&self, command: &str, params: &Value) -> Value {
        self.ask("/goog/cdp/execute", Some(json!({ "cmd": command, "params": params }))).unwrap()
    }
}

/// The XPath of the enabled button labelled `text`.
fn button(text: &str) -> String {
    format!("//button[normalize-space()='{text}' and not(@disabled)]")
}

/// Ends the session, which closes Chromium, and then kills chromedriver.
impl Drop for Browser {
    fn drop(&mut self) {
        // Errors are ignored, because the session may never have been created, or the driver may have exited.
        let _ = self.agent.delete(&self.session).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
