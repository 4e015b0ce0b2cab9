//! Escalation by e-mail, on a clock that the tests advance.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use twin_node::NodeOptions;
use twin_wires::mailbox::{Mail, Mailbox};

use super::{person, set_up};
use crate::automation::series::FastClock;
use crate::automation::{allowing, report, warm_rule};
use crate::cells::{answered, put};
use crate::gateway::LiveSite;
use crate::polling::until;
use crate::temp_node::TempNode;

pub(super) const MINUTE: Duration = Duration::from_secs(60);

pub(super) struct Chain {
    pub(super) store: LiveSite,
    pub(super) mailbox: Mailbox,
    pub(super) clock: Arc<FastClock>,
}

impl Chain {
    /// Starts a store with an escalation policy: the manager is notified immediately, the area manager after 15
    /// minutes, and the head office after 45 minutes.
    pub(super) async fn start() -> Self {
        let mailbox = Mailbox::start().unwrap();
        let clock = Arc::<FastClock>::default();
        let store = LiveSite::open_in(
            TempNode::start_with(|options| NodeOptions { clock: clock.clone(), ..allowing(mailbox.addr, options) })
                .await,
        );
        let admin = &store.client;
        set_up(admin, &mailbox);
        admin.put("sites/store", json!({"title": "Köln Harbour", "timeZone": "Europe/Berlin"})).expect(200);
        admin
            .put("twins/fridge", json!({"site": "store", "tags": {"title": "Dairy\r\nBcc: x@evil.example"}}))
            .expect(201);
        admin.put("rules/warm", warm_rule()).expect(201);
        admin.put("roles/manager", json!({"scope": "steer", "sites": "site = 'store'", "members": ["unknown@chain.example", "manager@chain.example"]})).expect(201);
        admin
            .put("roles/area", json!({"scope": "steer", "sites": "all", "members": ["area@chain.example"]}))
            .expect(201);
        let steps = json!([
            {"to": {"role": "manager"}},
            {"after": "PT15M", "to": {"role": "area"}},
            {"after": "PT45M", "to": {"address": "office@chain.example"}},
        ]);
        admin
            .put(
                "policies/critical",
                json!({"severity": ["critical"], "steps": steps, "fallback": {"address": "fallback@chain.example"}}),
            )
            .expect(201);
        Self { store, mailbox, clock }
    }

    /// Waits for at least `count` e-mails, removes them from the mailbox, and returns them sorted by recipient.
    pub(super) fn mails(&self, count: usize) -> Vec<Mail> {
        until(|| self.mailbox.received(), |mails| mails.len() >= count);
        let mut mails = self.mailbox.take();
        mails.sort_by(|a, b| a.to.cmp(&b.to));
        mails
    }

