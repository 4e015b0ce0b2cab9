//! Reads the messages of one topic pattern, and builds the commands for its devices.

use std::collections::BTreeMap;

use serde_json::Value;
use twin_gateway::TwinId;
use twin_mapping::{Offsets, Sample, Template, ValueMap, id_part, is_online, message_text, parse_message};
use twin_mqtt_client::Message;

use super::bridges::Bridge;
use super::topic::TopicPattern;
use crate::subscriptions::TwinPatterns;
use crate::twins::{LocalTwin, Object, Placeholders, is_same};

/// The property name that marks an availability topic. If a map reports this property, its messages are read as
/// availability notices, unless they say online and also carry other data.
pub(super) const ONLINE: &str = "online";

#[derive(Debug)]
pub(crate) struct Rule {
    /// The name of the map that this rule belongs to.
    pub(crate) map: String,
    /// A key that is unique among the rules. A stored twin may have its device's placeholders under it.
    pub(super) key: String,
    /// The preset that the rule comes from, if any. A preset's topics also carry messages that the preset does not use.
    pub(super) preset: Option<String>,
    /// The first topic level of each rule in this rule's map.
    pub(super) roots: Vec<String>,
    pub(super) topic: TopicPattern,
    pub(super) twin: Template,
    pub(super) only: Option<TwinPatterns>,
    /// Additional placeholders that distinguish devices, each with the JSON pointer to its value in the payload.
    pub(super) identity: BTreeMap<String, String>,
    /// Whether the rule's twins are meant to receive values from other sources too.
    pub(super) is_shared: bool,
    /// Whether other software uses the same availability topics. If so, a notice counts only after another message of
    /// the same map has identified the device.
    pub(super) is_tentative: bool,
    /// Topics that are skipped.
    pub(super) ignore: TwinPatterns,
    /// Topic filters under which a message that no rule reads is counted as unreadable.
    pub(super) watch: Vec<String>,
    /// The mapping from a payload to reported values.
    pub(super) values: ValueMap,
    /// The JSON pointer to each event's payload, by event name.
    pub(super) events: BTreeMap<String, String>,
    /// Command topics by property. `*` stands for every property that the device has reported.
    pub(super) commands: BTreeMap<String, Template>,
    /// Whether a payload that is not JSON is read as a string, instead of counting as unreadable.
    pub(super) takes_text: bool,
    /// The payload values, by JSON pointer, that identify a message as a restart announcement.
    pub(super) restart: Option<Object>,
    pub(super) bridge: Option<Bridge>,
    /// JSON pointers to the new values of placeholders. If any are set, a message that matches `restart` announces a
    /// rename instead.
    pub(super) renamed: BTreeMap<String, String>,
    /// The twins of sleeping devices, whose wills are ignored.
    pub(super) sleeps: TwinPatterns,
    /// The properties that are written whenever the device's value differs from the desired value.
    pub(super) enforce: TwinPatterns,
    /// Calibration offsets, by twin id.
    pub(crate) offsets: BTreeMap<String, Offsets>,
}

/// A message that sets a property of a device.
pub(super) struct Command {
    pub(super) topic: String,
    pub(super) payload: String,
}

/// The information that a message gives about a twin.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) twin: TwinId,
    /// The message's values. If the message is a list of readings, this is the newest.
    pub(crate) sample: Sample,
    /// The other readings of a list, oldest first.
    pub(crate) earlier: Vec<Sample>,
    /// The errors of unreadable readings in a list.
    pub(super) errors: Vec<String>,
    pub(crate) events: Vec<(String, Value)>,
    /// The placeholders that name the device.
    pub(super) placeholders: Placeholders,
    /// Set if the message is an availability notice: whether the device is online.
    pub(super) notice: Option<bool>,
    /// Set if the message announces a rename: the twin that the device reports to from now on.
    pub(super) renamed_to: Option<TwinId>,
}

impl Reading {
    /// The invalid and unreadable parts of the message.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        self.earlier.iter().chain([&self.sample]).flat_map(Sample::problems).chain(self.errors.iter().cloned())
    }
}

impl Rule {
    /// Returns the literal prefixes of the command topics.
    pub(crate) fn command_prefixes(&self) -> impl Iterator<Item = &str> {
        self.commands.values().map(Template::prefix)
    }

