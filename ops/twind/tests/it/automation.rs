//! Rules, alarms, reminders, series, sinks and behaviours through `twinctl` and `twin-client`.

use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use twin_client::{AlarmFilter, DefinitionKind, NewReminder};
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway, Options};
use twin_testkit::blocking::wait_for;
use twin_wires::receiver::Receiver;

use crate::process::Twind;
use crate::simulator::built;

/// A node with the series `temperature`, and a fridge that has reported 4 and then 9 degrees.
pub struct WarmFridge {
    pub node: Twind,
    pub receiver: Receiver,
    dir: TempDir,
}

impl WarmFridge {
    pub fn start() -> Self {
        let (dir, receiver) = (tempfile::tempdir().unwrap(), Receiver::start().unwrap());
        let node = Twind::start_with(&dir.path().join("data"), &["--sink-hosts", &receiver.addr.to_string()]);
        node.expect(201, "PUT", "sites/kassel", Some(json!({"enrolment": "open"})));
        let client = node.client();
        client
            .put_definition(DefinitionKind::Series, "temperature", &json!({"path": "properties.reported.temperature"}))
            .unwrap();
        let credentials = Credentials::from_json(&client.add_gateway("kassel", "g1").unwrap()).unwrap();
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let gateway = Gateway::open(Options::new(
                node.ready["quic"].as_str().unwrap(),
                credentials,
                dir.path().join("outbox"),
            ))
            .unwrap();
            for temperature in [4, 9] {
                let receipt = gateway
                    .report(&TwinId::new("fridge-3").unwrap(), &json!({ "temperature": temperature }))
                    .await
                    .unwrap();
                receipt.acked().await.unwrap();
            }
            gateway.shutdown().await;
        });
        Self { node, receiver, dir }
    }

    /// Runs `twinctl`, and returns its exit code and all its output. `words` is split at spaces; `body` is one
    /// argument.
    fn twinctl(&self, words: &str, body: Option<&str>) -> (i32, String) {
        let mut command = Command::new(built("twinctl"));
        command
            .args(["--url", self.node.ready["http"].as_str().unwrap(), "--token-file"])
            .arg(self.dir.path().join("data/admin.token"));
        let output = command.args(words.split(' ').chain(body)).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    #[track_caller]
    fn expect(&self, words: &str, body: Option<&str>, code: i32, text: &str) {
        let output = self.twinctl(words, body);
        assert!(output.0 == code && output.1.contains(text), "{words}: {output:?}");
    }
}

const WARM: &str = r#"{"when": "properties.reported.temperature > 8", "alarm": {"severity": "critical"}}"#;

