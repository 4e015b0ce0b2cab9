//! Tests people's sign-in to the console, with a real identity provider and a real mail server, both over TLS.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use twin_testkit::blocking::{until, wait_for};
use twin_visible_skip::skipped;
use twin_wires::mailbox::Mail;

use super::browser::{Browser, ENTER};
use crate::cluster::three::{Three, answer, twinctl};

const SSO: &str = "Sign in with your company account";

/// A server process, which is killed on drop.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A chain of 14 stores in three cells. Every store has a warm fridge, and twelve stores are in the region `north`.
struct Chain {
    three: Three,
    provider: Option<Server>,
    mail_server: Option<Server>,
    maildir: PathBuf,
    console: String,
    _folder: tempfile::TempDir,
}

impl Chain {
    fn start() -> Option<Self> {
        let (Some(packages), Some(python)) =
            (std::env::var_os("TWINMESH_OIDC_PROVIDER"), std::env::var_os("TWINMESH_SMTP_PYTHON"))
        else {
            skipped("sign-in: there is no oidc-provider or no aiosmtpd (TWINMESH_OIDC_PROVIDER, TWINMESH_SMTP_PYTHON)");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key, maildir] = ["cert.pem", "key.pem", "mail"].map(|name| folder.path().join(name));
        let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let ca = identity.cert.pem();
        std::fs::write(&certificate, &ca).unwrap();
        std::fs::write(&key, identity.signing_key.serialize_pem()).unwrap();

        let smtp_port = twin_testkit::ports::free_port();
        let mut mail_server = Command::new(python);
        mail_server
            .args(["-m", "aiosmtpd", "-n", "-l", &format!("127.0.0.1:{smtp_port}"), "--tlscert"])
            .arg(&certificate)
            .arg("--tlskey")
            .arg(&key);
        let mail_server = Server(mail_server.args(["-c", "aiosmtpd.handlers.Mailbox"]).arg(&maildir).spawn().unwrap());
        let mut provider = Command::new("node");
        provider
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/console/identity_provider.mjs"))
            .arg(packages)
            .args([&certificate, &key]);
        let mut provider = Server(provider.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let mut printed = BufReader::new(provider.0.stdout.take().unwrap()).lines().map_while(Result::ok);
        let port: u16 = printed.find_map(|line| line.parse().ok()).expect("the provider prints its port");

        let three = Three::start_with(None, &["--sink-hosts", &format!("localhost:{port},localhost:{smtp_port}")]);
        let console = format!("http://{}", three.members[(three.active() + 1) % 3].http);
        writeln!(provider.0.stdin.as_ref().unwrap(), "{console}/sign-in/callback").unwrap();
        printed.find(|line| line == "ready").expect("the provider starts");
        std::thread::spawn(move || printed.count());
        let chain =
            Self { three, provider: Some(provider), mail_server: Some(mail_server), maildir, console, _folder: folder };
        chain.put("sinks/mail", &json!({"format": "email", "url": format!("smtp://localhost:{smtp_port}"), "from": "twinmesh@chain.example", "ca": ca}));
        let settings = json!({
            "consoleUrl": chain.console, "contact": "the service desk", "links": true,
            "issuer": format!("https://localhost:{port}"), "clientId": "twinmesh", "clientSecret": "a secret: 100% & more", "ca": ca,
        });
        let saved = chain.put("sign-in", &settings);
        assert!(saved["warnings"].is_null() && !saved.to_string().contains("100%"), "{saved}");
        chain.populate();
        Some(chain)
    }

    fn populate(&self) {
        for cell in ["berlin", "paris"] {
            wait_for(
                "a cell is added",
                || answer(self.three.any(), "POST", "cells", Some(json!({ "name": cell }))).0,
                |status| matches!(status, 201 | 400),
            );
        }
        self.put("rules/warm", &json!({"when": "tags.warm = true", "alarm": {"severity": "critical"}}));
        self.put(
            "series/temperature",
            &json!({"path": "properties.reported.temperature", "where": "tags.warm = true", "keep": "P90D"}),
        );
        let sites = (1..12).map(|number| format!("s{number}")).chain(["kassel", "lyon", "nice"].map(String::from));
        for ((at, site), cell) in sites.enumerate().zip(["first", "berlin", "paris"].into_iter().cycle()) {
            self.put(
                &format!("sites/{site}"),
                &json!({"tags": {"region": if at < 12 { "north" } else { "south" }}, "place": {"cell": cell}}),
            );
            self.put(&format!("twins/fridge-{site}"), &json!({"site": site, "tags": {"warm": true}}));
        }
        self.put("roles/store", &json!({"scope": "steer", "claims": {"groups": ["store-{site}"]}}));
        self.put(
            "roles/area",
            &json!({"scope": "steer", "sites": "site.tags.region = 'north'", "members": ["area@chain.example"]}),
        );
    }

    fn put(&self, path: &str, body: &Value) -> Value {
        wait_for(
            path,
            || answer(self.three.any(), "PUT", path, Some(body.clone())),
            |(status, _)| matches!(status, 200 | 201),
        )
        .1
    }

    /// Signs in at the provider, in a browser without cookies.
    fn sign_in(&self, browser: &Browser, login: &str, screen: &str) {
        browser.open("about:blank");
        browser.devtools("Network.clearBrowserCookies", &json!({}));
        browser.open(&format!("{}/{screen}", self.console));
        browser.press(SSO);
        browser.write("login", &format!("{login}{ENTER}"));
    }

    fn mail_with(&self, subject: &str) -> Mail {
        let read = |file: std::io::Result<std::fs::DirEntry>| {
            Some(Mail::parse(String::new(), &std::fs::read_to_string(file.ok()?.path()).ok()?.replace('\n', "\r\n")))
        };
        until(subject, || {
            std::fs::read_dir(self.maildir.join("new"))
                .ok()?
                .filter_map(read)
                .find(|mail| mail.subject.contains(subject))
        })
    }
}

#[test]
fn people_sign_in_with_the_provider_or_by_e_mail_and_see_only_their_stores() {
    let Some(browser) = Browser::start() else { return };
    let Some(mut chain) = Chain::start() else { return };
    browser.devtools("Security.setIgnoreCertificateErrors", &json!({"ignore": true}));

    chain.sign_in(&browser, "manager", "#/alarms");
    browser.shows("1 open alarm");
    browser.shows("fridge-kassel");
    chain.put(
        "policies/critical",
        &json!({"where": "site = 'kassel'", "steps": [{"to": {"role": "store"}}], "fallback": {"role": "area"}}),
    );
    assert!(
        chain
            .mail_with("Critical: warm on fridge-kassel in kassel")
            .head
            .contains(&"X-RcptTo: manager@chain.example".to_owned())
    );
    browser.follow("warm on fridge-kassel");
    browser.tap(".response label:last-of-type");
    browser.keys(("css selector", ".response > input"), &format!("stock moved{ENTER}"));
    browser.shows("Acknowledged by manager@chain.example");
    browser.follow("My store");
    browser.press("Mute");
    browser.keys(("css selector", "dialog input"), &format!("cleaning{ENTER}"));
    browser.shows("by manager@chain.example: cleaning");
    browser.is_accessible();
    browser.follow("Record");
    for text in ["manager@chain.example: stock moved", "Notifications muted", "Start of the record"] {
        browser.shows(text);
    }
    browser.is_accessible();
    browser.open(&format!("{}/#/device/fridge-lyon", chain.console));
    browser.shows("not found");

    for (login, shown) in
        [("used-code", "was refused"), ("wrong-state", "was refused"), ("impostor", "You have no role")]
    {
        chain.sign_in(&browser, login, "");
        browser.shows(shown);
        browser.shows("ask the service desk");
    }
    browser.is_accessible();
    for back in ["https://evil.example/", "//evil.example/", "/%5Cevil.example"] {
        assert_eq!(chain.three.any().get(&format!("/sign-in/start?back={back}")).status, 400, "{back}");
    }

    chain.sign_in(&browser, "area", "");
    browser.shows("12 stores");
    assert!(!browser.text().contains("lyon") && !browser.text().contains("Settings"), "{}", browser.text());
    chain.put("sites/s1", &json!({"place": {"cell": "paris"}}));
    chain.put("sites/nice", &json!({"tags": {"region": "north"}}));
    browser.follow("Alarms");
    browser.shows("13 open alarms");
    browser.write("field", "fridge\n");
    browser.shows("13 devices in 13 stores");

    chain.provider = None;
    browser.reload();
    browser.shows("13 devices in 13 stores");
    let doctor = || twinctl(chain.three.folder.path(), chain.three.any(), &["doctor"]);
    wait_for("the doctor names the provider", doctor, |found| {
        found.contains("nobody can sign in with the identity provider")
    });
    browser.sign_out();
    browser.shows(SSO);
    browser.open(&format!("{}/#/alarms", chain.console));
    browser.reload();
    browser.press(SSO);
    browser.shows("The identity provider cannot be reached");
    browser.write("address", &format!("area@chain.example{ENTER}"));
    let link = chain.mail_with("Sign in to Twinmesh").link().unwrap().to_owned();
    // The link is opened twice, as when a mail scanner opens it before the user does.
    for address in [&link, "about:blank", &link] {
        browser.open(address);
    }
    browser.press("Continue to Twinmesh");
    browser.shows("13 open alarms");

    chain.mail_server = None;
    chain.put(
        "policies/all",
        &json!({"steps": [{"to": {"address": "office@chain.example"}}], "fallback": {"role": "area"}}),
    );
    wait_for("the doctor names the mail server", doctor, |found| found.contains("mail has been failing"));
    browser.sign_out();
    browser.sign_in(&chain.three.token);
    browser.follow("Settings");
    browser.follow("People and tokens");
    browser.shows("manager@chain.example");
    browser.is_accessible();
}
