//! The box's own twin. Its `desired` holds the maps, and its `reported` the self-test.

use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};
use twin_automation::store::DeviceAnswer;
use twin_gateway::Version;

use crate::agent::Agent;
use crate::enrolment::KeptMaps;
use crate::health::shortened;
use crate::limits::{
    COUNTERS_EVERY, DISK_FREE_BYTES_MIN, MODBUS_RETRIAL_AFTER, REPORTED_MAPS_BYTES_MAX, REPORTED_MAPS_MEMBERS_MAX,
    SELF_TEST_TIMEOUT, TICK,
};
use crate::maps::{LocalPermissions, Maps};
use crate::mqtt::Broker;
use crate::subscriptions::TwinPatterns;
use crate::twins::{Object, ReportPatch};
use crate::{availability, external_drivers, modbus, mqtt};

/// The running drivers.
pub(crate) struct Drivers {
    agent: Arc<Agent>,
    permissions: LocalPermissions,
    broker: Option<Broker>,
    maps: Object,
    modbus: modbus::ServedTwins,
    tasks: JoinSet<()>,
    /// The latest maps that have failed their trial.
    failed: Option<(Object, modbus::Regression)>,
}

impl Drivers {
    /// Starts the drivers with the last accepted maps.
    pub(crate) async fn start(
        agent: Arc<Agent>,
        permissions: LocalPermissions,
        broker: Option<Broker>,
    ) -> anyhow::Result<Self> {
        let stored = agent.file.maps()?;
        let modbus = agent.drivers.modbus.clone();
        let mut drivers =
            Self { agent, permissions, broker, maps: Object::new(), modbus, tasks: JoinSet::new(), failed: None };
        let applied = drivers.apply(stored, Maps::parse_stored).await;
        drivers.agent.health.set("maps", applied.map(drop));
        Ok(drivers)
    }

    /// Applies or rejects each new version of the maps. Returns only if a driver has crashed. `installed` lists the
    /// desired properties that belong to installers, and so are not maps.
    pub(crate) async fn follow_maps(mut self, kept: KeptMaps, installed: Vec<String>) {
        let agent = Arc::clone(&self.agent);
        let subscriber = agent.reader.subscribe(TwinPatterns(vec![agent.own_id.to_string()]), false);
        loop {
            tokio::select! {
                _ = subscriber.next() => {}
                () = agent.drivers.answered.notified() => {}
                () = until_outdated(&agent, self.failed.as_ref().map(|(_, regression)| regression)) => self.failed = None,
                Some(_) = self.tasks.join_next() => return,
            }

            let Some((mut maps, version)) = agent.reader.desired(&agent.own_id) else { continue };
            let has_installed = installed.iter().filter_map(|property| maps.remove(property)).count() > 0;
            if kept.overrides(maps.is_empty(), version) {
                self.report_maps().await;
                continue;
            }

            let applied = match external_drivers::take_maps(&mut maps) {
                Ok(external) => {
                    agent.drivers.follow(&agent.health, external, version);
                    self.apply(maps, Maps::parse).await
                }
                Err(error) => Err(error),
            };

            if applied == Ok(true)
                && let Err(error) = tokio::task::block_in_place(|| agent.file.save_maps(&self.maps))
            {
                tracing::error!(%error, "failed to store the Modbus and MQTT configuration (maps)");
            }

            let external_drivers::MapAnswers { rejections: mut answers, is_complete } = agent.drivers.answers();
            let fits = self.report_maps().await;
            match &applied {
                // Do not acknowledge this version of `desired` yet: that would also mark an installer's property as
                // applied before its file is installed, or a map before its external driver has answered.
                Ok(_) if fits && has_installed || !is_complete => {}
                Ok(_) => answers.push(DeviceAnswer::Applied),
                Err(error) => answers.insert(0, DeviceAnswer::Rejected(twin_gateway::Path::root(), shortened(error))),
            }

            let answers = answers.into_iter().map(|answer| (answer, Version::new(version))).collect();
            crate::edits::send_soon(&agent.gateway, &agent.own_id, answers);
            agent.health.set("maps", applied.map(drop));
        }
    }

