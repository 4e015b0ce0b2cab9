//! Tests backing up a running node, and restoring a node from the backup.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinHandle;
use twin_client::{ApiPath, Method, Request};
use twin_core::ids::TwinId;
use twin_core::json::parse;
use twin_gateway::{Credentials, Gateway, Options, Report};
use twin_testkit::blocking::until;

use crate::process::{Twind, twind};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Takes a backup into a file.
pub fn back_up(node: &Twind, to: &Path) -> Vec<u8> {
    try_back_up(node, to).unwrap()
}

/// Takes a backup into a file. Fails if the backup is refused or interrupted, as during an election.
pub fn try_back_up(node: &Twind, to: &Path) -> Result<Vec<u8>, String> {
    let answer = node.client().send(&Request::new(Method::POST, ApiPath::new("backup")));
    let answer = answer.map_err(|error| error.to_string())?;
    assert_eq!(answer.header("content-type"), Some("application/vnd.twinmesh.backup"));
    let bytes = answer.body;
    std::fs::write(to, &bytes).unwrap();
    Ok(bytes)
}

pub fn restore(from: &Path, to: &Path, more: &[&str]) -> Result<Value, String> {
    let output = twind(&["restore", "--from"]).arg(from).arg("--data-dir").arg(to).args(more).output().unwrap();
    if output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            message.starts_with("Everything after") && message.contains("Resume the sinks"),
            "only the next steps: {message}"
        );
        return Ok(serde_json::from_slice(&output.stdout).unwrap());
    }
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(message.lines().count(), 1, "{message}");
    Err(message)
}

