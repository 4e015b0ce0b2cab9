//! Tests notifications that cannot be delivered, the heartbeat sink, XOAUTH2 login at the mail server, and the end of a
//! mute when its twin is deleted.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use twin_node::NodeOptions;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::{client_of, start_node};
use twin_wires::mailbox::Mailbox;
use twin_wires::receiver::Receiver;

use super::{code_for, post_without_token, set_up};
use crate::automation::series::FastClock;
use crate::cells::{answered, put};
use crate::http::Client;
use crate::polling::until;
use crate::temp_node::TempNode;

pub(super) const MINUTE: Duration = Duration::from_secs(60);

/// Starts a node on a clock that the test advances. A twin with the tag `warm` gets an alarm, and
/// `{site}@chain.example` has the role `manager`.
pub(super) async fn start(hosts: &[SocketAddr]) -> (TempNode, Client, Arc<FastClock>) {
    let clock = Arc::<FastClock>::default();
    let sink_hosts: Vec<_> = hosts.iter().map(|host| host.to_string().parse().unwrap()).collect();
    let world =
        TempNode::start_with(|options| NodeOptions { clock: clock.clone(), sink_hosts: sink_hosts.clone(), ..options })
            .await;
    let admin = world.client();
    put(&admin, "rules/warm", &json!({"when": "tags.warm = true", "alarm": {"severity": "critical"}}));
    put(&admin, "roles/manager", &json!({"scope": "steer", "members": ["{site}@chain.example"]}));
    (world, admin, clock)
}

pub(super) fn put_policy(admin: &Client, to: Value) {
    put(admin, "policies/all", &json!({"steps": [{"to": to}], "fallback": {"address": "office@chain.example"}}));
}

/// Creates a site with a warm fridge, which opens an alarm.
pub(super) fn raise(admin: &Client, site: &str) {
    put(admin, &format!("sites/{site}"), &json!({}));
    put(admin, &format!("twins/{site}-fridge"), &json!({"site": site, "tags": {"warm": true}}));
}

/// Waits until the sink's error contains `text`.
#[track_caller]
pub(super) fn await_error(admin: &Client, sink: &str, text: &str) {
    until(
        || answered(|| admin.get(&format!("sinks/{sink}")), &[200])["cells"]["first"]["queue"]["error"].to_string(),
        |error| error.contains(text),
    );
}