    /// Reports the active maps, and returns whether they fit into `reported`. Unless a rejected property is set again,
    /// only this report can clear its rejection.
    async fn report_maps(&self) -> bool {
        let mut running = self.maps.clone();
        running.extend(self.agent.drivers.running());
        let maps = Value::from(running.clone());
        let fits = maps.to_string().len() <= REPORTED_MAPS_BYTES_MAX && members(&maps) <= REPORTED_MAPS_MEMBERS_MAX;
        let running = if fits { running } else { Object::new() };
        let cleared = ["modbus", "mqtt", external_drivers::MEMBER]
            .into_iter()
            .map(|name| (name.to_owned(), Value::Null))
            .collect();
        let reports = [cleared, running].into_iter().filter(|patch| !patch.is_empty());
        if let Err(error) =
            self.agent.report(reports.map(|patch| (self.agent.own_id.clone(), patch)).collect(), None).await
        {
            tracing::warn!(%error, "failed to report the active Modbus and MQTT configuration (maps)");
        }
        fits
    }

    /// Restarts the drivers with new maps, and returns whether the maps were new. After an error, the old maps keep
    /// running.
    async fn apply(
        &mut self,
        desired: Object,
        parse: fn(&Object, &str) -> Result<Maps, String>,
    ) -> Result<bool, String> {
        if desired == self.maps {
            return Ok(false);
        } else if let Some((_, regression)) = self.failed.as_ref().filter(|(maps, _)| *maps == desired) {
            return Err(regression.reason.clone());
        }
        let maps = parse(&desired, self.agent.site.as_str())?;
        maps.check_permitted(&self.permissions)?;
        let running = Maps::parse_stored(&self.maps, self.agent.site.as_str())?;

        self.tasks.shutdown().await;
        if let Some(regression) = modbus::find_regression(&self.agent, &running.buses, &maps.buses).await {
            let reason = regression.reason.clone();
            self.failed = Some((desired, regression));
            self.run(running);
            return Err(reason);
        }

        self.run(maps);
        self.maps = desired;
        self.failed = None;
        Ok(true)
    }

    /// Starts the drivers. The caller must have stopped all previous drivers.
    fn run(&mut self, maps: Maps) {
        *self.agent.offsets.lock() = maps.rules.iter().flat_map(|rule| rule.offsets.clone()).collect();
        let mut left = self.modbus.follow(&self.agent, &maps.buses);
        self.agent.health.forget("mqtt ");
        left.extend(mqtt::follow_rules(&self.agent, &maps.rules));
        let polled = maps.buses.iter().flat_map(|bus| &bus.units).map(|unit| unit.twin.clone()).collect();
        availability::follow_maps(&self.agent, left, &polled);
        tracing::info!(buses = maps.buses.len(), topics = maps.rules.len(), "starting the Modbus and MQTT drivers");
        for bus in maps.buses {
            let driver = modbus::drive(Arc::clone(&self.agent), self.modbus.clone(), bus);
            self.tasks.spawn(self.agent.watchdog.clone().watch("the Modbus driver", driver));
        }
        if let Some(broker) = self.broker.clone().filter(|_| !maps.rules.is_empty()) {
            let driver = mqtt::drive(Arc::clone(&self.agent), broker, maps.rules, polled);
            self.tasks.spawn(self.agent.watchdog.clone().watch("the MQTT driver", driver));
        }
    }
}

/// Waits until maps that have failed their trial should be tried again.
async fn until_outdated(agent: &Agent, regression: Option<&modbus::Regression>) {
    let Some(regression) = regression else { return std::future::pending().await };
    let mut ticks = interval(TICK);
    let mut answered_at = Instant::now();
    while ticks.tick().await < answered_at + MODBUS_RETRIAL_AFTER {
        if regression.persists(agent) {
            answered_at = Instant::now();
        }
    }
}

