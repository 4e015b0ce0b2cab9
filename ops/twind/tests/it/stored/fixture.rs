//! An unpacked fixture, and the nodes that run on its files.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;
use twin_node::StateKey;
use twin_node::restore::{RestoreOptions, restore};
use twin_node_harness::http::Request;
use twin_sim_kernel::Host;
use twin_testkit::blocking::wait_for;
use zip::ZipArchive;

use super::comparison::{Exclusion, differences};
use crate::mqtt::Node;
use crate::mqtt::client::Client;

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/releases");
/// How long the nodes run before the comparison, so that migrations and retention have had their turn.
const SETTLING: Duration = Duration::from_secs(4);
/// A cell's new leader may need longer than [`SETTLING`] to resume its background work.
const ATTEMPTS_MAX: u32 = 4;

/// The file `fixture.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// The time of the last write, in seconds since 1970.
    made_at: u64,
    /// The flags of each node, by the name of its data directory.
    nodes: BTreeMap<String, Vec<String>>,
    backup: String,
    /// The release's status and body for each path of the REST API.
    responses: BTreeMap<String, (u16, Value)>,
    /// Each token's secret, and whether the token is valid.
    tokens: Vec<(String, bool)>,
    /// Each MQTT device's id and key, and whether the key is valid.
    logins: Vec<(String, String, bool)>,
    /// The offline agent's body for each path of its local API. Empty if the box ran `twin-sim replay`.
    pub agent: BTreeMap<String, Value>,
    /// Parts of the REST API's bodies once the box has delivered its backlog.
    pub delivered: BTreeMap<String, Value>,
}

pub struct Fixture {
    folder: TempDir,
    pub manifest: Manifest,
}

impl Fixture {
    /// Unpacks the fixture, and sets the wall clock to `age` after the fixture was made.
    pub fn unpack(name: &str, age: Duration) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let archive = File::open(format!("{ARCHIVES}/{name}.zip")).unwrap();
        ZipArchive::new(archive).unwrap().extract(folder.path()).unwrap();

        let manifest = std::fs::read(folder.path().join("fixture.json")).unwrap();
        let manifest: Manifest = serde_json::from_slice(&manifest).unwrap();
        Host::MAIN.set_wall_clock(UNIX_EPOCH + Duration::from_secs(manifest.made_at) + age);
        Self { folder, manifest }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The state key's file, if the nodes are encrypted.
    fn key_file(&self) -> Option<PathBuf> {
        Some(self.path("state.key")).filter(|file| file.exists())
    }

    fn start(&self, directory: &str, flags: &[String]) -> Node {
        let key = self.key_file().map(|file| format!("--state-key-file={}", file.display()));
        let flags: Vec<&str> = flags.iter().chain(&key).map(String::as_str).collect();
        Node::start_with(&self.path(directory), &flags)
    }

    /// Starts a node on its data directory. `n1` has the admin token.
    pub fn start_node(&self, name: &str) -> Node {
        self.start(name, &self.manifest.nodes[name])
    }

    pub fn start_nodes(&self) -> Vec<Node> {
        self.manifest.nodes.keys().map(|name| self.start_node(name)).collect()
    }

    /// Restores the backup, and starts a node on the result.
    pub fn restore_backup(&self) -> Node {
        let key = self.key_file().map(|file| StateKey::from_text(&std::fs::read_to_string(file).unwrap()).unwrap());
        let defaults = RestoreOptions::new(self.path(&self.manifest.backup), self.path("restored"));
        let options = RestoreOptions { encrypt_state: key.is_some(), key, ..defaults };
        let outcome = restore(&options, |_, _| {}).unwrap();
        assert_eq!(outcome.missing_contents, []);
        self.start("restored", &self.manifest.nodes["n1"])
    }

    /// Asserts that the node has everything that the release responded, and accepts the same credentials.
    pub fn assert_served_by(&self, node: &Node, excluded: &[Exclusion]) {
        for attempt in 1.. {
            std::thread::sleep(SETTLING);
            let lost = self.lost_responses(node, excluded);
            if lost.is_empty() {
                break;
            }
            assert!(attempt < ATTEMPTS_MAX, "{}", lost.join("\n"));
        }

        assert_eq!(get(node, "nodes", &node.twind.token).1["version"], 7);
        for (token, is_valid) in &self.manifest.tokens {
            assert_eq!(get(node, "twins/label", token).0, if *is_valid { 200 } else { 401 }, "{token}");
        }
        for (device, key, is_valid) in &self.manifest.logins {
            assert_eq!(Client::connect(node).sign_in(device, key, true)[1], if *is_valid { 0 } else { 5 }, "{device}");
        }
    }

    fn lost_responses(&self, node: &Node, excluded: &[Exclusion]) -> Vec<String> {
        let mut lost = Vec::new();
        for (path, (old_status, old)) in &self.manifest.responses {
            match get(node, path, &node.twind.token) {
                (status, new) if status != *old_status => lost.push(format!("{path}: {status} {new}")),
                (200, new) => lost.extend(differences(path, old, &new, excluded)),
                _ => {}
            }
        }
        lost
    }
}

/// Returns the status and the body of a `GET`, once the path's cell has a leader.
pub fn get(node: &Node, path: &str, token: &str) -> (u16, Value) {
    let send = || node.twind.send(Request::api("GET", path, token));
    wait_for(path, send, |response| response.status != 503).status_and_json()
}
