//! Tests upgrading a chain of stores from a release without coverage audits. `BLIND` is the number of stores whose
//! fridge lacks the tag `limit`, so that the alarm rule cannot be evaluated.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use twin_gateway::{Credentials, Gateway, Options};
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;
use twin_wires::receiver::Receiver;

use crate::process::{Twind, program, released_programs};
use crate::simulator::built;

const STORES: usize = 500;
/// The number of stores that have a running gateway. The others are still being installed.
const RUNNING: usize = 40;
const BLIND: usize = 13;
/// How long the test waits before asserting that no alarm opened: three coverage audit periods. If coverage were
/// enabled, an alarm would open after two periods.
const SILENCE: Duration = Duration::from_secs(30);

#[test]
fn upgrade_raises_coverage_alarms_only_once_enabled_and_as_previewed() {
    let Some(released) = released_programs("c448f35e") else { return };
    let folder = tempfile::tempdir().unwrap();
    let quic = free_local().to_string();
    let receiver = Receiver::start().unwrap();
    let host = receiver.addr.to_string();
    let start = |twind: &Path| {
        Twind::start_program(twind, &folder.path().join("data"), &quic, &["--sink-hosts", &host], Stdio::null())
    };
    let node = start(&released.join("twind"));
    let put = |path: &str, body: Value| assert_eq!(node.request("PUT", path, Some(body)).0, 201, "{path}");
    put(
        "rules/warm",
        json!({"when": "properties.reported.temperature > tags.limit", "alarm": {"severity": "critical"}}),
    );
    put("series/t", json!({"where": "tags.kind = 'fridge'", "path": "properties.reported.temperature"}));
    put("sinks/desk", json!({"format": "webhook", "url": format!("http://{host}/"), "send": []}));
    put("policies/all", json!({"steps": [{"to": {"sink": "desk"}}], "fallback": {"sink": "desk"}}));
    for store in 0..STORES {
        let tags = if store < BLIND { json!({"kind": "fridge"}) } else { json!({"kind": "fridge", "limit": 8}) };
        put(&format!("sites/store-{store}"), json!({}));
        put(&format!("twins/fridge-{store}"), json!({"site": format!("store-{store}"), "tags": tags}));
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let open = |store| {
        let credentials =
            Credentials::from_json(&node.client().add_gateway(&format!("store-{store}"), "box").unwrap()).unwrap();
        runtime.block_on(async {
            let gateway =
                Gateway::open(Options::new(quic.as_str(), credentials, folder.path().join(format!("box-{store}"))))
                    .unwrap();
            let fridge = format!("fridge-{store}").parse().unwrap();
            gateway.report(&fridge, &json!({"temperature": 4})).await.unwrap().acked().await.unwrap();
            gateway
        })
    };
    let _gateways: Vec<Gateway> = (0..RUNNING).map(open).collect();

    node.kill();
    let node = start(program());
    let enable = |flags: &[&str]| {
        let mut command = Command::new(built("twinctl"));
        command
            .args(["--url", node.ready["http"].as_str().unwrap(), "--token-file"])
            .arg(folder.path().join("data/admin.token"));
        String::from_utf8(command.args(["coverage", "enable"]).args(flags).output().unwrap().stderr).unwrap()
    };
    let preview = "warning: 13 sites would get the critical alarm unwatched-unreadable for 13 twins, such as fridge-0 in store-0 (tags.limit is missing)\n";
    wait_for("all gateways are back", || enable(&["--dry-run"]), |shown| shown.starts_with(preview));
    std::thread::sleep(SILENCE);
    assert_eq!(node.request("GET", "alarms", None).1["items"], json!([]));
    assert!(receiver.received().is_empty());
    assert!(enable(&[]).starts_with(preview));
    let told = wait_for("the blind stores' alarms", || receiver.received(), |told| told.len() == BLIND);
    assert!(
        told.iter().all(|message| message
            .body
            .contains("Critical: Devices are not monitored: a reading or a limit is unusable (store-")
            && message.body.contains("unwatched-unreadable")),
        "{told:?}"
    );
    node.kill();
}
