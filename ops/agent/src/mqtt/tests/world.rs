//! A simulated box of the site `s` with the Modbus unit `s-unit`. It handles the driver's results as the agent does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use twin_gateway::{Availability, AvailabilityState, TwinId, WallTime};
use twin_mqtt_client::Message;

use crate::limits::TICK;
use crate::maps::Maps;
use crate::mqtt::intake::{Arrival, Intake};
use crate::mqtt::{Rule, roster};
use crate::tracking::is_live;
use crate::twins::{LocalTwin, LocalTwins, Object, ReportPatch};

/// The wall clock at the start, in seconds: 2027-01-15T08:00:00Z.
pub(super) const START_S: i64 = 1_800_000_000;

pub(super) struct TestIntake {
    pub(super) twins: LocalTwins,
    intake: Intake<'static>,
    started: Instant,
    now: Instant,
    broker_error: Option<&'static str>,
    declared: BTreeMap<TwinId, Availability>,
    pub(super) reports: Vec<ReportPatch>,
    /// Whether the simulated site has a twin for every device that the box asks about.
    pub(super) is_registered: bool,
    pub(super) events: usize,
    pub(super) unreadable: Vec<String>,
    writes: Vec<String>,
}

fn id(name: &str) -> TwinId {
    TwinId::new(&format!("s-{name}")).unwrap()
}

fn parse(maps: Value) -> &'static [Rule] {
    Maps::parse(&Object::from_iter([("mqtt".to_owned(), maps)]), "s").unwrap().rules.leak()
}

pub(super) fn message(topic: &str, payload: &str, is_retained: bool) -> Message {
    Message { topic: topic.to_owned(), payload: Some(payload.as_bytes().to_vec().into()), is_retained, id: None }
}

impl TestIntake {
    pub(super) fn new(map: Value) -> Self {
        Self::with_maps(Object::from_iter([("m".to_owned(), map)]).into())
    }

    pub(super) fn with_maps(maps: Value) -> Self {
        let now = Instant::now();
        let twins = LocalTwins::default();
        Self {
            intake: Intake::new(parse(maps), roster::resume_bridges(&twins, now), [id("unit")].into(), id("box")),
            twins,
            started: now,
            now,
            broker_error: None,
            declared: BTreeMap::new(),
            reports: Vec::new(),
            is_registered: true,
            events: 0,
            unreadable: Vec::new(),
            writes: Vec::new(),
        }
    }

    pub(super) fn edit_maps(&mut self, maps: Value) {
        self.start_driver(parse(maps));
    }

    /// Restarts the agent from its stored twins.
    pub(super) fn restart(&mut self) {
        for twin in self.twins.by_id.values_mut() {
            *twin = serde_json::from_str(&serde_json::to_string(twin).unwrap()).unwrap();
            twin.resume(true);
        }
        self.start_driver(self.intake.rules);
    }

    fn start_driver(&mut self, rules: &'static [Rule]) {
        for id in roster::follow(rules, &mut self.twins) {
            self.declare(id, Availability::default());
        }
        self.intake = Intake::new(rules, roster::resume_bridges(&self.twins, self.now), [id("unit")].into(), id("box"));
        self.connect();
    }

    pub(super) fn lose_broker(&mut self) {
        roster::lose_broker(&mut self.twins, self.now);
        self.broker_error = Some("connection refused");
    }

    pub(super) fn connect(&mut self) {
        self.broker_error = None;
        for id in self.twins.by_id.keys().cloned().collect::<Vec<_>>() {
            self.write(&id, &BTreeSet::new());
        }
    }

    pub(super) fn publish(&mut self, topic: &str, payload: &str) {
        self.receive(&[message(topic, payload, false)]);
    }

    pub(super) fn retained(&mut self, topic: &str, payload: &str) {
        self.receive(&[message(topic, payload, true)]);
    }

    pub(super) fn receive(&mut self, messages: &[Message]) {
        let wall = WallTime::new(START_S * 1000).plus(self.now - self.started);
        let mut batch = self.intake.read(&mut self.twins, messages, Arrival { at: self.now, wall, is_early: false });
        for (id, patch) in std::mem::take(&mut batch.reports) {
            if is_live(&patch, wall) {
                self.twins.served(&id).live_at = wall;
            }
            self.twins.note_report(&id, patch.clone());
            self.reports.push(patch);
        }
        self.events += batch.events.len();
        self.unreadable.extend(batch.unreadable.iter().map(|(topic, reason)| format!("{topic}: {reason}")));
        let renamed = std::mem::take(&mut batch.renamed);
        for (id, fresh) in batch.commit(&mut self.twins) {
            self.write(&id, &fresh);
        }
        for (id, to) in renamed {
            if roster::rename(&mut self.twins, &id, &to) {
                self.declare(id, Availability::renamed(&to));
            }
        }
        if self.is_registered && !self.twins.awaited.is_empty() {
            for id in std::mem::take(&mut self.twins.awaited).into_keys() {
                self.twins.served(&id);
            }
            self.receive(&[]);
        }
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        let until = self.now + Duration::from_secs(seconds);
        while self.now < until {
            self.now += TICK;
            let review = roster::review(&mut self.twins, &self.intake.bridges, self.broker_error, self.now);
            for (id, availability) in review.declarations {
                self.declare(id, availability);
            }
            for id in review.retries {
                self.write(&id, &BTreeSet::new());
            }
        }
    }

