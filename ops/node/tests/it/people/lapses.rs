//! Tests alarms about unwatched twins (lapses): who is notified, and who is recorded as having caused the lapse.

use std::time::Duration;

use serde_json::{Value, json};
use twin_node::NodeOptions;
use twin_wires::mailbox::{Mail, Mailbox};
use twin_wires::receiver::Receiver;

use super::delivery::{MINUTE, await_error, start};
use super::{person, set_up};
use crate::automation::report;
use crate::automation::series::FastClock;
use crate::cells::{answered, put};
use crate::gateway::LiveSite;
use crate::http::Client;
use crate::polling::until;

/// Waits for e-mails, and returns each e-mail's recipient and subject. In the subject of a lapse e-mail, the title is
/// replaced by the alarm's name, taken from the e-mail's link.
fn mails(mailbox: &Mailbox) -> Vec<String> {
    let line = |mail: &Mail| {
        let name = mail.link().unwrap().split('&').find_map(|pair| pair.strip_prefix("name=")).unwrap();
        let subject = mail.subject.split_once("Devices are not monitored").map_or_else(
            || mail.subject.clone(),
            |(state, rest)| format!("{state}{name}{}", &rest[rest.rfind(" (").unwrap()..]),
        );
        format!("{} {subject}", mail.to)
    };
    until(|| mailbox.take(), |mails| !mails.is_empty()).iter().map(line).collect()
}

fn put_rule(admin: &Client) {
    let messages = json!({"twin": "{/id}", "reported": {"temperature": "/t"}, "expect": "none"});
    put(
        admin,
        "templates/fridge",
        &json!({"id": "fridge-*", "tags": {"kind": "fridge", "limit": 8}, "messages": messages}),
    );
    put(
        admin,
        "rules/thaw",
        &json!({"where": "tags.kind = 'fridge'", "when": "properties.reported.temperature > tags.limit", "alarm": {"severity": "critical"}}),
    );
}

/// Creates a policy that selects only the alarms of `rule`, and no system alarms.
fn put_policy(admin: &Client, rule: &str) {
    let steps = json!([{"to": {"role": "manager"}}]);
    put(
        admin,
        "policies/cold",
        &json!({"where": "tags.kind = 'fridge'", "alarms": [rule], "steps": steps, "fallback": {"address": "office@chain.example"}}),
    );
}

fn install(admin: &Client, site: &str, fridge: &str) {
    put(admin, &format!("sites/{site}"), &json!({}));
    put(admin, &format!("twins/{fridge}"), &json!({ "site": site }));
    assert_eq!(answered(|| admin.post("templates/fridge/messages", json!({"id": fridge, "t": 4})), &[200])["taken"], 1);
}

fn retag(client: &Client, fridge: &str, tags: Value) {
    answered(|| client.json("PATCH", &format!("twins/{fridge}"), &[], json!({ "tags": tags })), &[200]);
}

/// Advances the clock by `minutes`, and lets a coverage audit run before and after.
pub(super) fn pass(clock: &FastClock, minutes: u32) {
    let audit = || std::thread::sleep(Duration::from_secs(12));
    audit();
    clock.0.advance(minutes * MINUTE);
    audit();
}

