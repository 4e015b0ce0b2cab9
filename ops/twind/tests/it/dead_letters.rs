//! Tests listing, replaying and discarding a gateway's dead letters with `twin-sim dead-letters`.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Credentials, Gateway, Options};

use crate::process::Twind;
use crate::simulator::program;

const TIMEOUT: Duration = Duration::from_secs(60);

fn dead_letters(arguments: &[&str], state: &Path) -> Output {
    let mut command = Command::new(program());
    command.arg("dead-letters").args(arguments).arg("--state").arg(state);
    command.env_remove("RUST_LOG").output().unwrap()
}

fn stdout(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// A gateway's credentials and state directory, for the site `store`.
struct GatewayFiles {
    folder: tempfile::TempDir,
    quic: String,
}

impl GatewayFiles {
    fn new(node: &Twind, name: &str) -> Self {
        let credentials = node.expect(201, "POST", "sites/store/gateways", Some(json!({ "name": name })));
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("gw.json"), credentials.to_string()).unwrap();
        Self { folder, quic: node.ready["quic"].as_str().unwrap().to_owned() }
    }

    fn state(&self) -> std::path::PathBuf {
        self.folder.path().join("state")
    }

    fn open(&self) -> Gateway {
        let credentials = Credentials::load(self.folder.path().join("gw.json")).unwrap();
        Gateway::open(Options::new(self.quic.clone(), credentials, self.state())).unwrap()
    }
}

async fn report(gateway: &Gateway, label: &TwinId, by: &str) -> bool {
    // A report that is over ten seconds old when the gateway connects causes no takeover, and would wait for ever.
    twin_testkit::blocking::wait_for("the gateway connects", || gateway.status().connected, |is_up| *is_up);
    let receipt = gateway.report(label, &json!({ "by": by })).await.unwrap();
    tokio::time::timeout(TIMEOUT, receipt.acked()).await.expect("an ack or a refusal in time").is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_can_be_listed_replayed_and_discarded() {
    let data = tempfile::tempdir().unwrap();
    let node = Twind::start(data.path());
    assert!(node.request("PUT", "sites/store", Some(json!({"enrolment": "open"}))).0 < 300);
    let (ours, other) = (GatewayFiles::new(&node, "ours"), GatewayFiles::new(&node, "other"));
    let label = TwinId::new("label-1").unwrap();
    let (gateway, roamed_to) = (ours.open(), other.open());
    assert!(report(&gateway, &label, "ours").await);
    gateway.shutdown().await;
    drop(gateway);
    // The gateway queues two reports offline, while the device roams to the other gateway.
    let offline = Gateway::open_outbox(ours.state()).unwrap();
    for by in ["late", "later"] {
        offline.report(&label, &json!({ "by": by })).await.unwrap();
    }
    offline.shutdown().await;
    drop(offline);
    assert!(report(&roamed_to, &label, "other").await);
    let gateway = ours.open();
    let superseded = async {
        while gateway.dead_letters().len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, superseded).await.expect("the reports are superseded in time");

    let busy = dead_letters(&["list"], &ours.state());
    let told = String::from_utf8_lossy(&busy.stderr).into_owned();
    assert!(!busy.status.success() && told.contains("another gateway") && told.contains("outbox.redb"), "{told}");
    gateway.shutdown().await;
    drop(gateway);

    let list = stdout(&dead_letters(&["list", "--json"], &ours.state()));
    let letters: Vec<Value> = list.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(letters.len(), 2, "{list}");
    for (letter, by) in letters.iter().zip(["late", "later"]) {
        assert_eq!(letter["twin"], "label-1");
        assert_eq!(letter["code"], "superseded");
        assert_eq!(letter["outlook"], "outdated", "the device may have reported newer values");
        assert_eq!(letter["body"], json!({"report": [{"set": "/by", "value": by}]}));
    }
    let id = |place: usize| letters[place]["id"].as_str().unwrap().to_owned();
    assert!(stdout(&dead_letters(&["list"], &ours.state())).contains("\tlabel-1\tstate\toutdated\tsuperseded\t"));
    assert_eq!(stdout(&dead_letters(&["replay", "--all"], &ours.state())), "replayed=0 outdated=2 useless=0\n");
    assert_eq!(stdout(&dead_letters(&["discard", &id(0)], &ours.state())), "discarded=1\n");
    // The device roams back. The operator knows that the superseded dead letter is still correct, and replays it by id.
    let gateway = ours.open();
    assert!(report(&gateway, &label, "ours").await);
    gateway.shutdown().await;
    drop(gateway);
    assert_eq!(stdout(&dead_letters(&["replay", &id(1)], &ours.state())), "replayed=1\n");
    let again = dead_letters(&["replay", &id(1)], &ours.state());
    assert!(
        !again.status.success() && String::from_utf8_lossy(&again.stderr).contains("not found; list the dead letters")
    );
    assert!(stdout(&dead_letters(&["list"], &ours.state())).is_empty());

    // The outbox is opened offline, because a connected gateway could send the message before it is counted.
    let offline = Gateway::open_outbox(ours.state()).unwrap();
    assert_eq!(offline.status().backlog_messages, 1);
    offline.shutdown().await;
    drop(offline);

    // Once the gateway connects again, it sends the replayed message.
    let gateway = ours.open();
    let drained = async {
        while gateway.status().backlog_messages > 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, drained).await.expect("the outbox drains in time");
    let (status, twin) = node.request("GET", "twins/label-1", None);
    assert_eq!((status, &twin["properties"]["reported"]["by"]), (200, &json!("later")), "{twin}");
    assert!(gateway.dead_letters().is_empty());
    gateway.shutdown().await;
    roamed_to.shutdown().await;
}

#[test]
fn listing_folder_without_outbox_fails_and_creates_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let output = dead_letters(&["list"], folder.path());
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && told.contains("a gateway's state directory"), "{told}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}
