//! Tests the last-will messages of MQTT devices after a power cut that hits both the node and the devices.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, StreamOwned};
use serde_json::json;
use twin_core::clock::ManualClock;
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, start_node};
use twin_testkit::until;

/// The read timeout of a device's connection.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// The MQTT keep-alive. A silent device times out after 1.5 times this (285 s), which is less than the 300 s that a
/// restarted node waits before it publishes wills.
const KEEP_ALIVE_S: u8 = 190;

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// An MQTT device that reports `online: true`, and whose will reports `online: false`.
pub(crate) struct Device(StreamOwned<ClientConnection, TcpStream>);

impl Device {
    pub(crate) fn online(node: &Node, id: &str, key: &str) -> Self {
        let topic = text(&format!("twins/{id}/reported"));
        let will = [topic.clone(), text(r#"{"online":false}"#)].concat();
        let connect = [text("MQTT"), vec![4, 0xC6, 0, KEEP_ALIVE_S], text(id), will, text(id), text(key)].concat();
        let mut config = twin_transports::tls::client_config(&node.ca_pem()).unwrap();
        config.alpn_protocols = vec![b"mqtt".to_vec()];
        let stream = TcpStream::connect(node.mqtt_addr().unwrap()).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let tls = ClientConnection::new(Arc::new(config), ServerName::try_from("localhost").unwrap()).unwrap();
        let mut device = Self(StreamOwned::new(tls, stream));
        assert_eq!(device.send_packet(0x10, &connect), [0x20, 2, 0, 0]);
        let report = [topic, vec![0, 9], br#"{"online":true}"#.to_vec()].concat();
        assert_eq!(device.send_packet(0x32, &report), [0x40, 2, 0, 9]);
        device
    }

    /// Sends a packet with the first byte `first`, and returns the four-byte response.
    fn send_packet(&mut self, first: u8, body: &[u8]) -> [u8; 4] {
        let mut answer = [0; 4];
        assert!(body.len() < 16_384);
        let length = [body.len() as u8 | 128, (body.len() >> 7) as u8];
        self.0.write_all(&[&[first], &length[..], body].concat()).unwrap();
        self.0.read_exact(&mut answer).unwrap();
        answer
    }

    pub(crate) fn leave(mut self) {
        self.0.write_all(&[0xE0, 0]).unwrap();
        self.0.flush().unwrap();
    }
}

async fn start(dir: &std::path::Path, clock: &Arc<ManualClock>) -> Node {
    let mut options = NodeOptions { clock: clock.clone(), ..NodeOptions::local(dir) };
    options.mqtt = Some("127.0.0.1:0".parse().unwrap());
    start_node(options).await
}

#[tokio::test(flavor = "multi_thread")]
async fn will_is_published_after_a_grace_period_if_the_device_stays_offline_after_a_power_cut() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::new(WallTime::new(0))));
    let before = start(&dir.path().join("before"), &clock).await;
    let register = |id: &str| {
        let body = client_of(&before).post("sites/default/mqtt-devices", json!({ "id": id })).expect(200).json();
        body["key"].as_str().unwrap().to_owned()
    };
    let keys = ["gone", "back", "left"].map(register);
    let [gone, back, left] =
        [("gone", 0), ("back", 1), ("left", 2)].map(|(id, at)| Device::online(&before, id, &keys[at]));
    let has_will =
        |node: &Node, id: &str| node.cluster().mqtt_devices().will(&TwinId::new(id).unwrap()).unwrap().is_some();
    assert!(["gone", "back", "left"].iter().all(|id| has_will(&before, id)));
    left.leave();
    until("a device that leaves has no will", || !has_will(&before, "left")).await;

    // Simulate a power cut by copying the data directory of the running node.
    let (from, to) = (dir.path().join("before"), dir.path().join("after"));
    let run = |program, flags| Command::new(program).arg(flags).args([&from, &to]).output().unwrap().status.success();
    until("the files are copied without a write in between", || {
        drop(std::fs::remove_dir_all(&to));
        run("cp", "-a") && run("diff", "-rq")
    })
    .await;
    before.shutdown().await;
    drop((gone, back));
    let after = start(&to, &clock).await;
    let client = client_of(&after);
    let online =
        |id: &str| client.get(&format!("twins/{id}")).expect(200).json()["properties"]["reported"]["online"].clone();
    let back = Device::online(&after, "back", &keys[1]);

    clock.advance(Duration::from_secs(290));
    // Let the node check the wills a few times.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(online("gone"), true, "its network may not be back yet");
    let state = |id: &str| client.get(&format!("twins/{id}")).expect(200).json()["availability"]["state"].take();
    assert_eq!(state("gone"), "online");
    clock.advance(Duration::from_secs(20));
    until("the will is published", || online("gone") == false).await;
    assert!(!has_will(&after, "gone") && has_will(&after, "back"));
    assert_eq!((online("back"), online("left")), (json!(true), json!(true)));
    // Drop the connection without a DISCONNECT.
    drop(back);
    until("the will of a connection that is lost is published at once", || online("back") == false).await;
    assert!(!has_will(&after, "back"));
    after.shutdown().await;
}
