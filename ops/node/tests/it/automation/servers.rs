//! Tests of sinks against real servers: Alertmanager, InfluxDB, Mosquitto, NATS and ntfy.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use twin_core::ids::TwinId;
use twin_node_harness::Process;
use twin_testkit::ports::free_local;
use twin_visible_skip::skipped;

use super::{report, store_sending_to};
use crate::gateway::LiveSite;
use crate::http::Client;
use crate::polling::until;

pub(super) struct Server {
    _process: Process,
    _folder: TempDir,
}

impl Server {
    /// Starts a program in a folder that holds the file `config`, and waits until it listens. Returns `None` if the
    /// program is not installed.
    pub(super) fn start(program: &str, arguments: &[&str], config: &str, addr: SocketAddr) -> Option<Self> {
        let Some(path) = std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .chain(["/usr/sbin".into()])
            .map(|folder| folder.join(program))
            .find(|path| path.exists())
        else {
            skipped(&format!("a sink to {program}: it is not installed"));
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("config"), config).unwrap();
        let mut command = Command::new(path);
        command.args(arguments).current_dir(folder.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let server = Self { _process: Process::spawn(&mut command).unwrap(), _folder: folder };
        until(|| TcpStream::connect(addr).is_ok(), |is_listening| *is_listening);
        Some(server)
    }
}

fn ask(addr: SocketAddr, method: &str, path: &str) -> Value {
    Client { addr, token: String::new() }.send_bare(method, path, &[], None).expect(200).json()
}

/// Creates the sink, and waits until its server accepts a test message.
fn put_sink(store: &LiveSite, sink: Value) {
    store.client.put("sinks/out", sink).expect(201);
    until(|| store.client.send("POST", "sinks/out/test", &[], None).json(), |test| test["delivered"] == true);
}

#[tokio::test(flavor = "multi_thread")]
async fn alertmanager_fires_and_resolves_an_alarm() {
    let addr = free_local();
    let arguments = [
        "--config.file=config",
        "--storage.path=data",
        "--cluster.listen-address=",
        &format!("--web.listen-address={addr}"),
    ];
    let config = "global: {resolve_timeout: 1ms}\nroute: {receiver: nobody}\nreceivers: [{name: nobody}]\n";
    let Some(_server) = Server::start("prometheus-alertmanager", &arguments, config, addr) else { return };
    let store = store_sending_to(addr).await;
    put_sink(&store, json!({"format": "alertmanager", "url": format!("http://{addr}")}));
    let alerts = || ask(addr, "GET", "/api/v2/alerts?filter=alertname%3Dwarm");
    report(&store.gateway, "fridge#1", 9.0).await;
    let labels = until(alerts, |alerts| alerts[0].is_object())[0]["labels"].clone();
    assert_eq!(
        labels,
        json!({"alertname": "warm", "device": "fridge#1", "severity": "critical", "site": "store", "source": "rule"})
    );
    report(&store.gateway, "fridge#1", 4.0).await;
    until(alerts, |alerts| *alerts == json!([]));
    store.world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn influxdb_stores_each_reading_and_a_bad_one_is_a_gap() {
    let addr = free_local();
    let config = format!(
        "reporting-enabled = false\nbind-address = '{}'\n[meta]\ndir = 'meta'\n[data]\ndir = 'data'\nwal-dir = 'wal'\n[http]\nbind-address = '{addr}'\n",
        free_local()
    );
    let Some(_server) = Server::start("influxd", &["-config", "config"], &config, addr) else { return };
    ask(addr, "POST", "/query?q=CREATE+DATABASE+stores");
    // Another writer has already given the text field a numeric type, so InfluxDB rejects a text reading.
    let other = Client { addr, token: String::new() };
    other.send_bare("POST", "/write?db=stores", &[], Some(b"readings temperature_text=0")).expect(204);
    let store = store_sending_to(addr).await;
    let url = format!("http://{addr}/write?db=stores");
    put_sink(&store, json!({"format": "influx", "url": url, "readings": ["properties.reported.temperature"]}));
    for temperature in [json!(false), json!(4), json!(4.5), json!("broken"), json!(5)] {
        let report =
            store.gateway.report(&TwinId::new("a,b=c").unwrap(), &json!({ "temperature": temperature })).await.unwrap();
        report.acked().await.unwrap();
    }
    let rows = |query: &str| {
        let rows =
            ask(addr, "GET", &format!("/query?db=stores&q={query}"))["results"][0]["series"][0]["values"].clone();
        rows.as_array().into_iter().flatten().map(|row| json!(row.as_array().unwrap()[1..])).collect::<Value>()
    };
    until(
        || rows("SELECT+device,temperature+FROM+readings"),
        |rows| *rows == json!([["a,b=c", 4], ["a,b=c", 4.5], ["a,b=c", 5]]),
    );
    assert_eq!(rows("SELECT+temperature_bool+FROM+readings"), json!([[false]]));
    until(|| rows("SELECT+site,dropped+FROM+twinmesh_gaps"), |rows| *rows == json!([["store", 1]]));
    store.world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mosquitto_receives_an_alarm_on_its_topic() {
    let addr = free_local();
    let config = format!("listener {} 127.0.0.1\nallow_anonymous true\n", addr.port());
    let Some(_server) = Server::start("mosquitto", &["-c", "config"], &config, addr) else { return };
    // A persistent session, which collects messages while its client is offline.
    let subscribe = |more: &[&str]| {
        let arguments = [
            "-h",
            "127.0.0.1",
            "-p",
            &addr.port().to_string(),
            "-i",
            "test",
            "-c",
            "-q",
            "1",
            "-v",
            "-t",
            "stores/+/+/alarm",
        ];
        Command::new("mosquitto_sub")
            .args(arguments)
            .args(more)
            .output()
            .map(|output| String::from_utf8(output.stdout).unwrap())
    };
    if subscribe(&["-E"]).is_err() {
        return skipped("a sink to mosquitto: mosquitto_sub is not installed");
    }
    let store = store_sending_to(addr).await;
    put_sink(
        &store,
        json!({"format": "mqtt", "url": format!("mqtt://{addr}"), "topic": "stores/{site}/{twin}/{type}"}),
    );
    report(&store.gateway, "fridge#1", 9.0).await;
    let line = subscribe(&["-C", "1", "-W", "120"]).unwrap();
    let message = line.strip_prefix("stores/store/fridge%231/alarm ").unwrap_or_else(|| panic!("{line}"));
    assert_eq!(super::summary(&serde_json::from_str(message).unwrap()), "fridge#1 alarm warm opened");
    store.world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_receives_an_alarm_over_mqtt() {
    let (nats, mqtt) = (free_local(), free_local());
    let config = format!(
        "server_name: test\nlisten: \"{nats}\"\njetstream {{ store_dir: data }}\nmqtt {{ listen: \"{mqtt}\" }}\n"
    );
    let Some(_server) = Server::start("nats-server", &["-c", "config"], &config, nats) else { return };
    let mut subscriber = TcpStream::connect(nats).unwrap();
    subscriber.set_read_timeout(Some(crate::polling::WAIT_TIMEOUT)).unwrap();
    subscriber.write_all(b"CONNECT {\"verbose\":false}\r\nSUB twinmesh.store.fridge.alarm 1\r\nPING\r\n").unwrap();
    let mut lines = BufReader::new(subscriber).lines().map(Result::unwrap);
    lines.find(|line| line == "PONG").unwrap();
    let store = store_sending_to(mqtt).await;
    put_sink(&store, json!({"format": "mqtt", "url": format!("mqtt://{mqtt}")}));
    report(&store.gateway, "fridge", 9.0).await;
    let message = lines.find(|line| line.starts_with('{')).unwrap();
    assert_eq!(super::summary(&serde_json::from_str(&message).unwrap()), "fridge alarm warm opened");
    store.world.node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ntfy_shows_the_text_of_a_policys_webhook() {
    let addr = free_local();
    let config = format!("listen-http: \"{addr}\"\n");
    let Some(_server) = Server::start("ntfy", &["serve", "--config", "config"], &config, addr) else { return };
    let store = store_sending_to(addr).await;
    // The URL's query string is the one in docs/notifications.md.
    put_sink(
        &store,
        json!({"format": "webhook", "url": format!("http://{addr}/alarms?tpl=yes&m={{{{.text}}}}&p=high"), "send": []}),
    );
    let to = json!({"sink": "out"});
    store.client.put("policies/all", json!({"steps": [{"to": to}], "fallback": to})).expect(201);
    report(&store.gateway, "fridge", 9.5).await;
    let messages = || {
        let lines = Client { addr, token: String::new() }
            .send_bare("GET", "/alarms/json?poll=1", &[], None)
            .text()
            .into_owned();
        lines
            .lines()
            .filter_map(|line| Some(serde_json::from_str::<Value>(line).ok()?["message"].take()))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        until(messages, |messages| messages.len() >= 2),
        ["Test message from Twinmesh", "Critical: warm on fridge in store. temperature then: 9.5"]
    );
    store.world.node.shutdown().await;
}
