//! A twin that is written and read through every node. **The operations are linearizable.**
//!
//! Every written value is unique, and the twin's versions order the writes. So it suffices to check the version order
//! against the real-time order of the requests.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::json::number;
use crate::ledger::{check, tally};
use crate::office::{Office, is_transient};
use crate::testbed::Testbed;

/// The law that no response is stale.
pub const FRESH: &str = "no response is stale";
/// Name of the total that counts checked responses.
pub const RESPONSES: &str = "register responses";

const PATH: &str = "twins/register";

#[derive(Default)]
struct History {
    /// The highest twin version that any completed operation has returned.
    completed: u64,
    /// The highest completed version at the time each write was sent, indexed by the written value.
    sent: Vec<u64>,
    /// The values whose write was refused without effect.
    refused: BTreeSet<u64>,
    values: BTreeMap<u64, u64>,
    versions: BTreeMap<u64, u64>,
}

impl History {
    /// Checks a response to a request that was sent when `floor` was the highest completed version.
    fn observe(&mut self, twin: &Value, floor: u64) {
        let desired = &twin["properties"]["desired"];
        let version = number(&desired["$version"]);
        let value = number(&desired["value"]);
        check(FRESH, version >= floor, || format!("{desired} after version {floor}"));
        let is_new_write = self.sent.get(value as usize).is_some_and(|floor| version > *floor);
        check("a write follows all earlier operations", is_new_write, || desired.to_string());
        check("a refused write has no effect", !self.refused.contains(&value), || desired.to_string());
        let known_value = *self.values.entry(version).or_insert(value);
        check("a version has one value", known_value == value, || format!("{desired}, and the value {known_value}"));
        let known_version = *self.versions.entry(value).or_insert(version);
        check("a write takes effect once", known_version == version, || {
            format!("{desired}, and the version {known_version}")
        });
        self.completed = self.completed.max(version);
        tally(RESPONSES, 1);
    }
}

/// The twin, and the history of its operations.
pub struct Register {
    office: Office,
    history: Mutex<History>,
}

impl Register {
    /// Creates the twin in a site, and starts a client for each node. Each client alternates reads and writes, with a
    /// mean pause of `pause_ms`.
    pub fn start(testbed: &'static Testbed, site: &str, pause_ms: u64) -> &'static Self {
        let history = Mutex::new(History { sent: vec![0], ..History::default() });
        let register: &'static Self = Box::leak(Box::new(Self { office: testbed.office.clone(), history }));
        testbed.office.put(PATH, json!({"site": site, "desired": {"value": 0}}));

        for node in 0..testbed.office.node_count() {
            testbed.repeat(400, move || register.spawn_client(node));
            testbed.repeat(pause_ms, move || register.read_and_write(node));
            let read_surely = move || {
                let floor = register.completed();
                let twin = register.office.at(node).get(PATH);
                register.history.lock().observe(&twin, floor);
            };
            testbed.after_faults(read_surely);
            testbed.at_end(read_surely);
        }

        testbed.in_backups(move || {
            let floor = register.completed();
            move |restored| {
                let value = number(&restored.get(PATH)["properties"]["desired"]["value"]);
                // A restore raises the versions, so identify the write by its value.
                let version = register.history.lock().versions.get(&value).copied();
                check("a backup has each acknowledged write", version.is_none_or(|version| version >= floor), || {
                    format!("the value {value}, of version {version:?}, after version {floor}")
                });
            }
        });

        register
    }

    /// Returns the highest twin version that any completed operation has returned.
    pub fn completed(&self) -> u64 {
        self.history.lock().completed
    }

    /// Starts a thread that makes one read and then one write through `node`. If `node` is a paused leader, such
    /// threads ensure that when it resumes, it has pending reads that were sent after the new leader's writes.
    pub fn spawn_client(&'static self, node: usize) {
        std::thread::spawn(move || self.read_and_write(node));
    }

    /// Reads the twin through a node, and then writes it only if the node responded. Writes that queued up at a paused
    /// leader would delay its reads, which could hide stale responses.
    fn read_and_write(&self, node: usize) {
        let floor = self.completed();
        if let Some(twin) = self.office.at(node).try_once("GET", PATH, Value::Null) {
            self.history.lock().observe(&twin, floor);
            self.write(node);
        }
    }

    fn write(&self, node: usize) {
        let mut history = self.history.lock();
        let floor = history.completed;
        let value = history.sent.len() as u64;
        history.sent.push(floor);
        drop(history);
        let result = self.office.at(node).attempt("PATCH", PATH, json!({"desired": {"value": value}}));
        let mut history = self.history.lock();
        match result {
            Ok(twin) => history.observe(&twin, floor + 1),
            Err(error) if !is_transient(&error) => panic!("a write was refused: {error:?}"),
            Err(error) if error.may_have_taken_effect() => {}
            Err(error) => {
                let has_effect = history.versions.contains_key(&value);
                check("a refused write has no effect", !has_effect, || format!("{value}: {error:?}"));
                history.refused.insert(value);
            }
        }
    }
}