/// Waits for e-mails, removes them from the mailbox, and returns their recipients and subjects.
#[track_caller]
pub(super) fn mails(mailbox: &Mailbox) -> Vec<String> {
    until(|| mailbox.take(), |mails| !mails.is_empty())
        .iter()
        .map(|mail| format!("{} {}", mail.to, mail.subject))
        .collect()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn undelivered_step_stops_the_heartbeat_until_a_corrected_role_is_notified() {
    let mailbox = Mailbox::start().unwrap();
    let monitor = Receiver::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr, monitor.addr]).await;
    set_up(&admin, &mailbox);
    put_policy(&admin, json!({"role": "manager"}));
    put(&admin, "sinks/beat", &json!({"format": "heartbeat", "url": format!("http://{}/ping?id=1", monitor.addr)}));
    assert_eq!(until(|| monitor.take(), |beats| !beats.is_empty())[0].head[0], "GET /ping?id=1 HTTP/1.1");

    // Each site is created just before its alarm.
    raise(&admin, "kassel");
    assert_eq!(mails(&mailbox), ["kassel@chain.example Critical: warm on kassel-fridge in kassel"]);
    raise(&admin, "unknown-1");
    assert_eq!(mails(&mailbox), ["office@chain.example Critical: warm on unknown-1-fridge in unknown-1"]);
    await_error(&admin, "mail", "cannot send to unknown-1@chain.example");
    let undelivered = || answered(|| admin.get("policies/all"), &[200])["cells"]["first"]["undelivered"].take();
    until(undelivered, Value::is_null);

    mailbox.answer("RCPT TO:<office", Some("550 no such user"));
    raise(&admin, "unknown-2");
    until(undelivered, |found| found["oldest"] == r#"step 1 of alarm "warm" on unknown-2-fridge in unknown-2"#);
    clock.0.advance(16 * MINUTE);
    until(undelivered, |found| found["oldestSeconds"].as_u64() >= Some(16 * 60));
    clock.0.advance(MINUTE);
    await_error(&admin, "beat", "in unknown-2 has reached nobody for 1");
    assert!(
        admin
            .send_bare("GET", "/metrics", &[("Authorization", &format!("Bearer {}", admin.token))], None)
            .text()
            .contains("twinmesh_undelivered_steps 1")
    );
    monitor.take();

    admin.delete("sinks/mail?discard=coverage,queues").expect(204);
    put(
        &admin,
        "roles/manager",
        &json!({"scope": "steer", "sites": "site = 'unknown-2'", "members": ["anna@chain.example"]}),
    );
    assert!(monitor.take().is_empty());
    set_up(&admin, &mailbox);
    assert_eq!(mails(&mailbox), ["anna@chain.example Critical: warm on unknown-2-fridge in unknown-2"]);
    until(undelivered, Value::is_null);
    clock.0.advance(MINUTE);
    until(|| monitor.take(), |beats| !beats.is_empty());
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn policy_webhook_has_a_text_and_falls_back_after_a_410() {
    let mailbox = Mailbox::start().unwrap();
    let chat = Receiver::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr, chat.addr]).await;
    set_up(&admin, &mailbox);
    put(&admin, "sinks/chat", &json!({"format": "webhook", "url": format!("http://{}/", chat.addr), "send": []}));
    put_policy(&admin, json!({"sink": "chat"}));
    let next =
        || serde_json::from_str::<Value>(&until(|| chat.take(), |messages| !messages.is_empty())[0].body).unwrap();
    raise(&admin, "kassel");
    assert_eq!(next()["text"], "Critical: warm on kassel-fridge in kassel. warm then: true");
    until(|| admin.get("policies/all").json(), |policy| policy["cells"]["first"]["undelivered"].is_null());
    clock.0.advance(6 * MINUTE);

    chat.answer_with(410);
    raise(&admin, "ulm");
    assert_eq!(mails(&mailbox), ["office@chain.example Critical: warm on ulm-fridge in ulm"]);
    chat.answer_with(200);
    admin.send("POST", "sinks/chat/resume", &[], None).expect(204);
    assert_eq!(next()["site"], "ulm");

    put(
        &admin,
        "rules/warm",
        &json!({"where": "site = 'ulm'", "when": "tags.warm = true", "alarm": {"severity": "critical"}}),
    );
    let end = next();
    assert_eq!([&end["data"]["change"], &end["data"]["ending"]], ["cleared", "deselected"]);
    assert!(end["text"].as_str().unwrap().starts_with("No longer checked: warm on kassel-fridge"), "{end}");
    assert_eq!(admin.get("alarms?state=cleared").json()["items"][0]["ending"], "deselected");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_mute_outlasts_a_restore_and_ends_with_its_twin() {
    let mailbox = Mailbox::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr]).await;
    set_up(&admin, &mailbox);
    put_policy(&admin, json!({"role": "manager"}));
    put(&admin, "sites/kassel", &json!({}));
    put(&admin, "twins/kassel-fridge", &json!({"site": "kassel"}));
    put(&admin, "twins/kassel-fridge/mute", &json!({"for": "7d", "reason": "broken"}));
    let count =
        |admin: &Client| answered(|| admin.get("sites/kassel/mutes"), &[200])["items"].as_array().unwrap().len();
    let folder = tempfile::tempdir().unwrap();
    let from = folder.path().join("backup");
    std::fs::write(&from, admin.send("POST", "backup", &[], None).expect(200).body).unwrap();
    let data_dir = folder.path().join("restored");
    let options = RestoreOptions::new(from, &data_dir);
    tokio::task::spawn_blocking(move || restore(&options, |_, _| {}).unwrap()).await.unwrap();
    let restored = start_node(NodeOptions { clock, ..NodeOptions::local(data_dir) }).await;
    assert_eq!([count(&admin), count(&client_of(&restored))], [1, 1]);
    restored.shutdown().await;

    admin.delete("twins/kassel-fridge").expect(204);
    raise(&admin, "kassel");
    assert_eq!(count(&admin), 0);
    assert_eq!(mails(&mailbox), ["kassel@chain.example Critical: warm on kassel-fridge in kassel"]);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn xoauth2_signs_in_with_a_token_of_its_client_credentials() {
    let mailbox = Mailbox::start().unwrap();
    let provider = Receiver::start().unwrap();
    let (world, admin, _) = start(&[mailbox.addr, provider.addr]).await;
    let sink = |path: &str, secret: Option<&str>| {
        let mut sink = json!({
            "format": "email", "url": format!("smtp://{}", mailbox.addr), "from": "alarms@chain.example",
            "tokenUrl": format!("http://{}/{path}", provider.addr), "clientId": "twinmesh", "scope": "https://mail.example/.default",
        });
        sink.as_object_mut().unwrap().extend(secret.map(|secret| ("clientSecret".to_owned(), secret.into())));
        admin.put("sinks/mail", sink)
    };
    sink("token", None).expect(422);
    assert!(!sink("token", Some("a secret&")).expect(201).text().contains("a secret"));
    sink("token", None).expect(200);
    assert_eq!(sink("elsewhere", None).expect(422).json()["pointer"], "/clientSecret");

    let login = STANDARD.encode("user=alarms@chain.example\x01auth=Bearer good\x01\x01");
    let expired = STANDARD.encode("user=alarms@chain.example\x01auth=Bearer expired\x01\x01");
    mailbox.answer("AUTH", Some(format!("535 5.7.3 {expired} is unsuccessful").leak()));
    mailbox.answer(&format!("AUTH XOAUTH2 {login}"), Some("235 2.7.0 Authentication successful"));
    let error = || admin.send("POST", "sinks/mail/test", &[], None).expect(200).json()["error"].to_string();
    provider.answer_with(401);
    provider.answer_body(r#"{"error": "invalid_client", "error_description": "a secret& or a+secret%26 is wrong"}"#);
    assert!(error().contains("cannot get an access token") && error().contains("*** or *** is wrong"), "{}", error());
    provider.answer_with(200);
    provider.answer_body(r#"{"access_token": "expired"}"#);
    assert!(error().contains("refused the login: permanent error (535): 5.7.3 *** is"), "{}", error());
    assert_eq!(
        provider.take()[0].body,
        "grant_type=client_credentials&client_id=twinmesh&client_secret=a+secret%26&scope=https%3A%2F%2Fmail.example%2F.default"
    );

    // A token that is too long for the `AUTH` command is sent in response to the server's challenge.
    let long = "e".repeat(1800);
    let response = STANDARD.encode(format!("user=alarms@chain.example\x01auth=Bearer {long}\x01\x01"));
    provider.answer_body(format!(r#"{{"access_token": "{long}"}}"#).leak());
    mailbox.answer("AUTH", Some("334 "));
    mailbox.answer("AUTH XOAUTH2 ", Some("500 5.5.2 line too long"));
    mailbox.answer(&response, Some("535 5.7.3 the whole token has arrived"));
    assert!(error().contains("the whole token has arrived"));
    provider.take();

    provider.answer_body(r#"{"access_token": "good", "token_type": "Bearer", "expires_in": 3599}"#);
    put_policy(&admin, json!({"role": "manager"}));
    for site in ["kassel", "ulm"] {
        raise(&admin, site);
        assert_eq!(mails(&mailbox).len(), 1);
    }
    assert_eq!(provider.take().len(), 1, "the token is reused");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn sign_in_mail_to_a_rejected_address_backs_off_and_delays_no_other_mail() {
    let mailbox = Mailbox::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr]).await;
    set_up(&admin, &mailbox);
    put(
        &admin,
        "roles/all",
        &json!({"scope": "read", "sites": "all", "members": ["unknown@chain.example", "anna@chain.example"]}),
    );
    let ask = || post_without_token(&admin, "/sign-in/link", &json!({"address": "unknown@chain.example"})).expect(204);
    ask();
    until(|| admin.get("sign-in").text().into_owned(), |settings| settings.contains("cannot send to unknown@"));
    ask();
    code_for(&admin, &mailbox, "anna@chain.example");
    assert_eq!(mailbox.tried(), ["unknown@chain.example", "anna@chain.example"]);
    clock.0.advance(MINUTE);
    assert_eq!(until(|| mailbox.tried(), |tried| tried.len() > 2)[2..], ["unknown@chain.example"]);
    world.node.shutdown().await;
}
