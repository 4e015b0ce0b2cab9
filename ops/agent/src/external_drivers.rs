//! The maps of drivers that run as separate programs. The agent forwards `desired.drivers.NAME` without parsing it, and
//! the program accepts or rejects the map.
//!
//! **Invariant:** a map counts as applied, and passes the self-test, only once its program has accepted it.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use twin_automation::store::DeviceAnswer;
use twin_gateway::Path;

use crate::health::{Health, shortened};
use crate::limits::{DRIVER_NAME_BYTES_MAX, DRIVERS_MAX, SELF_TEST_TIMEOUT};
use crate::modbus::ServedTwins;
use crate::twins::Object;

/// The property of the box's twin that holds the maps.
pub(crate) const MEMBER: &str = "drivers";

/// A driver that has a map.
struct Driver {
    map: Value,
    /// When `map` arrived.
    since: Instant,
    /// Whether the program has accepted or rejected `map`; `None` until it answers.
    answer: Option<Result<(), String>>,
    /// The latest map that the program has accepted.
    running: Option<Value>,
}

#[derive(Default)]
pub(crate) struct ExternalDrivers {
    /// All maps by name, and the revision of the box's `desired`; `None` until they are known. Changed only while
    /// `by_name` is locked.
    pub(crate) maps: watch::Sender<Option<(Object, u64)>>,
    /// Notified when a program changes its answer.
    pub(crate) answered: Notify,
    /// The twins of the agent's own Modbus driver, which no external driver may poll.
    pub(crate) modbus: ServedTwins,
    by_name: Mutex<BTreeMap<String, Driver>>,
}

/// The programs' answers to their maps.
pub(crate) struct MapAnswers {
    pub(crate) rejections: Vec<DeviceAnswer>,
    /// Whether every program has answered.
    pub(crate) is_complete: bool,
}

impl ExternalDrivers {
    /// Forwards a revision of the maps to the drivers.
    pub(crate) fn follow(&self, health: &Health, maps: Object, revision: u64) {
        let mut drivers = self.by_name.lock();
        let mut previous = std::mem::take(&mut *drivers);
        for (name, map) in &maps {
            let driver = match previous.remove(name) {
                Some(driver) if driver.map == *map => driver,
                other => Driver {
                    map: map.clone(),
                    since: Instant::now(),
                    answer: None,
                    running: other.and_then(|driver| driver.running),
                },
            };
            drivers.insert(name.clone(), driver);
        }
        health.expect_only("driver ", maps.keys().map(|name| format!("driver {name}")).collect());
        let next = Some((maps, revision));
        if *self.maps.borrow() != next {
            self.maps.send_replace(next);
        }
    }

    /// Records a program's answer. Returns `false` if the revision is not the current one.
    pub(crate) fn answer(&self, name: &str, revision: u64, answer: Result<(), String>) -> bool {
        let mut drivers = self.by_name.lock();
        let is_current = self.maps.borrow().as_ref().is_some_and(|(_, current)| *current == revision);
        if is_current
            && let Some(driver) = drivers.get_mut(name)
            && driver.answer.as_ref() != Some(&answer)
        {
            if answer.is_ok() {
                driver.running = Some(driver.map.clone());
            }
            driver.answer = Some(answer);
            self.answered.notify_one();
        }
        is_current
    }

    pub(crate) fn has_map(&self, name: &str) -> bool {
        self.by_name.lock().contains_key(name)
    }

    pub(crate) fn answers(&self) -> MapAnswers {
        let drivers = self.by_name.lock();
        let rejections = drivers.iter().filter_map(|(name, driver)| {
            let reason = driver.answer.as_ref()?.as_ref().err()?;
            Some(DeviceAnswer::Rejected(Path::from_keys([MEMBER, name.as_str()]), shortened(reason)))
        });
        MapAnswers {
            rejections: rejections.collect(),
            is_complete: drivers.values().all(|driver| driver.answer.is_some()),
        }
    }

    /// The accepted maps, as a member of the box's `reported`.
    pub(crate) fn running(&self) -> Option<(String, Value)> {
        let running: Object = self
            .by_name
            .lock()
            .iter()
            .filter_map(|(name, driver)| Some((name.clone(), driver.running.clone()?)))
            .collect();
        (!running.is_empty()).then(|| (MEMBER.to_owned(), Value::Object(running)))
    }

    /// Updates the self-test. A driver's check fails if its program does not answer in time.
    pub(crate) fn review(&self, health: &Health) {
        let drivers = self.by_name.lock();
        for (name, driver) in &*drivers {
            let is_overdue = driver.since.elapsed() >= SELF_TEST_TIMEOUT;
            let missing = || is_overdue.then(|| Err("no program has taken its map; start the driver".to_owned()));
            if let Some(result) = driver.answer.clone().or_else(missing) {
                health.set(&format!("driver {name}"), result);
            }
        }
    }
}

/// Removes the maps of the external drivers from a box's `desired`, and returns them by name.
pub(crate) fn take_maps(desired: &mut Object) -> Result<Object, String> {
    match desired.remove(MEMBER) {
        None => Ok(Object::new()),
        Some(Value::Object(maps)) if maps.len() <= DRIVERS_MAX => {
            maps.keys().try_for_each(|name| check_name(name))?;
            Ok(maps)
        }
        Some(_) => Err(format!("{MEMBER} must be an object with the maps of at most {DRIVERS_MAX} drivers")),
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-');
    if name.is_empty() || name.len() > DRIVER_NAME_BYTES_MAX || !name.chars().all(is_allowed) {
        return Err(format!("a driver's name must have 1 to {DRIVER_NAME_BYTES_MAX} of a-z, 0-9 and -, not {name:?}"));
    }
    Ok(())
}
