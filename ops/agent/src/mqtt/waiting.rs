//! Holds messages that do not show that their device is present, until the device has a twin.
//!
//! **Invariant:** a will, a notice or a retained message creates no twin: the device may have been replaced or deleted.
//! Such a message is processed once the device itself sends a message, or the cell confirms that the twin exists.

use std::collections::BTreeMap;

use twin_gateway::TwinId;

use super::presence::Delivery;
use super::rule::{Reading, Rule};
use crate::limits::MQTT_WAITING_MAX;

/// A message, together with one rule's reading of it.
pub(super) struct ReadMessage<'a> {
    pub(super) topic: String,
    pub(super) rule: &'a Rule,
    pub(super) reading: Reading,
    pub(super) delivery: Delivery,
}

/// The waiting messages. Only the latest is kept for each combination of twin, rule and topic.
#[derive(Default)]
pub(super) struct Waiting<'a> {
    by_twin: BTreeMap<TwinId, Vec<ReadMessage<'a>>>,
    count: usize,
}

impl<'a> Waiting<'a> {
    /// Queues a message. If the queue is full, drops the message and returns the reason.
    pub(super) fn add(&mut self, message: ReadMessage<'a>) -> Result<(), String> {
        let is_same = |other: &&mut ReadMessage<'a>| other.topic == message.topic && other.rule.key == message.rule.key;
        if let Some(older) = self.by_twin.get_mut(&message.reading.twin).into_iter().flatten().find(is_same) {
            *older = message;
        } else if self.count < MQTT_WAITING_MAX {
            self.by_twin.entry(message.reading.twin.clone()).or_default().push(message);
            self.count += 1;
        } else {
            return Err(format!(
                "dropped: {MQTT_WAITING_MAX} notices and retained messages already wait for their devices' twins"
            ));
        }
        Ok(())
    }

    /// Removes and returns a twin's messages. Messages of rules with `is_tentative` come last, since they count only
    /// after another message of the same map has identified the device.
    pub(super) fn take(&mut self, id: &TwinId) -> Vec<ReadMessage<'a>> {
        let mut messages = self.by_twin.remove(id).unwrap_or_default();
        self.count -= messages.len();
        messages.sort_by_key(|message| message.rule.is_tentative);
        messages
    }

    /// Returns the twins that have a waiting message from a rule without `is_tentative`. Such a message waits only for
    /// its twin to exist.
    pub(super) fn twins(&self) -> impl Iterator<Item = &TwinId> {
        let is_ready = |messages: &Vec<ReadMessage<'_>>| messages.iter().any(|message| !message.rule.is_tentative);
        self.by_twin.iter().filter(move |(_, messages)| is_ready(messages)).map(|(id, _)| id)
    }
}
