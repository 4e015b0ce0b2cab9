//! Reads the messages of one topic pattern, and builds the commands for its devices.

use std::collections::BTreeMap;

use serde_json::Value;
use twin_gateway::{Path, TwinId, WallTime};
use twin_mqtt_client::Message;

use super::bridges::Bridge;
use super::map::is_name_char;
use super::payload::{is_online, parse_json, parse_time};
use super::presence::Expectation;
use super::template::{Template, TopicPattern};
use super::validity::{Gap, GapKind, Validity};
use crate::subscriptions::TwinPatterns;
use crate::twins::{LocalTwin, Object, Placeholders, is_same};

/// The property by which a map makes its topic an availability topic.
pub(super) const ONLINE: &str = "online";

#[derive(Debug)]
pub(crate) struct Rule {
    /// The name of its map.
    pub(crate) map: String,
    /// Unique among the rules. Earlier releases stored a device's placeholders under it.
    pub(super) key: String,
    /// A preset's topics also carry messages that it has no use for.
    pub(super) preset: Option<String>,
    /// The first levels of all topics of its map.
    pub(super) roots: Vec<String>,
    pub(super) topic: TopicPattern,
    pub(super) twin: Template,
    pub(super) only: Option<TwinPatterns>,
    /// JSON pointers to further placeholders, which tell devices apart.
    pub(super) identity: BTreeMap<String, String>,
    /// The rule's twins are meant to have other sources too.
    pub(super) is_shared: bool,
    /// Other software uses the same availability topics, so a notice creates no twin.
    pub(super) is_tentative: bool,
    /// Topics that are skipped.
    pub(super) ignore: TwinPatterns,
    /// Filters under which a message that no rule reads is counted.
    pub(super) watch: Vec<String>,
    /// JSON pointers into the payload, by property. `*` takes all members of an object, and `{property}` a level of the topic.
    pub(super) reported: BTreeMap<String, String>,
    /// Members that `*` leaves out.
    pub(super) except: Vec<String>,
    /// JSON pointers, by the name of the event.
    pub(super) events: BTreeMap<String, String>,
    /// Topics by property. `*` stands for all that the device has reported.
    pub(super) commands: BTreeMap<String, Template>,
    /// The values that words in payloads stand for.
    pub(super) values: BTreeMap<String, Value>,
    /// Is a payload that is not JSON a string, rather than unreadable?
    pub(super) takes_text: bool,
    pub(super) validity: Validity,
    /// A JSON pointer to the time of the measurement.
    pub(super) time: Option<String>,
    /// A message with these values, by JSON pointer, announces a restart.
    pub(super) restart: Option<Object>,
    pub(super) bridge: Option<Bridge>,
    pub(super) expect: Option<Expectation>,
    /// The twins whose wills do not count.
    pub(super) sleeps: TwinPatterns,
    /// The properties that are written whenever they differ.
    pub(super) enforce: TwinPatterns,
}

/// What a message says about a twin.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) twin: TwinId,
    pub(crate) reported: Object,
    pub(crate) events: Vec<(String, Value)>,
    /// The placeholders that name the device.
    pub(super) placeholders: Placeholders,
    /// The properties for which the message has no valid value.
    pub(super) gaps: Vec<Gap>,
    /// The payload's own time, or why it is unreadable.
    pub(super) time: Option<Result<WallTime, String>>,
    /// The message is an availability notice, which says whether the device is online.
    pub(super) notice: Option<bool>,
}

impl Reading {
    /// The invalid and unreadable parts of the message.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        let gaps = self.gaps.iter().filter(|gap| gap.kind != GapKind::Null);
        gaps.map(|gap| format!("{}: {}", gap.path, gap.reason)).chain(self.time.clone().and_then(Result::err))
    }
}

impl Rule {
    /// The fixed beginnings of the command topics.
    pub(crate) fn command_prefixes(&self) -> impl Iterator<Item = &str> {
        self.commands.values().map(Template::prefix)
    }

    /// The twin of a rule that serves only one.
    pub(super) fn fixed_twin(&self) -> Option<TwinId> {
        self.twin_of(&Placeholders::new()).ok()
    }