/// A gateway under load: it keeps reporting an increasing `n` for its devices, and acknowledges their desired changes.
struct LoadedGateway {
    gateway: Gateway,
    quic: String,
    credentials: String,
    state: tempfile::TempDir,
    devices: Vec<TwinId>,
    /// The highest `n` that has been reported for every device. `acked` is the highest `n` acknowledged for every
    /// device.
    reported: Arc<AtomicU64>,
    acked: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl LoadedGateway {
    fn add(node: &Twind, name: &str, devices: usize) -> Self {
        let credentials = node.expect(201, "POST", "sites/store/gateways", Some(json!({ "name": name })));
        let devices = (0..devices).map(|number| TwinId::new(&format!("{name}-d{number}")).unwrap()).collect();
        let state = tempfile::tempdir().unwrap();
        Self::open(node.ready["quic"].as_str().unwrap(), credentials.to_string(), state, devices, 0)
    }

    fn open(quic: &str, credentials: String, state: tempfile::TempDir, devices: Vec<TwinId>, from: u64) -> Self {
        let parsed = Credentials::from_json(&credentials).unwrap();
        let gateway = Gateway::open(Options::new(quic, parsed, state.path())).unwrap();
        let (reported, acked) = (Arc::new(AtomicU64::new(from)), Arc::new(AtomicU64::new(from)));
        let stop = Arc::<AtomicBool>::default();
        let quic = quic.to_owned();
        let mut loaded = Self { gateway, quic, credentials, state, devices, reported, acked, stop, tasks: Vec::new() };
        loaded.tasks = vec![tokio::spawn(loaded.report()), tokio::spawn(loaded.follow())];
        loaded
    }

    fn report(&self) -> impl Future<Output = ()> + use<> {
        let (gateway, devices) = (self.gateway.clone(), self.devices.clone());
        let (reported, acked, stop) = (self.reported.clone(), self.acked.clone(), self.stop.clone());
        async move {
            let mut pace = tokio::time::interval(Duration::from_millis(20));
            while !stop.load(Ordering::Relaxed) {
                pace.tick().await;
                let n = reported.load(Ordering::Relaxed) + 1;
                let value = parse(format!("{{\"n\": {n}}}").as_bytes(), "test").unwrap();
                let reports = devices.iter().map(|twin| Report::new(twin.clone(), value.clone())).collect();
                let receipts = gateway.report_all(reports).await.unwrap();
                reported.store(n, Ordering::Relaxed);
                gateway.event(&devices[0], "tick", &json!({ "n": n })).await.unwrap();
                let acked = acked.clone();
                tokio::spawn(async move {
                    // An error means that the gateway was shut down, or that a report became a dead letter, which the
                    // test checks separately.
                    if receipts.acked().await.is_ok() {
                        acked.fetch_max(n, Ordering::Relaxed);
                    }
                });
            }
        }
    }

    fn follow(&self) -> impl Future<Output = ()> + use<> {
        let (gateway, changes, devices) = (self.gateway.clone(), self.gateway.desired(), self.devices.clone());
        async move {
            while let Some(change) = changes.recv().await {
                // Acknowledging a desired change for a device that has roamed away would count as contact, and reattach
                // the device to this gateway.
                if devices.contains(&change.twin) && gateway.ack_desired(&change.twin, change.version).await.is_err() {
                    // The gateway was shut down.
                    return;
                }
            }
        }
    }

    /// Restarts the gateway on the same outbox.
    async fn restart(mut self) -> Self {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.remove(0).await.unwrap();
        self.gateway.shutdown().await;
        self.tasks.remove(0).await.unwrap();
        let from = self.reported.load(Ordering::Relaxed);
        Self::open(&self.quic, self.credentials, self.state, self.devices, from)
    }

    /// Stops reporting, and waits until the outbox is empty.
    async fn drain(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.remove(0).await.unwrap();
        let drained = tokio::time::timeout(TIMEOUT, self.gateway.drained()).await;
        drained.unwrap_or_else(|_| panic!("wedged: {:?}", self.gateway.status())).unwrap();
    }
}

/// Reports `n` for the device, repeatedly, until the gateway has attached it and a report is acknowledged.
async fn report_until_attached(gateway: &LoadedGateway, twin: &TwinId, n: u64) {
    for _ in 0..60 {
        let receipt = gateway.gateway.report(twin, &json!({ "n": n })).await.unwrap();
        // Once the device is attached, a retry would only queue behind the gateway's other reports, so wait for this
        // report's ack.
        let is_attached = matches!(gateway.gateway.link(twin), twin_gateway::TwinLink::Attached(_));
        let wait = if is_attached { TIMEOUT } else { Duration::from_secs(1) };
        if let Ok(acked) = tokio::time::timeout(wait, receipt.acked()).await {
            return acked.unwrap();
        }
    }
    panic!("{twin} is not attached: {:?}", gateway.gateway.link(twin));
}

/// Returns those counters of the twin that must never decrease.
fn versions(twin: &Value) -> [u64; 4] {
    let properties = &twin["properties"];
    let incarnation = twin["etag"].as_str().unwrap().split('-').next().unwrap().trim_start_matches('"');
    [
        twin["version"].as_u64().unwrap(),
        properties["desired"]["$version"].as_u64().unwrap(),
        properties["reported"]["$version"].as_u64().unwrap(),
        incarnation.parse().unwrap(),
    ]
}

fn all_twins(node: &Twind) -> BTreeMap<String, Value> {
    let page = node.expect(200, "GET", "twins?limit=1000", None);
    let twins = page["twins"].as_array().unwrap().clone();
    twins.into_iter().map(|twin| (twin["deviceId"].as_str().unwrap().to_owned(), twin)).collect()
}

fn reported_n(twins: &BTreeMap<String, Value>, id: &TwinId) -> u64 {
    twins[id.as_str()]["properties"]["reported"]["n"].as_u64().unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn restored_node_serves_gateways_that_are_ahead_of_the_backup() {
    let folder = tempfile::tempdir().unwrap();
    let (first, second) = (folder.path().join("first"), folder.path().join("second"));
    let node = Twind::start(&first);
    node.expect(201, "PUT", "sites/store", Some(json!({"enrolment": "open"})));
    let quic = node.ready["quic"].as_str().unwrap().to_owned();
    let mut gateways: Vec<LoadedGateway> =
        (0..3).map(|number| LoadedGateway::add(&node, &format!("g{number}"), 30)).collect();
    until("all devices reported", || gateways.iter().all(|g| g.acked.load(Ordering::Relaxed) > 20));
    for price in 1..=3 {
        node.expect(200, "PATCH", "twins/g0-d0", Some(json!({"desired": {"price": price}})));
    }

    let (roamer, made_later) = (TwinId::new("roamer").unwrap(), TwinId::new("made-later").unwrap());
    report_until_attached(&gateways[1], &roamer, 1).await;

    // The backup must contain all reports acknowledged before it began. The gateways keep reporting meanwhile.
    let acked_before: Vec<u64> = gateways.iter().map(|gateway| gateway.acked.load(Ordering::Relaxed)).collect();
    let file = folder.path().join("a.twinbackup");
    let bytes = tokio::task::block_in_place(|| back_up(&node, &file));
    println!("a backup of {} bytes", bytes.len());

    // Changes after the backup: more reports and desired changes, a restarted gateway, a roaming device and a new
    // device.
    let acked = |gateways: &[LoadedGateway]| gateways.iter().map(|g| g.acked.load(Ordering::Relaxed)).min().unwrap();
    let goal = acked(&gateways) + 30;
    until("more reports are acknowledged", || acked(&gateways) > goal);
    for price in 4..=9 {
        node.expect(200, "PATCH", "twins/g0-d0", Some(json!({"desired": {"price": price}})));
    }
    let restarted = gateways.remove(0).restart().await;
    gateways.insert(0, restarted);
    report_until_attached(&gateways[2], &roamer, 2).await;
    report_until_attached(&gateways[2], &made_later, 1).await;
    let desired_of_0 = || node.request("GET", "twins/g0-d0", None).1["convergence"]["/price"]["state"].clone();
    until("the last price is applied", || desired_of_0() == "applied");
    let goal = acked(&gateways) + 10;
    until("more reports are acknowledged", || acked(&gateways) > goal);
    let lost = all_twins(&node);
    node.kill();

    let restored = restore(&file, &second, &[]).unwrap();
    assert_eq!((&restored["lineage"], &restored["keys"]), (&json!(2), &json!(true)));
    // First start on a new address, without gateways, to see exactly what the backup contains.
    let node = Twind::start(&second);
    let backup = all_twins(&node);
    for (gateway, acked) in gateways.iter().zip(acked_before) {
        for device in &gateway.devices {
            assert!(reported_n(&backup, device) >= acked, "{device}: {} of {acked}", reported_n(&backup, device));
        }
    }
    assert!(reported_n(&backup, &gateways[0].devices[0]) < reported_n(&lost, &gateways[0].devices[0]));
    assert_eq!(backup["g0-d0"]["properties"]["desired"]["price"], 3);
    assert!(!backup.contains_key(made_later.as_str()));
    for (id, twin) in &backup {
        let (now, before) = (versions(twin), versions(&lost[id]));
        assert!(now.iter().zip(before).all(|(now, before)| *now > before), "{id}: {now:?} after {before:?}");
    }
    node.kill();

    // Then start on the original address, so that the gateways reconnect.
    let node = Twind::start_at(&second, &quic, &[]);
    let goal = acked(&gateways) + 10;
    until("all gateways get acks again", || acked(&gateways) > goal);
    gateways[2].gateway.report(&made_later, &json!({"n": 2})).await.unwrap().acked().await.unwrap();
    // The roaming device stays with its latest gateway, although the backup records an earlier gateway, so the report
    // is accepted.
    gateways[2].gateway.report(&roamer, &json!({"n": 7})).await.unwrap().acked().await.unwrap();
    for (at, gateway) in gateways.iter_mut().enumerate() {
        gateway.drain().await;
        let status = gateway.gateway.status();
        // Only g1, which the device roamed away from, may have a conflict.
        assert!(status.conflicts <= u64::from(at == 1), "{status:?}");
        // Only the roaming device may have dead letters: messages from its earlier gateway, which the backup still
        // records as current.
        assert!(gateway.gateway.dead_letters().iter().all(|letter| letter.twin == roamer), "{status:?}");
        assert!(status.counters.numbers_lost > 0, "lost reports must be counted: {:?}", status.counters);
        println!("numbers lost: {}", status.counters.numbers_lost);
    }
    let now = all_twins(&node);
    for gateway in &gateways {
        for device in &gateway.devices {
            assert_eq!(reported_n(&now, device), gateway.reported.load(Ordering::Relaxed), "{device}");
        }
    }
    assert_eq!((reported_n(&now, &made_later), reported_n(&now, &roamer)), (2, 7));
    for (id, twin) in &now {
        let before = lost.get(id).map_or_default(versions);
        assert!(versions(twin).iter().zip(before).all(|(now, before)| *now > before), "{id}");
    }
    // The device gets the backup's price only once it is released.
    let converged = || node.request("GET", "twins/g0-d0", None).1["convergence"]["/price"]["state"].clone();
    assert_eq!(converged(), "pending");
    node.expect(204, "POST", "twins/g0-d0/release", None);
    until("the restored price is applied", || converged() == "applied");
    node.expect(200, "PATCH", "twins/g0-d0", Some(json!({"desired": {"price": 10}})));
    until("a new price is applied", || converged() == "applied");
    for gateway in gateways {
        gateway.gateway.shutdown().await;
    }
    node.kill();
}

/// Creates a node with 20 twins, backs it up and kills it. Returns the folder, and the backup's path and bytes.
fn small_backup() -> (tempfile::TempDir, PathBuf, Vec<u8>) {
    let folder = tempfile::tempdir().unwrap();
    let node = Twind::start(&folder.path().join("node"));
    for number in 0..20 {
        let path = format!("twins/t{number}");
        node.expect(201, "PUT", &path, Some(json!({"desired": {"a": number}})));
    }
    let file = folder.path().join("a.twinbackup");
    let bytes = back_up(&node, &file);
    node.kill();
    (folder, file, bytes)
}

#[test]
fn truncated_or_corrupt_backup_is_refused_and_leaves_no_files() {
    let (folder, file, bytes) = small_backup();
    let target = folder.path().join("target");
    let changed = folder.path().join("changed");
    let at = [0, 9, 40, bytes.len() / 2, bytes.len() - 1];
    let cut = at.map(|at| bytes[..at].to_vec());
    let flipped = at.map(|at| {
        let mut bytes = bytes.clone();
        bytes[at] ^= 1;
        bytes
    });
    for bad in cut.into_iter().chain(flipped) {
        std::fs::write(&changed, bad).unwrap();
        let message = restore(&changed, &target, &[]).unwrap_err();
        assert!(message.contains("changed"), "the error must name the file: {message}");
        assert!(!target.exists() || std::fs::read_dir(&target).unwrap().next().is_none(), "{message}");
    }
    assert!(restore(&folder.path().join("none"), &target, &[]).is_err());
    assert!(restore(&file, &target, &[]).is_ok());
}

#[test]
fn restore_refuses_non_empty_directory_and_leaves_it_unchanged() {
    let (folder, file, _) = small_backup();
    let node = folder.path().join("node");
    let before = std::fs::read(node.join("state.redb")).unwrap();
    let message = restore(&file, &node, &[]).unwrap_err();
    assert!(message.contains("is not empty") && message.contains("another"), "{message}");
    assert_eq!(std::fs::read(node.join("state.redb")).unwrap(), before);
}

#[test]
fn start_fails_after_interrupted_restore() {
    let (folder, file, _) = small_backup();
    let target = folder.path().join("target");
    restore(&file, &target, &[]).unwrap();
    std::fs::write(target.join("restore.unfinished"), "").unwrap();
    let output = twind(&["dev", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--log", "error", "--data-dir"])
        .arg(&target)
        .output()
        .unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && message.contains("restore.unfinished") && message.contains("restore again"),
        "{message}"
    );
}

#[test]
fn restore_raises_lineage_and_refuses_one_that_is_not_higher() {
    let (folder, file, _) = small_backup();
    let desired = |dir: &Path| {
        let node = Twind::start(dir);
        let twin = node.request("GET", "twins/t7", None).1;
        node.kill();
        assert_eq!(twin["properties"]["desired"]["a"], 7);
        versions(&twin)[1]
    };
    let (once, again, more) = (folder.path().join("once"), folder.path().join("again"), folder.path().join("more"));
    restore(&file, &once, &[]).unwrap();
    let first = desired(&once);
    assert!(first > 1 << 32);
    // To restore the same backup a second time, the operator passes a higher lineage.
    assert_eq!(restore(&file, &again, &["--lineage", "3"]).unwrap()["lineage"], 3);
    assert!(desired(&again) > first);
    let message = restore(&file, &more, &["--lineage", "1"]).unwrap_err();
    assert!(message.contains("lineage 1 cannot follow the backup's lineage 1"), "{message}");
    // Restoring a backup of the restored node gives the next lineage.
    let node = Twind::start(&once);
    let next = folder.path().join("b.twinbackup");
    back_up(&node, &next);
    node.kill();
    assert_eq!(restore(&next, &more, &[]).unwrap()["lineage"], 3);
    assert!(desired(&more) > first);
}