#[test]
fn twinctl_manages_automation_and_doctor_names_failing_sink() {
    let fridge = WarmFridge::start();
    let sink = json!({"format": "webhook", "url": format!("http://{}/", fridge.receiver.addr)}).to_string();
    fridge.expect("sink put ops", Some(&sink), 0, "(shown only once): whsec_");
    fridge.expect("sink test ops", None, 0, "accepted");
    fridge.receiver.answer_with(503);
    fridge.expect("sink test ops", None, 1, "status 503");
    fridge.expect("rule test warm", Some(WARM), 0, "fridge-3");
    fridge.expect("rule put warm", Some(&WARM.replace("when", "wehn")), 1, "/wehn");
    fridge.expect(
        "rule put warm",
        Some(&WARM.replace("temperature", "temprature")),
        0,
        "created; no matching twin has reported the properties",
    );
    fridge.expect("rule put warm", Some(WARM), 0, "rule warm: replaced\n");
    fridge.expect("rule test warm", None, 0, "fridge-3");
    wait_for("the sink fails", || fridge.twinctl("sink list", None).1, |list| list.contains("failing: "));
    fridge.expect("doctor", None, 1, "ops has been failing since");
    fridge.expect("rule put mild", Some(&WARM.replace("critical", "warning")), 0, "created");
    let alarms = |flag: &str| {
        let list = fridge.twinctl(&format!("alarm list {flag}"), None).1;
        ["warm", "mild"].into_iter().filter(|name| list.contains(name)).collect::<Vec<_>>()
    };
    wait_for("both alarms", || alarms("--unacknowledged"), |names| names.len() == 2);
    assert_eq!(alarms("--severity major"), ["warm"]);
    fridge.expect("alarm acknowledge warm --twin fridge-3 --source device", None, 1, "alarm-not-found");
    fridge.expect("alarm ack warm --twin fridge-3 --source rule", None, 0, "acknowledged");
    assert_eq!(alarms("--unacknowledged"), ["mild"]);
    fridge.expect("alarm list --site kassel", None, 0, "acknowledged by admin");
    fridge.expect("series show fridge-3", None, 0, " 9\n");
    fridge.expect("reminder put fridge-3 defrost --every 6h", None, 0, "due 2");
    fridge.expect("reminder list fridge-3", None, 0, "PT6H");
    fridge.expect("filter put closed", Some(r#"{"desired": {"additionalProperties": false}}"#), 0, "created");
    fridge.expect(
        "change start fan --where site='kassel' --dry-run --desired",
        Some(r#"{"fan": true}"#),
        0,
        "refused by filter closed",
    );
    fridge.expect("filter delete nothing", None, 1, "filter nothing not found");
}

#[test]
fn twinctl_shows_dropped_items_and_warns_when_sink_omits_alarms() {
    let fridge = WarmFridge::start();
    let url = format!("http://{}/", fridge.receiver.addr);
    let mut sink = json!({"format": "webhook", "url": url, "readings": ["properties.reported.door"]});
    fridge.expect("sink put ops", Some(&sink.to_string()), 0, "it sends no alarms");
    sink["send"] = json!(["alarm"]);
    fridge.expect("sink put ops", Some(&sink.to_string()), 0, "sink ops: replaced\n");
    fridge.receiver.reject_bodies_with(r#""change":"opened""#);
    fridge.expect("rule put warm", Some(WARM), 0, "created");
    wait_for("the sink fails", || fridge.twinctl("sink list", None).1, |list| list.contains("failing: "));
    fridge.expect("rule delete warm", None, 0, "deleted");
    wait_for("the drop", || fridge.twinctl("sink list", None).1, |list| list.contains("  dropped 1 item, last at"));
    fridge.expect("sink test ops", None, 0, "site kassel: the receiver rejected the request with status 400");
    assert!(fridge.twinctl("doctor", None).1.contains("ops dropped 1 item"));
}

#[test]
fn twinctl_tests_deploys_and_rolls_back_example_behaviours() {
    let fridge = WarmFridge::start();
    let example = |name: &str| format!("{}/../../docs/behaviours/{name}", env!("CARGO_MANIFEST_DIR"));
    let (fridge_js, store_js) = (example("fridge.js"), example("store.js"));
    let shows = |words: &str, text: &str| {
        wait_for(words, || fridge.twinctl(words, None), |(code, output)| *code == 0 && output.contains(text));
    };
    fridge.expect("twin put store-17 --site kassel", Some("{}"), 0, "");
    fridge.expect("twin patch fridge-3", Some(r#"{"tags": {"store": "store-17"}}"#), 0, "");
    fridge.expect(r#"behaviour test --twin fridge-3 --reported {"temperature":9.1}"#, Some(&fridge_js), 0, "store-17");
    fridge.expect("behaviour test --twin fridge-3", Some(&store_js), 1, "store.js:");
    let echo = fridge.dir.path().join("echo.js");
    std::fs::write(&echo, "function turn(input) { console.log(input.cause, input[input.cause].name); }").unwrap();
    for flag in ["--message", "--event", "--reminder"] {
        let words = format!(r#"behaviour test --twin fridge-3 {flag} {{"name":"door"}}"#);
        fridge.expect(&words, echo.to_str(), 0, &format!("log: {} door", &flag[2..]));
    }

    fridge.expect("behaviour put fridge", Some(&fridge_js), 2, "needs --where");
    fridge.expect("behaviour put fridge --where deviceId='fridge-3'", Some(&fridge_js), 0, "fridge: created\n");
    fridge.expect("behaviour put typo --where deviceId='frige-3'", Some(&fridge_js), 0, "matches no twins yet");
    fridge.expect("behaviour rm typo", None, 0, "deleted");
    fridge.expect("behaviour put store --where deviceId='store-17' --on message", Some(&store_js), 0, "store: created");
    fridge.expect("behaviour ls", None, 0, "store.js");
    fridge.expect("behaviour send store-17 warm true", None, 0, "accepted");
    shows("behaviour show --twin store-17", "warm");
    // Without a payload, the script throws.
    fridge.expect("behaviour send fridge-3 mode", None, 0, "accepted");
    shows("behaviour logs fridge", "error: fridge.js:");

    fridge.expect("behaviour put store --from-sites hq,lyon", None, 0, "replaced");
    fridge.expect("--json behaviour get store", None, 0, r#""fromSites":["hq","lyon"]"#);

    // Replacing only the code keeps the selector, so the behaviour does not take over the store's twin.
    fridge.expect("behaviour put fridge", Some(&store_js), 0, "fridge: replaced");
    fridge.expect("behaviour show fridge", None, 0, "deviceId='fridge-3'");
    fridge.expect("behaviour show --twin store-17", None, 0, "warm");
    fridge.expect("behaviour rollback fridge", None, 0, "restored");
    fridge.expect("behaviour rollback fridge", None, 1, "no previous version");
    fridge.expect("behaviour show fridge", None, 0, "fridge.js");
    fridge.expect("behaviour send fridge-3 mode", Some(r#"{"mode": "frugal"}"#), 0, "accepted");
    shows("twin get fridge-3", "frugal");

    let put_all =
        |name: &str| fridge.twinctl(&format!("behaviour put {name} --where site='kassel'"), Some(&store_js)).1;
    fridge.expect("behaviour put a-tag --where tags.sku=1", Some(&store_js), 0, "created");
    let output = put_all("all");
    assert!(output.contains("all takes from behaviour fridge,") && output.contains(": 1 twin (fridge-3)"), "{output}");
    for name in ["all", "other"] {
        let output = put_all(name);
        assert!(!output.contains("takes"), "{output}");
    }
    for name in ["all", "other"] {
        fridge.expect(&format!("behaviour rm {name}"), None, 0, "deleted");
    }

    fridge.expect("behaviour rm fridge", None, 0, "deleted");
    fridge.expect("behaviour send fridge-3 mode", None, 1, "has no behaviour");
}

#[test]
fn client_manages_rules_alarms_and_reminders() {
    let fridge = WarmFridge::start();
    let (client, rule) = (fridge.node.client(), serde_json::from_str(WARM).unwrap());
    assert_eq!(client.test_rule("warm", &rule).unwrap().holds_now, 1);
    client.put_definition(DefinitionKind::Rule, "warm", &rule).unwrap();
    assert_eq!(json!(client.definitions(DefinitionKind::Rule).unwrap()[0].body), rule);
    let open = || client.alarms(&AlarmFilter::default()).collect::<Result<Vec<_>, _>>().unwrap();
    let alarm = wait_for("the alarm", open, |open| !open.is_empty()).remove(0);
    assert!(client.acknowledge_alarm(&alarm).unwrap().acknowledged.is_some());
    assert!(client.clear_alarm(&alarm).unwrap().cleared.is_some());
    assert!(client.clear_alarm(&alarm).unwrap_err().is("alarm-not-found"), "a cleared alarm cannot be cleared again");
    client.delete_definition(DefinitionKind::Rule, "warm").unwrap();
    assert_eq!(client.definition(DefinitionKind::Rule, "warm").unwrap(), None);

    assert!(client.series("fridge-3").unwrap()[0].points.iter().any(|point| point.max > 8.0));
    let mut reminder = NewReminder::default();
    reminder.first = Some(Duration::from_mins(15));
    reminder.payload = json!({"minutes": 20});
    client.put_reminder("fridge-3", "defrost", &reminder).unwrap();
    assert_eq!(client.reminders("fridge-3").unwrap()[0].payload, reminder.payload);
    client.delete_reminder("fridge-3", "defrost").unwrap();
    assert_eq!(client.reminders("fridge-3").unwrap(), []);
}
