//! Tests the console and the API reference behind nginx, with the manual's configuration.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use twin_node_harness::Process;
use twin_testkit::blocking::until;
use twin_testkit::ports::free_port;
use twin_visible_skip::skipped;

use super::browser::{Browser, PLAIN_HOST};
use crate::process::Twind;

const MANUAL: &str = include_str!("../../../../../docs/console.md");

/// An nginx configuration that requires a sign-on cookie and a password, and serves nothing outside the URL prefix that
/// the manual's example proxies.
const SIGN_ON: &str = r#"
    auth_basic "company"; auth_basic_user_file passwords;
    if ($uri = /login) { set $signed_on yes; }
    if ($cookie_sso = yes) { set $signed_on yes; }
    if ($signed_on != yes) { return 401; }
    location = /login { default_type text/plain; add_header Set-Cookie "sso=yes; Path=/"; return 200; }
    location / { return 404; }"#;

/// Returns an nginx location that serves the node's API description, reduced to the operation under test. Loading every
/// operation costs the page seconds of CPU time.
fn short_description_location(dir: &Path, node_url: &str) -> &'static str {
    let mut response = ureq::get(format!("{node_url}/docs/openapi.json")).call().unwrap();
    let mut description: Value = response.body_mut().read_json().unwrap();
    description["paths"].as_object_mut().unwrap().retain(|path, _| path == "/healthz");
    fs::write(dir.join("description.json"), description.to_string()).unwrap();
    "location = /twins/docs/openapi.json { default_type application/json; alias description.json; }"
}

/// Starts nginx. If it is not installed, reports the test as skipped and returns `None`.
fn start_nginx(dir: &Path, port: u16, node_url: &str) -> Option<Process> {
    let location = MANUAL.split("```nginx\n").nth(1).unwrap().split("```").next().unwrap();
    // Points the manual's example at the node, and lowers its request body limit to nginx's default.
    let location = location.replace("http://127.0.0.1:8080", node_url).replace("128m", "1m");
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let description = short_description_location(dir, node_url);
    let server = format!("server {{ listen 127.0.0.1:{port}; {SIGN_ON} {location} {description} }}");
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {temporary} {server} }}"
    );
    fs::write(dir.join("nginx.conf"), config).unwrap();
    fs::write(dir.join("passwords"), "clerk:{PLAIN}secret\n").unwrap();
    let spawn =
        |program: &str| Process::spawn(Command::new(program).args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir));
    let Ok(nginx) = spawn("nginx").or_else(|_| spawn("/usr/sbin/nginx")) else {
        skipped("the console behind a reverse proxy: nginx is not installed (Debian: nginx)");
        return None;
    };
    until("nginx listens", || TcpStream::connect(("127.0.0.1", port)).map(drop));
    Some(nginx)
}

#[test]
fn the_console_works_under_a_sub_path_over_plain_http_beside_a_sign_on_cookie_and_basic_auth() {
    let Some(browser) = Browser::start() else { return };
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let node = Twind::start(&dir.path().join("data"));
    let Some(_nginx) = start_nginx(dir.path(), port, node.ready["http"].as_str().unwrap()) else { return };
    node.expect(201, "PUT", "twins/label", Some(json!({ "desired": { "price": 1.99 } })));

    browser.open(&format!("http://{PLAIN_HOST}:{port}/login"));
    browser.open(&format!("http://clerk:secret@{PLAIN_HOST}:{port}/twins/console/style.css"));
    browser.open(&format!("http://{PLAIN_HOST}:{port}/twins/#/device/label"));
    assert_eq!(browser.run("return isSecureContext"), false);
    // The browser must keep the proxy's password when the node refuses a token.
    browser.write("token", "wrong");
    browser.press_until("Sign in", "This token is invalid");
    browser.run("document.getElementById('token').value = ''");
    browser.sign_in(&node.token);
    browser.reload();
    browser.enter_value("price of label", "2.49");
    browser.shows("desired/price from 1.99 to 2.49");
    browser.is_live();

    let list = dir.path().join("prices.csv");
    fs::write(&list, "label,2.49\n".repeat(100_000)).unwrap();
    browser.follow("Changes");
    browser.write("list", list.to_str().unwrap());
    browser.write("list-id", "prices");
    browser.press_until("Preview list", "client_max_body_size");

    browser.open(&format!("http://{PLAIN_HOST}:{port}/twins/docs#/health/health"));
    browser.shows("Try it out");
    browser.press("Try it out");
    browser.press_until("Execute", r#""status": "alive""#);
    browser.shows(&format!("http://{PLAIN_HOST}:{port}/twins/healthz"));
}