    /// The placeholders under which this rule serves a twin; `None`: it does not.
    pub(super) fn binding<'a>(&self, id: &TwinId, twin: &'a LocalTwin) -> Option<&'a Placeholders> {
        let placeholders = twin.topics.get(self.topic.as_str())?;
        (self.admits(id) && self.twin_of(placeholders).is_ok_and(|other| other == *id)).then_some(placeholders)
    }

    /// Can the rule report this property?
    pub(super) fn reports(&self, property: &str) -> bool {
        self.reported.contains_key(property)
            || self.reported.contains_key("{property}")
            || self.reported.contains_key("*") && self.except.iter().all(|other| other != property)
    }

    /// The placeholders in a topic; `None`: it is not for this rule.
    pub(super) fn matches(&self, topic: &str) -> Option<Placeholders> {
        self.topic.matches(topic).filter(|_| !self.ignore.matches_text(topic))
    }

    /// Reads a message; `None`: it is not for this rule. The error says why it is unreadable.
    pub(crate) fn read(&self, message: &Message) -> Option<Result<Reading, String>> {
        let mut placeholders = self.matches(&message.topic)?;
        let text = match &message.payload {
            None => Err("the payload is too large"),
            // An empty payload only clears a retained message.
            Some(bytes) if bytes.is_empty() => return None,
            Some(bytes) => std::str::from_utf8(bytes).map(str::trim).map_err(|_| "the payload is not UTF-8"),
        };
        let payload = text.map_err(str::to_owned).and_then(|text| self.parse(text));
        let member = |pointer: &str| payload.as_ref().ok()?.pointer(pointer);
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
            match member(pointer) {
                Some(Value::String(text)) => placeholders.insert(name.to_owned(), text.clone()),
                Some(Value::Number(number)) => placeholders.insert(name.to_owned(), number.to_string()),
                _ => None,
            };
        }
        let twin = match self.twin_of(&placeholders) {
            Ok(twin) if !self.admits(&twin) => return None,
            Ok(twin) => twin,
            Err(error) => return (!self.is_tentative).then(|| payload.and(Err(error))),
        };
        let reported = Object::new();
        let mut reading =
            Reading { twin, reported, events: Vec::new(), placeholders, gaps: Vec::new(), time: None, notice: None };
        let extracted = match payload {
            _ if self.restart.is_some() => return Some(Ok(reading)),
            Ok(payload) => self.extract(&mut reading, &payload, message.is_retained),
            Err(error) => self.extract_unreadable(&mut reading, error),
        };
        if self.is_tentative && reading.notice.is_none() {
            return None;
        } else if self.twin.placeholders().all(|name| name != "property") {
            reading.placeholders.remove("property");
        }
        let is_empty = reading.reported.is_empty() && reading.events.is_empty() && reading.gaps.is_empty();
        (extracted.is_err() || !is_empty).then(|| extracted.map(|()| reading))
    }

    /// The topic and payload that set a property; `None`: the rule has no such command.
    pub(super) fn command(
        &self,
        property: &str,
        value: &Value,
        reported: &Object,
        placeholders: &Placeholders,
    ) -> Option<(String, String)> {
        let is_known = reported.contains_key(property) && !property.contains(['/', '+', '#']);
        let topic = self.commands.get(property).or_else(|| self.commands.get("*").filter(|_| is_known))?;
        let topic = topic
            .render(|name| if name == "property" { Some(property.to_owned()) } else { placeholders.get(name).cloned() })
            .ok()?;
        let word = self.values.iter().find(|(_, meaning)| is_same(meaning, value)).map(|(word, _)| word.as_str());
        Some((topic, word.or(value.as_str()).map_or_else(|| value.to_string(), str::to_owned)))
    }

    fn admits(&self, id: &TwinId) -> bool {
        self.only.as_ref().is_none_or(|only| only.matches(id))
    }

    fn twin_of(&self, placeholders: &Placeholders) -> Result<TwinId, String> {
        let twin =
            self.twin.render(|name| placeholders.get(name).filter(|text| !text.is_empty()).map(|text| id_part(text)));
        let twin = twin.map_err(|name| format!("the message has no value for {{{name}}}"))?;
        TwinId::new(&twin).map_err(|error| error.to_string())
    }

    fn parse(&self, text: &str) -> Result<Value, String> {
        if self.values.contains_key(text) {
            return Ok(text.into());
        }
        let is_notice = || self.reported.keys().eq([ONLINE]) && is_online(&text.into()).is_some();
        parse_json(text).or_else(|| (self.takes_text || is_notice()).then(|| text.into())).ok_or_else(|| {
            format!(
                "the payload {:?} is neither JSON nor one of the values listed in the MQTT map",
                text.chars().take(40).collect::<String>()
            )
        })
    }

    fn extract(&self, reading: &mut Reading, payload: &Value, is_retained: bool) -> Result<(), String> {
        // Zigbee2MQTT 1 sends the bare word by default, and Zigbee2MQTT 2 an object.
        let is_bare_notice = self.reported.keys().eq([ONLINE]) && payload.is_string();
        let mut found = Vec::new();
        for (name, pointer) in &self.reported {
            match (name.as_str(), if is_bare_notice { Some(payload) } else { payload.pointer(pointer) }) {
                ("*", Some(Value::Object(members))) => {
                    let kept = members.iter().filter(|(key, _)| !self.except.contains(key));
                    found.extend(kept.map(|(key, value)| (property_name(key), value)));
                }
                ("*", Some(_)) => return Err("the payload is not a JSON object".to_owned()),
                (_, None) if !(payload.is_object() || payload.is_array()) => {
                    return Err("the payload is not a JSON object".to_owned());
                }
                (_, value) => found.extend(value.map(|value| (name_of(name, &reading.placeholders), value))),
            }
        }
        let pointers = || self.reported.values().chain(self.events.values());
        if self.preset.is_none() && !is_bare_notice && pointers().all(|pointer| payload.pointer(pointer).is_none()) {
            return Err(format!(
                "the payload has none of the mapped fields: {}",
                pointers().cloned().collect::<Vec<_>>().join(", ")
            ));
        }
        for (name, value) in found {
            let value = self.convert(&Path::from_keys([name.as_str()]), value, &mut reading.gaps);
            reading.reported.extend(value.map(|value| (name, value)));
        }
        // A retained message is not news, and Zigbee2MQTT clears its action with an empty string.
        let event = |(name, pointer): (&String, &String)| {
            let value = payload.pointer(pointer).filter(|value| !value.is_null() && *value != "")?;
            Some((name_of(name, &reading.placeholders), value.clone()))
        };
        reading.events = self.events.iter().filter(|_| !is_retained).filter_map(event).collect();
        let time = self.time.as_ref().and_then(|pointer| payload.pointer(pointer));
        reading.time = time.filter(|time| !time.is_null()).map(parse_time);
        if self.reported.contains_key(ONLINE) {
            // A device that adds `online: true` to its values speaks for itself.
            let is_alone = reading.reported.len() == 1 && reading.events.is_empty() && reading.gaps.is_empty();
            reading.notice = reading.reported.get(ONLINE).and_then(is_online).filter(|online| is_alone || !online);
            if reading.notice.is_none() && self.preset.is_some() {
                return Err("the payload says neither online nor offline".to_owned());
            }
        }
        Ok(())
    }

    /// Notes a gap for each property that an unreadable payload would have given whole.
    fn extract_unreadable(&self, reading: &mut Reading, error: String) -> Result<(), String> {
        for (name, _) in self.reported.iter().filter(|(name, pointer)| pointer.is_empty() && *name != "*") {
            let path = Path::from_keys([name_of(name, &reading.placeholders)]);
            if name != ONLINE && self.validity.has_defaults(&path) {
                reading.gaps.push(Gap { path, reason: error.clone(), kind: GapKind::Unreadable });
            }
        }
        if reading.gaps.is_empty() { Err(error) } else { Ok(()) }
    }

    /// Converts a value for a twin; `None`: it is not valid.
    fn convert(&self, path: &Path, value: &Value, gaps: &mut Vec<Gap>) -> Option<Value> {
        if let Some(gap) = self.validity.check(path, value) {
            gaps.push(gap);
            return None;
        }
        match value {
            Value::Null => None,
            Value::String(word) => Some(self.values.get(word).unwrap_or(value).clone()),
            Value::Object(members) => {
                let convert = |(key, value): (&String, &Value)| {
                    let name = property_name(key);
                    self.convert(&path.child(&name), value, gaps).map(|value| (name, value))
                };
                Some(members.iter().filter_map(convert).collect())
            }
            other => Some(other.clone()),
        }
    }
}

/// Resolves a name in `reported` or `events`.
fn name_of(name: &str, placeholders: &Placeholders) -> String {
    if name == "{property}" { property_name(&placeholders["property"]) } else { name.to_owned() }
}

fn property_name(text: &str) -> String {
    text.replace(|c| !is_name_char(c), "_")
}

/// Makes a device's name fit for a twin id. Other letters are percent-encoded, so that names which differ in them stay apart.
fn id_part(name: &str) -> String {
    const ENCODED: &percent_encoding::AsciiSet =
        &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');
    percent_encoding::utf8_percent_encode(&name.replace(' ', "_"), ENCODED).to_string()
}
