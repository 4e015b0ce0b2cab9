//! A twin that is written and read through every node. **The operations are linearizable.**
//!
//! Every written value is unique, and versions order the writes. So it suffices to check that order against the times of the calls.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::ledger::check;
use crate::office::{is_transient, number};
use crate::plan::pick;
use crate::world::World;

const PATH: &str = "twins/register";

#[derive(Default)]
struct History {
    /// The highest version of any operation that has returned.
    completed: u64,
    /// By value: the highest completed version when its write was sent.
    sent: Vec<u64>,
    /// The values whose write was refused without effect.
    refused: Vec<u64>,
    values: BTreeMap<u64, u64>,
    versions: BTreeMap<u64, u64>,
}

impl History {
    /// Checks a response to a request that was sent when `floor` was the highest completed version.
    fn observe(&mut self, twin: &Value, floor: u64) {
        let desired = &twin["properties"]["desired"];
        let version = number(&desired["$version"]);
        let value = number(&desired["value"]);
        check("no response is stale", version >= floor, || format!("{desired} after version {floor}"));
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
    }
}

pub(super) fn start(world: &'static World) {
    let history: &'static Mutex<History> =
        Box::leak(Box::new(Mutex::new(History { sent: vec![0], ..History::default() })));
    world.office.put(PATH, json!({"site": pick(&world.stores), "desired": {"value": 0}}));
    for node in 0..world.nodes.len() {
        let office = world.office.at(node);
        world.repeat(300, move || {
            let office = office.clone();
            let floor = history.lock().completed;
            // No read waits for the one before, so a paused leader wakes to reads that are newer than its successor's writes.
            std::thread::spawn(move || {
                office.try_once("GET", PATH, Value::Null).map(|twin| history.lock().observe(&twin, floor))
            });
        });
        let office = world.office.at(node);
        world.repeat(400, move || {
            let floor = history.lock().completed;
            let value = history.lock().sent.len() as u64;
            history.lock().sent.push(floor);
            match office.attempt("PATCH", PATH, json!({"desired": {"value": value}})) {
                Ok(twin) => history.lock().observe(&twin, floor + 1),
                Err(error) if !is_transient(&error) => panic!("a write was refused: {error:?}"),
                Err(error) if error.may_have_taken_effect() => {}
                Err(error) => {
                    let mut history = history.lock();
                    check("a refused write has no effect", !history.versions.contains_key(&value), || {
                        format!("{value}: {error:?}")
                    });
                    history.refused.push(value);
                }
            }
        });
    }
    world.in_backups(move || {
        let floor = history.lock().completed;
        let first_value = history.lock().values.get(&floor).copied();
        move |restored| {
            let value = number(&restored.get(PATH)["properties"]["desired"]["value"]);
            // A restore raises the versions, so the value tells which write it has.
            let version = history.lock().versions.get(&value).copied();
            check("a backup has each acknowledged write", version.is_none_or(|version| version >= floor), || {
                format!("{value} before {first_value:?}")
            });
        }
    });
    world.at_end(move || {
        let floor = history.lock().completed;
        let twin = world.office.get(PATH);
        history.lock().observe(&twin, floor);
    });
}