    /// Disables a map's `history` if another map reads the same list of readings on the same topic. The readings would
    /// otherwise be reported twice.
    pub(crate) fn share_lists(rules: &mut [Self]) {
        let others: Vec<_> = rules.iter().map(|rule| (rule.topic.as_str().to_owned(), rule.values.clone())).collect();
        for rule in rules {
            let same_topic = others.iter().filter(|(topic, _)| topic == rule.topic.as_str());
            same_topic.for_each(|(_, other)| rule.values.leave_history_to(other));
        }
    }

    /// Returns the rule's twin, if its id has no placeholders.
    pub(super) fn fixed_twin(&self) -> Option<TwinId> {
        self.twin_of(&Placeholders::new()).ok()
    }

    /// Returns the placeholder values under which this rule serves a twin, or `None` if it does not serve the twin.
    pub(super) fn binding<'a>(&self, id: &TwinId, twin: &'a LocalTwin) -> Option<&'a Placeholders> {
        let placeholders = twin.topics.get(self.topic.as_str())?;
        (self.admits(id) && self.twin_of(placeholders).is_ok_and(|other| other == *id)).then_some(placeholders)
    }

    /// Refuses patterns of twin ids that have a placeholder, and so match nothing.
    pub(crate) fn check_patterns(&self) -> Result<(), String> {
        self.only.iter().try_for_each(|only| only.check_ids(&format!("mqtt.{}: only", self.map)))?;
        self.sleeps.check_ids(&format!("mqtt.{}: sleeps", self.map))
    }

    /// Returns the placeholder values in a topic, or `None` if the topic is not for this rule.
    pub(super) fn matches(&self, topic: &str) -> Option<Placeholders> {
        self.topic.matches(topic).filter(|_| !self.ignore.matches_text(topic))
    }

    /// Reads a message. Returns `None` if the message is not for this rule, and an error with the reason if it is
    /// unreadable.
    pub(crate) fn read(&self, message: &Message) -> Option<Result<Reading, String>> {
        let mut placeholders = self.matches(&message.topic)?;
        let payload = match &message.payload {
            None => Err("the payload is too large".to_owned()),
            // An empty payload only clears a retained message.
            Some(bytes) if bytes.is_empty() => return None,
            Some(bytes) => self.parse(bytes),
        };

        let member = |pointer: &str| {
            let whole = payload.as_ref().ok()?;
            whole.pointer(pointer).or_else(|| whole.as_array().filter(|list| list.len() == 1)?[0].pointer(pointer))
        };
        if self
            .restart
            .iter()
            .flatten()
            .any(|(pointer, value)| member(pointer).is_none_or(|found| !is_same(found, value)))
        {
            return None;
        }

        let in_twin = self.twin.placeholders().filter(|name| name.starts_with('/')).map(|name| (name, name));
        for (name, pointer) in in_twin.chain(self.identity.iter().map(|(name, pointer)| (&**name, &**pointer))) {
            placeholders.extend(member(pointer).and_then(id_part).map(|value| (name.to_owned(), value)));
        }
        let twin = match self.twin_of(&placeholders) {
            Ok(twin) if !self.admits(&twin) => return None,
            Ok(twin) => twin,
            Err(error) => return (!self.is_tentative).then(|| payload.and(Err(error))),
        };

        let mut reading = Reading {
            twin,
            sample: Sample::default(),
            earlier: Vec::new(),
            errors: Vec::new(),
            events: Vec::new(),
            placeholders,
            notice: None,
            renamed_to: None,
        };
        if !self.renamed.is_empty() {
            let mut new = reading.placeholders.clone();
            for (name, pointer) in &self.renamed {
                new.insert(name.clone(), member(pointer).and_then(id_part).unwrap_or_default());
            }
            return Some(self.twin_of(&new).map(|to| Reading { renamed_to: Some(to), ..reading }));
        }

        let extracted = match payload {
            _ if self.restart.is_some() => return Some(Ok(reading)),
            Ok(payload) => self.extract(&mut reading, &payload, message.is_retained),
            Err(error) => self.extract_unreadable(&mut reading, error),
        };
        if let Some(offsets) = self.offsets.get(reading.twin.as_str()) {
            reading
                .earlier
                .iter_mut()
                .chain([&mut reading.sample])
                .for_each(|sample| offsets.apply(&mut sample.values));
        }

        if self.is_tentative && reading.notice.is_none() {
            return None;
        } else if self.twin.placeholders().all(|name| name != "property") {
            reading.placeholders.remove("property");
        }

        let is_empty = reading.sample.is_empty() && reading.earlier.is_empty() && reading.events.is_empty();
        (extracted.is_err() || !is_empty).then(|| extracted.map(|()| reading))
    }

    /// Builds the command that sets a property. Returns `None` if the rule has no command for it.
    pub(super) fn command(
        &self,
        property: &str,
        value: &Value,
        reported: &Object,
        placeholders: &Placeholders,
    ) -> Option<Command> {
        let offsets = self.twin_of(placeholders).ok().and_then(|twin| self.offsets.get(twin.as_str()));
        // Exclude properties with a calibration offset from `*`, since the device's reports could never confirm their
        // desired values.
        let is_known = offsets.is_none_or(|offsets| !offsets.0.contains_key(property))
            && reported.contains_key(property)
            && !property.contains(['/', '+', '#']);
        let topic = self.commands.get(property).or_else(|| self.commands.get("*").filter(|_| is_known))?;
        let topic = topic
            .render(|name| if name == "property" { Some(property.to_owned()) } else { placeholders.get(name).cloned() })
            .ok()?;
        let word = self.values.word(value);
        Some(Command { topic, payload: word.or(value.as_str()).map_or_else(|| value.to_string(), str::to_owned) })
    }

    fn admits(&self, id: &TwinId) -> bool {
        self.only.as_ref().is_none_or(|only| only.matches(id))
    }

    fn twin_of(&self, placeholders: &Placeholders) -> Result<TwinId, String> {
        self.twin.twin_id(|name| placeholders.get(name).cloned())
    }

    fn parse(&self, bytes: &[u8]) -> Result<Value, String> {
        let text = message_text(bytes);
        let text = text.trim();
        if self.values.meaning(text).is_some() {
            return Ok(text.into());
        }

        let is_notice = || self.values.reported.keys().eq([ONLINE]) && is_online(&text.into()).is_some();
        let is_text = || str::from_utf8(bytes).is_ok() && (self.takes_text || is_notice());
        parse_message(bytes).or_else(|| is_text().then(|| text.into())).ok_or_else(|| {
            let start: String = text.chars().take(40).collect();
            format!("the payload {start:?} is neither JSON nor one of the values listed in the MQTT map")
        })
    }

    fn extract(&self, reading: &mut Reading, payload: &Value, is_retained: bool) -> Result<(), String> {
        let property = reading.placeholders.get("property").map(String::as_str);
        // A retained message fires no event, and Zigbee2MQTT clears its action with an empty string.
        let event = |(name, pointer): (&String, &String)| {
            let value = payload.pointer(pointer).filter(|value| !value.is_null() && *value != "")?;
            Some((ValueMap::name_of(name, property), value.clone()))
        };
        reading.events = self.events.iter().filter(|_| !is_retained).filter_map(event).collect();
        // For availability, Zigbee2MQTT 1 sends a plain string by default, and Zigbee2MQTT 2 sends an object.
        let is_bare_notice = self.values.reported.keys().eq([ONLINE]) && payload.is_string();
        let check = |item: &Value| match self.preset {
            None => self.values.check_fields(item, self.events.values()),
            Some(_) => Ok(()),
        };
        let samples = if is_bare_notice {
            vec![Ok(self.values.sample_of(vec![(ONLINE.to_owned(), payload)]))]
        } else {
            self.values.samples(payload, property, &check)
        };

        for sample in samples {
            match sample {
                Ok(sample) => reading.earlier.push(sample),
                Err(error) => reading.errors.push(error),
            }
        }
        match reading.earlier.pop() {
            Some(newest) => reading.sample = newest,
            None => reading.errors.pop().map_or(Ok(()), Err)?,
        }
        if self.values.reported.contains_key(ONLINE) {
            // A message with `online: true` beside other values is from the device itself, and is not a notice.
            let Sample { values, gaps, .. } = &reading.sample;
            let is_alone = values.len() == 1 && reading.events.is_empty() && gaps.is_empty();
            reading.notice = values.get(ONLINE).and_then(is_online).filter(|online| is_alone || !online);
            if reading.notice.is_none() && self.preset.is_some() {
                return Err("the payload says neither online nor offline".to_owned());
            }
        }
        Ok(())
    }

    /// Handles an unreadable payload: records a gap (no valid value) for each property that is read from the whole
    /// payload. Fails if there is no such property.
    fn extract_unreadable(&self, reading: &mut Reading, error: String) -> Result<(), String> {
        reading.sample.gaps = self.values.unreadable(&error, reading.placeholders.get("property").map(String::as_str));
        reading.sample.gaps.retain(|gap| *gap.path.keys()[0] != *ONLINE);
        if reading.sample.gaps.is_empty() { Err(error) } else { Ok(()) }
    }
}