pub(super) fn open_alarms(admin: &Client) -> Vec<String> {
    let open = answered(|| admin.get("alarms"), &[200]);
    open["items"].as_array().unwrap().iter().map(|alarm| alarm["name"].as_str().unwrap().to_owned()).collect()
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn retag_out_of_a_rule_is_recorded_and_notified_again_for_a_second_twin() {
    let mailbox = Mailbox::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr]).await;
    set_up(&admin, &mailbox);
    put_rule(&admin);
    put_policy(&admin, "thaw");
    put(&admin, "series/t", &json!({"path": "properties.reported.temperature", "keep": "P30D"}));
    for fridge in ["fridge-1", "fridge-2"] {
        install(&admin, "kassel", fridge);
    }
    let manager = person(&admin, &mailbox, "kassel@chain.example");
    retag(&manager, "fridge-1", json!({"title": "Dairy"}));
    retag(&manager, "fridge-1", json!({"kind": "shelf"}));
    assert_eq!(mails(&mailbox), ["kassel@chain.example Critical: unwatched-untagged (kassel)"]);
    let number = admin.get("alarms").json()["items"][0]["number"].take();
    let page = manager.get(&format!("alarms:describe?site=kassel&name=unwatched-untagged&number={number}"));
    assert_eq!(page.expect(200).json()["unwatchedDevices"], json!(["Dairy"]));
    answered(|| manager.post("sites/kassel/alarms/unwatched-untagged/acknowledge", json!({})), &[200]);
    retag(&manager, "fridge-2", json!({"kind": "shelf"}));
    pass(&clock, 10);
    assert!(mailbox.take().is_empty());
    clock.0.advance(5 * MINUTE);
    let again = until(|| mailbox.take(), |mails| !mails.is_empty());
    assert!(again[0].text.contains("Devices not monitored by thaw: 2 (fridge-2, Dairy)"), "{again:?}");
    let metrics = admin.send_bare("GET", "/metrics", &[("Authorization", &format!("Bearer {}", admin.token))], None);
    assert!(metrics.text().contains(r#"twinmesh_unwatched_twins{cause="untagged"} 2"#));

    for fridge in ["fridge-1", "fridge-2"] {
        retag(&manager, fridge, json!({"kind": "fridge"}));
    }
    pass(&clock, 1);
    assert_eq!(mails(&mailbox), ["kassel@chain.example Cleared: unwatched-untagged (kassel)"]);
    retag(&manager, "fridge-1", json!({"limit": null}));
    pass(&clock, 1);
    assert_eq!(mails(&mailbox), ["kassel@chain.example Critical: unwatched-unreadable (kassel)"]);
    answered(|| manager.delete("twins/fridge-1"), &[204]);
    answered(|| manager.post("twins/fridge-2/replace", json!({"by": "spare"})), &[200]);
    pass(&clock, 1);
    assert_eq!(mails(&mailbox), ["kassel@chain.example Device gone: unwatched-unreadable (kassel)"]);

    let csv = admin.get("sites/kassel/reports/t?format=csv").expect(200);
    let csv = csv.text();
    let rows = csv
        .lines()
        .filter_map(|row| row.strip_prefix("removal,"))
        .filter(|row| row.contains(",kassel@chain.example,") && row.contains("out of rule thaw"));
    let rows: Vec<_> = rows.map(|row| (&row[..8], row.contains("a change of tags"))).collect();
    assert_eq!(
        rows,
        [("fridge-1", true), ("fridge-2", true), ("fridge-1", true), ("fridge-1", false), ("fridge-2", false)],
        "{csv}"
    );
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn typo_in_a_policy_notifies_its_fallback_after_a_delay_that_survives_a_restart() {
    let mailbox = Mailbox::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr]).await;
    set_up(&admin, &mailbox);
    put_rule(&admin);
    put_policy(&admin, "thwa");
    put(&admin, "rules/typo", &json!({"when": "properties.reported.temprature > 8", "alarm": {}}));
    install(&admin, "kassel", "fridge-1");
    pass(&clock, 3);
    let warnings = |path| answered(|| admin.get(path), &[200])["warnings"].to_string();
    assert!(warnings("policies/cold").contains("takes no alarm") && warnings("rules/typo").contains("judges no twin"));
    assert_eq!(warnings("rules/thaw"), "null");

    let sink_hosts = vec![mailbox.addr.to_string().parse().unwrap()];
    let world = world.restart_with(|options| NodeOptions { clock: clock.clone(), sink_hosts, ..options }).await;
    let admin = world.client();
    assert!(open_alarms(&admin).is_empty());
    pass(&clock, 2);
    assert_eq!(open_alarms(&admin), ["unwatched-unrouted"]);
    assert_eq!(mails(&mailbox), ["office@chain.example Critical: unwatched-unrouted (kassel)"]);

    // A policy for ovens also matches site-level alarms wherever there are ovens, but must not count as covering the
    // lapse of an untagged fridge. That lapse must still reach the office.
    let to = json!({"address": "baker@chain.example"});
    put(
        &admin,
        "policies/ovens",
        &json!({"where": "tags.kind = 'oven'", "alarms": ["thaw"], "steps": [{"to": to}], "fallback": to}),
    );
    retag(&admin, "fridge-1", json!({"kind": "shelf"}));
    pass(&clock, 1);
    until(
        || mailbox.received(),
        |mails| mails.iter().any(|mail| mail.to.starts_with("office") && mail.text.contains("name=unwatched-untagged")),
    );
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn rejected_address_leaves_a_twin_unrouted_and_a_lapse_without_recipient_stops_the_heartbeat() {
    let mailbox = Mailbox::start().unwrap();
    let monitor = Receiver::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr, monitor.addr]).await;
    set_up(&admin, &mailbox);
    put_rule(&admin);
    put_policy(&admin, "thaw");
    install(&admin, "kassel", "fridge-1");
    let cause = || answered(|| admin.get("sites/kassel/coverage"), &[200])["items"][0]["cause"].take();
    mailbox.answer("RCPT", Some("550 no such user"));
    assert!(cause().is_null());
    retag(&admin, "fridge-1", json!({"limit": 2}));
    until(cause, |cause| cause == "unrouted");
    mailbox.answer("RCPT", None);
    clock.0.advance(2 * MINUTE);
    until(cause, Value::is_null);

    let url = format!("http://{}/", monitor.addr);
    put(&admin, "sinks/beat", &json!({"format": "heartbeat", "url": url}));
    put(&admin, "sinks/desk", &json!({"format": "webhook", "url": url, "where": "site = 'kasel'"}));
    admin.delete("policies/cold?discard=coverage").expect(204);
    pass(&clock, 5);
    pass(&clock, 1);
    await_error(&admin, "beat", "alarm unwatched-unrouted in kassel has no policy or sink");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn offline_gateway_opens_a_lapse_only_if_a_policy_does_not_select_its_system_alarm() {
    let mailbox = Mailbox::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr]).await;
    set_up(&admin, &mailbox);
    put_rule(&admin);
    super::delivery::put_policy(&admin, json!({"address": "desk@chain.example"}));
    let store = LiveSite::open_in(world);
    report(&store.gateway, "fridge-1", 4.0).await;
    store.gateway.shutdown().await;
    pass(&clock, 5);
    pass(&clock, 5);
    assert_eq!(mails(&mailbox), ["desk@chain.example Major: A box in the store is offline (store)"]);
    assert_eq!(open_alarms(&admin), ["gateway-offline"]);
    put_policy(&admin, "thaw");
    until(
        || mails(&mailbox),
        |mails| mails.contains(&"store@chain.example Critical: unwatched-offline (store)".to_owned()),
    );
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_node_that_restarts_every_four_minutes_tells_of_a_dead_box() {
    let mailbox = Mailbox::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr]).await;
    set_up(&admin, &mailbox);
    put_rule(&admin);
    put_policy(&admin, "thaw");
    let LiveSite { mut world, gateway, .. } = LiveSite::open_in(world);
    report(&gateway, "fridge-1", 4.0).await;
    gateway.shutdown().await;

    for _ in 0..2 {
        let sink_hosts = vec![mailbox.addr.to_string().parse().unwrap()];
        world = world.restart_with(|options| NodeOptions { clock: clock.clone(), sink_hosts, ..options }).await;
        pass(&clock, 3);
    }
    assert_eq!(open_alarms(&world.client()), ["unwatched-offline"]);
    assert_eq!(mails(&mailbox), ["store@chain.example Critical: unwatched-offline (store)"]);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn lapses_notify_nobody_during_installation_a_mute_or_with_system_alarms_off() {
    let mailbox = Mailbox::start().unwrap();
    let (world, admin, clock) = start(&[mailbox.addr]).await;
    set_up(&admin, &mailbox);
    put_rule(&admin);
    put_policy(&admin, "thaw");
    put(&admin, "sites/new", &json!({}));
    put(&admin, "twins/fridge-new", &json!({"site": "new"}));
    install(&admin, "quiet", "fridge-quiet");
    put(&admin, "sites/quiet", &json!({"systemAlarms": "off"}));
    install(&admin, "kassel", "fridge-1");
    put(&admin, "twins/fridge-1/mute", &json!({"for": "P2D", "reason": "repair"}));
    for fridge in ["fridge-1", "fridge-quiet"] {
        retag(&admin, fridge, json!({"limit": null}));
    }
    pass(&clock, 26 * 60);
    pass(&clock, 1);
    assert_eq!(open_alarms(&admin), ["unwatched-unreadable"]);
    assert!(mailbox.take().is_empty());
    install(&admin, "new", "fridge-2");
    pass(&clock, 24 * 60);
    assert_eq!(mails(&mailbox), ["kassel@chain.example Critical: unwatched-unreadable (kassel)"]);
    pass(&clock, 60);
    assert_eq!(mails(&mailbox), ["new@chain.example Critical: unwatched-pending (new)"]);
    world.node.shutdown().await;
}
