//! A fridge twin whose desired `fan` is written only by a store rule. A rule with the same condition also runs in the
//! cluster.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use super::model::{Violation, check_laws};
use super::round::Round;
use super::sync::{await_equal, ensure_equal_once_released, new_history};
use super::{EQUAL_TWINS, FIRINGS, RULES_AGREE};
use crate::agent::Agent;
use crate::json::items;
use crate::ledger::{now, retry, settle, tally};
use crate::office::Office;

/// The names of the rules, and of their alarms.
const STORE_RULE: &str = "warm";
const CLUSTER_RULE: &str = "warm-in-cluster";
const READING_PAUSE_MS_MAX: u64 = 1600;
/// Minimum time between two firings of the store rule. After ten transitions in a minute, the rule would count as
/// flapping and stay active.
const FIRING_INTERVAL_MIN: Duration = Duration::from_secs(8);

pub(super) struct Fridge {
    id: String,
    agent: &'static Agent,
    is_warm: bool,
    /// When the box's twin first showed the rule's latest firing; `None` before the first reading.
    fired_at: Option<Duration>,
    /// The fan's state after each firing of the current round.
    firings: Vec<bool>,
    /// The twin's version after the last round.
    version: u64,
}

pub(super) fn define_rules(office: &Office) {
    let mut rule = json!({"where": "tags.kind = 'fridge'", "when": "properties.reported.temperature > 8", "alarm": {}});
    office.put(&format!("rules/{CLUSTER_RULE}"), rule.clone());
    rule["run"] = json!("store");
    rule["desired"] = json!({"fan": true});
    rule["otherwise"] = json!({"fan": false});
    office.put(&format!("rules/{STORE_RULE}"), rule);
}

impl Fridge {
    /// Creates the twin, and waits until the box has saved the twin and its store rule to disk.
    pub(super) fn add(office: &Office, site: &str, agent: &'static Agent, id: String) -> Self {
        office
            .put(&format!("twins/{id}"), json!({"site": site, "tags": {"kind": "fridge"}, "desired": {"fan": false}}));
        retry("serving a fridge", || {
            agent.serve(&id)?;
            let twin = agent.twin(&id)?;
            ensure!(twin["rules"][0]["name"] == STORE_RULE && twin["desired"]["fan"] == false, "{twin}");
            agent.serve(&id)
        });
        Self { id, agent, is_warm: false, fired_at: None, firings: Vec::new(), version: 1 }
    }

    const fn temperature(&self) -> u64 {
        if self.is_warm { 9 } else { 4 }
    }

    /// Reports the temperature, and fails unless the box shows the corresponding fan state.
    fn measure(&self) -> anyhow::Result<()> {
        self.agent.report(&self.id, &json!({"temperature": self.temperature()}))?;
        let twin = self.agent.twin(&self.id)?;
        ensure!(twin["desired"]["fan"] == self.is_warm, "{twin}");
        Ok(())
    }

    /// Reports until the round is over. Most readings repeat the previous temperature, which must not fire the rule,
    /// even after a restart.
    pub(super) fn work(&mut self, round: &Round) {
        while round.pause(READING_PAUSE_MS_MAX) {
            let is_change = self.fired_at.is_none_or(|at| now() > at + FIRING_INTERVAL_MIN);
            self.is_warm ^= is_change;
            // Killing the agent may lose a firing that is not saved yet. The box's twin has not shown such a firing,
            // and the next reading triggers it again.
            retry("firing a store rule", || self.measure());
            if is_change {
                self.fired_at = Some(now());
                self.firings.push(self.is_warm);
            }
        }
    }

    /// Checks that the cell has recorded each firing once and in order, and has the last reading. `listed` holds this
    /// round's entries in the site's list of edits, oldest first.
    pub(super) fn check(&mut self, office: &Office, listed: &[Value]) {
        let id = self.id.as_str();
        let (_, properties) = await_equal(office, self.agent, id);
        let history = new_history(office, id, &mut self.version);
        let own: Vec<&Value> = listed.iter().filter(|edit| edit["deviceId"] == id).collect();
        let firings = std::mem::take(&mut self.firings);

        let is_in_order = firings.iter().zip(&own).zip(&history).all(|((is_on, edit), entry)| {
            edit["state"] == "accepted"
                && edit["changes"][0]["to"] == *is_on
                && entry["by"]["rule"] == STORE_RULE
                && entry["desired"]["patch"]["fan"] == *is_on
        });
        let violation = if own.len().max(history.len()) > firings.len() {
            Some(Violation::FiredTwice)
        } else if own.len() < firings.len() {
            Some(Violation::Lost)
        } else {
            (!is_in_order || history.len() < firings.len()).then_some(Violation::WrongOutcome)
        };

        let mut violations =
            Vec::from_iter(violation.map(|violation| (violation, format!("the box fired {firings:?}"))));
        if properties["reported"]["temperature"].as_u64() != self.fired_at.map(|_| self.temperature()) {
            violations.push((Violation::Lost, format!("the last reading is not in {properties}")));
        }
        check_laws(id, &violations, || format!("the cell lists {}, with the history {}", json!(own), json!(history)));

        settle(RULES_AGREE, || self.ensure_alarms(office));
        tally(FIRINGS, firings.len() as u64);
        tally(EQUAL_TWINS, 1);
    }

    /// Fails unless the alarms of both rules are open exactly while the fridge is warm.
    fn ensure_alarms(&self, office: &Office) -> anyhow::Result<()> {
        let alarms = office.get("alarms?state=open&limit=1000");
        for rule in [STORE_RULE, CLUSTER_RULE] {
            let open =
                items(&alarms["items"]).iter().filter(|alarm| alarm["deviceId"] == self.id && alarm["name"] == rule);
            ensure!(
                open.count() == usize::from(self.is_warm),
                "{} at {} degrees: {alarms}",
                self.id,
                self.temperature()
            );
        }
        Ok(())
    }

    /// Checks both rules against a restored cluster: first at the current temperature, and then after switching between
    /// warm and cold.
    pub(super) fn check_restored(&mut self, restored: &Office) {
        for is_warm in [self.is_warm, !self.is_warm] {
            self.is_warm = is_warm;
            settle("a store rule agrees with the cluster's after a restore", || {
                self.measure()?;
                ensure_equal_once_released(restored, self.agent, &self.id)?;
                self.ensure_alarms(restored)
            });
        }
    }
}
