//! Sends every writing route to a store with a warm fridge. The table of losses and entrances comes from the routes'
//! declarations, so a new route or loss fails these tests until it has a request here.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use twin_core::loss::LossKind::{self, Coverage, Devices, Queues, Readings};
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, shut_down};
use twin_wires::mailbox::Mailbox;
use twin_wires::receiver::Receiver;

use super::set_up;
use crate::cells::{self, WAIT_TIMEOUT, answered, put};
use crate::http::{Client, Endpoint, Request, Response};
use crate::polling::until;

const ALARM: &str = "fridge.temperature.high";
const FALSE_CONDITION: (&str, &str) = ("If-Match", "\"999999\"");
const ALL_LOSSES: &str = "discard=coverage,readings,queues";

/// The routes that name the twin which they delete.
const DELETIONS: [&str; 2] = ["DELETE /twins/{id}", "azure DELETE /devices/{id}"];

fn fridge_template(id: &str) -> Value {
    let temperature = json!({"unit": "°C", "max": 8, "maxTag": "limit", "watch": {"for": "0s"}});
    let messages = json!({"twin": "{/id}", "reported": {"temperature": "/t", "humidity": "/h"}});
    json!({"id": id, "where": "site.tags.format = 'shop'", "messages": messages, "properties": {"temperature": temperature}})
}

fn humidity_rule(above: u32) -> Value {
    json!({"when": format!("properties.reported.humidity > {above}"), "alarm": {}})
}

/// A request by which `route` would cause a loss of this kind: its path and body. `n` is unique to the attempt.
fn losing_request(route: &str, kind: LossKind, n: u32) -> (String, Value) {
    let tags = json!({"limit": null});
    let fridge = |rest: &str| format!("twins/fridge-1{rest}");
    let (method, path) = route.rsplit_once(' ').unwrap();

    match (method, path, kind) {
        ("PUT" | "azure PUT", "/twins/{id}", Coverage) => (fridge(""), json!({"tags": {"limt": 5}})),
        ("PATCH" | "azure PATCH", "/twins/{id}", Coverage) => (fridge(""), json!({ "tags": tags })),
        ("PUT", "/twins/{id}/tags", Coverage) => (fridge("/tags"), json!({})),
        ("PATCH", "/twins/{id}/tags", Coverage) => (fridge("/tags"), tags),
        ("DELETE", "/twins/{id}/tags", Coverage) => (fridge("/tags"), Value::Null),
        ("PUT", "/twins/{id}/tags/{pointer}", Coverage) => (fridge("/tags/limit"), json!(50)),
        ("PATCH", "/twins/{id}/tags/{pointer}", Coverage) => (fridge("/tags/limit"), json!("5")),
        ("DELETE", "/twins/{id}/tags/{pointer}", Coverage) => (fridge("/tags/limit"), Value::Null),
        ("POST", "/twins/{id}/replace", Coverage) => (fridge("/replace"), json!({"by": format!("frigde-{n}")})),
        ("POST", "/twins/{id}/move", Coverage) => (fridge("/move"), json!({"site": "default", "keepDesired": true})),
        ("POST", "/twins:transact", Coverage) => (path[1..].into(), json!({"twins": {"fridge-1": {"tags": tags}}})),
        ("POST", "/twins:batchUpdate", Coverage) => (path[1..].into(), json!({"id": "fridge-1", "tags": tags})),
        ("POST", "/imports", Coverage) => (path[1..].into(), json!({"id": "fridge-1", "tags": {}})),
        ("POST", "/changes", Coverage) => {
            let change = json!({"id": format!("c{n}"), "where": "deviceId = 'fridge-1'", "tags": {"limit": 7}});
            ("changes".into(), change)
        }
        ("azure POST", "/devices" | "/devices/", Coverage) => {
            (path[1..].into(), json!([{"id": "fridge-1", "importMode": "updateTwin", "tags": tags}]))
        }
        ("azure PUT", "/jobs/v2/{id}", Coverage) => {
            let job = json!({"type": "scheduleUpdateTwin", "queryCondition": "deviceId = 'fridge-1'", "updateTwin": {"tags": tags}});
            (format!("jobs/v2/j{n}"), job)
        }
        ("PUT", "/sites/{id}", Coverage) => ("sites/kassel".into(), json!({"tags": {"format": "shpo"}})),
        ("DELETE", "/sites/{id}", Readings) => ("sites/kassel?cascade=true".into(), Value::Null),
        (_, "/templates/{name}", Coverage) => ("templates/fridge".into(), fridge_template("frigde-*")),
        (_, "/rules/{name}", Coverage) => ("rules/damp".into(), humidity_rule(800)),
        (_, "/roles/{name}", Coverage) => {
            ("roles/manager".into(), json!({"scope": "steer", "sites": "all", "members": []}))
        }
        (_, "/policies/{name}", Coverage) => (
            "policies/all".into(),
            json!({"alarms": ["thwa"], "steps": [{"to": {"role": "manager"}}], "fallback": {"role": "manager"}}),
        ),
        (_, "/series/{name}", Readings) => {
            ("series/humidity".into(), json!({"path": "properties.reported.humidity", "keep": "1d"}))
        }
        (_, "/sinks/{name}", Coverage) => ("sinks/mail?discard=queues".into(), Value::Null),
        ("DELETE", "/sinks/{name}", Queues) => ("sinks/archive".into(), Value::Null),
        _ => panic!("{route} declares the loss {kind:?}, and needs a request here"),
    }
}

