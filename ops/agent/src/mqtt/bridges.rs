//! Tracks whether bridges are running. A bridge is a program that publishes on behalf of devices, such as Zigbee2MQTT.

use std::collections::HashMap;

use serde_json::Value;
use tokio::time::Instant;
use twin_core::limits::AVAILABILITY_CAUSE_BYTES_MAX;
use twin_mapping::{is_online, message_text, parse_message};
use twin_mqtt_client::Message;

use super::topic::TopicPattern;
use crate::limits::{MQTT_BRIDGES_MAX, MQTT_OUTAGE_AFTER};

/// A map's `bridge`.
#[derive(Debug)]
pub(super) struct Bridge {
    /// The bridge's name, which is declared as its devices' offline cause while the bridge is down.
    pub(super) name: String,
    /// The bridge's availability topic.
    pub(super) topic: TopicPattern,
}

impl Bridge {
    pub(super) fn parse(name: String, topic: &str, site: &str) -> Result<Self, String> {
        if !(1..=AVAILABILITY_CAUSE_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(format!("a bridge's name must be text of 1 to {AVAILABILITY_CAUSE_BYTES_MAX} bytes"));
        }
        Ok(Self { name, topic: TopicPattern::parse(topic, site)? })
    }
}

#[derive(Clone, Copy)]
enum State {
    /// The bridge is down, and its devices count as offline from this time on.
    Down(Instant),
    Started(Instant),
}

/// The states of bridges, by topic. A bridge without a state has been running for a long time, or publishes no state.
#[derive(Default)]
pub(super) struct Bridges(HashMap<String, State>);

impl Bridges {
    /// Handles a message on a bridge's availability topic.
    pub(super) fn take(&mut self, message: &Message, now: Instant) -> Result<(), String> {
        let payload = message.payload.as_deref().unwrap_or(b"too large");
        if payload.is_empty() {
            self.0.remove(&message.topic);
            return Ok(());
        }
        let value: Value = parse_message(payload).unwrap_or_else(|| message_text(payload).trim().into());
        let is_online =
            is_online(value.get("state").unwrap_or(&value)).ok_or("the payload says neither online nor offline")?;
        let state = match (is_online, self.0.get(&message.topic)) {
            (true, None | Some(State::Started(_))) if message.is_retained => return Ok(()),
            (true, _) => State::Started(now),
            (false, Some(State::Down(_))) => return Ok(()),
            (false, _) if message.is_retained => State::Down(now),
            (false, _) => State::Down(now + MQTT_OUTAGE_AFTER),
        };
        if self.0.len() >= MQTT_BRIDGES_MAX && !self.0.contains_key(&message.topic) {
            return Err(format!("the states of more than {MQTT_BRIDGES_MAX} bridges are not kept"));
        }
        self.0.insert(message.topic.clone(), state);
        Ok(())
    }

    /// Restores the state of a bridge that was down when the driver stopped.
    pub(super) fn resume_down(&mut self, topic: &str, now: Instant) {
        self.0.insert(topic.to_owned(), State::Down(now));
    }

    /// Records that a bridge has published for a device, which shows that the bridge is running.
    pub(super) fn hear(&mut self, topic: &str, now: Instant) {
        if let Some(state @ State::Down(_)) = self.0.get_mut(topic) {
            *state = State::Started(now);
        }
    }

    pub(super) fn is_down(&self, topic: &str, now: Instant) -> bool {
        matches!(self.0.get(topic), Some(State::Down(from)) if *from <= now)
    }

    pub(super) fn started_at(&self, topic: &str) -> Option<Instant> {
        if let State::Started(at) = self.0.get(topic)? { Some(*at) } else { None }
    }
}