fn members(value: &Value) -> usize {
    match value {
        Value::Object(object) => object.values().map(|member| 1 + members(member)).sum(),
        Value::Array(array) => array.iter().map(|element| 1 + members(element)).sum(),
        _ => 0,
    }
}

/// Records the newest dead letters (messages that the node has refused permanently) as unreadable; `new` is their
/// number. For a refused report, also clears the twin's cached `reported`, which may hold the refused values.
fn note_dead_letters(agent: &Agent, new: u64) {
    for letter in agent.gateway.dead_letters().iter().rev().take(usize::try_from(new).unwrap_or(usize::MAX)) {
        agent.health.unreadable(letter.twin.as_str(), &format!("refused by the node: {}", letter.message));
        let mut twins = agent.twins.lock();
        if let Some(twin) = twins.by_id.get_mut(&letter.twin).filter(|_| letter.class == twin_gateway::Class::State) {
            twin.reported.clear();
            twins.unsaved.insert(letter.twin.clone());
        }
    }
}

/// Runs the checks of the disk and the node, and reports the self-test after the start and whenever it changes. Never
/// returns.
pub(crate) async fn report_health(agent: Arc<Agent>, state_dir: &Path) {
    let started = Instant::now();
    let mut ticks = interval(TICK / 4);
    let mut last = Value::Null;
    let mut reported_at = started;
    let mut dead_letters = agent.gateway.status().dead_letters;
    agent.health.expect("node");

    loop {
        ticks.tick().await;
        agent.drivers.review(&agent.health);

        let status = agent.gateway.status();
        if status.dead_letters > dead_letters {
            note_dead_letters(&agent, status.dead_letters - dead_letters);
        }
        dead_letters = status.dead_letters;

        agent.health.set("disk", status.disk_failure.clone().map_or_else(|| check_space(state_dir), Err));
        if status.connected {
            let is_unknown = agent.gateway.link(&agent.own_id) == twin_gateway::TwinLink::NotRegistered;
            let unknown = || {
                format!(
                    "the cluster has no twin for this box: run twinctl twin put {} --site {} '{{}}'",
                    agent.own_id, agent.site
                )
            };
            agent.health.set("node", if is_unknown { Err(unknown()) } else { Ok(()) });
        } else if let Some(failure) = status.failure {
            agent.health.set("node", Err(failure));
        }

        let mut report = json!({
            "agent": env!("CARGO_PKG_VERSION"), "starts": status.boot.get(),
            "selfTest": agent.health.self_test(), "unreadable": agent.health.unreadable_values(),
        });

        let has_new_result = ["ok", "failed", "passed", "boxFailures"]
            .iter()
            .any(|member| report["selfTest"][member] != last["selfTest"][member]);
        let is_first_unreadable = last["unreadable"]["count"] == 0 && report["unreadable"]["count"] != 0;
        let is_due = has_new_result || is_first_unreadable || report != last && reported_at.elapsed() >= COUNTERS_EVERY;
        if is_due && (agent.health.is_decided() || started.elapsed() >= SELF_TEST_TIMEOUT) {
            (last, reported_at) = (report.clone(), Instant::now());
            agent.report_soon(&agent.own_id, ReportPatch::live(report.as_object_mut().map_or_default(std::mem::take)));
        }
    }
}

pub(crate) fn check_space(state_dir: &Path) -> Result<(), String> {
    let space = rustix::fs::statvfs(state_dir).map_err(|error| error.to_string())?;
    if space.f_bavail.saturating_mul(space.f_frsize) < DISK_FREE_BYTES_MIN {
        return Err(format!("less than {} MiB are free on the disk of the state directory", DISK_FREE_BYTES_MIN >> 20));
    }
    Ok(())
}