/// A store whose fridge is above its own limit of 5 °C, but below the template's limit.
struct Store {
    admin: Client,
    azure: Endpoint,
    azure_token: String,
    mailbox: Mailbox,
    archive: Receiver,
    cell: &'static str,
}

impl Store {
    /// Returns the servers that the nodes send to, and a function that adjusts each node's options.
    fn servers() -> (Mailbox, Receiver, impl Fn(&mut NodeOptions)) {
        let (mailbox, archive) = (Mailbox::start().unwrap(), Receiver::start().unwrap());
        let hosts = [mailbox.addr, archive.addr].map(|host| host.to_string().parse().unwrap());
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let change = move |options: &mut NodeOptions| {
            options.sink_hosts = hosts.to_vec();
            (options.mqtt, options.mqtt_https) = (Some(any), Some(any));
        };
        archive.answer_with(503);
        (mailbox, archive, change)
    }

    fn open(node: &Node, folder: &Path, (mailbox, archive): (Mailbox, Receiver), cell: &'static str) -> Self {
        let admin = client_of(node);
        let ca = std::fs::read_to_string(folder.join("n1/ca.pem")).unwrap();
        let azure = Endpoint::new(&format!("https://{}", node.mqtt_https_addr().unwrap()), &ca).unwrap();

        let policy = json!({"name": "office", "scope": "operate", "azureSite": "default"});
        let key = answered(|| admin.post("tokens", policy.clone()), &[201])["token"].take();
        let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(key.as_str().unwrap()).unwrap());
        let signature = STANDARD.encode(hmac::sign(&key, b"localhost\n4000000000"));
        let signature = signature.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
        let azure_token = format!("SharedAccessSignature sr=localhost&sig={signature}&se=4000000000&skn=office");