    pub(super) fn desire(&mut self, name: &str, desired: Value) {
        let twin = self.twins.served(&id(name));
        twin.version += 1;
        twin.desired = serde_json::from_value(desired).unwrap();
        twin.refresh();
        if self.broker_error.is_none() {
            self.write(&id(name), &BTreeSet::new());
        }
    }

    pub(super) fn twin(&mut self, name: &str) -> &mut LocalTwin {
        self.twins.served(&id(name))
    }

    pub(super) fn reported(&mut self, name: &str) -> Value {
        self.twin(name).reported.clone().into()
    }

    /// The pointers of the values that are declared unknown.
    pub(super) fn unknown(&mut self, name: &str) -> Vec<String> {
        self.twin(name).faults.iter().flat_map(|faults| faults.unknown()).map(|value| value.path.to_string()).collect()
    }

    /// Waits `seconds`, and returns the device's declared shared offline cause if it has one, and otherwise its
    /// declared state.
    pub(super) fn state_after(&mut self, seconds: u64, name: &str) -> String {
        self.wait(seconds);
        let declared = self.declared.get(&id(name)).cloned().unwrap_or_default();
        let state = declared.state().map_or("undeclared", AvailabilityState::name);
        if declared.cause().is_empty() { state } else { declared.cause() }.to_owned()
    }

    /// Returns and clears the commands and rejections recorded so far.
    pub(super) fn writes(&mut self) -> String {
        std::mem::take(&mut self.writes).join("; ")
    }

    fn write(&mut self, id: &TwinId, fresh: &BTreeSet<String>) {
        let writes = roster::due_writes(self.intake.rules, &mut self.twins, id, fresh, self.now);
        self.writes.extend(writes.commands.into_iter().map(|sent| format!("{} {}", sent.topic, sent.payload)));
        self.writes.extend(writes.rejections.into_iter().map(|rejection| format!("rejected {}", rejection.property)));
    }

    fn declare(&mut self, id: TwinId, availability: Availability) {
        let is_offline = availability.state() == Some(AvailabilityState::Offline);
        if is_offline && availability.cause().is_empty() {
            self.twins.unsettle(&id);
        }
        self.twins.served(&id).offline = is_offline.then(|| (availability.cause().to_owned(), String::new()));
        self.declared.insert(id, availability);
    }
}

/// A kind of device, named `d`, with a switch and an availability topic.
pub(super) struct Kind {
    pub(super) map: Value,
    pub(super) property: &'static str,
    /// The desired value that switches the device on, and the corresponding command.
    pub(super) on: (Value, &'static str),
    /// The state topic, and its payloads for off and on.
    state: (&'static str, [&'static str; 2]),
    /// The availability topic, and its payloads for offline and online.
    notice: (&'static str, [&'static str; 2]),
}

impl Kind {
    /// Returns a kind of device for every preset that has availability topics, and for hand-written maps.
    pub(super) fn all() -> Vec<Self> {
        use serde_json::json;
        let preset = |name: &str| json!({"m": {"preset": name}});
        vec![
            Self {
                map: preset("zigbee2mqtt"),
                property: "state",
                on: (json!("ON"), "zigbee2mqtt/d/set/state ON"),
                state: ("zigbee2mqtt/d", [r#"{"state":"OFF"}"#, r#"{"state":"ON"}"#]),
                notice: ("zigbee2mqtt/d/availability", [r#"{"state":"offline"}"#, "online"]),
            },
            Self {
                map: preset("tasmota"),
                property: "POWER",
                on: (json!(true), "cmnd/d/POWER ON"),
                state: ("stat/d/RESULT", [r#"{"POWER":"OFF"}"#, r#"{"POWER":"ON"}"#]),
                notice: ("tele/d/LWT", ["Offline", "Online"]),
            },
            Self {
                map: preset("shelly"),
                property: "output",
                on: (json!(true), "d/command/switch:0 on"),
                state: ("d/status/switch:0", [r#"{"output":false}"#, r#"{"output":true}"#]),
                notice: ("d/online", ["false", "true"]),
            },
            Self {
                map: preset("esphome"),
                property: "fan",
                on: (json!(true), "d/switch/fan/command ON"),
                state: ("d/switch/fan/state", ["OFF", "ON"]),
                notice: ("d/status", ["offline", "online"]),
            },
            Self {
                map: json!({
                    "m": {"topic": "io/{name}/relay", "twin": "s-{name}", "reported": {"relay": ""}, "commands": {"relay": "io/{name}/set"}},
                    "will": {"topic": "io/{name}/will", "twin": "s-{name}", "reported": {"online": ""}},
                }),
                property: "relay",
                on: (json!(1), "io/d/set 1"),
                state: ("io/d/relay", ["0", "1"]),
                notice: ("io/d/will", ["offline", "online"]),
            },
        ]
    }

    /// Returns this kind's maps with one additional option.
    pub(super) fn with(&self, option: &str, value: Value) -> Value {
        let mut maps = self.map.clone();
        maps["m"][option] = value;
        maps
    }

    pub(super) fn state(&self, is_on: bool, is_retained: bool) -> Message {
        message(self.state.0, self.state.1[usize::from(is_on)], is_retained)
    }

    pub(super) fn notice(&self, is_online: bool, is_retained: bool) -> Message {
        message(self.notice.0, self.notice.1[usize::from(is_online)], is_retained)
    }
}
