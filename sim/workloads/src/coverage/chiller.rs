//! A chiller with a true temperature, and a probe that may fail to report it.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::agent::Agent;
use crate::mqtt::Publisher;
use crate::office::Office;

/// A chiller's normal temperature, in °C, which is within its limits.
pub(super) const COLD: f64 = 4.0;
/// Duration of a polled device's availability lease, which is long enough to span three readings.
const LEASE_SECONDS: u64 = 12;
/// Number of polls after which an unchanged value is reported again. After a gap, a node trusts a lease only once the
/// box has been connected for five minutes, which the simulation does not shorten.
const REPEAT_EVERY_POLLS: u32 = 8;

/// The state of a chiller's probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// Sends the true temperature.
    Working,
    /// Sends nothing, but stays connected.
    Dead,
    /// Omits the temperature from its readings. A polled device sends nothing instead.
    Omitting,
    /// Sends text in place of the temperature.
    Garbling,
    /// Sends an error code in place of the temperature.
    Shorted,
    /// If readings are posted, resends the last normal reading after each reading that is beyond a limit. If readings
    /// go through an agent, the agent stops serving the device instead.
    Odd,
}

/// The ingestion path of a chiller's readings.
pub(super) enum Way {
    /// Each reading goes to an agent's local API.
    Reported(Agent),
    /// A driver renews a lease and reports changed values. It repeats an unchanged value only occasionally.
    Polled(Agent),
    Mqtt(Box<Mutex<Publisher>>),
    /// Readings are posted as messages to a template.
    Posted,
}

pub(super) struct Chiller {
    /// The common prefix of all ids that the chiller has had.
    pub(super) name: String,
    pub(super) site: String,
    pub(super) way: Way,
    /// The number of times that the chiller's device was replaced.
    pub(super) generation: AtomicU32,
    /// The true temperature. Each excursion beyond a limit uses a distinct value.
    pub(super) celsius: Mutex<f64>,
    pub(super) probe: Mutex<Probe>,
    /// For posted readings, the last message with a normal temperature. For a polled device, the last polled values.
    remembered: Mutex<Value>,
    polls: AtomicU32,
}

impl Chiller {
    pub(super) fn new(name: String, site: &str, way: Way) -> Self {
        Self {
            name,
            site: site.to_owned(),
            way,
            generation: 0.into(),
            celsius: COLD.into(),
            probe: Probe::Working.into(),
            remembered: Mutex::default(),
            polls: 0.into(),
        }
    }

    pub(super) fn id(&self) -> String {
        self.id_of(self.generation.load(Relaxed))
    }

    pub(super) fn id_of(&self, generation: u32) -> String {
        if matches!(self.way, Way::Posted) { format!("{}{generation}-posted", self.name) } else { self.name.clone() }
    }

    /// Whether the chiller is monitored by a watch rather than a rule.
    pub(super) fn is_watched(&self) -> bool {
        self.name.starts_with("chiller-w")
    }

    /// Whether the chiller relies on its own limit, and belongs to the careless operator.
    pub(super) fn has_own_limit(&self) -> bool {
        self.name.starts_with("chiller-o")
    }

    /// Sends one reading, subject to the probe's current fault.
    pub(super) fn measure(&self, office: &Office) -> anyhow::Result<()> {
        let id = self.id();
        let probe = *self.probe.lock();

        let mut values = json!({"battery": 90, "defrost": true});
        match probe {
            Probe::Dead => return Ok(()),
            // A driver renews its lease only after a poll that returned all values.
            Probe::Omitting if matches!(self.way, Way::Polled(_)) => return Ok(()),
            Probe::Omitting => {}
            Probe::Garbling => values["celsius"] = "E1".into(),
            // A hand-written rule without a plausibility range would mistake a low error code for a cold reading, so
            // chillers with a rule get a high code.
            Probe::Shorted => values["celsius"] = if self.is_watched() { -127 } else { 85 }.into(),
            Probe::Working | Probe::Odd => values["celsius"] = (*self.celsius.lock()).into(),
        }

        match &self.way {
            Way::Reported(agent) | Way::Polled(agent) if probe == Probe::Odd => {
                *self.remembered.lock() = Value::Null;
                agent.call(&format!("DELETE /v1/twins/{id}"), None).map(drop)
            }
            Way::Reported(agent) => {
                serve(agent, &id)?;
                agent.report(&id, &values)
            }
            Way::Polled(agent) => self.poll(agent, &id, values),
            Way::Mqtt(publisher) => publisher.lock().report(&values),
            Way::Posted => self.post(office, id, values, probe),
        }
    }

    fn poll(&self, agent: &Agent, id: &str, values: Value) -> anyhow::Result<()> {
        let is_new = serve(agent, id)?;
        let last = std::mem::take(&mut *self.remembered.lock());
        if is_new || last != values || self.polls.fetch_add(1, Relaxed).is_multiple_of(REPEAT_EVERY_POLLS) {
            agent.report(id, &values)?;
        }

        let lease = json!({"state": "polled", "leaseSeconds": LEASE_SECONDS});
        agent.call(&format!("PUT /v1/twins/{id}/availability"), Some(&lease))?;
        *self.remembered.lock() = values;
        Ok(())
    }

    fn post(&self, office: &Office, id: String, mut values: Value, probe: Probe) -> anyhow::Result<()> {
        values["id"] = id.into();
        values["at"] = json!(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis());
        let post = |message| office.attempt("POST", "templates/chiller-posted/messages", message);
        anyhow::ensure!(post(values.clone())?["taken"] == 1, "the message was not taken");

        if values["celsius"] == COLD {
            *self.remembered.lock() = values;
        } else if probe == Probe::Odd {
            // Resend the old reading only if the device has not been replaced since.
            let old = self.remembered.lock().clone();
            if old["id"] == values["id"] {
                post(old)?;
            }
        }
        Ok(())
    }
}

/// Makes the agent serve the device. Returns `false` if the agent was already serving it.
fn serve(agent: &Agent, id: &str) -> anyhow::Result<bool> {
    if agent.twin(id).is_ok() { Ok(false) } else { agent.serve(id).map(|()| true) }
}