        let store = Self { admin, azure, azure_token, mailbox, archive, cell };
        store.restore();
        store
    }

    fn restore(&self) {
        let admin = &self.admin;
        let write = |path: &str, body: Value| put(admin, &format!("{path}?{ALL_LOSSES}"), &body);
        answered(|| admin.delete("twins/fridge-1"), &[204, 404]);
        write("sites/kassel", json!({"tags": {"format": "shop"}, "place": {"cell": self.cell}}));

        set_up(admin, &self.mailbox);
        write("sinks/archive", json!({"format": "webhook", "url": format!("http://{}/", self.archive.addr)}));
        write("roles/manager", json!({"scope": "steer", "members": ["{site}@chain.example"]}));
        write("policies/all", json!({"steps": [{"to": {"role": "manager"}}], "fallback": {"role": "manager"}}));
        write("templates/fridge", fridge_template("fridge-*"));
        write("templates/damp", json!({"properties": {"humidity": {"unit": "°C", "max": 9}}}));
        write("rules/damp", humidity_rule(9));
        write("series/humidity", json!({"path": "properties.reported.humidity", "keep": "30d"}));

        write("twins/fridge-1", json!({"site": "kassel", "tags": {"limit": 5}}));
        let post = || admin.post("templates/fridge/messages", json!({"id": "fridge-1", "t": 6, "h": 3}));
        until(post, |answer| answer.status == 200 && answer.json()["taken"] == 1);
        assert!(self.state().to_string().contains(ALARM));
    }

    /// The fridge's limit, alarm and record, and all that leads from them to a person.
    fn state(&self) -> Value {
        let read = |path: &str| answered(|| self.admin.get(path), &[200, 404]);
        let alarms = read("alarms?twin=fridge-1")["items"].take();
        let alarms: Vec<_> =
            alarms.as_array().into_iter().flatten().map(|alarm| [&alarm["name"], &alarm["number"]]).collect();

        let revisions =
            ["templates/fridge", "rules/damp", "roles/manager", "policies/all", "sinks/mail", "sinks/archive"]
                .map(|path| read(path)["revision"].take());
        let fridge = read("twins/fridge-1");
        json!([
            fridge["site"],
            fridge["tags"],
            alarms,
            read("twins/fridge-1/series"),
            read("sites/kassel")["tags"],
            revisions
        ])
    }

    fn send(&self, route: &str, path: &str, body: &Value, condition: &[(&str, &str)]) -> Response {
        let method = route.split(' ').rev().nth(1).unwrap();
        let request = if route.starts_with("azure") {
            Request::to_host("localhost", format!("{method} /{path}")).header("Authorization", &self.azure_token)
        } else {
            self.admin.request(method, path)
        };
        let request = condition.iter().fold(request, |request, (name, value)| request.header(name, value));

        let request = match body {
            _ if method == "DELETE" => request,
            Value::Null => request.header("Content-Length", 0),
            _ if path.starts_with("imports") || path.starts_with("twins:batch") => {
                request.typed_body("application/x-ndjson", format!("{body}\n"))
            }
            _ => request.json(body),
        };
        if route.starts_with("azure") {
            request.open(self.azure.connect(WAIT_TIMEOUT).unwrap()).unwrap().finish_partial()
        } else {
            request.send(self.admin.connect()).unwrap()
        }
    }

    fn check_loss(&self, route: &str, kind: LossKind, n: u32) {
        let (path, mut body) = losing_request(route, kind, n);
        if route == "PUT /sinks/{name}" {
            body = json!({"format": "webhook", "url": format!("http://{}/", self.archive.addr), "send": []});
        }
        let bare = path.trim_end_matches("?discard=queues");
        let consenting = format!("{bare}{}{ALL_LOSSES}", if bare.contains('?') { '&' } else { '?' });
        let before = self.state();

        let refused = self.send(route, &path, &body, &[]);
        let change = path.strip_prefix("jobs/v2/").or(body["id"].as_str().filter(|_| path == "changes"));
        if let Some(id) = change {
            self.admin.wait_for(&format!("changes/{id}"), |change| change["counts"]["rejected"] == 1);
        } else {
            assert!(refused.text().contains(&format!("discard={}", kind.name())), "{route}: {}", refused.text());
            let is_batch = refused.status == 200;
            assert!(is_batch || route.starts_with("azure") || refused.problem(409) == kind.code(), "{route}");
        }
        assert_eq!(self.state(), before, "{route} {kind:?}");

        // Azure's SDKs cannot consent.
        if route.starts_with("azure") {
            assert_eq!(self.send(route, &consenting, &body, &[]).status, 400, "{route}");
            return;
        }
        if route == "POST /changes" {
            body = losing_request(route, kind, 1000 + n).1;
        }
        let failed = self.send(route, &consenting, &body, &[FALSE_CONDITION]);
        assert!([400, 412].contains(&failed.status) && self.state() == before, "{route}: {}", failed.text());

        let accepted = self.send(route, &consenting, &body, &[]);
        assert!(accepted.status < 300, "{route} {kind:?}: {}", accepted.text());
        until(|| (route, self.state()), |(_, state)| *state != before);
        self.restore();
    }

    /// Sends a route that declares no loss, aimed at the fridge wherever its path allows.
    fn check_harmless(&self, route: &str) {
        let path = &route.rsplit_once(' ').unwrap().1[1..];
        let id = if path.starts_with("sites") { "kassel" } else { "fridge-1" };
        let named = [("alarms/", ALARM), ("templates/", "fridge"), ("sinks/", "mail"), ("rules/", "damp")];
        let name = named.into_iter().find(|(part, _)| path.contains(part)).map_or("x", |(_, name)| name);
        let path = path.replace("{id}", id).replace("{name}", name).replace("{pointer}", "limit");
        let path = path.replace(['{', '}'], "");

        let before = self.state();
        for body in [json!({}), Value::Null] {
            let failed = self.send(route, &path, &body, &[FALSE_CONDITION]);
            assert!((400..500).contains(&failed.status), "{route} ignores a condition: {}", failed.text());
            if !DELETIONS.contains(&route) {
                self.send(route, &path, &body, &[]);
            }
            assert_eq!(self.state(), before, "{route}");
        }
    }

    fn check_all(&self) {
        let routes = twin_rest::writing_routes();
        // A recovery needs a lost cell; see `cell_recovery.rs` in the cluster's tests.
        let cells = routes.iter().flat_map(|(route, kinds)| kinds.iter().map(move |kind| (route, *kind)));
        for ((route, kind), n) in cells.filter(|(_, kind)| *kind != Devices).zip(0..) {
            self.check_loss(route, kind, n);
        }
        for (route, _) in routes.iter().filter(|(_, kinds)| kinds.is_empty()) {
            self.check_harmless(route);
        }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn no_route_loses_a_warm_fridges_limit_alarm_or_record_unasked() {
    let (folder, (mailbox, archive, change)) = (tempfile::tempdir().unwrap(), Store::servers());
    let node = cells::start(folder.path(), "n1", None, change).await;
    node.ready().await;

    Store::open(&node, folder.path(), (mailbox, archive), "first").check_all();
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn no_route_loses_them_in_a_cell_that_another_node_leads() {
    let (folder, (mailbox, archive, change)) = (tempfile::tempdir().unwrap(), Store::servers());
    let (nodes, clients) = cells::three_with(folder.path(), change).await;
    answered(|| clients[0].post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    cells::leader(&clients[0], "berlin");

    Store::open(&nodes[0], folder.path(), (mailbox, archive), "berlin").check_all();
    shut_down(nodes).await;
}