    /// Like [`Self::mails`], but returns each recipient's local part, and the subject up to its colon.
    fn told(&self, count: usize) -> Vec<String> {
        self.mails(count)
            .iter()
            .map(|mail| format!("{} {}", mail.to.split('@').next().unwrap(), mail.subject.split(':').next().unwrap()))
            .collect()
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn alarm_escalates_until_acknowledged_and_all_recipients_are_notified_when_it_clears() {
    let chain = Chain::start().await;
    let manager = person(&chain.store.client, &chain.mailbox, "manager@chain.example");
    report(&chain.store.gateway, "fridge", 11.0).await;
    let [mail] = &chain.mails(1)[..] else { panic!("not one e-mail") };
    assert_eq!(
        [&mail.to, &mail.subject],
        ["manager@chain.example", "Critical: warm on Dairy  Bcc: x@evil.example in Köln Harbour"]
    );
    assert!(!mail.head.iter().any(|line| line.starts_with("Bcc")), "{mail:?}");
    assert!(mail.text.contains("Opened 15 Jan 09:0") && !mail.text.contains("usual recipients"), "{mail:?}");
    assert!(mail.link().unwrap().starts_with("https://console.chain.example/#/alarm/store?code="), "{mail:?}");

    chain.clock.0.advance(15 * MINUTE);
    assert_eq!(chain.told(1), ["area Critical"]);
    let alarm =
        answered(|| manager.post("twins/fridge/alarms/warm/acknowledge", json!({"note": "stock moved"})), &[200]);
    assert_eq!([&alarm["acknowledged"]["by"], &alarm["notes"][0]["text"]], ["manager@chain.example", "stock moved"]);
    chain.clock.0.advance(60 * MINUTE);
    // The e-mail for a second alarm proves that the site's escalations have been processed since the clock advanced,
    // and that the head office was not notified.
    report(&chain.store.gateway, "freezer", 11.0).await;
    assert_eq!(chain.told(1), ["manager Critical"]);
    chain.clock.0.advance(2 * MINUTE);
    report(&chain.store.gateway, "fridge", 3.0).await;
    let mails = chain.mails(2);
    assert_eq!(mails.iter().map(|mail| &mail.to).collect::<Vec<_>>(), ["area@chain.example", "manager@chain.example"]);
    assert!(
        mails
            .iter()
            .all(|mail| mail.subject.starts_with("Cleared: warm on Dairy") && mail.text.contains("stock moved")),
        "{mails:?}"
    );
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn mail_waits_for_the_end_of_a_mute_and_for_its_server_and_survives_a_restart() {
    let mut chain = Chain::start().await;
    let admin = &chain.store.client;
    admin.put("twins/fridge/mute", json!({"for": "P8D", "reason": "cleaning"})).expect(422);
    admin.put("twins/fridge/mute", json!({"for": "PT1H", "reason": "cleaning"})).expect(200);
    for twin in ["fridge", "freezer"] {
        report(&chain.store.gateway, twin, 11.0).await;
    }
    assert_eq!(chain.mails(1)[0].subject, "Critical: warm on freezer in Köln Harbour");
    admin.send("POST", "twins/freezer/alarms/warm/acknowledge", &[], None).expect(200);

    chain.mailbox.set_down(true);
    chain.clock.0.advance(61 * MINUTE);
    let error = || answered(|| admin.get("sinks/mail"), &[200])["cells"]["first"]["queue"]["error"].to_string();
    until(error, |error| error != "null" && !error.contains("unknown@"));
    admin
        .send_bare(
            "POST",
            "/sign-in/link",
            &[("Content-Type", "application/json")],
            Some(br#"{"address": "area@chain.example"}"#),
        )
        .expect(204);
    until(
        || admin.get("sign-in").text().into_owned(),
        |settings| settings.contains("a sign-in link is waiting for the mail server"),
    );
    assert_eq!(admin.get("sites/store/mutes").expect(200).json()["items"], json!([]));
    chain.mailbox.set_down(false);
    chain.store.world = chain
        .store
        .world
        .restart_with(|options| NodeOptions { clock: chain.clock.clone(), ..allowing(chain.mailbox.addr, options) })
        .await;
    assert_eq!(chain.told(1), ["manager Critical"]);

    // Replacing a warm fridge sends a "Device gone" notification, not an all-clear.
    chain.clock.0.advance(2 * MINUTE);
    answered(|| chain.store.world.client().post("twins/fridge/replace", json!({"by": "spare"})), &[200]);
    assert_eq!(chain.told(1), ["manager Device gone"]);
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn alarms_of_many_sites_share_one_mail_and_a_step_without_recipients_warns_and_falls_back() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    let policy = admin.get("policies/critical").json();
    admin.delete("policies/critical").expect(204);
    put(admin, "rules/hot", &json!({"when": "tags.hot = true", "alarm": {"severity": "critical"}}));
    for number in 0..20 {
        put(admin, &format!("sites/s{number}"), &json!({}));
        put(admin, &format!("twins/t{number}"), &json!({"site": format!("s{number}"), "tags": {"hot": true}}));
    }
    let warnings = put(admin, "policies/critical", &policy)["warnings"].to_string();
    assert!(warnings.contains("step 1 reaches nobody in s0, s1, s10, s11, s12 and 15 more sites"), "{warnings}");
    let [mail] = &chain.mails(1)[..] else { panic!("not one e-mail") };
    assert!(mail.to == "fallback@chain.example" && mail.text.starts_with("Alarms in 20 stores: 20 open"), "{mail:?}");
    assert!(mail.text.contains("its usual recipients could not be reached"), "{mail:?}");
    let typo = json!({"where": "site.tags.regoin = 'north'", "steps": [{"to": {"role": "area"}}], "fallback": {"role": "area"}});
    assert_eq!(put(admin, "policies/typo", &typo)["warnings"], json!(["`where` matches no site, so nobody is told"]));
    admin.put("policies/x", json!({"steps": [{"to": {"role": "nobody"}}], "fallback": {"role": "area"}})).expect(422);
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn policy_skips_the_alarms_in_its_except_list() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    for (name, except) in [("it", "warm"), ("shop", "behaviour-failed")] {
        let to = json!({"address": format!("{name}@chain.example")});
        admin
            .put(&format!("policies/{name}"), json!({"except": [except], "steps": [{"to": to}], "fallback": to}))
            .expect(201);
    }
    admin.put("behaviours/b", json!({"on": ["call"], "code": "export const fail = () => { throw 1 }"})).expect(201);
    admin.post("twins/fridge/calls/fail", json!({})).expect(422);
    assert_eq!(chain.told(1), ["it Major"]);
    report(&chain.store.gateway, "fridge", 11.0).await;
    assert_eq!(chain.told(2), ["manager Critical", "shop Critical"]);
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_closure_silences_only_the_selected_twins_and_expires() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    put(
        admin,
        "series/t",
        &json!({"where": "IS_DEFINED(tags.title)", "path": "properties.reported.temperature", "keep": "P30D"}),
    );
    let record = || answered(|| admin.get("sites/store/reports/t"), &[200]);
    let today = record()["days"][89].clone();
    admin.put("sites/store", json!({"calendar": {"closed": today, "off": "IS_DEFINED(tags.title)"}})).expect(200);
    for twin in ["fridge", "freezer"] {
        report(&chain.store.gateway, twin, 11.0).await;
    }
    assert_eq!(chain.mails(1)[0].subject, "Critical: warm on freezer in Köln Harbour");
    let problems = admin.get("sites:summary?site=store").json()["sites"][0]["problems"].clone();
    assert_eq!([&problems[0]["kind"], &problems.as_array().unwrap().last().unwrap()["kind"]], ["alarms", "closed"]);
    report(&chain.store.gateway, "freezer", 3.0).await;
    chain.clock.0.advance(2 * MINUTE);
    assert_eq!(chain.told(1), ["manager Cleared"]);
    chain.clock.0.advance(25 * 60 * MINUTE);
    assert!(chain.mails(1).iter().any(|mail| mail.text.contains("Critical: warm on Dairy")));
    assert_eq!(record()["devices"][0]["gaps"][0]["cause"], "closed");
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_manager_sets_a_limit_only_within_its_range_and_the_mail_names_it() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    let temperature = json!({"maxTag": "limit", "limitRange": [-25, -12], "watch": false});
    put(
        admin,
        "templates/ice",
        &json!({"id": "ice-*", "tags": {"limit": -18}, "properties": {"temperature": temperature}}),
    );
    put(
        admin,
        "rules/thaw",
        &json!({"when": "properties.reported.temperature > tags.limit", "alarm": {"severity": "critical"}}),
    );
    let manager = person(&chain.store.client, &chain.mailbox, "manager@chain.example");
    manager.put("twins/ice-1", json!({"site": "store", "tags": {"limit": 18}})).expect(422);
    manager.put("twins/ice-1", json!({"site": "store"})).expect(201);
    for tags in
        [json!({"limit": 18}), json!({"limit": "-15"}), json!({"limit": null}), json!({"lastApplied": {"was": "a"}})]
    {
        manager.patch("twins/ice-1", json!({"tags": tags})).expect(422);
    }
    manager.patch("twins/ice-1", json!({"tags": {"limit": -15}})).expect(200);
    admin.patch("twins/ice-1", json!({"tags": {"limit": -5}})).expect(200);
    manager.patch("twins/ice-1", json!({"tags": {"title": "Ice"}})).expect(200);
    manager.post("twins/ice-1/replace", json!({"by": "ice-2"})).expect(200);
    manager.put("twins/milk", json!({"site": "store", "tags": {"limit": 8}})).expect(201);
    manager.post("twins/milk/replace", json!({"by": "ice-2"})).expect(422);
    chain.clock.0.advance(2 * MINUTE);
    report(&chain.store.gateway, "ice-2", -4.0).await;
    assert!(chain.mails(1)[0].text.contains("temperature was -4; the limit is -5"));
    chain.store.world.node.shutdown().await;
}
