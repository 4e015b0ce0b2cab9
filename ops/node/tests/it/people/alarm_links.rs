//! Tests the wording of alarm e-mails, and acknowledging an alarm through the link in an e-mail.

use serde_json::{Value, json};
use twin_node_harness::shut_down;
use twin_wires::mailbox::{Mail, Mailbox};

use super::notification::{Chain, MINUTE};
use super::{post_without_token, set_up};
use crate::automation::report;
use crate::cells::{answered, put, three_with};
use crate::cells_moves::move_site;
use crate::http::{Client, Response};
use crate::polling::until;

/// A link from an alarm e-mail, parsed the way the console parses it.
#[derive(Clone)]
struct Link {
    code: String,
    query: String,
}

impl Link {
    fn of(mail: &Mail) -> Self {
        let (site, rest) = mail.link().unwrap().split_once("#/alarm/").unwrap().1.split_once("?code=").unwrap();
        let (code, rest) = rest.split_once('&').unwrap();
        Self { code: code.to_owned(), query: format!("site={site}&{rest}") }
    }

    fn send(&self, node: &Client, note: &str) -> Response {
        post_without_token(node, &format!("/alarm-link?{}", self.query), &json!({"code": self.code, "note": note}))
    }
}

fn describe_fridges(admin: &Client, max: i32) {
    let properties =
        json!({"temperature": {"title": "Temperature", "unit": "°C", "max": max}, "secret": {"title": "Secret"}});
    let translations = json!({"de": {"properties": {"temperature": {"title": "Temperatur"}}}});
    put(admin, "templates/fridge", &json!({"properties": properties, "translations": translations}));
    put(admin, "series/temperature", &json!({"path": "properties.reported.temperature", "keep": "P90D"}));
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn link_code_grants_only_one_alarm_and_six_hours_of_its_readings() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    describe_fridges(admin, 8);
    put(admin, "sites/store", &json!({"tags": {"locale": "de-AT", "temperatureUnit": "°F"}}));
    admin.patch("twins/fridge", json!({"tags": {"title": "Milch", "secret": 1}})).expect(200);
    let alarm = json!({"severity": "critical", "title": "{device} is too warm", "instruction": "Close the door."});
    let rule = |translations: Value| json!({"when": "properties.reported.temperature > 8", "alarm": alarm, "translations": translations});
    for wrong in
        [json!({"fr": {}}), json!({"de": {"title": "{gerät}"}}), json!({"de": {"actions": ["a", "b", "c", "d", "e"]}})]
    {
        admin.put("rules/warm", rule(wrong)).expect(422);
    }
    put(admin, "rules/warm", &rule(json!({"de": {"title": "{device} ist zu warm"}})));
    for celsius in [3.0, 4.0] {
        report(&chain.store.gateway, "fridge", celsius).await;
        chain.clock.0.advance(200 * MINUTE);
    }
    report(&chain.store.gateway, "fridge", 11.0).await;
    let mail = &chain.mails(1)[0];
    assert_eq!(mail.subject, "Kritisch: Milch ist zu warm (Köln Harbour)");
    for line in ["Temperatur zu Beginn: 51,8 °F; Grenzwert: 46,4 °F", "Close the door."] {
        assert!(mail.text.contains(line), "{mail:?}");
    }
    let link = Link::of(mail);
    let page = until(|| link.send(admin, "").expect(200).json(), |page| page["told"][0]["you"] == true);
    let readings: Vec<_> = page["series"]["points"].as_array().unwrap().iter().map(|point| &point[2]).collect();
    assert_eq!(
        json!([readings, page["next"]["role"], page["alarm"]["acknowledged"]]),
        json!([[4.0, 11.0], "area", null])
    );
    assert!(page["heardAt"].is_string(), "{page}");
    assert!(!page.to_string().contains("secret") && !page.to_string().contains('@'), "{page}");

    chain.clock.0.advance(2 * MINUTE);
    report(&chain.store.gateway, "freezer", 11.0).await;
    let other = Link::of(&chain.mails(1)[0]);
    for query in [other.query, link.query.replace("site=store", "site=nowhere"), format!("{}0", link.query)] {
        assert_eq!(Link { query, ..link.clone() }.send(admin, "seen").problem(410), "link-expired");
    }
    let bearer = Client { addr: admin.addr, token: link.code.clone() };
    let description = admin.get("/openapi.json").json();
    for (path, item) in description["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with("/api/")) {
        for method in item.as_object().unwrap().keys() {
            let status = bearer
                .send(&method.to_uppercase(), &path.replace("{id}", "fridge").replace(['{', '}'], ""), &[], None)
                .status;
            assert_eq!(status, 401, "{method} {path}");
        }
    }
    post_without_token(admin, "/console/token", &json!({"code": link.code})).expect(401);

    let role =
        |scope, member| put(admin, "roles/manager", &json!({"scope": scope, "sites": "all", "members": [member]}));
    role("read", "manager@chain.example");
    assert_eq!([link.send(admin, "").status, link.send(admin, "seen").status], [200, 403]);
    role("steer", "successor@chain.example");
    link.send(admin, "").expect(410);
    role("steer", "manager@chain.example");
    link.send(admin, "").expect(200);
    chain.clock.0.advance(7 * 24 * 60 * MINUTE);
    link.send(admin, "").expect(410);
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn acknowledgement_by_link_expires_after_an_hour_and_needs_a_new_link() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    report(&chain.store.gateway, "fridge", 11.0).await;
    let first = Link::of(&chain.mails(1)[0]);
    let stamp = |link: &Link, note| link.send(admin, note).expect(200).json()["alarm"]["acknowledged"].take();
    let acknowledged = stamp(&first, "Door closed");
    assert_eq!(acknowledged["by"], "manager@chain.example (by link)");
    until(|| first.send(admin, "").json(), |page| page["next"].is_null());
    chain.clock.0.advance(50 * MINUTE);
    assert_eq!(stamp(&first, "Stock moved"), acknowledged);
    chain.clock.0.advance(11 * MINUTE);
    let mails = chain.mails(1);
    assert!(mails[0].text.contains("Stock moved") && mails[0].text.contains("acknowledge it again"), "{mails:?}");
    first.send(admin, "Door closed").expect(410);
    let second = Link::of(&mails[0]);
    assert_ne!(stamp(&second, "Technician called"), acknowledged);
    first.send(admin, "").expect(410);
    let confirmed = admin.post("twins/fridge/alarms/warm/acknowledge", json!({})).expect(200).json();
    assert_eq!(confirmed["acknowledged"]["by"], "admin");

    for celsius in [3.0, 11.0] {
        report(&chain.store.gateway, "fridge", celsius).await;
    }
    until(|| second.send(admin, "late").status, |status| *status == 410);
    assert!(admin.get("alarms").json()["items"][0]["acknowledged"].is_null());
    assert!(!admin.get("audit?kind=steering").expect(200).text().contains(&second.code));
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn the_record_judges_each_reading_by_the_templates_limit_of_its_time() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    for max in [5, 7] {
        describe_fridges(admin, max);
        for celsius in [6.0, 4.0] {
            chain.clock.0.advance(20 * MINUTE);
            report(&chain.store.gateway, "fridge", celsius).await;
        }
    }
    let fridge = admin.get("sites/store/reports/temperature").expect(200).json()["devices"][0].take();
    let limits: Vec<_> = fridge["limits"].as_array().unwrap().iter().map(|limit| &limit["max"]).collect();
    assert_eq!(json!([fridge["unit"], limits, fridge["outsideMinutes"][89]]), json!(["°C", [5.0, 7.0], 20]));
    admin.delete("templates/fridge?discard=coverage").expect(204);
    assert!(admin.get("sites/store/reports/temperature?format=csv").text().contains(",minutes,,20\r\n"));
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn site_report_keeps_past_limits_after_retags_and_template_edits() {
    let chain = Chain::start().await;
    let admin = &chain.store.client;
    let limit = |kind: &str, mut description: Value| {
        description["watch"] = false.into();
        let body = json!({"where": format!("tags.class = '{kind}'"), "properties": {"temperature": description}});
        put(admin, &format!("templates/{kind}"), &body);
    };
    let retag = |tags: Value| drop(admin.patch("twins/fridge", json!({"tags": tags})).expect(200));
    limit("cold", json!({"max": 2}));
    limit("cool", json!({"max": 7}));
    put(admin, "series/temperature", &json!({"path": "properties.reported.temperature", "keep": "P90D"}));
    retag(json!({"class": "cold", "own": 5}));
    let edits: [&dyn Fn(); 6] = [
        &|| retag(json!({"class": "cool"})),
        &|| limit("cool", json!({"maxTag": "own"})),
        &|| limit("cool", json!({"maxTag": "own", "min": 0})),
        &|| limit("cool", json!({"max": 6})),
        &|| retag(json!({"own": null})),
        &|| drop(admin.delete("templates/cool").expect(204)),
    ];
    for edit in edits {
        report(&chain.store.gateway, "fridge", 4.0).await;
        chain.clock.0.advance(20 * MINUTE);
        edit();
    }
    let fridge = admin.get("sites/store/reports/temperature").expect(200).json()["devices"][0].take();
    let limits: Vec<_> = fridge["limits"].as_array().unwrap().iter().map(|one| [&one["min"], &one["max"]]).collect();
    assert_eq!(json!(limits), json!([[null, 2.0], [null, 7.0], [null, 5.0], [0.0, 5.0], [null, 6.0]]));
    assert!(admin.get("sites/store/reports/temperature?format=csv").text().contains("\r\ninterval,,,,,,,PT5M,"));
    chain.store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_link_works_on_every_node_after_its_site_has_moved_while_the_policy_names_its_address() {
    let folder = tempfile::tempdir().unwrap();
    let mailbox = Mailbox::start().unwrap();
    let (nodes, clients) =
        three_with(folder.path(), |options| options.sink_hosts = vec![mailbox.addr.to_string().parse().unwrap()]).await;
    let admin = &clients[0];
    answered(|| admin.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    set_up(admin, &mailbox);
    let tell = |address| {
        put(admin, "policies/all", &json!({"steps": [{"to": {"address": address}}], "fallback": {"address": address}}))
    };
    tell("desk@chain.example");
    put(admin, "rules/warm", &json!({"when": "tags.warm = true", "alarm": {}}));
    put(admin, "sites/kassel", &json!({"place": {"cell": "first"}}));
    put(admin, "twins/a+b=c", &json!({"site": "kassel", "tags": {"warm": true}}));
    let link = Link::of(&until(|| mailbox.take(), |mails| !mails.is_empty())[0]);
    move_site(admin, "sites/kassel", "berlin");
    for node in &clients {
        assert_eq!(answered(|| link.send(node, "seen"), &[200])["alarm"]["notes"][0]["text"], "seen");
    }
    tell("office@chain.example");
    answered(|| link.send(admin, ""), &[410]);
    shut_down(nodes).await;
}
