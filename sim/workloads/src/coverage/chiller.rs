//! A chiller with a true temperature, and a probe that may fail to tell it.

use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::agent::Agent;
use crate::office::Office;

/// The time within which a probe and its temperature must be heard.
pub(super) const EXPECT: &str = "4s";
pub(super) const COLD: u64 = 4;

/// The state of a chiller's probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    Working,
    Dead,
    /// Sends only its battery level.
    Omitting,
    /// Sends text in place of the temperature.
    Garbling,
    /// Follows each posted reading with its last cold one. On a box, the device is taken out of the maps instead.
    Odd,
}

pub(super) struct Chiller {
    pub(super) id: String,
    pub(super) site: String,
    /// `None`: the probe's messages are posted to a template.
    pub(super) agent: Option<Agent>,
    /// Each warm spell has a temperature of its own.
    pub(super) celsius: Mutex<u64>,
    pub(super) probe: Mutex<Probe>,
    pub(super) last_cold: Mutex<Value>,
}

impl Chiller {
    /// Sends one reading, as far as the probe does.
    pub(super) fn measure(&self, office: &Office) -> anyhow::Result<()> {
        let celsius = *self.celsius.lock();
        let probe = *self.probe.lock();
        let mut values = match probe {
            Probe::Dead => return Ok(()),
            Probe::Omitting => json!({"battery": 90}),
            Probe::Garbling => json!({"battery": 90, "celsius": "E1"}),
            Probe::Working | Probe::Odd => json!({"battery": 90, "celsius": celsius}),
        };
        if let Some(agent) = &self.agent {
            if probe == Probe::Odd {
                return agent.call(&format!("DELETE /v1/twins/{}", self.id), None).map(drop);
            }
            if agent.twin(&self.id).is_err() {
                agent.serve(&self.id)?;
            }
            agent.call(
                &format!("PUT /v1/twins/{}/availability", self.id),
                Some(&json!({"state": "online", "expect": EXPECT})),
            )?;
            return agent.report(&self.id, &values);
        }
        values["id"] = self.id.clone().into();
        values["at"] = json!(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis());
        let post = |message| office.attempt("POST", "templates/chiller-posted/messages", message);
        anyhow::ensure!(post(values.clone())?["taken"] == 1, "the message was not taken");
        if values["celsius"] == COLD {
            *self.last_cold.lock() = values;
        } else if probe == Probe::Odd {
            let old = self.last_cold.lock().clone();
            post(old)?;
        }
        Ok(())
    }
}
